package wire_test

import (
	"crypto/tls"
	"fmt"
	"net"
	"net/netip"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/portolan-mesh/portolan/api/port"
	"github.com/portolan-mesh/portolan/plugins/capture"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/resource"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/resourcetest"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/wiretest"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

// route is how a client reaches the server.
type route string

const (
	directly     route = "directly"
	byMeshName   route = "by mesh name"
	byClusterIP  route = "by ClusterIP"
	byPodAddress route = "by pod address"
	withAffinity route = "with affinity"
	onHTTPPort   route = "on an HTTP port" // only for raw TCP
	fromPeerMesh route = "from a Portolan mesh"

	// These routes have only one Envoy, and therefore no frames.
	toUnmeshed      route = "to an unmeshed endpoint"
	toForeignMesh   route = "to another product"
	fromForeignMesh route = "from another product"
)

// The raw TCP ports of a testbed.
const (
	deniedPort    = 5400 // its access rule admits no caller
	closedPort    = 5401
	firstOpenPort = 5402
)

// twoNodes has one Envoy for the client pods, and one for the server pods.
type twoNodes struct {
	clients, servers kubeMesh
	// Only unnamed has its connections to ClusterIPs and pod addresses captured. peer is in another trust domain, and outsider
	// has no Envoy.
	named, unnamed, peer, outsider *meshPod
	foreignClient, foreignServer   *tls.Config
	testbeds                       []*testbed
	exports                        map[string][]*meshPod
	// awaitKill implements doKill.
	awaitKill func()
}

// startTwoNodes passes the listeners and clusters of both Envoys to edit, unless that is nil.
func startTwoNodes(tb testing.TB, edit func(proto.Message)) *twoNodes {
	tb.Helper()
	n := &twoNodes{clients: kubeMesh{mesh: newMesh(tb), httpPorts: []uint16{httpPort}}, exports: map[string][]*meshPod{}}
	n.servers.mesh = startMesh(&mesh{TB: tb, lab: n.clients.lab, ca: n.clients.ca}, resource.BootstrapParams{})
	peerCA := wiretest.NewCA(tb)
	for _, m := range []kubeMesh{n.clients, n.servers} {
		m.edit = func(r proto.Message) {
			if stretchCloseDelay(tb, r); edit != nil {
				edit(r)
			}
		}
		m.xds.Set(resource.ServiceRoutes(), resource.Bundle(resourcetest.PeerDomain, peerCA.PEM))
		for _, c := range resource.SharedServiceClusters(trustDomain, model.PortModeTarget) {
			m.edit(c)
			m.xds.Set(c)
		}
	}
	m := n.clients
	n.named, n.unnamed, n.outsider = m.addPod("client", "client", ""), m.addUnnamedPod("unnamed", "client"), m.addPlainPod()
	m.ensureMarker(n.unnamed, capture.Marker{})

	n.peer = &meshPod{Pod: m.lab.AddPod(), spec: resourcetest.NewPod(tb, "peer", "peer", "peer", "")}
	n.peer.spec.Netns, n.peer.spec.Identity.TrustDomain = n.peer.Path, resourcetest.PeerDomain
	asPeer := *m.mesh
	asPeer.ca = peerCA
	asPeer.setPod(n.peer)

	n.foreignClient = m.ca.Client()
	n.foreignClient.Certificates = peerCA.Client(peerID("ns/default/sa/foreign")).Certificates
	n.foreignServer = &tls.Config{Certificates: n.foreignClient.Certificates, ClientAuth: tls.RequireAndVerifyClientCert, ClientCAs: m.ca.Pool}
	return n
}

func (m kubeMesh) ensureMarker(p *meshPod, marker capture.Marker) {
	m.Helper()
	if _, err := marker.Ensure(p.Path); err != nil {
		m.Fatal(err)
	}
}

func (n *twoNodes) findClient(r route) *meshPod {
	switch r {
	case byMeshName, toForeignMesh:
		return n.named
	case fromPeerMesh:
		return n.peer
	case directly, fromForeignMesh:
		return n.outsider
	default:
		return n.unnamed
	}
}

// checkNothingOpen waits until neither Envoy has a connection of a pod, in its statistics or in the kernel.
func (n *twoNodes) checkNothingOpen() {
	m := n.clients
	m.Helper()
	pods := []*wiretest.Namespace{m.lab.Node, n.named.Namespace, n.unnamed.Namespace, n.peer.Namespace}
	for _, b := range n.testbeds {
		pods = append(pods, b.server.Namespace)
	}
	wait.For(m, func() (open string) {
		for _, e := range []*wiretest.Envoy{n.clients.envoy, n.servers.envoy} {
			for name, count := range e.Stats(`^listener\..*\.downstream_(pre_)?cx_active$`) {
				if count != 0 && !strings.HasPrefix(name, "listener.admin.") {
					open += fmt.Sprintf("%s is %d\n", name, count)
				}
			}
		}
		for _, p := range pods {
			out, err := p.Run(m.Context(), "ss", "-Htn", "state", "connected", "exclude", "time-wait")
			if err != nil {
				m.Fatalf("%v: %s", err, out)
			}
			open += out
		}
		return open
	})
}

// destination is a port of a server, and the way to it.
type destination struct {
	route route
	port  uint16
}

// testbed is a server pod, with which scripts run directly or through the mesh.
type testbed struct {
	nodes *twoNodes
	// mesh is the clients' node, with the testbed's IP family.
	mesh       kubeMesh
	index      byte
	name, host string
	// unmeshed is the server of the routes that end outside the mesh.
	server, unmeshed *meshPod
	addresses        map[destination]netip.AddrPort
	// idlePorts has the raw TCP ports that no script uses. A script has a port to itself, so it accepts only its own connection.
	idlePorts chan uint16
	accepted  map[*meshPod]map[uint16]chan net.Conn
	// expected has an *expectation for each path that a client is about to request.
	expected sync.Map
	requests atomic.Int64
}

// addTestbed adds a server whose IP family depends on the index. With tcpPorts, it has that many raw TCP ports and all routes.
func (n *twoNodes) addTestbed(index byte, tcpPorts uint16) *testbed {
	b := &testbed{
		nodes: n, mesh: n.clients, index: index, name: fmt.Sprint("app", index),
		addresses: map[destination]netip.AddrPort{}, idlePorts: make(chan uint16, tcpPorts),
	}
	b.host, b.mesh.ipv6 = b.name+"."+domain, index%2 == 0
	n.testbeds = append(n.testbeds, b)
	served := "8080 8081 9090=h2"
	if tcpPorts > 0 {
		served = fmt.Sprintf("8080 %d=tcp %d=tcp", deniedPort, closedPort)
	}
	for i := range tcpPorts {
		served += fmt.Sprintf(" %d=tcp", firstOpenPort+i)
		b.idlePorts <- firstOpenPort + i
	}
	b.addServer(served)
	b.addMeshName(served)
	for i, pt := range b.server.spec.Ports {
		b.addresses[destination{directly, pt.Number}] = b.mesh.portOf(b.server, pt.Number)
		b.addresses[destination{byPodAddress, pt.Number}] = b.mesh.portOf(b.server, pt.Number)
		b.addServices(uint16(i), pt, tcpPorts > 0)
	}
	if tcpPorts > 0 {
		b.addOtherMeshes()
	}
	n.servers.xds.Sync()
	n.clients.xds.Sync()
	return b
}

func (b *testbed) findServer(r route) *meshPod {
	if r == toUnmeshed || r == toForeignMesh {
		return b.unmeshed
	}
	return b.server
}

func (b *testbed) addServer(served string) {
	m := b.nodes.servers
	b.server, b.unmeshed = m.addPod(b.name, b.name, served), m.addPlainPod()
	b.server.ServeTCP(m, ":8080", b.serveHTTP1)
	b.unmeshed.ServeTCP(m, ":8080", b.serveHTTP1)
	b.accepted = map[*meshPod]map[uint16]chan net.Conn{b.server: b.acceptAll(b.server), b.unmeshed: b.acceptAll(b.unmeshed)}
	b.serveHTTP2(m, ":8081")
	b.serveHTTP2(m, ":9090")
	spec := &b.server.spec
	spec.UID, spec.Name, spec.ServicesName, spec.Marked = b.name, "default/"+b.name, b.name, true
	if b.mesh.ipv6 { // the server's Envoy then parses the HTTP that a client sends to the pod's address as raw TCP
		spec.ListedHTTP = []uint16{8080}
	}
	m.setServiceListeners(b.server)
	m.lab.RouteReplies(b.server.Pod)
	m.ensureMarker(b.server, capture.Marker{Accepted: []netip.Addr{b.server.Addr, b.server.Addr6}})
}

// acceptAll listens on the raw TCP ports, and returns the connections of each.
func (b *testbed) acceptAll(p *meshPod) map[uint16]chan net.Conn {
	out := map[uint16]chan net.Conn{}
	for _, pt := range b.server.spec.Ports {
		if pt.Protocol != port.TCP || pt.Number == closedPort {
			continue
		}
		l, accepted := p.Listen(b.mesh, fmt.Sprint(":", pt.Number)), make(chan net.Conn, 100)
		out[pt.Number] = accepted
		go func() {
			for c, err := l.Accept(); err == nil; c, err = l.Accept() {
				accepted <- c
			}
		}()
	}
	return out
}

func (b *testbed) addMeshName(served string) {
	m, vip := b.mesh, netip.AddrFrom4([4]byte{198, 18, 1, b.index})
	m.setService(service{name: b.name, ports: served, vip: vip})
	var captured []netip.AddrPort
	for _, pt := range b.server.spec.Ports {
		at, cluster := netip.MustParseAddrPort(outboundHTTP), strings.TrimSuffix(fmt.Sprint(b.host, ":", pt.Number), ":8080")
		if pt.Protocol == port.TCP {
			at = netip.AddrPortFrom(vip, pt.Number)
			cluster, captured = at.String(), append(captured, at)
		}
		b.addresses[destination{byMeshName, pt.Number}] = at
		m.setEndpoints(cluster, b.server)
	}
	m.lab.RedirectTCP(b.nodes.named.Pod, nil, captured...)
}

// addServices adds a Service for each route to the server's port with this position. The IPv6 testbeds dial port 15009 where
// that is possible.
func (b *testbed) addServices(position uint16, pt port.Port, hasAllRoutes bool) {
	routes := []route{byClusterIP}
	if hasAllRoutes {
		routes = append(routes, withAffinity, onHTTPPort, toUnmeshed)
	}
	for i, r := range routes {
		format := map[bool]string{false: "10.96.%d.%d", true: "fd96::%d:%d"}[b.mesh.ipv6]
		p := resource.KubePort{
			Class: pt.Protocol.Class(), Service: model.ServiceKey{Namespace: "default", Name: b.name}, Mode: model.PortModeTarget,
			TrustDomain: trustDomain, Identities: []string{b.server.spec.Identity.SPIFFE()},
			Endpoints: []resource.KubeEndpoint{b.mesh.endpointAt(b.findServer(r), pt.Number)},
		}
		address := netip.MustParseAddr(fmt.Sprintf(format, b.index, 1+4*int(position)+i))
		if p.At = netip.AddrPortFrom(address, httpPort); pt.Protocol == port.TCP && r != onHTTPPort {
			p.At = netip.AddrPortFrom(address, pt.Number)
		}
		if r == withAffinity {
			p.Affinity = &resource.KubeAffinity{Replicas: []string{model.NameReplicas(b.server.spec.Name)}}
			b.mesh.lab.TranslateClusterIP(p.At, p.Endpoints[0].Target)
		} else if b.mesh.ipv6 {
			p.Mode = model.PortMode15009
		}
		c, err := resource.KubeCluster(p)
		if err != nil {
			b.mesh.Fatal(err)
		}
		b.mesh.edit(c)
		b.mesh.xds.Set(resource.KubeEndpoints(p, p.ChooseDialing()))
		b.mesh.xds.SetOnDemand(c)
		b.addresses[destination{r, pt.Number}] = p.At
	}
}

func (b *testbed) nameExport(number uint16) string {
	return fmt.Sprintf("%d.%s.default.mesh-b.%s", number, b.name, domain)
}

func (b *testbed) nameImport() string { return b.name + ".default.mesh-a.example" }

// addOtherMeshes exports the server's ports through the ingress, and imports them as well as another product's ports. It also
// sets the server's access rule.
func (b *testbed) addOtherMeshes() {
	n, ingress := b.nodes, netip.AddrPortFrom(nodeAsPod().Addr, resource.IngressPort)
	var numbers []string
	var fromPeer, toForeign []netip.AddrPort
	for _, pt := range b.server.spec.Ports {
		numbers = append(numbers, resourcetest.FormatPort(pt.Number))
		n.exports[b.nameExport(pt.Number)] = []*meshPod{b.server}
		c := resourcetest.ImportedCluster()
		c.Name, c.SNI, c.Protocol, c.Port = b.nameImport(), b.nameExport(pt.Number), pt.Protocol, pt.Number
		c.TrustDomain, c.Identities, c.Frames = trustDomain, []string{b.server.spec.Identity.SPIFFE()}, true
		if pt.Protocol != port.TCP {
			b.addresses[destination{fromPeerMesh, pt.Number}] = netip.MustParseAddrPort(outboundHTTP)
			n.clients.setImport(ingress, c)
			continue
		}
		imported, foreign := netip.AddrPortFrom(netip.AddrFrom4([4]byte{198, 18, 2, b.index}), pt.Number), netip.AddrPortFrom(netip.AddrFrom4([4]byte{198, 18, 3, b.index}), pt.Number)
		fromPeer, toForeign = append(fromPeer, imported), append(toForeign, foreign)
		for r, at := range map[route]netip.AddrPort{fromPeerMesh: imported, toForeignMesh: foreign, fromForeignMesh: ingress} {
			b.addresses[destination{r, pt.Number}] = at
		}
		c.Name = imported.String()
		n.clients.setImport(ingress, c)
		c.Name, c.SNI, c.Frames = foreign.String(), "Opaque_1", false
		c.TrustDomain, c.Identities = resourcetest.PeerDomain, []string{peerID("ns/default/sa/foreign")}
		n.clients.setImport(b.mesh.portOf(b.unmeshed, pt.Number), c)
	}
	n.clients.lab.RedirectTCP(n.peer.Pod, nil, fromPeer...)
	n.clients.lab.RedirectTCP(n.named.Pod, nil, toForeign...)

	m := n.servers
	b.server.exportTo(m, strings.Join(numbers, " "))
	m.setListeners(b.server)
	m.setIngress(n.exports)
	m.xds.Set(resourcetest.BuildAccessFilters(m, b.server.spec, fmt.Sprintf("%d=none; *=mesh %s", deniedPort, peerID("ns/default/*")))...)
	m.xds.Sync()
	m.envoy.Eventually("no listener is warming", func() bool { return m.envoy.Stat("listener_manager.total_listeners_warming") == 0 })
}
