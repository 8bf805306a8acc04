package metrics

import (
	"bufio"
	"strconv"
	"strings"
)

// limitedMetric counts the connections that were closed at a pod's limit. Envoy's filter of that name closes none,
// because the listeners enforce the limits, so the page takes the values from the listeners' counters.
const limitedMetric = "envoy_connection_limit_limited_connections"

// overflowStatistics selects those counters.
const overflowStatistics = `listener\.out_\w+\.downstream_cx_overflow$`

// limitedSeries holds the lines of limitedMetric.
type limitedSeries []string

// add reads one of Envoy's lines, and reports whether write replaces it.
func (s *limitedSeries) add(line string) (isReplaced bool) {
	if rest, ok := strings.CutPrefix(line, `envoy_listener_downstream_cx_overflow{envoy_listener_address="out_`); ok {
		*s = append(*s, limitedMetric+`{envoy_connection_limit_prefix="out_`+rest)
	}
	return strings.HasPrefix(strings.TrimPrefix(line, "# TYPE "), limitedMetric)
}

func (s *limitedSeries) sum() (total uint64) {
	for _, line := range *s {
		n, _ := strconv.ParseUint(line[strings.LastIndex(line, " ")+1:], 10, 64) // a malformed line counts as 0
		total += n
	}
	return total
}

func (s *limitedSeries) write(out *bufio.Writer) {
	if len(*s) > 0 { // a write that fails makes Flush fail
		_, _ = out.WriteString("# TYPE " + limitedMetric + " counter\n" + strings.Join(*s, "\n") + "\n")
	}
}
