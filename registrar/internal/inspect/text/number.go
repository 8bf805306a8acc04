package text

import "strconv"

// ScaleNumber returns a number with at most three digits, and its decimal prefix, such as 1.2 and k. Only 0 is written as 0.
func ScaleNumber(value float64) (number, prefix string) {
	for _, larger := range []string{"k", "M", "G", "T"} {
		if value >= 999.5 {
			value, prefix = value/1000, larger
		}
	}
	switch {
	case value > 0 && value < 0.5:
		return "<1", ""
	case prefix != "" && value < 9.95:
		return strconv.FormatFloat(value, 'f', 1, 64), prefix
	}
	return strconv.FormatFloat(value+1e-9, 'f', 0, 64), prefix // a half is rounded up
}
