package metrics

import (
	"io"
	"strconv"
	"strings"
	"time"

	"github.com/portolan-mesh/portolan/registrar/internal/envoy/stats"
)

// callPrefix starts the name of each call metric on Envoy's page.
const callPrefix = "envoy_" + stats.Prefix + "_"

// reading is one series on Envoy's page. A histogram has several lines, of which the last has its count.
type reading struct {
	// header is the line with the metric's name and type.
	header string
	// names holds each line without its value.
	names  []string
	values []float64
}

func (r reading) findKey() string { return r.names[len(r.names)-1] }

func (r reading) findCount() float64 { return r.values[len(r.values)-1] }

func (r reading) isGauge() bool { return strings.HasSuffix(r.header, " gauge") }

// parseReadings returns the series of the call metrics. It skips malformed lines.
func parseReadings(page io.Reader) (all []reading, err error) {
	var r reading
	err = visitLines(page, func(line string) {
		if strings.HasPrefix(line, "# TYPE ") {
			r = reading{header: line}
			return
		}
		name, number, _ := strings.CutLast(line, " ")
		value, invalid := strconv.ParseFloat(number, 64)
		metric, _, hasCall := strings.Cut(name, "{"+stats.CallTag+`="`)
		if invalid != nil || !hasCall || !strings.HasPrefix(r.header, "# TYPE "+callPrefix) {
			return
		}
		r.names, r.values = append(r.names, name), append(r.values, value)
		if !strings.HasSuffix(r.header, " histogram") || strings.HasSuffix(metric, "_count") {
			all, r = append(all, r), reading{header: r.header}
		}
	})
	return all, err
}

// ledger holds what an old Envoy has counted since its first reading, by reading.findKey. Its earlier calls were reported
// while it was the node's Envoy.
type ledger map[string]*account

// account is one series of a ledger.
type account struct {
	// reading is the latest one, and totals has what each of its lines has gained, or a gauge's value.
	reading

	totals []float64
	// lost is when Envoy dropped the series or exited, or zero. needed is when the node's Envoy last had the series too.
	lost, needed time.Time
}

// record adds a page. If isBaseline is set, its counts are only the starting point for the next page.
func (l ledger) record(page []reading, isBaseline bool, now time.Time) {
	found := make(map[*account]bool, len(page))
	for _, r := range page {
		a := l[r.findKey()]
		if a == nil || len(a.totals) != len(r.values) {
			a = &account{values: make([]float64, len(r.values)), totals: make([]float64, len(r.values))}
			l[r.findKey()] = a
		}
		if r.findCount() < a.findCount() { // Envoy has dropped the series between two pages
			clear(a.values)
		}
		for i, value := range r.values {
			if r.isGauge() {
				a.totals[i] = value
			} else if !isBaseline {
				a.totals[i] += max(0, value-a.values[i])
			}
		}
		a.reading, a.lost, found[a] = r, time.Time{}, true
	}
	for _, a := range l {
		if !found[a] {
			clear(a.values)
			a.markLost(now)
		}
	}
}

func (a *account) markLost(now time.Time) {
	if a.lost.IsZero() {
		a.lost, a.needed = now, now
	}
}

// hasExpired reports whether nothing would change for a reader if the series were forgotten. The commands add up the series of
// all Envoys, and would take a smaller sum for a restart.
func (a *account) hasExpired(now time.Time) bool {
	return !a.lost.IsZero() && (a.isGauge() || a.totals[len(a.totals)-1] == 0 || now.Sub(a.needed) >= meterTimeout)
}

// oldLabel follows the call's tag in the lines of an old Envoy, and is the last label of the call on the page.
const oldLabel = `,old_envoy="`

// formatLines returns the totals in the form of Envoy's page, with the label of an old Envoy.
func (a *account) formatLines(envoy string) (lines []string) {
	for i, name := range a.names {
		_, tagged, _ := strings.Cut(name, `="`)
		_, rest := cutValue(tagged)
		lines = append(lines, strings.TrimSuffix(name, rest)+oldLabel+envoy+`"`+rest+" "+strconv.FormatFloat(a.totals[i], 'f', -1, 64))
	}
	return lines
}

// cutOldLabel removes that label from the part of a line that follows the call's tag. envoy is empty if there is none.
func cutOldLabel(line string) (envoy, rest string) {
	if quoted, ok := strings.CutPrefix(line, oldLabel); ok {
		return cutValue(quoted)
	}
	return "", line
}
