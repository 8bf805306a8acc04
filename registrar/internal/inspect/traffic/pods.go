package traffic

import (
	"slices"
	"time"

	dto "github.com/prometheus/client_model/go"
)

// parsePods returns Counters.ByPod.
func parsePods(families map[string]*dto.MetricFamily) []Call {
	calls := callSet{}
	for _, m := range slices.Concat(families["portolan_received_by_pod_total"].GetMetric(), families["portolan_sent_by_pod_total"].GetMetric()) {
		l := labelsOf(m)
		calls.ensure(l.toFlow()).addRequests(l, readCounter(m))
	}
	for _, m := range families["portolan_request_duration_by_pod_seconds"].GetMetric() {
		calls.ensure(labelsOf(m).toFlow()).addDurations(m)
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
