package console

import (
	"net/netip"
	"testing"

	"github.com/portolan-mesh/portolan/registrar/internal/inspect/reading"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/status"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/traffic"
)

// Open plaintext connections appear although Envoy has counted no call, and the explanation starts from a pod that has them.
func TestBypasses(t *testing.T) {
	t.Parallel()
	readings := []reading.Reading{shopReading(1), shopReading(2)}
	for i := range readings {
		r := &readings[i]
		r.Calls, r.Refusals = r.Calls[:0], nil
		// The client's node reports the connections of web-2 too, but not the connection of web-1 to an excluded port.
		r.Plaintext = []status.PlaintextCount{{Service: "shop/api", Port: 8080, Open: 5, OpenByPod: map[string]uint64{"shop/web-1": 1, "shop/web-2": 3}}}
		r.Bypasses = []status.Bypass{{
			Namespace: "shop", Pod: "web-2", Workload: "deploy/web", Caller: "shop/web", Service: "shop/cart", Address: netip.MustParseAddrPort("10.96.0.1:80"), Connections: 3,
		}}
	}
	s := newTestServer(readings...)
	const finding = "plaintext shop/web → shop/cart:80 connected before both joined the mesh: reset them with kubectl portolan reconnect -n shop deploy/web"
	checkText(t, s, "/", "Calls - Failed -", "Plaintext 5 open", finding)
	checkText(t, s, "/plaintext", finding, "shop/api 8080 0 0 5")
	v := s.view.Load()
	if pod, target, err := v.chooseCall(v.edges[edgeKey{Caller: "shop/web", Service: "shop/cart", Port: "80"}]); pod != "shop/web-2" || target != "10.96.0.1:80" {
		t.Errorf("the console explains %s %s, %v", pod, target, err)
	}
}

// Rates are lower bounds while some connections do not pass through Envoy.
func TestUncountedCalls(t *testing.T) {
	t.Parallel()
	flow := traffic.Flow{Caller: "shop/web", Service: "shop/db", Port: "5432", Protocol: "tcp"}
	for want, calls := range map[string]uint64{"Calls - Failed -": 0, "Calls ≥ ": 10} {
		var readings []reading.Reading
		for n := range uint64(2) {
			r := shopReading(n + 1)
			r.Calls, r.Refusals = []traffic.Call{{Flow: flow, Results: map[string]uint64{"": 1 + calls*n}}}, nil
			r.Unreachable = []status.Unreachable{{Caller: flow.Caller, Service: flow.Service}}
			readings = append(readings, r)
		}
		checkText(t, newTestServer(readings...), "/service?name=shop/db", want)
	}
}

// Failed connections to the IP of an unreachable pod appear under its ServiceAccount, like the earlier calls.
func TestUnreachablePodIsNamed(t *testing.T) {
	t.Parallel()
	var readings []reading.Reading
	for n := range uint64(2) {
		r := shopReading(n + 1)
		r.Refusals = []traffic.Refusal{{Caller: "shop/web", Dialed: "10.9.9.9:5432", Reason: "UpstreamConnectionFailure", Count: 1 + n}}
		r.Unreachable = []status.Unreachable{{Caller: "shop/web", Service: "shop/queue", Address: netip.MustParseAddr("10.9.9.9")}}
		readings = append(readings, r)
	}
	checkText(t, newTestServer(readings...), "/", "shop/web → shop/queue:5432 the connection could not be opened")
}
