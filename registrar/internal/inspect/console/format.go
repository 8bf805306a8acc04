package console

import (
	"fmt"
	"html/template"
	"strconv"
	"strings"
	"time"

	"github.com/portolan-mesh/portolan/registrar/internal/inspect/text"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/traffic"
)

// unknown is displayed in place of a value that could not be measured. A measured zero is "0".
const unknown = "unknown"

// newFuncMap returns the template functions.
func newFuncMap() template.FuncMap {
	return template.FuncMap{
		"rate": formatRate, "byteRate": formatByteRate, "share": formatShare, "seconds": formatSeconds, "count": text.FormatCount, "age": formatAge,
		"reason": describeReason, "rule": traffic.FormatRule, "namespace": extractNamespace, "spark": drawCalls, "failedSpark": drawFailures,
		"failures": func(s traffic.Stats) string { return strings.Join(listFailures(&s), "; ") },
		"phrases":  splitPhrases, "tooltip": formatTooltip, "splittable": isSplittable,
		"clock":  func(t time.Time) string { return t.Local().Format(time.TimeOnly) }, // a node may have another time zone
		"recent": isRecent,
		"column": func(p *page, order, name, help string) column { return column{p, order, name, help} },
	}
}

// column is the header of a sortable column.
type column struct {
	Page              *page
	Order, Name, Help string
}

// formatRate always uses calls per second, so that rates can be compared at a glance.
func formatRate(perSecond float64) string {
	switch {
	case perSecond == 0 || perSecond >= 9.95:
		return fmt.Sprintf("%.0f/s", perSecond)
	case perSecond >= 0.095:
		return fmt.Sprintf("%.1f/s", perSecond)
	case perSecond >= 0.01:
		return fmt.Sprintf("%.2f/s", perSecond)
	}
	return "<0.01/s"
}

func formatByteRate(perSecond float64) string {
	number, prefix := text.ScaleNumber(perSecond)
	return number + " " + prefix + "B/s"
}

// formatShare never rounds to none or to all.
func formatShare(share float64) string {
	switch {
	case share < 0.001:
		return "<0.1%"
	case share < 0.0995:
		return fmt.Sprintf("%.1f%%", 100*share)
	case share < 1-1e-9: // a sum of rates has rounding errors
		return fmt.Sprintf("%.0f%%", min(100*share, 99))
	}
	return "100%"
}

func formatSeconds(seconds float64) string {
	switch ms := 1000 * seconds; {
	case ms < 10:
		return fmt.Sprintf("%.1f ms", ms)
	case ms < 1000:
		return fmt.Sprintf("%.0f ms", ms)
	}
	return fmt.Sprintf("%.1f s", seconds)
}

func formatAge(t time.Time) string {
	switch age := time.Since(t); {
	case age >= 2*time.Hour:
		return fmt.Sprintf("%d h ago", int(age.Hours()))
	case age >= 2*time.Minute:
		return fmt.Sprintf("%d min ago", int(age.Minutes()))
	default:
		return fmt.Sprintf("%d s ago", int(age.Seconds()))
	}
}

// formatPort returns a port as the metrics have it, where 0 is empty.
func formatPort(number uint16) string {
	if number == 0 {
		return ""
	}
	return strconv.Itoa(int(number))
}

// isSplittable reports whether a browser could break a line inside a word, although the word fits on a narrow screen.
func isSplittable(word string) bool { return len(word) <= 60 && strings.ContainsAny(word, "-/:") }
