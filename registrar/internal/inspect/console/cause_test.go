package console

import (
	"strings"
	"testing"
	"time"

	"github.com/portolan-mesh/portolan/registrar/internal/inspect/reading"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/status"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/traffic"
	"github.com/portolan-mesh/portolan/registrar/internal/record/outcome"
)

// The overview names the route that lacks a final rule, the requests that fail, and the callers that a port admits.
func TestCauses(t *testing.T) {
	t.Parallel()
	read := func(n uint64) reading.Reading {
		call := func(caller, port, result string, failure outcome.Failure) traffic.Call {
			flow := traffic.Flow{Caller: caller, Service: "shop/api", Port: port, Protocol: "http"}
			return traffic.Call{Flow: flow, Results: map[string]uint64{result: 20 * n}, Failures: map[outcome.Failure]uint64{failure: 20 * n}}
		}
		r := shopReading(n)
		r.Services[0].Routes = []status.RouteParent{{Rules: []status.RouteRule{
			{Port: 8080, Callers: "own", Route: "HTTPRoute own/api", Match: `path prefix "/v2"`},
			{Port: 8080, Callers: "fixed", Route: "HTTPRoute fixed/api", Match: "any request"},
			{Port: 8080, Route: "HTTPRoute shop/api", Match: `path prefix "/v1"`},
			{Port: 9090, Route: "HTTPRoute shop/other", Match: "any request"},
		}}}
		r.Calls = []traffic.Call{call("shop/web", "9090", "500", outcome.ServerError)}
		entry := r.Calls[0]
		entry.Route, entry.Inbound = "GET /status/*", true
		r.Routes = &traffic.RouteCounters{Calls: []traffic.Call{entry}}
		for _, caller := range []string{"shop/web", "own/web", "fixed/web"} {
			r.Calls = append(r.Calls, call(caller, "8080", "404", outcome.NoMatchingRule))
		}
		r.Access = map[string]status.Access{"shop/cart-1": {Rule: parseRule(t, "8080=ns/shop/sa/web")}}
		r.Plaintext = []status.PlaintextCount{
			{Service: "shop/cart", Port: 8080, Refused: 7, LastRefused: r.Time},
			{Service: "shop/db", Port: 5432, Refused: 7, LastRefused: r.Time.Add(-time.Hour)},
		}
		return r
	}
	s := newTestServer(read(1), read(2))
	const noRule = " → shop/api:8080 the request matches no rule of the port's routes"
	text := checkText(t, s, "/?all=1",
		"shop/web"+noRule+"; a final rule without matches is missing from HTTPRoute shop/api 100%",
		"own/web"+noRule+"; a final rule without matches is missing from HTTPRoute own/api 100%",
		"fixed/web"+noRule+" 100%",
		"the application returned an error (500); requests fail on GET /status/* 100%",
		"refused shop/default → shop/cart:80 not allowed by the access rule; the port admits ns/shop/sa/web 0.1/s",
		"refused plaintext clients → shop/cart:80 not allowed by the access rule; the port admits ns/shop/sa/web 7 total")
	if strings.Contains(text, "plaintext clients → shop/db") {
		t.Errorf("a refusal that has stopped needs attention:\n%s", text)
	}
}

// A sparkline has its peak, unless nothing was measured.
func TestSparklineScale(t *testing.T) {
	t.Parallel()
	if _, body := getPage(t, newTestServer(shopReading(1), shopReading(2)), "/"); !strings.Contains(body, `data-scale="peak 14/s"`) {
		t.Errorf("the tile has no scale:\n%s", body)
	}
	if _, body := getPage(t, newTestServer(shopReading(1)), "/"); strings.Contains(body, "data-scale") {
		t.Errorf("an unknown rate has a scale:\n%s", body)
	}
}
