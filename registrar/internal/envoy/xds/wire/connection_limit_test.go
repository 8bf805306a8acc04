package wire_test

import (
	"errors"
	"net"
	"testing"

	runtimev3 "github.com/envoyproxy/go-control-plane/envoy/service/runtime/v3"

	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/resource"
	"github.com/portolan-mesh/portolan/registrar/internal/record"
)

// applyLimits returns when Envoy has the limits of this pod.
func (m *mesh) applyLimits(p *meshPod, limit uint32) {
	m.Helper()
	layer := m.xds.Runtime
	parts := map[string]*runtimev3.Runtime{p.spec.ID: resource.BuildConnectionLimit(p.spec.ID, limit, nil), "other": resource.BuildConnectionLimit("other", 1, nil)}
	if err := errors.Join(layer.SetParts(parts), layer.Set(resource.RecordsRuntime(record.Selection{})), layer.AwaitApplied(m.Context())); err != nil {
		m.Fatal(err)
	}
}

// openInTurn is like openConcurrently, but opens one connection at a time. Workers check a limit without a lock, so each
// of them could otherwise admit the last connection.
func (p *meshPod) openInTurn(t *testing.T, address string, count int, exchange func(net.Conn) error) (open []net.Conn) {
	t.Helper()
	for range count {
		open = append(open, p.openConcurrently(t, address, 1, exchange)...)
	}
	return open
}

// A pod's limit applies to its raw TCP connections and, separately, to its HTTP connections, across both
// address families and all workers. Other pods are not affected, and a closed connection frees its slot.
func TestWirePodConnectionLimit(t *testing.T) {
	t.Parallel()
	const limit, excess = 10, 5
	m, client, _ := newDatabaseMesh(t, serveEcho)
	m.applyLimits(client, limit)
	m.addWeb()
	neighbor := m.addPod("neighbor", "neighbor", "")
	for _, tt := range []struct {
		listener, address, address6 string
		exchange                    func(net.Conn) error
	}{
		{"out_tcp", databaseAddress, "[fd70:6f72:746f::a]:5432", echoByte},
		{"out_http", "127.0.0.1:15001", "[::1]:15001", requestRoot},
	} {
		open := client.openInTurn(t, tt.address, limit+excess, tt.exchange)
		open = append(open, client.openConcurrently(t, tt.address6, excess, tt.exchange)...)
		if len(open) != limit {
			t.Fatalf("%s: %d connections are open, want %d", tt.listener, len(open), limit)
		}
		// Envoy counts a refusal after it has closed the socket.
		m.envoy.Eventually("the refusals are counted", func() bool { return m.envoy.Stat("listener."+tt.listener+".downstream_cx_overflow") == 2*excess })
		_ = open[0].Close()
		m.envoy.Eventually("the closed connection frees its slot", func() bool {
			return len(client.openConcurrently(t, tt.address, 1, tt.exchange)) == 1
		})
	}
	if n := len(neighbor.openConcurrently(t, "127.0.0.1:15001", limit+excess, requestRoot)); n != limit+excess {
		t.Errorf("the neighbor has %d connections, want %d", n, limit+excess)
	}
}

// A lowered limit counts the connections that were open before it, closes none of them, and can be raised.
func TestWireChangedConnectionLimit(t *testing.T) {
	t.Parallel()
	m, client, _ := newDatabaseMesh(t, serveEcho)
	open := client.openInTurn(t, databaseAddress, 3, echoByte)
	m.applyLimits(client, 2)
	m.envoy.Eventually("new connections are refused", func() bool { return len(client.openInTurn(t, databaseAddress, 1, echoByte)) == 0 })
	for _, c := range open {
		if err := echoByte(c); err != nil {
			t.Errorf("an established connection: %v", err)
		}
	}
	m.applyLimits(client, 4)
	m.envoy.Eventually("new connections are admitted", func() bool { return len(client.openInTurn(t, databaseAddress, 1, echoByte)) == 1 })
}

// Connections that have sent nothing count toward the pod's limit, so their number is bounded.
func TestWireSilentConnectionLimit(t *testing.T) {
	t.Parallel()
	const limit = 3
	m := newKubeMesh(t, false)
	client, address := m.addUnnamedPod("client", "client"), m.clusterIP(1, httpPort).String()
	m.applyLimits(client, limit)
	for i := range limit {
		client.dialAndSend(t, address, "")
		m.envoy.Eventually("Envoy waits for a request", func() bool { return m.envoy.Stat("listener.out_http.downstream_pre_cx_active") == int64(i+1) })
	}
	client.openInTurn(t, address, 1, requestRoot)
	m.envoy.Eventually("the next connection is refused", func() bool { return m.envoy.Stat("listener.out_http.downstream_cx_overflow") == 1 })
}
