package console

import (
	"net/netip"
	"testing"

	"github.com/portolan-mesh/portolan/registrar/internal/inspect/reading"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/status"
)

// Open plaintext connections appear although Envoy has counted no call, and the explanation starts from a pod that has them.
func TestBypasses(t *testing.T) {
	t.Parallel()
	readings := []reading.Reading{shopReading(1), shopReading(2)}
	for i := range readings {
		r := &readings[i]
		r.Calls, r.Refusals = r.Calls[:0], nil
		r.Plaintext = []status.PlaintextCount{{Service: "shop/api", Port: 8080, Open: 2}}
		r.Bypasses = []status.Bypass{{
			Namespace: "shop", Pod: "web-2", Workload: "deploy/web", Caller: "shop/web", Service: "shop/cart", Address: netip.MustParseAddrPort("10.96.0.1:80"), Connections: 3,
		}}
	}
	s := newTestServer(readings...)
	const finding = "plaintext shop/web → shop/cart:80 connected before both joined the mesh: run `kubectl -n shop rollout restart deploy/web`"
	checkText(t, s, "/", "Plaintext 5 open", finding)
	checkText(t, s, "/plaintext", finding, "shop/api 8080 0 0 2")
	v := s.view.Load()
	if pod, target, err := v.chooseCall(v.edges[edgeKey{Caller: "shop/web", Service: "shop/cart", Port: "80"}]); pod != "shop/web-2" || target != "10.96.0.1:80" {
		t.Errorf("the console explains %s %s, %v", pod, target, err)
	}
}
