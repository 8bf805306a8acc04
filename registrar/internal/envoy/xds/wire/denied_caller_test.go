package wire_test

import (
	"fmt"
	"net/netip"
	"testing"

	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/resourcetest"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/wiretest"
)

// rejectCaller makes a server reject one caller's connections, as a NetworkPolicy does.
func (m *mesh) rejectCaller(server, caller *meshPod) {
	m.Helper()
	rules := fmt.Sprintf("add table ip block; add chain ip block in { type filter hook input priority 0; }; "+
		"add rule ip block in ip saddr %s meta l4proto tcp reject with tcp reset", caller.Addr)
	if out, err := server.Run(m.Context(), "nft", rules); err != nil {
		m.Fatalf("%v: %s", err, out)
	}
}

// A caller that a pod denies ejects that pod for the whole node. The calls of another caller still succeed, even if it can reach
// only that pod.
func TestWireDeniedCallerFailsNoOther(t *testing.T) {
	t.Parallel()
	m := newMesh(t)
	const hostname = "payments." + domain
	vip := netip.MustParseAddrPort("198.18.0.10:5432")
	var callers, servers []*meshPod
	for i := range 2 {
		caller, server := m.addPod(fmt.Sprint("client-", i), "client", ""), m.addPod(fmt.Sprint("p", i), "payments", "8080 5432=tcp")
		m.lab.RedirectTCP(caller.Pod, resourcetest.VIPRanges(), vip)
		server.ServeHTTP(t, ":8080", wiretest.Echo(server.spec.ID))
		server.serveGreeting(t, ":5432", server.spec.ID)
		callers, servers = append(callers, caller), append(servers, server)
	}
	m.rejectCaller(servers[0], callers[1])
	m.rejectCaller(servers[1], callers[0])
	m.setService(service{name: "payments", ports: "8080 5432=tcp", vip: vip.Addr()})
	m.setEndpoints(hostname, servers...)
	m.setEndpoints(vip.String(), servers...)
	for i, caller := range callers {
		c, server := caller.newHTTP1Client(t), servers[i]
		checkAlways(t, caller.spec.ID+", HTTP", server.spec.ID, func() string { return describeCall(c, hostname) })
		checkAlways(t, caller.spec.ID+", raw TCP", server.spec.ID+" from "+server.Addr.String(), func() string { return m.readGreeting(caller, vip.String()) })
		for name, n := range m.envoy.Stats(`^cluster\.(payments|198).*\.ejections_enforced_total$`) {
			if n <= int64(i) {
				t.Errorf("after the calls of %s, %s is %d", caller.spec.ID, name, n)
			}
		}
	}
}

// All connections of a pod share one pool on each worker.
func TestWireCallerHasOnePool(t *testing.T) {
	t.Parallel()
	m := newMesh(t)
	const hostname, workers = "payments." + domain, 2
	caller, server := m.addPod("client", "client", ""), m.addPod("server", "payments", "8080")
	server.ServeHTTP(t, ":8080", wiretest.Echo("server"))
	m.setService(service{name: "payments", ports: "8080"})
	m.setEndpoints(hostname, server)
	for range 40 {
		if got := describeCall(caller.newHTTP1Client(t), hostname); got != "server" {
			t.Fatalf("got %q", got)
		}
	}
	if got := m.envoy.Stat("cluster.payments_aether_internal.upstream_cx_active"); got == 0 || got > workers {
		t.Errorf("%d workers have %d connections", workers, got)
	}
}
