package traffic

import (
	"strconv"
	"strings"

	dto "github.com/prometheus/client_model/go"

	"github.com/portolan-mesh/portolan/registrar/internal/record"
	"github.com/portolan-mesh/portolan/registrar/internal/record/outcome"
)

// NoRule is the Route of the requests that matched no rule of their port's routes.
const NoRule = "(no matching rule)"

// retriesFailed is the only failure in RouteCounters.Retried.
const retriesFailed outcome.Failure = "retries failed"

// RouteCounters holds the requests that a node's Envoy has counted by route. The source counts rules, and the destination
// counts gRPC methods and request entries, so a request can have two routes.
type RouteCounters struct {
	Calls []Call `json:"calls"`
	// Refusals are the refused requests among Calls that did not fail.
	Refusals []Refusal `json:"refusals,omitempty"`
	// Retried are the requests among Calls that took more than one attempt.
	Retried []Call `json:"retried,omitzero"`
	// Full is set if a namespace has no room for further routes, callers or results.
	Full bool `json:"full,omitempty"`
}

func parseRoutes(families map[string]*dto.MetricFamily) *RouteCounters {
	out, calls, retried := new(RouteCounters), callSet{}, callSet{}
	ensureCall := func(calls callSet, l labels) *Call {
		flow := l.toFlow()
		flow.Route, flow.Inbound = record.CleanText(l["route"], record.MaxPath), l["reporter"] == "destination"
		c := calls.ensure(flow)
		if account := l[accountLabel]; account != "" {
			c.Account = joinName(l["source_namespace"], account)
		}
		return c
	}
	for _, m := range families["portolan_route_requests_total"].GetMetric() {
		l, n := labelsOf(m), readCounter(m)
		c := ensureCall(calls, l)
		if c.addRequests(l, n); l["failure"] == "" && l["reason"] != "" {
			out.Refusals = append(out.Refusals, Refusal{
				Caller: c.Caller, Service: c.Service, Port: c.Port, Route: c.Route, Inbound: c.Inbound, Reason: l["reason"], Count: n,
			})
		}
	}
	for _, m := range families["portolan_route_retried_requests_total"].GetMetric() {
		l, n := labelsOf(m), readCounter(m)
		c := ensureCall(retried, l)
		c.Results[l.formatResult()] += n
		if l["succeeded"] != "true" {
			c.Failures[retriesFailed] += n
		}
	}
	for _, m := range families["portolan_route_request_duration_seconds"].GetMetric() {
		ensureCall(calls, labelsOf(m)).addDurations(m)
	}
	for _, m := range families["portolan_route_limit_reached"].GetMetric() {
		out.Full = m.GetGauge().GetValue() > 0
	}
	out.Calls, out.Retried = sortCalls(calls), sortCalls(retried)
	return out
}

// ListUnmatched returns the requests among the calls that matched no rule, with the route NoRule. The route metrics lack them.
func ListUnmatched(calls []Call) (out []Call) {
	for _, c := range calls {
		if n := c.Failures[outcome.NoMatchingRule]; n > 0 {
			c.Route = NoRule
			out = append(out, Call{Flow: c.Flow, Results: map[string]uint64{"404": n}, Failures: map[outcome.Failure]uint64{outcome.NoMatchingRule: n}})
		}
	}
	return out
}

// FormatRoute returns a flow's route for people. The rule shop/canary/0 becomes canary spec.rules[0], and keeps its namespace
// only if the service has another one.
func (f Flow) FormatRoute() string {
	parts := strings.Split(f.Route, "/")
	if len(parts) != 3 || parts[0] == "" || strings.Contains(parts[0], " ") { // a gRPC method or a request entry
		return f.Route
	}
	route := parts[1]
	if !strings.HasPrefix(f.Service, parts[0]+"/") {
		route = parts[0] + "/" + route
	}
	return route + " " + FormatRule(parts[2])
}

// FormatRule returns the field of the rule with this index or name. The metrics do not have the index of a named rule.
func FormatRule(rule string) string {
	if _, err := strconv.Atoi(rule); err != nil {
		rule = "name=" + rule
	}
	return "spec.rules[" + rule + "]"
}

func listForwarded(families map[string]*dto.MetricFamily) (out []Forward) {
	for _, m := range families["portolan_forwarded_requests_total"].GetMetric() {
		out = append(out, Forward{Flow: labelsOf(m).toFlow(), Count: readCounter(m)})
	}
	return out
}
