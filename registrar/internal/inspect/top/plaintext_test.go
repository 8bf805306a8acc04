package top

import (
	"testing"
	"time"

	"github.com/portolan-mesh/portolan/registrar/internal/inspect/reading"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/status"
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
		compareLines(t, "shop/payments port 9090 refused plaintext in the last minute, which no row counts: kubectl portolan access lists the callers",
			m.BuildReport(q, time.Now()).FormatWarnings())
	}
	for namespace, now := range map[string]time.Time{"depot": time.Now(), "shop": time.Now().Add(time.Hour)} {
		if got := m.BuildReport(Query{Namespace: namespace, By: ByPort, Sort: "name"}, now).FormatWarnings(); len(got) > 0 {
			t.Errorf("%s: got %q", namespace, got)
		}
	}
}
