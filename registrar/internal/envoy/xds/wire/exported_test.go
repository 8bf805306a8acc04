package wire_test

import (
	"io"
	"net"
	"net/http"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"testing"

	clusterv3 "github.com/envoyproxy/go-control-plane/envoy/config/cluster/v3"

	"github.com/portolan-mesh/portolan/api/port"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/resource"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/resourcetest"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/wiretest"
)

// nodeAsPod returns a meshPod with the node's address, at which the ingress listens.
func nodeAsPod() *meshPod {
	return &meshPod{Pod: &wiretest.Pod{Addr: netip.MustParseAddr("10.77.0.1")}}
}

// addPeer gives Envoy the roots of another mesh.
func (m *mesh) addPeer(trustDomain string) *wiretest.CA {
	m.Helper()
	ca := wiretest.NewCA(m)
	m.xds.Set(resource.Bundle(trustDomain, ca.PEM))
	return ca
}

// newPeerClient returns a client outside the mesh that has the identity from a CA and dials the
// ingress. It expects servers of this mesh.
func (m *mesh) newPeerClient(ca *wiretest.CA, spiffe ...string) tlsClient {
	m.Helper()
	conf := m.ca.Client(spiffe...)
	conf.Certificates = ca.Client(spiffe...).Certificates
	return tlsClient{pod: m.lab.AddPod(), conf: conf, port: resource.IngressPort}
}

// setIngress publishes the ingress with the exported ports, by SNI, and the pods that serve them.
func (m *mesh) setIngress(exports map[string][]*meshPod) {
	m.Helper()
	var names []string
	for name, pods := range exports {
		names = append(names, name)
		m.setEndpoints(resource.ExportName(name), pods...)
	}
	slices.Sort(names)
	for _, r := range resourcetest.BuildIngress(m, names...) {
		if c, ok := r.(*clusterv3.Cluster); ok {
			m.xds.SetOnDemand(c)
			continue
		}
		m.xds.Set(r)
	}
}

// exportTo exports ports of the pod to mesh-b; those with a minus are not healthy.
func (p *meshPod) exportTo(tb testing.TB, numbers string) {
	tb.Helper()
	p.spec.Exports = nil
	for field := range strings.FieldsSeq(numbers) {
		number, unhealthy := strings.CutPrefix(field, "-")
		n, err := port.ParseNumber(number)
		if err != nil {
			tb.Fatal(err)
		}
		p.spec.Exports = append(p.spec.Exports, resource.Export{Port: n, Peer: "mesh-b", TrustDomain: resourcetest.PeerDomain, Healthy: !unhealthy})
	}
}

// A client of another mesh reaches exactly the exported ports through the ingress, by the
// names under which it knows them, and the application sees its SPIFFE ID. Nobody else
// reaches them by the peer's SNI, and the peer reaches nothing else.
func TestWireExport(t *testing.T) {
	t.Parallel()
	m := newMesh(t)
	b, c := m.addPeer(resourcetest.PeerDomain), m.addPeer("td.mesh-c")
	multi := m.addPod("multi", "payments", "8080 9090 5432=tcp")
	single := m.addPod("single", "payments", "8080")
	for _, pod := range []*meshPod{multi, single} {
		pod.ServeHTTP(t, "0.0.0.0:8080", wiretest.Echo("8080"))
		pod.ServeHTTP(t, "0.0.0.0:9090", wiretest.Echo("9090"))
		pod.ServeHTTP(t, "0.0.0.0:5432", wiretest.Echo("5432"))
	}
	multi.exportTo(t, "8080 5432")
	multi.spec.Exports = append(multi.spec.Exports, resource.Export{Port: 9090, Peer: "mesh-c", TrustDomain: "td.mesh-c", Healthy: true})
	single.exportTo(t, "8080")
	m.setPod(multi)
	m.setPod(single)
	peer := m.newPeerClient(b, "spiffe://td.mesh-b/ns/shop/sa/checkout")
	third := m.newPeerClient(c, "spiffe://td.mesh-c/ns/shop/sa/checkout")
	const own = "payments.default.aether.internal"
	h2 := []string{"h2", "http/1.1"}
	for _, pod := range []*meshPod{multi, single} {
		exports := map[string][]*meshPod{resourcetest.ExportedName("8080", "mesh-b"): {pod}}
		if pod == multi {
			exports[resourcetest.ExportedName("5432", "mesh-b")] = []*meshPod{pod}
			exports[resourcetest.ExportedName("9090", "mesh-c")] = []*meshPod{pod}
		}
		m.setIngress(exports)
		m.xds.Sync()
		for _, tt := range []struct {
			name           string
			client         tlsClient
			authority, sni string
			alpn           []string
			want           string
			multiOnly      bool
		}{
			{name: "the name", client: peer, authority: own, sni: resourcetest.ExportedName("8080", "mesh-b"), want: "8080"},
			{name: "name and port", client: peer, authority: own + ":8080", sni: resourcetest.ExportedName("8080", "mesh-b"), want: "8080"},
			{name: "the port's own name", client: peer, authority: "p8080." + own, sni: resourcetest.ExportedName("8080", "mesh-b"), want: "8080"},
			{name: "the port's own name with it", client: peer, authority: "p8080." + own + ":8080", sni: resourcetest.ExportedName("8080", "mesh-b"), want: "8080"},
			{name: "an SNI in capitals", client: peer, authority: own, sni: strings.ToUpper(resourcetest.ExportedName("8080", "mesh-b")), want: "8080"},
			{name: "the port's own name with the default port of TLS", client: peer, authority: "p8080." + own + ":443", sni: resourcetest.ExportedName("8080", "mesh-b"), want: "8080"},
			{name: "the name with the port of the ingress", client: peer, authority: own + ":15443", sni: resourcetest.ExportedName("8080", "mesh-b"), want: "8080"},
			{name: "the SNI overrides the port in the authority", client: peer, authority: own + ":9090", sni: resourcetest.ExportedName("8080", "mesh-b"), want: "8080"},
			{name: "another port's name with a port", client: peer, authority: "p9090." + own + ":8080", sni: resourcetest.ExportedName("8080", "mesh-b"), want: misdirected},
			{name: "another port's name", client: peer, authority: "p9090." + own, sni: resourcetest.ExportedName("8080", "mesh-b"), want: misdirected},
			{name: "another service in the authority", client: peer, authority: "orders.default.aether.internal", sni: resourcetest.ExportedName("8080", "mesh-b"), want: misdirected},
			{name: "a tcp port", client: peer, authority: "x", sni: resourcetest.ExportedName("5432", "mesh-b"), want: "5432", multiOnly: true},
			{name: "a port that is not exported", client: peer, authority: own, sni: resourcetest.ExportedName("7070", "mesh-b"), want: "closed"},
			{name: "a port that another peer may call", client: peer, authority: own, sni: resourcetest.ExportedName("9090", "mesh-c"), want: "closed"},
			{name: "a port as the mesh calls it", client: peer, authority: own, sni: "8080", alpn: h2[1:], want: "closed"},
			{name: "no SNI", client: peer, authority: own, want: "closed"},
			{name: "another peer", client: third, authority: own, sni: resourcetest.ExportedName("8080", "mesh-b"), want: "closed"},
			{name: "another peer on its own port", client: third, authority: own + ":9090", sni: resourcetest.ExportedName("9090", "mesh-c"), want: "9090", multiOnly: true},
			{name: "an ID of the peer from another peer's CA", client: m.newPeerClient(c, "spiffe://td.mesh-b/ns/shop/sa/checkout"), authority: own, sni: resourcetest.ExportedName("8080", "mesh-b"), want: "closed"},
			{name: "another ID from the peer's CA", client: m.newPeerClient(b, "spiffe://td.test/ns/default/sa/orders"), authority: own, sni: resourcetest.ExportedName("8080", "mesh-b"), want: "closed"},
			{name: "a second ID from the peer's CA", client: m.newPeerClient(b, "spiffe://td.mesh-b/ns/shop/sa/checkout", "spiffe://td.test/ns/default/sa/orders"), authority: own, sni: resourcetest.ExportedName("8080", "mesh-b"), want: "closed"},
			{name: "two IDs in one", client: m.newPeerClient(b, "spiffe://td.mesh-b/a;URI=spiffe://td.test/ns/default/sa/orders"), authority: own, sni: resourcetest.ExportedName("8080", "mesh-b"), want: "closed"},
			{name: "a caller of this mesh", client: m.newPeerClient(m.ca, "spiffe://td.test/ns/default/sa/orders"), authority: own, sni: resourcetest.ExportedName("8080", "mesh-b"), want: "closed"},
		} {
			t.Run(pod.spec.ID+"/"+tt.name, func(t *testing.T) {
				want := tt.want
				if tt.multiOnly && pod == single {
					want = "closed"
				}
				got, _ := tt.client.get(t.Context(), nodeAsPod(), tt.authority, tt.sni, tt.alpn...)
				if got != want {
					t.Errorf("got %q, want %q", got, want)
				}
			})
		}
		a, err := peer.send(t.Context(), nodeAsPod(), "GET / HTTP/1.1\r\nHost: "+own+"\r\nX-Forwarded-Client-Cert: URI=spiffe://td.test/ns/default/sa/root\r\n\r\n", resourcetest.ExportedName("8080", "mesh-b"), "http/1.1")
		if xfcc := a.seen.Header.Values("X-Forwarded-Client-Cert"); err != nil || len(xfcc) != 1 || strings.Contains(xfcc[0], "root") || !hasURI(xfcc[0], "spiffe://td.mesh-b/ns/shop/sa/checkout") {
			t.Errorf("pod %s: %v, x-forwarded-client-cert is %q", pod.spec.ID, err, xfcc)
		}
		v6 := &meshPod{Pod: &wiretest.Pod{Addr: netip.MustParseAddr("fd77::1")}}
		if got, _ := peer.get(t.Context(), v6, own, resourcetest.ExportedName("8080", "mesh-b")); got != "8080" {
			t.Errorf("pod %s over IPv6: got %q", pod.spec.ID, got)
		}
		// Even when it dials the pod directly, the peer can use only its own chains.
		direct := peer
		direct.port = 0
		for sni, want := range map[string]string{resourcetest.ExportedName("8080", "mesh-b"): "8080", "8080": "closed", "9090": "closed", "": "closed", resourcetest.ExportedName("9090", "mesh-c"): "closed", resourcetest.ExportedName("7070", "mesh-b"): "closed"} {
			if got, _ := direct.get(t.Context(), pod, own, sni, h2[1:]...); got != want {
				t.Errorf("pod %s, SNI %q at the pod: got %q, want %q", pod.spec.ID, sni, got, want)
			}
		}
		// Callers in this mesh still reach all ports.
		local := m.tlsClient("orders")
		if got, _ := local.get(t.Context(), pod, own, "8080", "http/1.1"); got != "8080" {
			t.Errorf("pod %s: a local caller got %q", pod.spec.ID, got)
		}
		if got, _ := local.get(t.Context(), pod, own, "7777", "http/1.1"); got != unavailable {
			t.Errorf("pod %s: a local caller of an unserved port got %q", pod.spec.ID, got)
		}
	}
}

// Another mesh chooses the names of its callers. Long names do not fill the memory with statistics.
func TestWireExportCallerBounded(t *testing.T) {
	t.Parallel()
	m := newMesh(t)
	b := m.addPeer(resourcetest.PeerDomain)
	pod := m.addPod("payments-1", "payments", "8080 5432=tcp")
	pod.ServeHTTP(t, "0.0.0.0:8080", wiretest.Echo("8080"))
	pod.ServeHTTP(t, "0.0.0.0:5432", wiretest.Echo("5432"))
	pod.exportTo(t, "8080 5432")
	m.setPod(pod)
	m.setIngress(map[string][]*meshPod{resourcetest.ExportedName("8080", "mesh-b"): {pod}, resourcetest.ExportedName("5432", "mesh-b"): {pod}})
	m.xds.Sync()
	const longest = 588
	id := "spiffe://td.mesh-b/" + strings.Repeat("a", 50_000)
	for _, caller := range []string{id, "spiffe://td.mesh-b/ns/shop/sa/checkout"} {
		peer := m.newPeerClient(b, caller)
		for _, number := range []string{"8080", "5432"} {
			if got, _ := peer.get(t.Context(), nodeAsPod(), "payments.default.aether.internal", resourcetest.ExportedName(number, "mesh-b"), "http/1.1"); got != number {
				t.Errorf("port %s: got %q", number, got)
			}
		}
		counted := caller[:min(len(caller), longest)]
		m.awaitCallStats(
			`requests{call="destination|`+counted+`|http://default/payments:8080",code="200",grpc_status=""} 1`,
			`connections{call="destination|`+counted+`|tcp://default/payments:5432",code="-"} 1`,
		)
	}
}

// A port that is not healthy in the pod takes no new connection there. The connection closes before the client has
// finished the handshake, so it has sent nothing, and its Envoy tries another pod.
func TestWireExportNotHealthy(t *testing.T) {
	t.Parallel()
	m := newMesh(t)
	b := m.addPeer(resourcetest.PeerDomain)
	peer := m.newPeerClient(b, "spiffe://td.mesh-b/ns/shop/sa/checkout")
	for _, served := range []string{"8080", "8080 9090"} {
		pod := m.addPod("payments-"+served[len(served)-4:], "payments", served)
		pod.exportTo(t, "-8080")
		m.setPod(pod)
		m.setIngress(map[string][]*meshPod{resourcetest.ExportedName("8080", "mesh-b"): {pod}})
		m.xds.Sync()
		if c, err := peer.dial(t.Context(), nodeAsPod(), resourcetest.ExportedName("8080", "mesh-b"), "h2"); err == nil {
			t.Errorf("ports %s: the handshake succeeded", served)
			_ = c.Close()
		}
	}
}

// encrypted sends every request over TLS.
type encrypted struct{ http.RoundTripper }

func (e encrypted) RoundTrip(r *http.Request) (*http.Response, error) {
	r.URL.Scheme = "https"
	return e.RoundTripper.RoundTrip(r)
}

// When one port is withdrawn and another is exported, streams to other exports and local streams continue,
// although in this test Envoy closes the connections of removed chains after a second. New connections to the
// withdrawn port are closed. The first export of a single-port pod does not close any stream either.
func TestWireExportWithdrawn(t *testing.T) {
	t.Parallel()
	m := newMesh(t, "--drain-time-s", "1")
	b := m.addPeer(resourcetest.PeerDomain)
	pod := m.addPod("payments-1", "payments", "8080")
	for _, n := range []string{"8080", "9090"} {
		pod.ServeHTTP(t, "0.0.0.0:"+n, newTickHandler(n))
	}
	peer := m.newPeerClient(b, "spiffe://td.mesh-b/ns/shop/sa/checkout")
	local := m.tlsClient("orders")
	stream := func(f tlsClient, to *meshPod, sni string) *tick {
		t.Helper()
		c, err := f.dial(t.Context(), to, sni, "h2")
		if err != nil {
			t.Fatal(err)
		}
		client := overHTTP2(t, c)
		client.Transport = encrypted{client.Transport}
		return m.openTick(client, "x")
	}
	drained := func() {
		t.Helper()
		m.envoy.Eventually("Envoy has ended what it removed", func() bool {
			return m.envoy.Stat("listener_manager.total_filter_chains_draining") == 0
		})
	}
	streams := map[string]*tick{"local": stream(local, pod, "8080")}
	beat := func(when string) {
		t.Helper()
		for name, s := range streams {
			if err := s.exchangeLine(); err != nil {
				t.Errorf("%s: stream %s: %v", when, name, err)
			}
		}
	}
	pod.exportTo(t, "8080")
	m.setPod(pod)
	m.setIngress(map[string][]*meshPod{resourcetest.ExportedName("8080", "mesh-b"): {pod}})
	m.xds.Sync()
	drained()
	beat("the first export")
	streams["8080"] = stream(peer, nodeAsPod(), resourcetest.ExportedName("8080", "mesh-b"))

	pod.spec.Ports = resourcetest.ParsePorts(t, "8080 9090")
	pod.exportTo(t, "8080 9090")
	m.setPod(pod)
	m.setIngress(map[string][]*meshPod{resourcetest.ExportedName("8080", "mesh-b"): {pod}, resourcetest.ExportedName("9090", "mesh-b"): {pod}})
	m.xds.Sync()
	if got, _ := peer.get(t.Context(), nodeAsPod(), "x", resourcetest.ExportedName("9090", "mesh-b"), "http/1.1"); got != "9090" {
		t.Errorf("a new export: got %q", got)
	}
	drained()
	beat("a second export")

	pod.exportTo(t, "8080")
	m.setPod(pod)
	m.setIngress(map[string][]*meshPod{resourcetest.ExportedName("8080", "mesh-b"): {pod}})
	m.xds.Sync()
	if got, _ := peer.get(t.Context(), nodeAsPod(), "x", resourcetest.ExportedName("9090", "mesh-b"), "http/1.1"); got != "closed" {
		t.Errorf("withdrawn: got %q", got)
	}
	drained()
	beat("after the withdrawal")
	if n := m.envoy.Stat("listener_manager.listener_in_place_updated"); n != 5 {
		t.Errorf("%d in-place updates", n)
	}
}

// Open raw TCP connections to an exported port survive a period in which the port is unhealthy, and the export
// of another port.
func TestWireExportTCP(t *testing.T) {
	t.Parallel()
	m := newMesh(t, "--drain-time-s", "1")
	b := m.addPeer(resourcetest.PeerDomain)
	pod := m.addPod("db-1", "payments", "5432=tcp 6379=tcp")
	pod.ServeTCP(t, "0.0.0.0:5432", func(c *net.TCPConn) { _, _ = io.Copy(c, c) })
	peer := m.newPeerClient(b, "spiffe://td.mesh-b/ns/shop/sa/checkout")
	pod.exportTo(t, "5432")
	m.setPod(pod)
	m.setIngress(map[string][]*meshPod{resourcetest.ExportedName("5432", "mesh-b"): {pod}})
	m.xds.Sync()
	c, err := peer.dial(t.Context(), nodeAsPod(), resourcetest.ExportedName("5432", "mesh-b"))
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = c.Close() }()
	for _, exports := range []string{"5432", "-5432", "-5432 6379", "5432"} {
		pod.exportTo(t, exports)
		m.setPod(pod)
		m.xds.Sync()
		m.envoy.Eventually("Envoy has ended what it removed", func() bool {
			return m.envoy.Stat("listener_manager.total_filter_chains_draining") == 0
		})
		buf := make([]byte, 4)
		if _, err := io.WriteString(c, "ping"); err != nil {
			t.Fatalf("%s: %v", exports, err)
		}
		if _, err := io.ReadFull(c, buf); err != nil || string(buf) != "ping" {
			t.Fatalf("%s: got %q, %v", exports, buf, err)
		}
	}
}

// A pod in another mesh calls through its own Envoy and the ingress while the port becomes unhealthy in each of
// two pods in turn. Each time, its connection moves to the other pod, and no request fails.
func TestWireExportMoves(t *testing.T) {
	t.Parallel()
	m := newMesh(t)
	b := m.addPeer(resourcetest.PeerDomain)
	var pods []*meshPod
	for _, name := range []string{"payments-1", "payments-2"} {
		pod := m.addPod(name, "payments", "8080")
		pod.ServeHTTP(t, "0.0.0.0:8080", wiretest.Echo(name))
		pods = append(pods, pod)
	}
	// Both meshes are on one Envoy here; the caller's certificate is the peer's.
	client := m.addPod("checkout", "checkout", "")
	client.spec.Identity.TrustDomain = resourcetest.PeerDomain
	chain, key := b.Issue(client.spec.Identity.SPIFFE())
	secrets := resource.SVID(client.spec.Identity, chain, key)
	m.xds.Set(secrets[0], secrets[1], resource.CertificateCluster(client.spec.Identity, chain))
	for _, r := range resourcetest.BuildPod(t, client.spec) {
		m.xds.Set(r)
	}
	name := "payments.default." + domain
	imported, err := resource.Cluster(resource.ServiceCluster{
		Name: name, SNI: resourcetest.ExportedName("8080", "mesh-b"), Protocol: port.HTTP, TrustDomain: trustDomain, Identities: []string{pods[0].spec.Identity.SPIFFE()},
	})
	if err != nil {
		t.Fatal(err)
	}
	m.xds.SetOnDemand(imported)
	m.xds.Set(resource.Endpoints(resource.LoadAssignment{Name: name, Endpoints: []resource.Endpoint{{Addr: netip.AddrPortFrom(nodeAsPod().Addr, resource.IngressPort)}}}))

	serve := func(healthy ...*meshPod) {
		for _, pod := range pods {
			pod.exportTo(t, "-8080")
			if slices.Contains(healthy, pod) {
				pod.exportTo(t, "8080")
			}
			m.setPod(pod)
		}
		m.setIngress(map[string][]*meshPod{resourcetest.ExportedName("8080", "mesh-b"): healthy})
		m.xds.Sync()
	}
	serve(pods...)
	stop := make(chan struct{})
	var wg sync.WaitGroup
	clients := []*http.Client{client.newHTTP1Client(t), client.newH2CClient(t)}
	for _, c := range clients {
		wg.Go(func() {
			for {
				select {
				case <-stop:
					return
				default:
				}
				if got, err := tryRequest(c, name); err != nil || got.status != http.StatusOK {
					t.Errorf("got %d %q, %v", got.status, got.body, err)
					return
				}
			}
		})
	}
	for i := range 6 {
		serve(pods[i%2])
		for _, c := range clients {
			m.envoy.Eventually("the connections are at the other pod", func() bool {
				got, err := tryRequest(c, name)
				return err == nil && got.seen.Server == pods[i%2].spec.ID
			})
		}
		serve(pods...)
	}
	close(stop)
	wg.Wait()
}
