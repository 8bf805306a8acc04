package traffic

import (
	"encoding/json"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/portolan-mesh/portolan/registrar/internal/record/outcome"
)

// Both sides report routes, and none of them counts as a call of the port. A denial is a refusal and no failure.
func TestParseRoutes(t *testing.T) {
	t.Parallel()
	const flow = `source_namespace="a",source_service="b",destination_namespace="c",destination_service="d",port="80",protocol="h2"`
	got, err := Parse(strings.NewReader(`# TYPE portolan_route_requests_total counter
portolan_route_requests_total{reporter="destination",` + flow + `,route="/p.S/Get",code="200",grpc_status="0",failure=""} 5
portolan_route_requests_total{reporter="destination",` + flow + `,route="/p.S/Get",code="200",grpc_status="13",failure="server error"} 3
portolan_route_requests_total{reporter="source",` + flow + `,route="c/r/0\n",code="403",reason="not allowed",failure=""} 2
# TYPE portolan_route_retried_requests_total counter
portolan_route_retried_requests_total{reporter="source",` + flow + `,route="c/r/0\n",code="200",succeeded="true"} 4
portolan_route_retried_requests_total{reporter="source",` + flow + `,route="c/r/0\n",code="403",succeeded="false"} 1
# TYPE portolan_route_request_duration_seconds histogram
portolan_route_request_duration_seconds_bucket{reporter="destination",` + flow + `,route="/p.S/Get",le="0.5"} 7
portolan_route_request_duration_seconds_bucket{reporter="destination",` + flow + `,route="/p.S/Get",le="+Inf"} 8
# TYPE portolan_route_limit_reached gauge
portolan_route_limit_reached 1
`))
	if err != nil {
		t.Fatal(err)
	}
	rule := Flow{Caller: "a/b", Service: "c/d", Port: "80", Protocol: "h2", Route: "c/r/0%0A"}
	method := rule
	method.Route, method.Inbound = "/p.S/Get", true
	want := Counters{Calls: []Call{}, Refusals: []Refusal{}, Routes: &RouteCounters{
		Calls: []Call{
			{
				Flow: method, Results: map[string]uint64{"200": 5, "gRPC 13": 3}, Failures: map[outcome.Failure]uint64{outcome.ServerError: 3},
				Durations: []Bucket{{0.5, 7}, {0.5, 8}},
			},
			{Flow: rule, Results: map[string]uint64{"403": 2}, Failures: map[outcome.Failure]uint64{}},
		},
		Refusals: []Refusal{{Caller: "a/b", Service: "c/d", Port: "80", Route: rule.Route, Reason: outcome.ReasonNotAllowed, Count: 2}},
		Retried:  []Call{{Flow: rule, Results: map[string]uint64{"200": 4, "403": 1}, Failures: map[outcome.Failure]uint64{retriesFailed: 1}}},
		Full:     true,
	}}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("-want +got:\n%s", diff)
	}
}

// A node without retries reports an empty list, so that it differs from a registrar that cannot count them.
func TestNoRetries(t *testing.T) {
	t.Parallel()
	if got, err := json.Marshal(parseRoutes(nil)); err != nil || string(got) != `{"calls":[],"retried":[]}` {
		t.Errorf("got %s, %v", got, err)
	}
}

// Only the names of rules are rewritten.
func TestFormatRoute(t *testing.T) {
	t.Parallel()
	for route, want := range map[string]string{
		"shop/canary/0": "canary spec.rules[0]", "shop/canary/orders": "canary spec.rules[name=orders]", "sho/canary/12": "sho/canary spec.rules[12]",
		"/shop.Payments/Refund": "/shop.Payments/Refund", "GET /orders/1": "GET /orders/1", NoRule: NoRule, "": "",
	} {
		if got := (Flow{Service: "shop/payments", Route: route}).FormatRoute(); got != want {
			t.Errorf("%q: got %q, want %q", route, got, want)
		}
	}
}
