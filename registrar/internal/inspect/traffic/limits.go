package traffic

import (
	dto "github.com/prometheus/client_model/go"

	"github.com/portolan-mesh/portolan/registrar/internal/record/outcome"
)

// listLimitRefusals returns the selected requests that the rate limits of the node's pods have refused.
func listLimitRefusals(families map[string]*dto.MetricFamily, include func(labels) bool) (out []Refusal) {
	for _, m := range families["portolan_rate_limited_requests_total"].GetMetric() {
		if l := labelsOf(m); l["dry_run"] != "true" && include(l) {
			out = append(out, l.toFlow().buildRefusal(outcome.ReasonRateLimited, readCounter(m)))
		}
	}
	return out
}

// addStoppedInTCP takes the requests that a server's node has stopped, and that the caller's node carries as raw TCP. It adds
// the aborted requests to calls, and returns the limited requests.
func addStoppedInTCP(calls callSet, families map[string]*dto.MetricFamily, isCounted func(labels) bool) (out []Refusal) {
	for _, m := range families["portolan_stopped_in_tcp_requests_total"].GetMetric() {
		switch l := labelsOf(m); {
		case isCounted(l):
		case l["reason"] == outcome.ReasonRateLimited:
			out = append(out, l.toFlow().buildRefusal(outcome.ReasonRateLimited, readCounter(m)))
		case l["reason"] == outcome.ReasonInjectedFault:
			isNew := calls[l.toFlow()] == nil
			c := calls.ensure(l.toFlow())
			c.Partial, l["failure"] = isNew || c.Partial, string(outcome.InjectedFault)
			c.addRequests(l, readCounter(m))
		}
	}
	return out
}

// listLimitedByPod returns Counters.LimitedByPod.
func listLimitedByPod(families map[string]*dto.MetricFamily) (out []Refusal) {
	for _, m := range families["portolan_received_by_pod_total"].GetMetric() {
		if l := labelsOf(m); l["reason"] == outcome.ReasonRateLimited {
			out = append(out, l.toFlow().buildRefusal(outcome.ReasonRateLimited, readCounter(m)))
		}
	}
	return out
}

// buildRefusal returns a refusal that a server's node has counted. That node does not know the dialed name.
func (f Flow) buildRefusal(reason string, count uint64) Refusal {
	return Refusal{Caller: f.Caller, Dialed: f.Service + ":" + f.Port, Reason: reason, Count: count, Service: f.Service, Port: f.Port}
}
