package traffic

import (
	"slices"
	"time"

	dto "github.com/prometheus/client_model/go"

	"github.com/portolan-mesh/portolan/registrar/internal/record/outcome"
)

// parsePods returns Counters.ByPod.
func parsePods(families map[string]*dto.MetricFamily) []Call {
	calls := map[Flow]*Call{}
	ensureCall := func(l labels) *Call {
		flow := l.toFlow()
		if calls[flow] == nil {
			calls[flow] = newCall(flow)
		}
		return calls[flow]
	}
	for _, m := range slices.Concat(families["portolan_received_by_pod_total"].GetMetric(), families["portolan_sent_by_pod_total"].GetMetric()) {
		l, n := labelsOf(m), readCounter(m)
		c := ensureCall(l)
		c.Results[l.formatResult()] += n
		if failure := outcome.Failure(l["failure"]); failure != "" {
			c.Failures[failure] += n
		}
	}
	for _, m := range families["portolan_request_duration_by_pod_seconds"].GetMetric() {
		ensureCall(labelsOf(m)).Durations = readBuckets(m)
	}
	if len(calls) == 0 {
		return nil
	}
	return sortCalls(calls)
}

// DropStaleNode forgets a node whose latest counters were read before the given time, by the node's clock.
func (h *History) DropStaleNode(node string, at time.Time) {
	if n := h.nodes[node]; n != nil && n.at.Before(at) {
		delete(h.nodes, node)
	}
}

// MeasureWindow returns the number of seconds that a node's rates cover, or 0 if they are unknown.
func (h *History) MeasureWindow(node string) (seconds float64) {
	if n := h.nodes[node]; n != nil {
		_, seconds = n.selectWindow()
	}
	return seconds
}
