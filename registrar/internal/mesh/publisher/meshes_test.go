package publisher

import (
	"context"
	"encoding/json"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/netip"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	federationv1alpha1 "github.com/portolan-mesh/portolan/api/federation/v1alpha1"
	"github.com/portolan-mesh/portolan/api/port"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/cache"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/resource"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/server"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/wiretest"
	"github.com/portolan-mesh/portolan/registrar/internal/federation/consumer"
	"github.com/portolan-mesh/portolan/registrar/internal/federation/owner"
	"github.com/portolan-mesh/portolan/registrar/internal/host/unixsocket"
	"github.com/portolan-mesh/portolan/registrar/internal/mesh/projection"
	"github.com/portolan-mesh/portolan/registrar/internal/mesh/registry"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// wireMesh is a mesh of one node: a Publisher with a real Envoy and its own CA.
type wireMesh struct {
	*Publisher
	t       *testing.T
	domain  string
	vips    []netip.Prefix
	ca      *wiretest.CA
	lab     *wiretest.Lab
	names   *recordedNames
	exports recordedExports
	// hostname is the hostname for pods that are added next.
	hostname string
	// generation of the last record.
	generation uint64
}

func newWireMesh(t *testing.T, lab *wiretest.Lab, domain string, ingress ...netip.AddrPort) *wireMesh {
	t.Helper()
	m := &wireMesh{
		t: t, domain: domain, ca: wiretest.NewCA(t), lab: lab, names: &recordedNames{changed: make(chan struct{})}, exports: make(recordedExports, 10),
		vips: []netip.Prefix{netip.MustParsePrefix("198.18.0.0/15"), netip.MustParsePrefix("fd70:6f72:746f::/64")},
	}
	engine, err := projection.New(projection.Config{Domain: domain, VIP4: m.vips[0], VIP6: m.vips[1], UnknownCap: 10, Retention: time.Minute}, nil, time.Now())
	must(t, err)
	c := cache.New(cache.Config{Clock: &shiftedClock{}})
	m.Publisher, err = New(Config{
		Engine: engine, Cache: c, Catalog: &memoryCatalog{entries: map[model.ServiceKey]projection.Entry{}}, Names: m.names, Exports: m.exports,
		Log: slog.New(slog.DiscardHandler), Domain: domain, TrustDomain: domain, VIPRanges: m.vips, Ingress: ingress, IngressIdentity: ingressOf(domain), XDSSocket: "xds.sock", Now: time.Now,
	})
	must(t, err)
	m.SetBundle(domain, m.ca.PEM)
	srv, err := server.New(server.Config{Cache: c})
	must(t, err)
	dir := t.TempDir()
	socket, admin := filepath.Join(dir, "xds.sock"), filepath.Join(dir, "admin.sock")
	ctx, cancel := context.WithCancel(context.Background())
	l, err := unixsocket.Listen(ctx, unixsocket.Config{Path: socket, UID: unixsocket.Keep, GID: unixsocket.Keep})
	must(t, err)
	var wg sync.WaitGroup
	wg.Go(func() { _ = srv.Serve(ctx, l) })
	wg.Go(func() { _ = m.Run(ctx) })
	t.Cleanup(func() { cancel(); wg.Wait() })
	m.OnRegistry(registry.Event{Kind: registry.Complete})
	c.Release()
	bootstrap, err := resource.Bootstrap(resource.BootstrapParams{NodeID: "node-of-" + domain, Cluster: domain, XDSSocket: socket, AdminSocket: admin})
	must(t, err)
	lab.StartEnvoy(wiretest.EnvoyConfig{Bootstrap: bootstrap, AdminSocket: admin})
	must(t, m.AwaitReady(t.Context()))
	return m
}

// addPod attaches the only pod of a service, all of whose ports are healthy.
func (m *wireMesh) addPod(service string, def uint16, ports ...port.Port) *wiretest.Pod {
	m.t.Helper()
	p := m.lab.AddPod()
	record := m.attachPod(p, service, service, def, ports...)
	if len(ports) > 0 {
		m.publishRecord(record, model.Healthy)
	}
	return p
}

// attachPod attaches a pod of a service in namespace shop and returns its record.
func (m *wireMesh) attachPod(p *wiretest.Pod, id, service string, def uint16, ports ...port.Port) model.Endpoint {
	m.t.Helper()
	pod := model.Pod{
		Key: model.AttachmentKey{ContainerID: id, IfName: "eth0"}, Netns: p.Path, Addresses: []netip.Addr{p.Addr},
		Service: model.ServiceKey{Namespace: "shop", Name: service}, Identity: model.Identity{TrustDomain: m.domain, Namespace: "shop", Account: service},
		Default: def, Ports: ports, Hostname: m.hostname,
	}
	chain, key := m.ca.Issue(pod.Identity.SPIFFE())
	m.SetSVID(pod.Identity, chain, key)
	m.AddPod(pod)
	must(m.t, m.AwaitListeners(m.t.Context(), pod.Key))
	must(m.t, m.AwaitSecrets(m.t.Context(), pod.Key))
	wiretest.Eventually(m.t, "the pod's listeners accept connections", func() bool {
		c, err := p.DialContext(m.t.Context(), "tcp", "127.0.0.1:15001")
		if err == nil {
			_ = c.Close()
		}
		return err == nil
	})
	record := model.Endpoint{UID: pod.Key.String(), Service: pod.Service, Identity: pod.Identity, Addresses: pod.Addresses, Default: def, Weight: 1}
	for _, pt := range ports {
		record.Ports = append(record.Ports, model.PortStatus{Port: pt})
	}
	return record
}

// publishRecord registers a pod whose ports have this health.
func (m *wireMesh) publishRecord(record model.Endpoint, health model.Health) {
	m.generation++
	record.Generation, record.Ports = m.generation, slices.Clone(record.Ports)
	for i := range record.Ports {
		record.Ports[i].Health = health
	}
	m.OnRegistry(registry.Event{Kind: registry.Upsert, UID: record.UID, Generation: record.Generation, Endpoint: record})
}

// importService imports the service of another mesh as its owner offers it, and returns the resulting imports.
func (m *wireMesh) importService(from *wireMesh, ingress netip.AddrPort, peer federationv1alpha1.Peer, served projection.Served) []model.Import {
	m.t.Helper()
	offer, err := owner.Offer(owner.Mesh{Domain: from.domain, Ingress: []string{ingress.String()}, HTTPPort: 15480}, peer, served)
	must(m.t, err)
	taken, err := consumer.Import(consumer.Mesh{VirtualAddresses: m.vips},
		federationv1alpha1.Peer{Name: "a", TrustDomain: from.domain, Addresses: []string{ingress.Addr().String()}, Cleartext: len(peer.Callers) > 0}, offer, nil)
	must(m.t, err)
	m.SetImports(nil, taken.Imports)
	return taken.Imports
}

// A pod in mesh-b calls the ports of a service in mesh-a by name, through two real Envoys with two CAs, using the
// real owner and consumer conversions. Each call reaches exactly its port, the server sees the caller's identity
// from the other mesh, and ports that are withdrawn or not offered fail immediately.
func TestTwoMeshes(t *testing.T) {
	t.Parallel()
	lab := wiretest.NewLab(t)
	ingress := netip.MustParseAddrPort("10.77.0.1:15443")
	a, b := newWireMesh(t, lab, "mesh-a.example", ingress), newWireMesh(t, lab, "mesh-b.example")
	a.SetPeers([]model.Peer{{Name: "b", TrustDomain: b.domain, Roots: b.ca.PEM}})
	b.SetPeers([]model.Peer{{Name: "a", TrustDomain: a.domain, Roots: a.ca.PEM}})
	toB := federationv1alpha1.Peer{Name: "b", TrustDomain: b.domain, Exports: []federationv1alpha1.Export{{Service: "payments.shop"}}}
	a.SetExports(owner.Exports(owner.Mesh{}, toB))
	if got := a.exports.next(t); got != "shop/payments 0 [] 0 identities" {
		t.Errorf("before any pod: %s", got)
	}
	pod := a.addPod("payments", 8080, port.Port{Number: 5432, Protocol: port.TCP}, port.Port{Number: 8080, Protocol: port.HTTP}, port.Port{Number: 9090, Protocol: port.H2})
	for _, address := range []string{"0.0.0.0:8080", "0.0.0.0:9090"} {
		pod.ServeHTTP(t, address, wiretest.Echo(address))
	}
	pod.ServeTCP(t, "0.0.0.0:5432", func(c *net.TCPConn) { _, _ = io.WriteString(c, "ready") })

	served := (<-a.exports)[0]
	imports := b.importService(a, ingress, toB, served)

	client := b.addPod("client", 0)
	const name = "payments.shop.mesh-a.example"
	vip := b.names.waitFor(t, name)
	database := netip.AddrPortFrom(vip.V4, 5432)
	lab.RedirectTCP(client, b.vips, database)
	call := func(authority string) (int, wiretest.Reply) {
		t.Helper()
		return httpGet(t, client.Client(t, "127.0.0.1:15001", false), authority)
	}
	for authority, want := range map[string]string{name: "8080", name + ":8080": "8080", name + ":9090": "9090", "p9090." + name: "9090", "p8080." + name + ":8080": "8080"} {
		status, reply := call(authority)
		if caller := reply.Header.Get("X-Forwarded-Client-Cert"); status != 200 || reply.Server != "0.0.0.0:"+want || !strings.Contains(caller, "URI=spiffe://mesh-b.example/ns/shop/sa/client") {
			t.Errorf("%s: got %d from %q, called by %q", authority, status, reply.Server, caller)
		}
	}
	for _, authority := range []string{name + ":7777", name + ":5432", "p9090." + name + ":8080"} {
		if status, _ := call(authority); status != http.StatusServiceUnavailable {
			t.Errorf("%s: got %d, want 503", authority, status)
		}
	}
	if got := readGreeting(t, client, database.String()); got != "ready" {
		t.Errorf("raw TCP: got %q", got)
	}

	// Without the default port, requests to the bare name fail and the other port keeps working.
	toB.Exports[0].Ports = []uint16{9090}
	b.importService(a, ingress, toB, served)
	wiretest.Eventually(t, "the default port is withdrawn", func() bool { status, _ := call(name); return status == http.StatusServiceUnavailable })
	if status, reply := call(name + ":9090"); status != 200 || reply.Server != "0.0.0.0:9090" {
		t.Errorf("without the default port, 9090: got %d from %q", status, reply.Server)
	}

	var gone []model.ServiceKey
	for _, imp := range imports {
		gone = append(gone, imp.Service)
	}
	b.SetImports(gone, nil)
	wiretest.Eventually(t, "the service is withdrawn", func() bool { status, _ := call(name + ":8080"); return status == http.StatusServiceUnavailable })
	if got := readGreeting(t, client, database.String()); got != "" {
		t.Errorf("raw TCP to a withdrawn service: got %q", got)
	}
}

// httpGet sends a request with an authority and returns the status and what the echo server saw.
func httpGet(t *testing.T, c *http.Client, authority string) (int, wiretest.Reply) {
	t.Helper()
	request, err := http.NewRequestWithContext(t.Context(), http.MethodGet, "http://"+authority+"/", nil)
	must(t, err)
	return sendRequest(t, c, request)
}

func sendRequest(t *testing.T, c *http.Client, request *http.Request) (int, wiretest.Reply) {
	t.Helper()
	response, err := c.Do(request)
	must(t, err)
	defer func() { _ = response.Body.Close() }()
	var reply wiretest.Reply
	if response.StatusCode == http.StatusOK {
		must(t, json.NewDecoder(response.Body).Decode(&reply))
	}
	return response.StatusCode, reply
}

// readGreeting returns what a server sends on a new connection.
func readGreeting(t *testing.T, pod *wiretest.Pod, address string) string {
	t.Helper()
	c, err := pod.DialContext(t.Context(), "tcp", address)
	must(t, err)
	defer func() { _ = c.Close() }()
	must(t, c.SetDeadline(time.Now().Add(waitTimeout)))
	data, _ := io.ReadAll(c) // a reset is an end too
	return string(data)
}
