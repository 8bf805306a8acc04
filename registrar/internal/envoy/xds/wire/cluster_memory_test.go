package wire_test

import (
	"net/netip"
	"testing"

	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/resource"
)

// The estimate behind the shares of clusters is close to the heap that a called port takes.
func TestWireClusterMemory(t *testing.T) {
	t.Parallel()
	const ports = 20
	m := newKubeMesh(t, false, "--concurrency", "4")
	client, server := m.addUnnamedPod("client", "client"), m.addUnnamedPod("server", "web")
	accepted := server.serveGreeting(t, ":5432", "server")
	call := func(at netip.AddrPort, endpoints int) {
		reachable := m.endpointAt(server, 5432)
		reachable.Weight = 1 << 20
		all := []resource.KubeEndpoint{reachable}
		for ip := netip.MustParseAddr("127.1.0.1"); len(all) < endpoints; ip = ip.Next() {
			all = append(all, resource.KubeEndpoint{Target: netip.AddrPortFrom(ip, 5432), PodUID: "6f1c2a9e-0b7d-4c55-9a31-5d8e7f604b12"})
		}
		m.setKubePort(at, "web", all...)
		before, c := accepted.Load(), client.dialAndSend(t, at.String(), "")
		m.envoy.Eventually("the server accepts the connection", func() bool { return accepted.Load() > before })
		_ = c.Close()
	}
	for i, endpoints := range []int{1, 1, 10, 100} {
		before := m.readHeap()
		for number := range uint16(ports) {
			call(m.clusterIP(byte(2+i), 1000+number), endpoints)
		}
		got, estimate := (m.readHeap()-before)/ports, resource.EstimateKubeCluster(endpoints)
		if i > 0 && (got > estimate*3/2 || got < estimate/2) { // the first round allocates what all ports share
			t.Errorf("with %d endpoints, a port takes %d bytes, and the estimate is %d", endpoints, got, estimate)
		}
	}
}
