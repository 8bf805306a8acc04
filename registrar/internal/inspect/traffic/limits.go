package traffic

import (
	"slices"
	"strings"

	dto "github.com/prometheus/client_model/go"

	"github.com/portolan-mesh/portolan/registrar/internal/record/outcome"
)

// parseLimited returns Counters.Limited.
func parseLimited(families map[string]*dto.MetricFamily) (out []Limited) {
	for _, m := range families["portolan_rate_limited_requests_total"].GetMetric() {
		l := labelsOf(m)
		flow := l.toFlow()
		i, found := slices.BinarySearchFunc(out, flow, Limited.Compare)
		if !found {
			out = slices.Insert(out, i, Limited{Flow: flow})
		}
		if l["dry_run"] == "true" {
			out[i].OverDryRun += readCounter(m)
		} else {
			out[i].Refused += readCounter(m)
		}
	}
	return out
}

// listLimitRefusals returns the refusals of the selected flows.
func listLimitRefusals(limited []Limited, selects func(Flow) bool) (out []Refusal) {
	for _, l := range limited {
		if l.Refused > 0 && selects(l.Flow) {
			out = append(out, l.buildRefusal(outcome.ReasonRateLimited, l.Refused))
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

func (f Flow) isFromOtherMesh() bool { return strings.HasPrefix(f.Caller, "spiffe://") }
