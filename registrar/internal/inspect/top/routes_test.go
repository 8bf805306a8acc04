package top

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/portolan-mesh/portolan/registrar/internal/inspect/reading"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/status"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/traffic"
	"github.com/portolan-mesh/portolan/registrar/internal/record/outcome"
)

// readRoutes is readShop with requests by route. The Kubernetes Service shop/api leads to port 9090 of the payments pods.
func readRoutes(n uint64) []reading.Reading {
	call := func(caller, port, route string, results map[string]uint64, failed uint64) traffic.Call {
		return traffic.Call{
			Caller: caller, Service: "shop/payments", Port: port, Protocol: "http", Route: route, Inbound: route[0] == '/',
			Results: results, Failures: failures{outcome.ServerError: failed}, Durations: []traffic.Bucket{{Seconds: 0.01, Count: n}, {Seconds: 0.01, Count: n}},
		}
	}
	nodes := readShop(n)
	nodes[0].Services = append(nodes[0].Services, reading.Service{
		Key: "shop/api", Ports: []reading.Port{{Number: 80}}, Pods: []reading.Pod{{Name: "shop/payments-1", Ports: []reading.PodPort{{Number: 80, Target: 9090}}}},
	})
	nodes[0].Routes = &traffic.RouteCounters{Calls: []traffic.Call{
		call("shop/web", "8080", "shop/canary/0", map[string]uint64{"200": 50 * n}, 0),
		call("shop/web", "9090", "/shop.Payments/Refund", map[string]uint64{"200": 10 * n}, 0),
	}}
	nodes[1].Workloads = []reading.Workload{{Pod: "shop/payments-1", ReportedName: "shop/payments"}}
	nodes[1].Routes = &traffic.RouteCounters{
		Calls: []traffic.Call{
			call("shop/orders", "9090", "/shop.Payments/Refund", map[string]uint64{"gRPC 13": 10 * n}, 10*n),
			call("shop/orders", "8080", "/admin", map[string]uint64{"403": 20 * n}, 0),
		},
		Refusals: []traffic.Refusal{
			{Caller: "shop/orders", Service: "shop/payments", Port: "8080", Route: "/admin", Inbound: true, Reason: outcome.ReasonNotAllowed, Count: 20 * n},
		},
	}
	return nodes
}

// Each route has a row, with failures first. A Kubernetes Service selects the rows of its pods' ports. These registrars are too
// old to count retries.
func TestRoutes(t *testing.T) {
	t.Parallel()
	m := newMonitor(readRoutes(1), readRoutes(2))
	compareLines(t, `
SERVICE   PORT  ROUTE                  CALLS/s  FAILED%  RETRIED%  RECOVERED%  REFUSED/s  P50(ms)  P95(ms)
payments  9090  /shop.Payments/Refund      2.0     50.0         -           -          0      5.0      9.5
  failed: the application returned an error (gRPC Internal)
payments  8080  /admin                     2.0        0         -           -        2.0      5.0      9.5
  refused: not allowed by the access rule
payments  8080  canary spec.rules[0]       5.0        0         0           -          0      5.0      9.5`,
		buildReport(t, m, Query{Namespace: "shop", Service: "payments", Routes: true}).FormatTable())
	compareLines(t, `
SERVICE   PORT  CALLER       ROUTE                  CALLS/s  FAILED%  RETRIED%  RECOVERED%  REFUSED/s  P50(ms)  P95(ms)
payments  9090  shop/orders  /shop.Payments/Refund      1.0    100.0         -           -          0      5.0      9.5
  failed: the application returned an error (gRPC Internal)
payments  9090  shop/web     /shop.Payments/Refund      1.0        0         -           -          0      5.0      9.5`,
		buildReport(t, m, Query{Namespace: "shop", Service: "api", Port: "80", By: ByCaller, Routes: true}).FormatTable())
	compareLines(t, "no requests with a route's rule, a gRPC method or a request entry: for other requests, run kubectl portolan tap",
		buildReport(t, m, Query{Namespace: "shop", Service: "orders", Routes: true}).FormatWarnings())
}

// A full Envoy makes the table of routes incomplete, but not the table of ports.
func TestRouteGaps(t *testing.T) {
	t.Parallel()
	last := readRoutes(2)
	last[1].Routes.Full = true
	m := newMonitor(readRoutes(1), last)
	compareLines(t, `
calls from node2 are unknown: a namespace has reached its limit on route metrics, so Envoy omits its new routes, callers
  and results`,
		buildReport(t, m, Query{Routes: true}).FormatWarnings())
	if missing := buildReport(t, m, Query{}).Missing; len(missing) > 0 {
		t.Errorf("without routes, %v are missing", missing)
	}
}

// readCanary has a rule of shop/front with two backends. The mesh retries a few requests to b/v1, and the rule half of those to
// shop/v2. Other requests match no rule.
func readCanary(n uint64) []reading.Reading {
	call := func(service, route string, succeeded, failed uint64) traffic.Call {
		return traffic.Call{
			Caller: "shop/web", Service: service, Port: "80", Protocol: "http", Route: route,
			Results: map[string]uint64{"200": succeeded * n, "503": failed * n}, Failures: failures{outcome.ServerError: failed * n},
		}
	}
	const rule = "shop/canary/0"
	unmatched := call("shop/front", "", 0, 0)
	unmatched.Results, unmatched.Failures = map[string]uint64{"404": 10 * n}, failures{outcome.NoMatchingRule: 10 * n}
	node := readShop(n)[0]
	node.Services = []reading.Service{{Key: "shop/front", Routes: []status.RouteParent{{Rules: []status.RouteRule{{Port: 80, Route: "HTTPRoute shop/canary", Name: "0"}}}}}}
	node.Counters = traffic.Counters{
		Calls: []traffic.Call{unmatched, call("b/v1", "", 400, 0), call("shop/v2", "", 39, 1)},
		Routes: &traffic.RouteCounters{
			Calls:   []traffic.Call{call("b/v1", rule, 400, 0), call("shop/v2", rule, 39, 1)},
			Retried: []traffic.Call{call("b/v1", rule, 8, 0), call("shop/v2", rule, 19, 1)},
		},
	}
	return []reading.Reading{node}
}

// A parent's rows name the backend whose failures are hidden, and the requests that match no rule. The table of ports has a hint.
func TestRetries(t *testing.T) {
	t.Parallel()
	m := newMonitor(readCanary(1), readCanary(2))
	compareLines(t, `
SERVICE  PORT  ROUTE                      CALLS/s  FAILED%  RETRIED%  RECOVERED%  REFUSED/s  P50(ms)  P95(ms)
front      80  (no matching rule)             1.0    100.0         -           -          0        -        -
  failed: the request matches no rule of the port's routes; add a final rule without matches
v2         80  canary spec.rules[0]           4.0      2.5      50.0        95.0          0        ?        ?
  failed: the application returned an error (503); retries hide failures of v2
b/v1       80  shop/canary spec.rules[0]     40.0        0       2.0       100.0          0        ?        ?`,
		buildReport(t, m, Query{Namespace: "shop", Service: "front", Routes: true}).FormatTable())
	r := buildReport(t, m, Query{Namespace: "shop"})
	for _, row := range slices.Concat(r.Rows, r.Outgoing) {
		if notes := row.formatNotes(); strings.HasSuffix(notes, "retries hide failures (see --routes)") != (row.Service == "v2") {
			t.Errorf("only v2 must have the hint, but %s has the notes %q", row.Service, notes)
		}
	}
}

// One retry during a short measurement hides no failures, however many retries Envoy counted earlier.
func TestEarlierRetries(t *testing.T) {
	t.Parallel()
	before, after := readCanary(1), readCanary(1)
	after[0].Time = after[0].Time.Add(5 * time.Second)
	after[0].Routes.Calls[1].Results["200"] += 10
	after[0].Routes.Retried[1].Results["200"]++
	for _, row := range buildReport(t, newMonitor(before, after), Query{Routes: true}).Rows {
		if row.HiddenFailures {
			t.Errorf("retries hide failures of %s", row.Service)
		}
	}
}
