package wire_test

import (
	"fmt"
	"net/http"
	"net/netip"
	"testing"

	"github.com/portolan-mesh/portolan/api/port"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/resource"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/resourcetest"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// openStreams holds streams by the step that has opened them.
type openStreams map[string]*tick

// checkOpen fails the test for each stream that has closed, and forgets it.
func (streams openStreams) checkOpen(tb testing.TB, after string) {
	tb.Helper()
	for name, s := range streams {
		if err := s.exchangeLine(); err != nil {
			tb.Errorf("after %s, the stream of %s has closed: %v", after, name, err)
			delete(streams, name)
		}
	}
}

// awaitDrained waits until Envoy has applied all changes, and has closed the connections of the chains that they replace.
func (m *mesh) awaitDrained() {
	m.Helper()
	m.xds.Sync()
	for _, state := range []string{"listeners_warming", "listeners_draining", "filter_chains_draining"} {
		m.envoy.Eventually("there are no "+state, func() bool { return m.envoy.Stat("listener_manager.total_"+state) == 0 })
	}
}

// A peer's streams to an exported Service stay open through each of these changes, and through undoing them. The
// application speaks HTTP, which also passes as raw TCP.
func TestWireExportChangesKeepStreams(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct {
		protocol port.Protocol
		change   func(*resource.Pod)
	}{
		"another export of the port": {port.HTTP, func(p *resource.Pod) {
			p.Exports = append(p.Exports, resourcetest.NewKubeExport(79, 8080, port.HTTP))
		}},
		"a first request entry or rate limit": {port.TCP, func(p *resource.Pod) {
			p.ListedHTTP, p.Exports[0].Kube.Protocol = []uint16{8080}, port.HTTP
		}},
		"an unready pod": {port.HTTP, func(p *resource.Pod) { p.Exports[0].Healthy = false }},
		"a mesh hostname": {port.HTTP, func(p *resource.Pod) {
			p.Service.Name, p.Ports, p.Default = "billing", []port.Port{{Number: 8080, Protocol: port.HTTP}}, 8080
		}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			m := newAccessMesh(t, "--drain-time-s", "1")
			m.server = m.addMember("payments", "")
			m.serveEchoes(8080)
			original, streams := m.server.spec, openStreams{}
			for _, step := range []string{"the start", "the change", "undoing it"} {
				m.server.spec = original
				m.server.spec.Exports = []resource.Export{resourcetest.NewKubeExport(80, 8080, tt.protocol)}
				if step == "the change" {
					tt.change(&m.server.spec)
				}
				m.setListeners(m.server)
				m.xds.Set(resourcetest.BuildAccessFilters(m, m.server.spec, "*=anyone")...)
				m.awaitDrained()
				streams.checkOpen(t, step)
				client := m.newServiceClient(80)
				m.envoy.Eventually("only an unready pod needs a connection for each request", func() bool {
					const accepted = "http.in_http.downstream_cx_total"
					first, before := describeCall(client, guardedName), m.envoy.Stat(accepted)
					return first == "8080" && describeCall(client, guardedName) == "8080" && (m.envoy.Stat(accepted) == before) == m.server.spec.Exports[0].Healthy
				})
				streams[step] = m.openTick(m.newServiceClient(80), guardedName)
			}
		})
	}
}

// When an exported port becomes unhealthy, a pooled connection gets one more response and must then move, while its
// stream continues. A peer's idle connection is left alone while the port is healthy.
func TestWireUnhealthyExportMovesRequests(t *testing.T) {
	t.Parallel()
	m := newAccessMesh(t, "--drain-time-s", "1")
	m.addServer()
	m.serveEchoes(8080)
	at, sni := m.portOf(m.server, resource.InboundPort), resourcetest.ExportedName("8080", "mesh-b")
	clients, streams := []*http.Client{m.newTLSClient(peerID(cliPath), at, sni, false), m.newTLSClient(peerID(cliPath), at, sni, true)}, openStreams{}
	const accepted = "http.in_http.downstream_cx_total"
	for i, c := range clients {
		streams[fmt.Sprint("client ", i)] = m.openTick(c, guardedName)
		m.sendRequest(c, guardedName)
		before := m.envoy.Stat(accepted)
		checkAlways(t, "a healthy port", "8080", func() string { return describeCall(c, guardedName) })
		if n := m.envoy.Stat(accepted) - before; n != 0 {
			t.Errorf("client %d has opened %d more connections to a healthy port", i, n)
		}
	}
	m.server.exportTo(t, "-8080")
	m.setListeners(m.server)
	m.setRule()
	m.awaitDrained()
	for i, c := range clients {
		for _, want := range []string{"8080", closed} {
			if got := describeCall(c, guardedName); got != want {
				t.Errorf("client %d: got %s, want %s", i, got, want)
			}
		}
	}
	streams.checkOpen(t, "the port became unhealthy")
}

// The streams to a pod's only port stay open when it gets a second port, and when it loses that port again.
func TestWireSecondPortKeepsStreams(t *testing.T) {
	t.Parallel()
	m := newAccessMesh(t, "--drain-time-s", "1")
	m.server = m.addMember("payments", "8080")
	m.serveEchoes(8080)
	streams := openStreams{}
	for i, ports := range []string{"8080", "8080 9090", "8080"} {
		m.server.spec.Ports = resourcetest.ParsePorts(t, ports)
		m.setListeners(m.server)
		m.awaitDrained()
		step := fmt.Sprintf("step %d (%s)", i, ports)
		streams.checkOpen(t, step)
		streams[step] = m.openTick(m.newTLSClient(ownID(cliPath), m.portOf(m.server, resource.InboundPort), "8080", true), guardedName)
	}
}

// A change of the callers of an export without TLS closes only the connections from the removed addresses.
func TestWireCleartextCallersChange(t *testing.T) {
	t.Parallel()
	const httpPort, tcpPort = 15480, 15432
	m := newMesh(t, "--drain-time-s", "1")
	server, first, second := m.addPod("payments-1", "payments", "8080 5432=tcp"), m.lab.AddPod(), m.lab.AddPod()
	identity, clusters := server.spec.Identity, map[port.Class]string{}
	for _, pt := range server.spec.Ports {
		server.ServeHTTP(t, fmt.Sprint(":", pt.Number), newTickHandler("app"))
		name := server.spec.Service.ServerName(pt)
		c, err := resource.CleartextCluster(resource.ServiceCluster{
			Name: name, SNI: name, Protocol: pt.Protocol, TrustDomain: trustDomain, Identities: []string{identity.SPIFFE()},
			Service: model.ServiceKey{Namespace: "default", Name: "payments"}, Port: pt.Number, Frames: true,
		})
		if err != nil {
			t.Fatal(err)
		}
		m.xds.SetOnDemand(c)
		m.setEndpoints(c.GetName(), server)
		clusters[pt.Protocol.Class()] = c.GetName()
	}
	m.xds.Set(resource.CleartextRoutes("mesh-b", []resource.VirtualHost{{Name: "p8080", Domains: []string{guardedName}, Cluster: clusters[port.ClassHTTP]}}))
	admit := func(addresses ...netip.Addr) {
		t.Helper()
		callers := resource.Callers{Peer: "mesh-b"}
		for _, a := range addresses {
			callers.Prefixes = append(callers.Prefixes, netip.PrefixFrom(a, a.BitLen()))
		}
		listenAt := func(number uint16) resource.CleartextIngress {
			return resource.CleartextIngress{Addresses: []netip.AddrPort{netip.AddrPortFrom(nodeAsPod().Addr, number)}, Identity: identity, Callers: []resource.Callers{callers}}
		}
		forHTTP, httpErr := resource.CleartextHTTP(listenAt(httpPort))
		forTCP, tcpErr := resource.CleartextTCP(listenAt(tcpPort), clusters[port.ClassTCP])
		if httpErr != nil || tcpErr != nil {
			t.Fatal(httpErr, tcpErr)
		}
		m.xds.Set(forHTTP, forTCP)
		m.awaitDrained()
	}
	openFrom := func(caller *meshPod) openStreams {
		streams := openStreams{}
		for _, number := range []uint16{httpPort, tcpPort} {
			at := netip.AddrPortFrom(nodeAsPod().Addr, number).String()
			streams[at] = m.openTick(caller.Client(t, at, false), guardedName)
		}
		return streams
	}

	admit(first.Addr)
	kept := openFrom(&meshPod{Pod: first})
	admit(first.Addr, second.Addr, second.Addr)
	kept.checkOpen(t, "adding a caller")
	removed := openFrom(&meshPod{Pod: second})
	admit(first.Addr)
	kept.checkOpen(t, "removing another caller")
	for name, s := range removed {
		if s.exchangeLine() == nil {
			t.Errorf("the removed caller's stream to %s is still open", name)
		}
	}
}
