package console

import (
	"strings"
	"testing"

	"github.com/portolan-mesh/portolan/registrar/internal/inspect/reading"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/status"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/traffic"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
	"github.com/portolan-mesh/portolan/registrar/internal/record/outcome"
)

// A service's page lists its rules and their problems. A route's text is not markup.
func TestRoutes(t *testing.T) {
	t.Parallel()
	r := shopReading(1)
	r.Services = append(r.Services, reading.Service{
		Key: "shop/front", Ports: []reading.Port{{Number: 80, Protocol: "http", Routed: true}},
		Routes: []status.RouteParent{{Kind: "Service", Service: "shop/front", Warnings: []model.Problem{{Cause: "<i>bad</i>"}}, Rejection: "too long", Rules: []status.RouteRule{{
			Port: 80, Route: "HTTPRoute shop/front", Name: "0", Match: "path <b>/a</b>", Actions: []string{"times out after 1s"},
			Backends: []status.RouteBackend{{Name: "Service shop/v1:80", Service: "shop/v1", Port: 80, Share: "90%"}, {Name: "Service shop/v2:80", Service: "shop/v2", Port: 80, Share: "10%", Problem: "no pod"}},
		}}}},
	})
	checkText(t, newTestServer(r), "/service?name=shop/front", "80 http routed", "warning <i>bad</i>", "too long",
		"80 any HTTPRoute shop/front spec.rules[0] path <b>/a</b> 90% Service shop/v1:80 10% Service shop/v2:80 fails times out after 1s")
}

// A service's page lists its requests by route, and leads from a failing route to the failed requests. A Kubernetes Service
// lists the requests to its pods under its own port.
func TestRequestsByRoute(t *testing.T) {
	t.Parallel()
	read := func(n uint64) reading.Reading {
		call := func(service, port, route, result string) traffic.Call {
			flow := traffic.Flow{Caller: "shop/default", Service: service, Port: port, Protocol: "http", Route: route, Inbound: true}
			return traffic.Call{Flow: flow, Results: map[string]uint64{result: 20 * n}}
		}
		failing := call("shop/api", "9090", "/shop.API/Get", "gRPC 14")
		failing.Failures = map[outcome.Failure]uint64{outcome.ServerError: 20 * n}
		r := shopReading(n)
		r.Workloads = append(r.Workloads, reading.Workload{Pod: "shop/cart-1", ReportedName: "shop/basket"})
		r.Routes = &traffic.RouteCounters{Calls: []traffic.Call{
			call("shop/api", "8080", "/<b>", "200"), failing, call("shop/basket", "8080", "GET /items", "200"),
		}}
		return r
	}
	s := newTestServer(read(1), read(2))
	checkText(t, s, "/service?name=shop/api", "9090 /shop.API/Get 2.0/s 100% Failed requests 8080 /<b> 2.0/s 0")
	checkText(t, s, "/service?name=shop/cart", "80 GET /items 2.0/s 0")
}

// readCanary has a rule of shop/front that sends 20 requests in each reading to each of shop/api and shop/cart. The given
// number of those to shop/cart succeed after a retry. Other requests match no rule.
func readCanary(n, retried uint64) reading.Reading {
	call := func(service, port string, count uint64) traffic.Call {
		flow := traffic.Flow{Caller: "shop/web", Service: service, Port: port, Protocol: "http", Route: "shop/canary/0"}
		return traffic.Call{Flow: flow, Results: map[string]uint64{"200": count * n}}
	}
	r := shopReading(n)
	rules := []status.RouteRule{{Port: 80, Route: "HTTPRoute shop/canary", Name: "0"}, {Port: 81, Route: "HTTPRoute shop/canary", Name: "0"}}
	r.Services = append(r.Services, reading.Service{
		Key: "shop/front", Ports: []reading.Port{{Number: 80, Protocol: "http", Routed: true}}, Routes: []status.RouteParent{{Rules: rules}},
	})
	r.Calls = append(r.Calls, traffic.Call{
		Caller: "shop/web", Service: "shop/front", Port: "80", Protocol: "http",
		Results: map[string]uint64{"404": 10 * n}, Failures: map[outcome.Failure]uint64{outcome.NoMatchingRule: 10 * n},
	})
	r.Routes = &traffic.RouteCounters{
		Calls:   []traffic.Call{call("shop/api", "8080", 20), call("shop/cart", "80", 20)},
		Retried: []traffic.Call{call("shop/cart", "80", retried)},
	}
	return r
}

// The overview and the pages of the backend and of the parent name the backend whose failures are hidden.
func TestRetries(t *testing.T) {
	t.Parallel()
	s := newTestServer(readCanary(1, 10), readCanary(2, 10))
	const row = "canary spec.rules[0] 2.0/s 0 50% (100% then succeeded)"
	checkText(t, s, "/", "retried shop/cart:80 this backend fails, but retries of canary spec.rules[0] hide 100% of the failures", "50% retried")
	checkText(t, s, "/service?name=shop/cart", "80 "+row)
	checkText(t, s, "/service?name=shop/front", "80 (no matching rule) These requests get 404. Add a final rule without matches. 1.0/s 100%",
		row+" shop/api : 8080 canary spec.rules[0] 2.0/s 0 0")
}

// A few retries, as in a rollout, need no attention. Retries are unknown until the second reading.
func TestFewOrUnknownRetries(t *testing.T) {
	t.Parallel()
	if text := checkText(t, newTestServer(readCanary(1, 2), readCanary(2, 2)), "/"); strings.Contains(text, "retried") {
		t.Errorf("a few retries need attention:\n%s", text)
	}
	checkText(t, newTestServer(readCanary(1, 0)), "/service?name=shop/cart", "canary spec.rules[0] unknown unknown unknown")
}

// The page stops asking for a final rule once all requests match one.
func TestNoLongerUnmatched(t *testing.T) {
	t.Parallel()
	before, after := readCanary(1, 0), readCanary(2, 0)
	after.Calls = before.Calls
	if text := checkText(t, newTestServer(before, after), "/service?name=shop/front"); strings.Contains(text, "final rule") {
		t.Errorf("the page asks for a final rule:\n%s", text)
	}
}
