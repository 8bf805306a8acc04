package console

import (
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/portolan-mesh/portolan/registrar/internal/inspect/reading"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/status"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/traffic"
	"github.com/portolan-mesh/portolan/registrar/internal/record/outcome"
)

// shopReading returns the nth reading of a node whose pods have every kind of trouble. Readings are 10 seconds apart.
func shopReading(n uint64) reading.Reading {
	call := func(caller, service, port, result string, failure outcome.Failure) traffic.Call {
		c := traffic.Call{Caller: caller, Service: service, Port: port, Protocol: "http", Results: map[string]uint64{result: 20 * n}}
		if c.Failures = map[outcome.Failure]uint64{}; failure != "" {
			c.Failures[failure] = 20 * n
		}
		return c
	}
	r := reading.Reading{
		Node: "node1", Time: time.Unix(int64(10*n), 0),
		Services: []reading.Service{
			{Key: "shop/api", Names: []string{"api.shop.aether.internal"}, Addresses: []string{"198.18.0.1"}, Ports: []reading.Port{{Number: 8080, Protocol: "http", Pods: 1, Ready: 1}, {Number: 9090, Protocol: "h2", Pods: 1, Ready: 1}}},
			{Key: "shop/db", Names: []string{"db.shop.aether.internal"}, Addresses: []string{"198.18.0.2"}, Ports: []reading.Port{{Number: 5432, Protocol: "tcp", Pods: 1, Ready: 1}, {Number: 5433, Protocol: "tcp", Pods: 2, Ready: 0}}},
			{Key: "shop/cart", Names: []string{"cart.shop.svc"}, Ports: []reading.Port{{Number: 80, Protocol: "http", Pods: 1, Ready: 1}}, Pods: []reading.Pod{{Name: "shop/cart-1", Node: "node1", Ports: []reading.PodPort{{Number: 80, Target: 8080}}}}},
			{Key: "tax@east", Names: []string{"tax.east.aether.internal"}, Ports: []reading.Port{{Number: 443, Protocol: "http", Pods: 1, Ready: 1}}},
		},
		Workloads: []reading.Workload{
			{Pod: "shop/job-1", Names: []string{"shop/job", "shop/web"}},
			{Pod: "shop/web-1", Names: []string{"shop/web", "shop/default"}},
			{Pod: "shop/cache-0", Address: "fd00::7", Names: []string{"shop/cache"}},
		},
		Calls: []traffic.Call{
			call("shop/web", "shop/api", "8080", "0", outcome.NoResponse),
			call("shop/web", "shop/api", "9090", "gRPC 14", outcome.ServerError),
			call("shop/web", "shop/db", "5432", "UF,URX", outcome.PodNotReached),
			call("shop/web", "shop/cache", "6379", "-", ""),
			call("shop/web", "tax", "443", "200", ""),
			call("shop/api", "shop/api", "8080", "200", ""),
			call("spiffe://east/ns/a/sa/b", "shop/api", "8080", "200", ""),
		},
	}
	r.Calls[2].Protocol, r.Calls[3].Protocol = "tcp", "tcp"
	r.Refusals = []traffic.Refusal{
		{Caller: "shop/web", Dialed: "198.18.0.2:5432", Reason: "UpstreamConnectionFailure,UpstreamRetryLimitExceeded", Service: "shop/db", Port: "5432", Failed: true},
		{Caller: "shop/web", Dialed: "198.18.0.1:7777", Reason: "NoClusterFound"},
		{Caller: "shop/web", Dialed: "198.18.9.9:25", Reason: "NoClusterFound"},
		{Caller: "shop/web", Dialed: "typo.aether.internal", Reason: outcome.ReasonUnknownName},
		{Caller: "shop/web", Dialed: "--help", Reason: outcome.ReasonUnknownName},
		{Caller: "shop/default", Dialed: "shop/cart:8080", Reason: outcome.ReasonNotAllowed, Service: "shop/cart", Port: "8080"},
		{Service: "shop/api", Reason: "TLS_error:|33554542:system library:OPENSSL_internal:Connection timed out:TLS_error_end"},
	}
	for i := range r.Refusals {
		r.Refusals[i].Count = n
	}
	return r
}

// Every failure and refusal is listed in plain words and by name, and its edge links to its explanation.
func TestProblems(t *testing.T) {
	t.Parallel()
	second := shopReading(2)
	second.Access = map[string]status.Access{"shop/cart-1": {Rule: parseRule(t, "8080=ns/shop/sa/web")}}
	s := newTestServer(shopReading(1), second)
	checkText(t, s, "/?all=1", "10 need attention", "Needs attention 10 failing shop/web → shop/db:5432",
		"failing shop/web → shop/api:8080 the client gave up before a response arrived 33% of 6.0/s Explain",
		"failing shop/web → shop/api:9090 the application returned an error (gRPC Unavailable) 100% of 2.0/s Explain",
		"failing shop/web → shop/db:5432 no connection to the pod 100% of 2.0/s Explain",
		"refused shop/web → shop/api:7777 no pod serves this name and port 0.1/s Explain",
		"refused shop/web → unknown address 198.18.9.9:25",
		"refused shop/web → typo.aether.internal no such name 0.1/s Explain",
		"refused shop/default → shop/cart:80 not allowed by the access rule",
		"refused unidentified client → shop/api the connection timed out",
		"down shop/db:5433 no ready pod 0 of 2 pods",
		"tax@east 443 http 1/1 1 2.0/s 0",
	)
	for _, path := range []string{"/?all=1", "/refused", "/service?name=shop/web"} {
		_, body := getPage(t, s, path)
		if found := regexp.MustCompile(`UF|URX|Upstream|NoCluster|OPENSSL|TLS_|certificate|198\.18\.0\.|/min`).FindString(body); found != "" {
			t.Errorf("%s contains %s", path, found)
		}
	}
	_, body := getPage(t, s, "/")
	if n := strings.Count(body, `<a class="edge failing weight-1" href="/explain?caller=shop%2Fweb&amp;`); n != 3 {
		t.Errorf("%d failing edges link to an explanation", n)
	}
	if n := strings.Count(body, "/s refused</text>"); n != 6 { // the refusal of port 5432 is shown only as a failure
		t.Errorf("%d edges are labeled as refused", n)
	}
}

// The page depends only on the readings, not on their order, and cards do not move when failures stop.
func TestMapIsStable(t *testing.T) {
	t.Parallel()
	first, second := shopReading(1), shopReading(2)
	_, want := getPage(t, newTestServer(first, second), "/")
	slices.Reverse(second.Calls)
	slices.Reverse(second.Refusals)
	slices.Reverse(second.Services)
	if _, got := getPage(t, newTestServer(first, second), "/"); got != want {
		t.Errorf("got\n%s\nwant\n%s", got, want)
	}
	for i := range second.Calls {
		clear(second.Calls[i].Failures)
	}
	_, healed := getPage(t, newTestServer(first, second), "/")
	cards := regexp.MustCompile(`data-card="\d+" transform="[^"]+"`)
	if got, want := cards.FindAllString(healed, -1), cards.FindAllString(want, -1); len(got) == 0 || !slices.Equal(got, want) {
		t.Errorf("the cards moved from %q to %q", want, got)
	}
}

// Rates have one unit, and rounding never hides a call, a failure or a success.
func TestFormats(t *testing.T) {
	t.Parallel()
	got := []string{
		formatRate(0), formatRate(0.001), formatRate(1.0 / 60), formatRate(56.0 / 60), formatRate(9.99), formatRate(1234),
		formatShare(1e-6), formatShare(0.024), formatShare(0.9999), formatShare(1),
	}
	if want := strings.Fields("0/s <0.01/s 0.02/s 0.9/s 10/s 1234/s <0.1% 2.4% 99% 100%"); !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

// A sparkline has a gap, and not a zero, where nothing was measured.
func TestSparklineGaps(t *testing.T) {
	t.Parallel()
	points := []traffic.Point{{}, {Rate: 2, Known: true}, {Known: true}, {}, {}, {Rate: 1, Known: true}}
	if got, want := drawCurve(points, readRate, 2).Line, "M19 0 38 40h0M95 20h0"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}

// An edge's label names its caller, whatever is wrong with the calls.
func TestLabelsNameCaller(t *testing.T) {
	t.Parallel()
	s := newTestServer(shopReading(1), shopReading(2))
	checkText(t, s, "/", "100% failed from web", "0.1/s refused from default")
}
