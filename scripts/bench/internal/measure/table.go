package measure

import (
	"fmt"
	"io"
	"time"
)

// Figure is one row of the table.
type Figure struct {
	// OK reports whether the target is met.
	OK bool
	// What describes the measurement.
	What string
	// Measured is the result: relative to the alternative, if there is one, and absolute.
	Measured string
	// Compared is the alternative, measured in the same run; may be empty.
	Compared string
	// Aim is the condition for OK.
	Aim string
}

// CompareMedians returns the row for durations whose median should be at most aim times the baseline's median.
func CompareMedians(what string, got []time.Duration, baseline string, compared []time.Duration, aim float64) Figure {
	ratio := Ratio(P50(got), P50(compared))
	return Figure{
		OK: ratio <= aim, What: what, Aim: fmt.Sprintf("<= %gx", aim),
		Measured: fmt.Sprintf("%.2fx (p50 %s, p99 %s)", ratio, Millis(P50(got)), Millis(Quantile(got, 0.99))),
		Compared: fmt.Sprintf("%s (p50 %s, p99 %s)", baseline, Millis(P50(compared)), Millis(Quantile(compared, 0.99))),
	}
}

func (f Figure) formatResult() string {
	if f.OK {
		return "ok"
	}
	return "MISS"
}

// print writes the row as a line.
func (f Figure) print(w io.Writer) {
	compared := f.Compared
	if compared != "" {
		compared = "; compared with " + compared
	}
	fmt.Fprintf(w, "%-4s %s: %s%s; aim %s\n", f.formatResult(), f.What, f.Measured, compared, f.Aim)
}
