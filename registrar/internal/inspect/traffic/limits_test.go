package traffic

import (
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/portolan-mesh/portolan/registrar/internal/record/outcome"
)

// A limited or aborted request counts once: at the caller's node if that node sees HTTP, and otherwise at the server's node.
func TestParseLimits(t *testing.T) {
	t.Parallel()
	const (
		from = `reporter="source",source_namespace="shop",source_service="web",`
		at   = `reporter="destination",source_namespace="shop",source_service="web",`
		peer = `reporter="destination",source_namespace="",source_service="spiffe://b/x",`
		to   = `destination_namespace="shop",destination_service="payments",port="80",protocol="http"`
		page = `# TYPE portolan_refused_requests_total counter
portolan_refused_requests_total{` + from + to + `,dialled="payments",reason="rate limited"} 4
# TYPE portolan_rate_limited_requests_total counter
portolan_rate_limited_requests_total{` + peer + to + `,dry_run="false"} 3
portolan_rate_limited_requests_total{` + at + to + `,dry_run="false"} 6
portolan_rate_limited_requests_total{` + at + to + `,dry_run="true"} 9
# TYPE portolan_stopped_in_tcp_requests_total counter
portolan_stopped_in_tcp_requests_total{` + at + to + `,code="429",reason="rate limited"} 2
portolan_stopped_in_tcp_requests_total{` + at + to + `,code="429",reason="injected fault"} 1
portolan_stopped_in_tcp_requests_total{` + peer + to + `,code="429",reason="rate limited"} 3
`
	)
	web := Flow{Caller: "shop/web", Service: "shop/payments", Port: "80", Protocol: "http"}
	foreign := web
	foreign.Caller = "spiffe://b/x"
	refuse := func(f Flow, dialed string, n uint64) Refusal {
		return Refusal{Caller: f.Caller, Dialed: dialed, Reason: outcome.ReasonRateLimited, Count: n, Service: f.Service, Port: f.Port}
	}
	want := Counters{
		Calls:    []Call{{Flow: web, Results: results{"429": 1}, Failures: failures{outcome.InjectedFault: 1}, Partial: true}},
		Refusals: []Refusal{refuse(web, "payments", 4), refuse(foreign, "shop/payments:80", 3), refuse(web, "shop/payments:80", 2)},
		Routes:   &RouteCounters{Calls: []Call{}, Retried: []Call{}},
	}
	if got, err := Parse(strings.NewReader(page)); err != nil || !cmp.Equal(want, got) {
		t.Error(err, cmp.Diff(want, got))
	}
	want = Counters{Calls: []Call{}, Refusals: []Refusal{refuse(foreign, "shop/payments:80", 3), refuse(web, "shop/payments:80", 6)}}
	if got, err := ParseInbound(strings.NewReader(page)); err != nil || !cmp.Equal(want, got) {
		t.Error(err, cmp.Diff(want, got))
	}
}
