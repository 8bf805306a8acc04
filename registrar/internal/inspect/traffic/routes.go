package traffic

import (
	dto "github.com/prometheus/client_model/go"

	"github.com/portolan-mesh/portolan/registrar/internal/record"
	"github.com/portolan-mesh/portolan/registrar/internal/record/outcome"
)

// RouteCounters holds the requests that a node's Envoy has counted by route. The source counts rules, and the destination
// counts gRPC methods and request entries, so a request can have two routes.
type RouteCounters struct {
	Calls []Call `json:"calls"`
	// Refusals are the refused requests among Calls that did not fail.
	Refusals []Refusal `json:"refusals,omitempty"`
	// Full is set if a namespace has no room for further routes, callers or results.
	Full bool `json:"full,omitempty"`
}

func parseRoutes(families map[string]*dto.MetricFamily) *RouteCounters {
	out, calls := new(RouteCounters), map[Flow]*Call{}
	ensureCall := func(l labels) *Call {
		flow := l.toFlow()
		flow.Route, flow.Inbound = record.CleanText(l["route"], record.MaxPath), l["reporter"] == "destination"
		if calls[flow] == nil {
			calls[flow] = newCall(flow)
		}
		return calls[flow]
	}
	for _, m := range families["portolan_route_requests_total"].GetMetric() {
		l, n := labelsOf(m), readCounter(m)
		c := ensureCall(l)
		c.Results[l.formatResult()] += n
		if failure := outcome.Failure(l["failure"]); failure != "" {
			c.Failures[failure] += n
		} else if l["reason"] != "" {
			out.Refusals = append(out.Refusals, Refusal{
				Caller: c.Caller, Service: c.Service, Port: c.Port, Route: c.Route, Inbound: c.Inbound, Reason: l["reason"], Count: n,
			})
		}
	}
	for _, m := range families["portolan_route_request_duration_seconds"].GetMetric() {
		ensureCall(labelsOf(m)).Durations = readBuckets(m)
	}
	for _, m := range families["portolan_route_limit_reached"].GetMetric() {
		out.Full = m.GetGauge().GetValue() > 0
	}
	out.Calls = sortCalls(calls)
	return out
}

func listForwarded(families map[string]*dto.MetricFamily) (out []Forward) {
	for _, m := range families["portolan_forwarded_requests_total"].GetMetric() {
		out = append(out, Forward{Flow: labelsOf(m).toFlow(), Count: readCounter(m)})
	}
	return out
}
