package top

import (
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/portolan-mesh/portolan/registrar/internal/inspect/reading"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/status"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/traffic"
)

// A warning names the selected ports that refuse plaintext now, even if they are selected by a Service in front of them.
func TestRefusedPlaintext(t *testing.T) {
	t.Parallel()
	read := func(n uint64) []reading.Reading {
		nodes := readRoutes(n)
		nodes[1].Plaintext = []status.PlaintextCount{{Service: "shop/payments", Port: 9090, Refused: n}, {Service: "shop/orders", Port: 8080, Refused: 5}}
		return nodes
	}
	m := newMonitor(read(1), read(2))
	for _, q := range []Query{{}, {Namespace: "shop"}, {Namespace: "shop", Service: "api", Port: "80"}} {
		q.By, q.Sort = ByPort, "name"
		compareLines(t, "shop/payments:9090 refused plaintext connections, which no row counts (see access)",
			m.BuildReport(q, time.Now()).FormatWarnings())
	}
	for namespace, now := range map[string]time.Time{"depot": time.Now(), "shop": time.Now().Add(time.Hour)} {
		if got := m.BuildReport(Query{Namespace: namespace, By: ByPort, Sort: "name"}, now).FormatWarnings(); len(got) > 0 {
			t.Errorf("%s: got %q", namespace, got)
		}
	}
}

// The last line says yes only if the selected scope has calls, none of them in plaintext, and all nodes could tell.
func TestEncryption(t *testing.T) {
	t.Parallel()
	const yes = "encrypted: yes, all measured calls use mutual TLS; calls that leave the mesh are not covered (see --outside)"
	const toStock = "encrypted: no, calls to depot/stock:80 go to endpoints outside the mesh"
	const accepted = "encrypted: no, shop/payments:9090 accepted plaintext connections (see access)"
	const unsure = "encrypted: unknown, because the data of node2 may be incomplete (see check)"
	payments := Query{Namespace: "shop", Service: "payments"}
	count := func(c status.PlaintextCount) func(*reading.Reading, uint64) {
		return func(r *reading.Reading, n uint64) {
			r.Plaintext = []status.PlaintextCount{{Service: "shop/payments", Port: 9090, Open: c.Open, Admitted: 7 + c.Admitted*n, Refused: c.Refused * n}}
		}
	}
	for name, tt := range map[string]struct {
		query Query
		edit  func(node2 *reading.Reading, n uint64)
		want  string
	}{
		"mutual TLS":              {query: payments, want: yes},
		"by pod":                  {query: Query{Service: "payments", By: ByPod}, want: yes},
		"no calls":                {query: Query{Service: "orders"}, want: "encrypted: unknown, because no calls were measured"},
		"endpoint outside":        {query: Query{Namespace: "depot"}, want: toStock},
		"in another namespace":    {query: Query{Namespace: "shop"}, want: toStock},
		"without a route":         {query: Query{Routes: true}, want: toStock},
		"new connections":         {payments, count(status.PlaintextCount{Admitted: 1}), accepted},
		"open connection":         {payments, count(status.PlaintextCount{Open: 1}), accepted},
		"behind a Service":        {Query{Service: "api"}, count(status.PlaintextCount{Open: 1}), accepted},
		"on another port":         {Query{Service: "payments", Port: "8080"}, count(status.PlaintextCount{Open: 1}), yes},
		"earlier connections":     {payments, count(status.PlaintextCount{}), yes},
		"refused connections":     {payments, count(status.PlaintextCount{Refused: 1}), yes},
		"two kinds":               {Query{}, count(status.PlaintextCount{Open: 1}), toStock + "\n" + accepted},
		"silent node":             {payments, func(r *reading.Reading, _ uint64) { *r = reading.Reading{Node: r.Node} }, unsure},
		"uninspected connections": {payments, func(r *reading.Reading, _ uint64) { r.Problems = []string{"cannot list the connections"} }, unsure},
		"plaintext despite a gap": {Query{Namespace: "depot"}, func(r *reading.Reading, _ uint64) { r.Problems = []string{"any"} }, toStock},
		"uncounted pod":           {payments, func(r *reading.Reading, _ uint64) { r.Uncounted = []string{"shop/payments-1"} }, unsure},
		"uncounted pod of v0.6.0": {payments, func(r *reading.Reading, _ uint64) {
			r.PodProblems = map[string][]string{"shop/payments-1": {reading.PlaintextNotCounted}}
		}, unsure},
		"seen at both ends": {Query{Service: "api"}, func(r *reading.Reading, n uint64) {
			count(status.PlaintextCount{Open: 1})(r, n)
			r.Bypasses = []status.Bypass{{Caller: "shop/web", Service: "shop/api", Address: netip.MustParseAddrPort("10.0.0.1:80"), Connections: 1}}
		}, accepted},
		"from before the label": {payments, func(r *reading.Reading, _ uint64) {
			r.Bypasses = []status.Bypass{{Caller: "shop/web", Service: "shop/payments", Address: netip.MustParseAddrPort("10.0.0.1:9090"), Connections: 1}}
		}, accepted},
		"another mesh": {Query{Namespace: "shop"}, func(r *reading.Reading, _ uint64) {
			r.Services = append(slices.Clone(r.Services), reading.Service{Key: "stock@depot"})
			r.Calls[2].Flow = traffic.Flow{Caller: "shop/orders", Service: "stock", Port: "80", Protocol: "http"} // the labels omit the peer
		}, "encrypted: unknown for the calls to stock:80 in another mesh (see explain)"},
	} {
		read := func(n uint64) []reading.Reading {
			nodes := readRoutes(n)
			if tt.edit != nil {
				tt.edit(&nodes[1], n)
			}
			return nodes
		}
		tt.query.Sort = "name"
		r := newMonitor(read(1), read(2)).BuildReport(tt.query, time.Now())
		screen := strings.Join(r.FormatScreen(120, 100), "\n")
		if !strings.HasSuffix(screen, "exits\n"+tt.want) {
			t.Errorf("%s: want %q at the end of:\n%s", name, tt.want, screen)
		}
	}
}

// A route's parent is not encrypted if its rule sends calls to a backend in plaintext.
func TestEncryptionOfBackends(t *testing.T) {
	t.Parallel()
	read := func(n uint64) []reading.Reading {
		nodes := readCanary(n)
		nodes[0].Calls[1].Plaintext = true
		return nodes
	}
	r := buildReport(t, newMonitor(read(1), read(2)), Query{Namespace: "shop", Service: "front"})
	compareLines(t, "encrypted: no, calls to b/v1:80 go to endpoints outside the mesh", r.FormatEncryption())
}
