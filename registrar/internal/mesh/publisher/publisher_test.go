package publisher

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"net/netip"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	clusterv3 "github.com/envoyproxy/go-control-plane/envoy/config/cluster/v3"
	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	endpointv3 "github.com/envoyproxy/go-control-plane/envoy/config/endpoint/v3"
	routev3 "github.com/envoyproxy/go-control-plane/envoy/config/route/v3"
	tlsv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/transport_sockets/tls/v3"
	accesslogv3 "github.com/envoyproxy/go-control-plane/envoy/service/accesslog/v3"
	discoveryv3 "github.com/envoyproxy/go-control-plane/envoy/service/discovery/v3"
	resourcev3 "github.com/envoyproxy/go-control-plane/pkg/resource/v3"
	"github.com/google/go-cmp/cmp"
	"google.golang.org/protobuf/proto"

	"github.com/portolan-mesh/portolan/api/port"
	"github.com/portolan-mesh/portolan/plugins/connection"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/cache"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/resource"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/server"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/xdstest"
	"github.com/portolan-mesh/portolan/registrar/internal/host/unixsocket"
	"github.com/portolan-mesh/portolan/registrar/internal/mesh/projection"
	"github.com/portolan-mesh/portolan/registrar/internal/mesh/publisher/batch"
	"github.com/portolan-mesh/portolan/registrar/internal/mesh/registry"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
	"github.com/portolan-mesh/portolan/registrar/internal/pod/revoke"
)

const domain = "aether.internal"

// fixture is a publisher with a real xDS server and registry events from the
// test. xDS clients take the place of Envoy.
type fixture struct {
	*Publisher
	conn    *xdstest.Conn
	saved   *memoryCatalog
	names   *recordedNames
	offered recordedExports
	clock   *shiftedClock
	log     *logBuffer
	nextGen uint64
}

// logBuffer is a log that can be read while it is written.
type logBuffer struct {
	mu   sync.Mutex
	text strings.Builder
}

func (l *logBuffer) Write(p []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.text.Write(p)
}

// linesContaining returns the lines that contain text.
func (l *logBuffer) linesContaining(text string) []string {
	l.mu.Lock()
	defer l.mu.Unlock()
	var out []string
	for line := range strings.Lines(l.text.String()) {
		if strings.Contains(line, text) {
			out = append(out, line)
		}
	}
	return out
}

// shiftedClock is the wall clock with an offset that the test advances.
type shiftedClock struct{ offset atomic.Int64 }

func (c *shiftedClock) Now() time.Time { return time.Now().Add(time.Duration(c.offset.Load())) }

func (c *shiftedClock) AfterFunc(d time.Duration, fn func()) func() bool {
	return time.AfterFunc(d, fn).Stop
}

func (c *shiftedClock) advance(d time.Duration) { c.offset.Add(int64(d)) }

type memoryCatalog struct {
	mu      sync.Mutex
	entries map[model.ServiceKey]projection.Entry
	fail    error
	// steps are the steps of saved entries, in order.
	steps []projection.Step
	block chan struct{}
}

func (c *memoryCatalog) Save(entries []projection.Entry, gone []model.ServiceKey) error {
	c.mu.Lock()
	block := c.block
	c.mu.Unlock()
	if block != nil {
		<-block
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.fail != nil {
		return c.fail
	}
	for _, e := range entries {
		c.entries[e.Service] = e
		c.steps = append(c.steps, e.Step)
	}
	for _, k := range gone {
		delete(c.entries, k)
	}
	return nil
}

// blockSaves makes every later Save wait for ch.
func (c *memoryCatalog) blockSaves(ch chan struct{}) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.block = ch
}

type recordedNames struct {
	mu      sync.Mutex
	last    map[string]Address
	changed chan struct{}
	// received counts the names of all calls.
	received int
}

func (n *recordedNames) AddNames(names map[string]Address) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.last = maps.Clone(n.last)
	maps.Copy(n.last, names)
	n.recordCall(names)
}

func (n *recordedNames) SetNames(names map[string]Address) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.last = names
	n.recordCall(names)
}

func (n *recordedNames) recordCall(names map[string]Address) {
	n.received += len(names)
	close(n.changed)
	n.changed = make(chan struct{})
}

// waitFor waits until a name is published.
func (n *recordedNames) waitFor(t *testing.T, name string) Address {
	t.Helper()
	return n.waitForState(t, name, true)
}

// waitForNone waits until a name is not published any more.
func (n *recordedNames) waitForNone(t *testing.T, name string) {
	t.Helper()
	n.waitForState(t, name, false)
}

func (n *recordedNames) waitForState(t *testing.T, name string, published bool) Address {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), waitTimeout)
	defer cancel()
	for {
		n.mu.Lock()
		a, ok := n.last[name]
		ch := n.changed
		n.mu.Unlock()
		if ok == published {
			return a
		}
		select {
		case <-ch:
		case <-ctx.Done():
			t.Fatalf("name %s: published is not %t", name, published)
		}
	}
}

// startFixture returns a publisher with a complete and empty registry.
func startFixture(t *testing.T, configure ...func(*Config)) *fixture {
	t.Helper()
	path := filepath.Join(t.TempDir(), "xds.sock")
	f, _ := startUnsynced(t, path, configure...)
	f.dialXDS(t, path)
	f.OnRegistry(registry.Event{Kind: registry.Complete})
	f.cache.Release()
	return f
}

// dialXDS connects to the socket at path, for the clients that the test opens.
func (f *fixture) dialXDS(t *testing.T, path string) {
	t.Helper()
	var err error
	f.conn, err = xdstest.Dial("unix://" + path)
	must(t, err)
	t.Cleanup(func() { _ = f.conn.Close() })
}

// newFixture returns a publisher that does not run yet and has no xDS server.
func newFixture(t *testing.T, configure ...func(*Config)) *fixture {
	t.Helper()
	vips := []netip.Prefix{netip.MustParsePrefix("198.18.0.0/15"), netip.MustParsePrefix("fd70:6f72:746f::/64")}
	engine, err := projection.New(projection.Config{
		Domain: domain, FlatNamespaces: []string{"default"}, VIP4: vips[0], VIP6: vips[1], UnknownCap: 5, Retention: time.Minute,
	}, nil, time.Now())
	if err != nil {
		t.Fatal(err)
	}
	f := &fixture{
		saved: &memoryCatalog{entries: map[model.ServiceKey]projection.Entry{}},
		names: &recordedNames{changed: make(chan struct{})}, offered: make(recordedExports, 100),
		clock: &shiftedClock{}, log: &logBuffer{},
	}
	c := cache.New(cache.Config{Clock: f.clock, Admin: (*corev3.Node).GetId}) // each node ID is a separate Envoy
	cfg := Config{
		Engine: engine, Cache: c, Catalog: f.saved, Names: f.names, Log: slog.New(slog.NewTextHandler(f.log, &slog.HandlerOptions{Level: slog.LevelDebug})),
		Domain: domain, TrustDomain: domain, VIPRanges: vips,
		XDSSocket: "xds.sock", Now: time.Now, Exports: f.offered, Ingress: []netip.AddrPort{netip.MustParseAddrPort("0.0.0.0:15443")},
		IngressIdentity: ingressOf(domain),
	}
	for _, change := range configure {
		change(&cfg)
	}
	f.Publisher, err = New(cfg)
	must(t, err)
	return f
}

// startUnsynced returns a publisher that has not read the registry yet, and a function that stops it. Envoy can
// connect to path but gets no response yet.
func startUnsynced(t *testing.T, path string, configure ...func(*Config)) (f *fixture, stop func()) {
	t.Helper()
	f = newFixture(t, configure...)
	revoker := revoke.New(revoke.Config{TrustDomain: domain, FindPod: f.FindPod, Reset: connection.ResetOne, Log: f.Publisher.log, Now: time.Now})
	srv, err := server.New(server.Config{
		Cache: f.cache, OnAccessLogs: func(m *accesslogv3.StreamAccessLogsMessage) { revoker.Review(resource.ParseOpenCalls(m)) },
	})
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(context.Background())
	l, err := unixsocket.Listen(ctx, unixsocket.Config{Path: path, UID: unixsocket.Keep, GID: unixsocket.Keep})
	if err != nil {
		t.Fatal(err)
	}
	var wg sync.WaitGroup
	wg.Go(func() { _ = srv.Serve(ctx, l) })
	wg.Go(func() { _ = f.Run(ctx) })
	stop = sync.OnceFunc(func() {
		cancel()
		wg.Wait()
	})
	t.Cleanup(stop)
	return f, stop
}

func (f *fixture) connectEnvoy(t *testing.T, respond xdstest.Responder) (ads, odcds *xdstest.Client) {
	t.Helper()
	opts := xdstest.Options{Node: &corev3.Node{Id: "node1", UserAgentName: "envoy"}, Responder: respond}
	ads, err := f.conn.ADS(t.Context(), opts)
	if err != nil {
		t.Fatal(err)
	}
	odcds, err = f.conn.Clusters(t.Context(), opts)
	if err != nil {
		t.Fatal(err)
	}
	must(t, ads.Subscribe(resourcev3.ClusterType))
	must(t, ads.Subscribe(resourcev3.ListenerType))
	must(t, ads.Subscribe(resourcev3.RouteType, resource.RoutesName))
	return ads, odcds
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// upsertPod publishes a pod of payments. ports has the form "8080 9090=h2 5432=tcp", with a leading minus on
// unhealthy ports.
func (f *fixture) upsertPod(uid, ip string, def uint16, ports string) {
	f.nextGen++
	ep := model.Endpoint{
		UID: uid, Generation: f.nextGen, PodName: uid, Service: model.ServiceKey{Namespace: "default", Name: "payments"},
		Identity:  model.Identity{TrustDomain: domain, Namespace: "default", Account: "payments"},
		Addresses: []netip.Addr{netip.MustParseAddr(ip)}, Default: def, Weight: 1,
	}
	for text := range strings.FieldsSeq(ports) {
		health := model.Healthy
		if strings.HasPrefix(text, "-") {
			health, text = model.Unhealthy, text[1:]
		}
		number, protocol, _ := strings.Cut(text, "=")
		n, _ := port.ParseNumber(number)
		pr, _ := port.ParseProtocol(protocol)
		ep.Ports = append(ep.Ports, model.PortStatus{Number: n, Protocol: pr, Health: health})
	}
	slices.SortFunc(ep.Ports, func(a, b model.PortStatus) int { return int(a.Number) - int(b.Number) })
	f.OnRegistry(registry.Event{Kind: registry.Upsert, UID: uid, Generation: f.nextGen, Endpoint: ep})
}

func (f *fixture) removeRecord(uid string) {
	f.nextGen++
	f.OnRegistry(registry.Event{Kind: registry.Delete, UID: uid, Generation: f.nextGen})
}

// waitTimeout is how long a test waits for an expected event. Only a failing test reaches it.
const waitTimeout = time.Minute

func waitFor(t *testing.T, c *xdstest.Client, typeURL, what string, ok func(*xdstest.State) bool) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), waitTimeout)
	defer cancel()
	if err := c.WaitFor(ctx, typeURL, ok); err != nil {
		t.Fatalf("waiting for %s: %v", what, err)
	}
}

// getAssignment returns a load assignment, nil if there is none.
func getAssignment(st *xdstest.State, name string) (*endpointv3.ClusterLoadAssignment, error) {
	r, ok := st.Resources[name]
	if !ok {
		return nil, nil
	}
	la := &endpointv3.ClusterLoadAssignment{}
	return la, r.Body.UnmarshalTo(la)
}

// endpointHosts returns the addresses of a load assignment.
func endpointHosts(st *xdstest.State, name string) []string {
	la, err := getAssignment(st, name)
	switch {
	case err != nil:
		return []string{err.Error()}
	case la == nil:
		return nil
	}
	out := []string{}
	for _, l := range la.GetEndpoints() {
		for _, ep := range l.GetLbEndpoints() {
			out = append(out, ep.GetEndpoint().GetAddress().GetSocketAddress().GetAddress())
		}
	}
	slices.Sort(out)
	return out
}

// getRoutes returns domain -> cluster of the route table.
func getRoutes(st *xdstest.State) map[string]string {
	r, ok := st.Resources[resource.RoutesName]
	if !ok {
		return nil
	}
	var rc routev3.RouteConfiguration
	if err := r.Body.UnmarshalTo(&rc); err != nil {
		return map[string]string{"error": err.Error()}
	}
	out := map[string]string{}
	for _, vh := range rc.GetVirtualHosts() {
		for _, d := range vh.GetDomains() {
			out[d] = vh.GetRoutes()[0].GetRoute().GetCluster()
		}
	}
	return out
}

func sniOf(t *testing.T, st *xdstest.State, name string) string {
	t.Helper()
	r, ok := st.Resources[name]
	if !ok {
		return ""
	}
	var c clusterv3.Cluster
	must(t, r.Body.UnmarshalTo(&c))
	var tls tlsv3.UpstreamTlsContext
	if c.GetTransportSocket() == nil {
		return "tombstone"
	}
	must(t, c.GetTransportSocket().GetTypedConfig().UnmarshalTo(&tls))
	return tls.GetSni()
}

func hasResource(name string) func(*xdstest.State) bool {
	return func(st *xdstest.State) bool { _, ok := st.Resources[name]; return ok }
}

// On a cold request, the route table names the cluster, Envoy requests it and gets it, and its load assignment has
// exactly the pods that serve the port.
func TestColdRequest(t *testing.T) {
	t.Parallel()
	f := startFixture(t)
	ads, odcds := f.connectEnvoy(t, nil)
	f.upsertPod("a", "10.1.0.2", 8080, "8080 9090=h2")
	f.upsertPod("b", "10.1.0.3", 8080, "8080 -9090=h2")
	f.upsertPod("c", "10.1.0.4", 8080, "8080")
	waitFor(t, ads, resourcev3.RouteType, "the table", func(st *xdstest.State) bool {
		return getRoutes(st)["payments.aether.internal:9090"] == "payments.aether.internal:9090"
	})
	want := map[string]string{
		"payments.aether.internal": "payments.aether.internal", "payments.aether.internal:8080": "payments.aether.internal",
		"payments.default.aether.internal": "payments.aether.internal", "payments.default.aether.internal:8080": "payments.aether.internal",
		"payments.aether.internal:9090": "payments.aether.internal:9090", "payments.default.aether.internal:9090": "payments.aether.internal:9090",
		"payments.aether.internal:*": "", "payments.default.aether.internal:*": "", "*": "", "absent.invalid": "", "subset.invalid": "", // without a Host, and selecting pods
	}
	if d := cmp.Diff(want, getRoutes(ads.State(resourcev3.RouteType))); d != "" {
		t.Errorf("route table (-want +got):\n%s", d)
	}
	for name, wantHosts := range map[string][]string{
		"payments.aether.internal":      {"10.1.0.2", "10.1.0.3", "10.1.0.4"},
		"payments.aether.internal:9090": {"10.1.0.2"},
	} {
		must(t, odcds.Subscribe(resourcev3.ClusterType, name))
		waitFor(t, odcds, resourcev3.ClusterType, name, hasResource(name))
		must(t, ads.Subscribe(resourcev3.EndpointType, name))
		waitFor(t, ads, resourcev3.EndpointType, name, func(st *xdstest.State) bool { return slices.Equal(endpointHosts(st, name), wantHosts) })
	}
	// When one endpoint becomes ready, only the load assignment of its port changes.
	before := odcds.State(resourcev3.ClusterType).Versions()
	table := ads.State(resourcev3.RouteType).Versions()
	f.upsertPod("b", "10.1.0.3", 8080, "8080 9090=h2")
	waitFor(t, ads, resourcev3.EndpointType, "b in 9090", func(st *xdstest.State) bool {
		return slices.Equal(endpointHosts(st, "payments.aether.internal:9090"), []string{"10.1.0.2", "10.1.0.3"})
	})
	if d := cmp.Diff(before, odcds.State(resourcev3.ClusterType).Versions()); d != "" {
		t.Errorf("clusters changed with an endpoint:\n%s", d)
	}
	if d := cmp.Diff(table, ads.State(resourcev3.RouteType).Versions()); d != "" {
		t.Errorf("route table changed with an endpoint:\n%s", d)
	}
}

// A load assignment that is requested before its service exists, and without its cluster, is immediately sent
// empty, and later contains the service's pods.
func TestEndpointsAlone(t *testing.T) {
	t.Parallel()
	f := startFixture(t)
	ads, _ := f.connectEnvoy(t, nil)
	name := "payments.aether.internal:9090"
	must(t, ads.Subscribe(resourcev3.EndpointType, name))
	waitFor(t, ads, resourcev3.EndpointType, "an empty set", hasResource(name))
	for i, want := range [][]string{{"10.1.0.2"}, {"10.1.0.2", "10.1.0.3"}} {
		f.upsertPod(string(rune('a'+i)), "10.1.0."+string(rune('2'+i)), 8080, "8080 9090=h2")
		waitFor(t, ads, resourcev3.EndpointType, "the pods", func(st *xdstest.State) bool { return slices.Equal(endpointHosts(st, name), want) })
	}
}

// zonePriorities returns the zones of a load assignment by priority.
func zonePriorities(st *xdstest.State, name string) []string {
	la, err := getAssignment(st, name)
	switch {
	case err != nil:
		return []string{err.Error()}
	case la == nil:
		return nil
	}
	var out []string
	for _, l := range la.GetEndpoints() {
		out = append(out, fmt.Sprintf("%d %s", l.GetPriority(), l.GetLocality().GetZone()))
	}
	return out
}

// If a node's locality changes or is learned late, all of Envoy's load assignments prefer nearby endpoints from
// then on. That includes an assignment with a cluster, one without a cluster, and one whose service is still
// waiting for the disk. Nothing else changes.
func TestSelfIsLearnedLate(t *testing.T) {
	t.Parallel()
	f := startFixture(t)
	ads, odcds := f.connectEnvoy(t, nil)
	zone := func(service, uid, ip, zone string) {
		f.nextGen++
		f.OnRegistry(registry.Event{Kind: registry.Upsert, UID: uid, Generation: f.nextGen, Endpoint: model.Endpoint{
			UID: uid, Generation: f.nextGen, Service: model.ServiceKey{Namespace: "default", Name: service},
			Identity:  model.Identity{TrustDomain: domain, Namespace: "default", Account: service},
			Addresses: []netip.Addr{netip.MustParseAddr(ip)}, Default: 8080, Weight: 1,
			Locality: model.Locality{Region: "eu", Zone: zone},
			Ports:    []model.PortStatus{{Number: 8080, Protocol: port.HTTP, Health: model.Healthy}},
		}})
	}
	services := []string{"payments", "orders", "ledger"}
	for i, s := range services[:2] {
		zone(s, s+"-n", fmt.Sprintf("10.1.%d.2", i), "north")
		zone(s, s+"-s", fmt.Sprintf("10.1.%d.3", i), "south")
	}
	must(t, odcds.Subscribe(resourcev3.ClusterType, "payments.aether.internal"))
	for _, s := range services {
		must(t, ads.Subscribe(resourcev3.EndpointType, s+".aether.internal"))
	}
	want := func(what string, services []string, want ...string) {
		t.Helper()
		for _, s := range services {
			name := s + ".aether.internal"
			waitFor(t, ads, resourcev3.EndpointType, what+" of "+s, func(st *xdstest.State) bool { return slices.Equal(zonePriorities(st, name), want) })
		}
	}
	want("no near or far", services[:2], "0 north", "0 south")
	waitFor(t, odcds, resourcev3.ClusterType, "the cluster", hasResource("payments.aether.internal"))
	clusters := odcds.State(resourcev3.ClusterType).Versions()

	disk := make(chan struct{})
	answer := sync.OnceFunc(func() { close(disk) })
	t.Cleanup(answer) // before the publisher is waited for
	f.saved.blockSaves(disk)
	zone("ledger", "ledger-n", "10.1.2.2", "north")
	zone("ledger", "ledger-s", "10.1.2.3", "south")
	f.SetSelf(model.Locality{Region: "eu", Zone: "south"})
	want("the near ones first", services[:2], "0 south", "1 north")
	answer()
	want("the near ones first", services, "0 south", "1 north")
	f.SetSelf(model.Locality{Region: "eu", Zone: "north"})
	want("the near ones first", services, "0 north", "1 south")
	zone("orders", "orders-t", "10.1.1.4", "south")
	want("what comes later, too", services[1:2], "0 north", "1 south")
	if d := cmp.Diff(clusters, odcds.State(resourcev3.ClusterType).Versions()); d != "" {
		t.Errorf("clusters changed with the node's place:\n%s", d)
	}
}

// An address that pods of two nodes claim is logged once, with both pods, however often
// their records change. When the claim has ended and another begins, it is logged again.
// The number of such addresses is always available.
func TestContestIsLoggedOnce(t *testing.T) {
	t.Parallel()
	f := startFixture(t)
	claim := func(uid, node, ip string) {
		f.nextGen++
		f.OnRegistry(registry.Event{Kind: registry.Upsert, UID: uid, Generation: f.nextGen, Endpoint: model.Endpoint{
			UID: uid, Generation: f.nextGen, Node: node, Service: model.ServiceKey{Namespace: "default", Name: uid},
			Identity:  model.Identity{TrustDomain: domain, Namespace: "default", Account: uid},
			Addresses: []netip.Addr{netip.MustParseAddr(ip)}, Default: 8080, Weight: 1, Since: time.Unix(int64(f.nextGen), 0),
			Ports: []model.PortStatus{{Number: 8080, Protocol: port.HTTP, Health: model.Healthy}},
		}})
	}
	const line = "pods on several nodes claim the same IP"
	logged := func(what string, lines, contested int) {
		t.Helper()
		if got := f.log.linesContaining(line); len(got) != lines || f.Contested() != contested {
			t.Errorf("%s: %d contested, want %d; logged %d times, want %d:\n%s", what, f.Contested(), contested, len(got), lines, got)
		}
	}
	claim("mine", "node1", "10.1.0.2")
	logged("one claim", 0, 0)
	for range 3 {
		claim("theirs", "node2", "10.1.0.2")
		claim("other", "node3", "10.1.0.3")
		claim("mine", "node1", "10.1.0.2")
	}
	logged("both claim it again and again", 1, 1)
	for _, want := range []string{"address=10.1.0.2", "owner=theirs", "owner_node=node2", "owner_service=default/theirs", "other=mine", "other_node=node1", "other_service=default/mine"} {
		if got := f.log.linesContaining(line); len(got) > 0 && !strings.Contains(got[0], want) {
			t.Errorf("%s is missing in %s", want, got[0])
		}
	}
	f.removeRecord("theirs")
	logged("one of them is gone", 1, 0)
	claim("again", "node2", "10.1.0.2")
	logged("another one claims it", 2, 1)
}

// When the last endpoint is removed, the load assignment becomes empty, and the
// service keeps its routes until it expires.
func TestLastEndpointRemoved(t *testing.T) {
	t.Parallel()
	f := startFixture(t)
	ads, odcds := f.connectEnvoy(t, nil)
	f.upsertPod("a", "10.1.0.2", 8080, "8080")
	name := "payments.aether.internal"
	must(t, odcds.Subscribe(resourcev3.ClusterType, name))
	must(t, ads.Subscribe(resourcev3.EndpointType, name))
	waitFor(t, ads, resourcev3.EndpointType, "the endpoint", func(st *xdstest.State) bool { return len(endpointHosts(st, name)) == 1 })
	waitFor(t, ads, resourcev3.RouteType, "the route", func(st *xdstest.State) bool { return getRoutes(st)[name] == name })
	f.removeRecord("a")
	waitFor(t, ads, resourcev3.EndpointType, "an empty set", func(st *xdstest.State) bool {
		h := endpointHosts(st, name)
		return h != nil && len(h) == 0
	})
	if st := ads.State(resourcev3.EndpointType); st.Removed[name] != 0 {
		t.Error("the load assignment was removed; Envoy would keep the old endpoint")
	}
	if getRoutes(ads.State(resourcev3.RouteType))[name] != name {
		t.Error("the route was removed with the last endpoint")
	}
}

// An unknown name is answered with a tombstone and, above the cap, with its
// removal; then the route table itself refuses further names. A tombstone
// becomes the service's cluster when the service appears.
func TestUnknownNames(t *testing.T) {
	t.Parallel()
	f := startFixture(t)
	ads, odcds := f.connectEnvoy(t, nil)
	must(t, odcds.Subscribe(resourcev3.ClusterType, "payments.aether.internal:9090"))
	waitFor(t, odcds, resourcev3.ClusterType, "the tombstone", hasResource("payments.aether.internal:9090"))
	if got := sniOf(t, odcds.State(resourcev3.ClusterType), "payments.aether.internal:9090"); got != "tombstone" {
		t.Errorf("unknown name is answered with SNI %q", got)
	}
	f.upsertPod("a", "10.1.0.2", 8080, "8080 9090=h2")
	waitFor(t, odcds, resourcev3.ClusterType, "the real cluster", func(st *xdstest.State) bool {
		return sniOf(t, st, "payments.aether.internal:9090") == "9090"
	})
	unknown := []string{"g1.aether.internal", "g2.aether.internal", "g3.aether.internal", "g4.aether.internal", "g5.aether.internal", "g6.aether.internal"}
	must(t, odcds.Subscribe(resourcev3.ClusterType, unknown...))
	waitFor(t, odcds, resourcev3.ClusterType, "an answer to each", func(st *xdstest.State) bool {
		for _, g := range unknown {
			if st.Received[g]+st.Removed[g] == 0 {
				return false
			}
		}
		return true
	})
	if st := odcds.State(resourcev3.ClusterType); len(st.Names()) != 6 {
		t.Errorf("holds %v, want the service's cluster and 5 tombstones", st.Names())
	}
	waitFor(t, ads, resourcev3.RouteType, "a table that refuses", func(st *xdstest.State) bool {
		var rc routev3.RouteConfiguration
		r, ok := st.Resources[resource.RoutesName]
		if !ok {
			return false
		}
		must(t, r.Body.UnmarshalTo(&rc))
		for _, vh := range rc.GetVirtualHosts() {
			if vh.GetDomains()[0] == "*" {
				return vh.GetRoutes()[0].GetRoute() == nil
			}
		}
		return false
	})
}

// The default port changes in three steps, each after the previous one is
// acknowledged, and at the end no cluster remains whose name contains the default
// port. Each step is saved before Envoy gets it.
func TestDefaultPortChange(t *testing.T) {
	t.Parallel()
	f := startFixture(t)
	ads, odcds := f.connectEnvoy(t, nil)
	const bare = "payments.aether.internal"
	f.upsertPod("a", "10.1.0.2", 8080, "8080 9090")
	f.upsertPod("b", "10.1.0.3", 8080, "8080 9090")
	must(t, odcds.Subscribe(resourcev3.ClusterType, bare))
	must(t, ads.Subscribe(resourcev3.EndpointType, bare))
	waitFor(t, ads, resourcev3.EndpointType, "endpoints", func(st *xdstest.State) bool { return len(endpointHosts(st, bare)) == 2 })
	waitFor(t, ads, resourcev3.RouteType, "the table", func(st *xdstest.State) bool { return getRoutes(st)[bare+":8080"] == bare })

	// Envoy withholds the acknowledgement of the table: the next step must wait.
	respond := func(resp *discoveryv3.DeltaDiscoveryResponse) xdstest.Reply {
		if resp.GetTypeUrl() == resourcev3.RouteType {
			return xdstest.Withhold()
		}
		return xdstest.Ack()
	}
	ads.SetResponder(respond)
	f.upsertPod("a", "10.1.0.2", 9090, "8080 9090")
	f.upsertPod("b", "10.1.0.3", 9090, "8080 9090")
	waitFor(t, ads, resourcev3.RouteType, "step 1", func(st *xdstest.State) bool {
		r := getRoutes(st)
		return r[bare] == bare+":9090" && r[bare+":8080"] == bare+":8080" && r[bare+":9090"] == bare+":9090"
	})
	must(t, odcds.Subscribe(resourcev3.ClusterType, bare+":8080", bare+":9090"))
	waitFor(t, odcds, resourcev3.ClusterType, "both explicit clusters", func(st *xdstest.State) bool {
		return sniOf(t, st, bare+":8080") == "8080" && sniOf(t, st, bare+":9090") == "9090"
	})
	if got := sniOf(t, odcds.State(resourcev3.ClusterType), bare); got != "8080" {
		t.Fatalf("cluster F moved to %s before the table was acknowledged", got)
	}
	ads.SetResponder(func(*discoveryv3.DeltaDiscoveryResponse) xdstest.Reply { return xdstest.Ack() })
	must(t, ads.Release(resourcev3.RouteType))
	waitFor(t, odcds, resourcev3.ClusterType, "step 2", func(st *xdstest.State) bool { return sniOf(t, st, bare) == "9090" })
	waitFor(t, ads, resourcev3.RouteType, "step 3", func(st *xdstest.State) bool {
		r := getRoutes(st)
		return r[bare] == bare && r[bare+":9090"] == bare && r[bare+":8080"] == bare+":8080"
	})
	waitFor(t, odcds, resourcev3.ClusterType, "no cluster named by the default port", func(st *xdstest.State) bool {
		return st.Removed[bare+":9090"] > 0 && !hasResource(bare+":9090")(st)
	})
	if ads.State(resourcev3.EndpointType).Received[bare] < 2 {
		t.Error("the load assignment was not sent after its changed cluster")
	}
	f.saved.mu.Lock()
	defer f.saved.mu.Unlock()
	wantSteps := []projection.Step{projection.Settled, projection.Splitting, projection.Moving, projection.Joining, projection.Settled}
	if d := cmp.Diff(wantSteps, slices.Compact(f.saved.steps)); d != "" {
		t.Errorf("saved steps (-want +got):\n%s", d)
	}
}

// The old default port's cluster waits for retries only while it has a healthy pod for them.
func TestRetireDelayEndsWithLastPod(t *testing.T) {
	t.Parallel()
	for name, ports := range map[string]string{"port removed": "9090", "port unhealthy": "-8080 9090"} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			f := startFixture(t, func(cfg *Config) { cfg.RetireDelay = time.Hour })
			ads, _ := f.connectEnvoy(t, nil)
			const bare = "payments.aether.internal"
			f.upsertPod("a", "10.1.0.2", 8080, "8080 9090")
			waitFor(t, ads, resourcev3.RouteType, "the table", func(st *xdstest.State) bool { return getRoutes(st)[bare+":8080"] == bare })
			f.upsertPod("a", "10.1.0.2", 9090, "8080 9090")
			waitFor(t, ads, resourcev3.RouteType, "the split", func(st *xdstest.State) bool { return getRoutes(st)[bare] == bare+":9090" })
			f.upsertPod("a", "10.1.0.2", 9090, ports)
			waitFor(t, ads, resourcev3.RouteType, "the moved cluster", func(st *xdstest.State) bool { return getRoutes(st)[bare+":9090"] == bare })
		})
	}
}

// A service expires and appears again before Envoy has received the removal of its upstream clusters, which no pod
// declares any more. Its steps must await the removals even though the cache has no such clusters, or only their
// endpoints, because until then Envoy has clusters with the previous ports.
func TestStepAwaitsRemoval(t *testing.T) {
	t.Parallel()
	f := startFixture(t)
	name := "payments.aether.internal"
	ads, odcds := f.connectEnvoy(t, nil)
	for i := range 5 { // the cap: further unknown names are removed
		unknown := fmt.Sprintf("unknown%d.aether.internal:1", i)
		must(t, odcds.Subscribe(resourcev3.ClusterType, unknown))
		waitFor(t, odcds, resourcev3.ClusterType, unknown, hasResource(unknown))
	}
	f.AddPod(clientPod("c1", "payments"))
	f.upsertPod("a", "10.1.0.2", 8080, "8080 7000")
	waitFor(t, ads, resourcev3.ClusterType, name, hasResource(name))
	must(t, ads.Subscribe(resourcev3.EndpointType, name))
	waitFor(t, ads, resourcev3.EndpointType, name, hasResource(name))
	ads.SetResponder(func(resp *discoveryv3.DeltaDiscoveryResponse) xdstest.Reply {
		if resp.GetTypeUrl() == resourcev3.ClusterType {
			return xdstest.Withhold()
		}
		return xdstest.Ack()
	})
	other := clientPod("c2")
	other.Ports, other.Default = []port.Port{{Number: 8080, Protocol: port.HTTP}}, 8080
	f.AddPod(other)
	waitFor(t, ads, resourcev3.ClusterType, "an unanswered response", func(st *xdstest.State) bool { return st.Withheld == 1 })

	f.RemovePod(model.AttachmentKey{ContainerID: "c1", IfName: "eth0"})
	f.removeRecord("a")
	f.mu.Lock()
	f.engine.Expire(time.Now().Add(time.Hour))
	f.flushChanges()
	f.mu.Unlock()
	must(t, f.AwaitProjected(t.Context(), nil))
	f.awaitsRemoval(t, projection.Await{Kind: projection.AwaitClusters, Name: name}, name+":7000")
	f.upsertPod("b", "10.1.0.3", 9090, "9090")
	must(t, f.AwaitProjected(t.Context(), []string{"b"}))

	f.awaitsRemoval(t, projection.Await{Kind: projection.AwaitCluster, Name: name}, name)
	ads.SetResponder(func(*discoveryv3.DeltaDiscoveryResponse) xdstest.Reply { return xdstest.Ack() })
	must(t, ads.Release(resourcev3.ClusterType))
	waitFor(t, ads, resourcev3.RouteType, "the last step", func(st *xdstest.State) bool { return getRoutes(st)[name+":9090"] == name })
	if sni := sniOf(t, ads.State(resourcev3.ClusterType), name); sni == "8080" {
		t.Error("port 9090 is routed to a cluster of port 8080")
	}
}

// awaitsRemoval fails the test unless the keys that a step awaits include the outstanding
// removal of a cluster.
func (f *fixture) awaitsRemoval(t *testing.T, a projection.Await, cluster string) {
	t.Helper()
	f.mu.Lock()
	keys := f.awaitKeys([]projection.Await{a})
	f.mu.Unlock()
	removal := cache.Key{Kind: cache.WildcardCluster, Name: cluster}
	if !slices.ContainsFunc(f.cache.Outstanding(keys, false), func(o cache.Outstanding) bool { return o.Key == removal }) {
		t.Errorf("the step does not wait for the removal of %s; the keys are %v", cluster, keys)
	}
}

// An upstream's cluster is named by a port, and its service expires. When the service appears again with that port
// as its default port, the cluster is removed, because no client has requested that spelling.
func TestExpiredUpstreamCluster(t *testing.T) {
	t.Parallel()
	f := startFixture(t)
	const spelling = "payments.aether.internal:8080"
	ads, _ := f.connectEnvoy(t, nil)
	f.AddPod(clientPod("c1", "payments"))
	f.upsertPod("a", "10.1.0.2", 9090, "8080 9090")
	waitFor(t, ads, resourcev3.ClusterType, spelling, hasResource(spelling))
	f.removeRecord("a")
	f.mu.Lock()
	f.engine.Expire(time.Now().Add(time.Hour))
	f.flushChanges()
	f.watched++ // notifies about every change
	f.mu.Unlock()
	must(t, f.awaitChange(t.Context(), func() string {
		for key := range f.engine.Services() {
			return key.String() + " is still known"
		}
		return ""
	}))
	waitFor(t, ads, resourcev3.ClusterType, "a tombstone", func(st *xdstest.State) bool { return sniOf(t, st, spelling) == "tombstone" })
	f.upsertPod("b", "10.1.0.3", 8080, "8080")
	waitFor(t, ads, resourcev3.ClusterType, "the default port", func(st *xdstest.State) bool { return sniOf(t, st, "payments.aether.internal") == "8080" })
	waitFor(t, ads, resourcev3.ClusterType, "no cluster for the explicit port", func(st *xdstest.State) bool { return !hasResource(spelling)(st) })
	if f.Asked() != 0 {
		t.Errorf("%d names are remembered, and none was requested", f.Asked())
	}
}

// While a step waits for the disk, the projection is ahead of the cluster that Envoy has. A
// client that subscribes to the load assignment then does not get the endpoints of the
// cluster's next port, but gets them together with the changed cluster.
func TestEndpointsComeWithTheirCluster(t *testing.T) {
	t.Parallel()
	f := startFixture(t)
	const name = "payments.aether.internal"
	payments := model.ServiceKey{Namespace: "default", Name: "payments"}
	ads, odcds := f.connectEnvoy(t, nil)
	f.upsertPod("a", "10.1.0.2", 8080, "8080")
	must(t, odcds.Subscribe(resourcev3.ClusterType, name))
	waitFor(t, odcds, resourcev3.ClusterType, name, hasResource(name))
	waitFor(t, ads, resourcev3.RouteType, "the route", func(st *xdstest.State) bool { return getRoutes(st)[name+":8080"] == name })
	ads.SetResponder(func(resp *discoveryv3.DeltaDiscoveryResponse) xdstest.Reply {
		if resp.GetTypeUrl() == resourcev3.RouteType {
			return xdstest.Withhold()
		}
		return xdstest.Ack()
	})
	f.removeRecord("a")
	f.upsertPod("b", "10.1.0.3", 9090, "9090")
	waitFor(t, ads, resourcev3.RouteType, "the first step", func(st *xdstest.State) bool { return st.Withheld > 0 })

	f.mu.Lock()
	first, _ := f.engine.Shape(payments)
	f.engine.Advance(payments, first.Token)
	f.flushChanges()
	second, _ := f.engine.Shape(payments)
	b := batch.New(f.Publisher.log)
	f.clusters.setEndpointsByName(b, name)
	f.mu.Unlock()
	if first.Step != projection.Splitting || second.Step != projection.Moving {
		t.Fatalf("steps are %s and %s", first.Step, second.Step)
	}
	if got := b.Set[cache.Endpoints]; len(got) > 0 {
		t.Errorf("a cluster of port 8080 gets endpoints of port 9090: %v", got)
	}
	must(t, ads.Subscribe(resourcev3.EndpointType, name))
	waitFor(t, ads, resourcev3.EndpointType, "the new endpoint", func(st *xdstest.State) bool { return slices.Equal(endpointHosts(st, name), []string{"10.1.0.3"}) })
	if sni := sniOf(t, odcds.State(resourcev3.ClusterType), name); sni != "9090" {
		t.Errorf("a cluster of port %s got endpoints of port 9090", sni)
	}
}

// Every Envoy gets the clusters of declared upstreams before the first request.
func TestUpstreamsBeforeFirstRequest(t *testing.T) {
	t.Parallel()
	f := startFixture(t)
	ads, _ := f.connectEnvoy(t, nil)
	f.AddPod(clientPod("c1", "payments"))
	waitFor(t, ads, resourcev3.ListenerType, "listeners", func(st *xdstest.State) bool { return len(st.Names()) == 2 })
	f.upsertPod("a", "10.1.0.2", 8080, "8080 9090=h2 5432=tcp")
	waitFor(t, ads, resourcev3.ClusterType, "upstream clusters", func(st *xdstest.State) bool {
		return sniOf(t, st, "payments.aether.internal") == "8080" && sniOf(t, st, "payments.aether.internal:9090") == "9090"
	})
	// The cluster stays when the pod that declared it is removed.
	f.RemovePod(model.AttachmentKey{ContainerID: "c1", IfName: "eth0"})
	waitFor(t, ads, resourcev3.ListenerType, "no listener", func(st *xdstest.State) bool { return len(st.Names()) == 0 && st.Acked > 1 })
	if !hasResource("payments.aether.internal")(ads.State(resourcev3.ClusterType)) {
		t.Error("the upstream's cluster was removed")
	}
}

func clientPod(id string, upstreams ...string) model.Pod {
	return model.Pod{
		Key: model.AttachmentKey{ContainerID: id, IfName: "eth0"}, Netns: "/run/portolan/netns/" + id + "-eth0",
		Addresses: []netip.Addr{netip.MustParseAddr("10.1.0.9")}, Service: model.ServiceKey{Namespace: "default", Name: "client"},
		Identity: model.Identity{TrustDomain: domain, Namespace: "default", Account: "client"}, Upstreams: upstreams,
	}
}

// A pod's listeners are sent after its app clusters, and removed before them.
func TestPodOrder(t *testing.T) {
	t.Parallel()
	f := startFixture(t)
	ads, _ := f.connectEnvoy(t, nil)
	pod := clientPod("c1")
	pod.Ports, pod.Default = []port.Port{{Number: 8080, Protocol: port.HTTP}}, 8080
	must(t, f.AwaitReady(t.Context()))
	waitFor(t, ads, resourcev3.ClusterType, "the shared cluster", hasResource(resource.HoldCluster().GetName()))
	earlier := len(ads.Order())
	f.AddPod(pod)
	must(t, f.AwaitListeners(t.Context(), pod.Key))
	f.RemovePod(pod.Key)
	waitFor(t, ads, resourcev3.ClusterType, "no app cluster", func(st *xdstest.State) bool { return st.Removed["app|c1-eth0|8080"] == 1 })
	var order []string
	for _, resp := range ads.Order()[earlier:] {
		kind := map[string]string{resourcev3.ClusterType: "cluster", resourcev3.ListenerType: "listener"}[resp.GetTypeUrl()]
		switch {
		case kind != "" && len(resp.GetResources()) > 0:
			order = append(order, "+"+kind)
		case kind != "" && len(resp.GetRemovedResources()) > 0:
			order = append(order, "-"+kind)
		}
	}
	if d := cmp.Diff([]string{"+cluster", "+listener", "-listener", "-cluster"}, order); d != "" {
		t.Errorf("order (-want +got):\n%s", d)
	}
}

// AwaitSecrets waits for every secret that the pod's connections need, including the certificate of a pod that only
// calls others.
func TestAwaitSecrets(t *testing.T) {
	t.Parallel()
	serving := clientPod("c1")
	serving.Ports, serving.Default = []port.Port{{Number: 8080, Protocol: port.HTTP}}, 8080
	for _, pod := range []model.Pod{clientPod("c2"), serving} {
		f := startFixture(t)
		ads, _ := f.connectEnvoy(t, nil)
		f.SetSVID(pod.Identity, []byte("chain"), []byte("key"))
		f.SetBundle(domain, []byte("roots"))
		f.AddPod(pod)
		must(t, f.AwaitReady(t.Context()))
		needed := []string{resource.BundleSecret(domain), resource.OutboundSecret(pod.Identity)}
		if len(pod.Ports) > 0 {
			needed = append(needed, resource.InboundSecret(pod.Identity))
		}
		for _, name := range needed {
			ctx, cancel := context.WithCancel(t.Context())
			cancel()
			if err := f.AwaitSecrets(ctx, pod.Key); err == nil || !strings.Contains(err.Error(), "secret/"+name+":") {
				t.Errorf("%v: error %v, want one that names %s", pod.Ports, err, name)
			}
			must(t, ads.Subscribe(resourcev3.SecretType, name))
		}
		must(t, f.AwaitSecrets(t.Context(), pod.Key))
	}
}

// A certificate that was set after the publisher had read the request for it is
// not reported as missing.
func TestDemandIsAnsweredLate(t *testing.T) {
	t.Parallel()
	f := startFixture(t)
	ads, _ := f.connectEnvoy(t, nil)
	pod := clientPod("c1")
	name := resource.OutboundSecret(pod.Identity)
	must(t, ads.Subscribe(resourcev3.SecretType, name))
	waitFor(t, ads, resourcev3.SecretType, "the answer that there is none", func(st *xdstest.State) bool { return st.Removed[name] == 1 })
	f.SetSVID(pod.Identity, []byte("chain"), []byte("key"))
	f.onDemand(cache.Demand{Wanted: []cache.Key{{Kind: cache.Secret, Name: name}}})
	f.SetBundle(domain, []byte("roots"))
	must(t, ads.Subscribe(resourcev3.SecretType, resource.BundleSecret(domain)))
	waitFor(t, ads, resourcev3.SecretType, "what comes after it", func(st *xdstest.State) bool {
		if _, has := st.Resources[resource.BundleSecret(domain)]; !has {
			return false
		}
		if _, has := st.Resources[name]; !has || st.Removed[name] != 1 {
			t.Errorf("the certificate is there: %v, removed %d times", has, st.Removed[name])
		}
		return true
	})
}

// If Envoy rejects a listener, the error contains Envoy's reason.
func TestRejectedListener(t *testing.T) {
	t.Parallel()
	f := startFixture(t)
	f.connectEnvoy(t, func(resp *discoveryv3.DeltaDiscoveryResponse) xdstest.Reply {
		if resp.GetTypeUrl() == resourcev3.ListenerType && len(resp.GetResources()) > 0 {
			return xdstest.Nack("Error adding/updating listener(s) out-http|c1-eth0: failed to open netns file /x: No such file or directory\n")
		}
		return xdstest.Ack()
	})
	must(t, f.AwaitReady(t.Context()))
	f.AddPod(clientPod("c1"))
	err := f.AwaitListeners(t.Context(), model.AttachmentKey{ContainerID: "c1", IfName: "eth0"})
	if err == nil || !strings.Contains(err.Error(), "failed to open netns file") {
		t.Errorf("error %v, want Envoy's reason", err)
	}
}

// The mesh DNS gets a name after the pods' TCP port sets were programmed, and both wait until the catalog is saved.
func TestNamesComeLast(t *testing.T) {
	t.Parallel()
	f := startFixture(t)
	disk := make(chan struct{})
	f.saved.blockSaves(disk)
	synced := make(chan []model.TCPPort, 10)
	f.ports.SyncPods(func() { synced <- f.TCPPorts() })
	f.upsertPod("a", "10.1.0.2", 8080, "8080 5432=tcp")
	f.names.mu.Lock()
	if _, ok := f.names.last["payments.aether.internal"]; ok {
		t.Error("the name was published before it was saved")
	}
	f.names.mu.Unlock()
	close(disk)
	a := f.names.waitFor(t, "payments.aether.internal")
	var got []model.TCPPort
	for len(synced) > 0 {
		got = <-synced
	}
	want := []model.TCPPort{{AddrPort: netip.AddrPortFrom(a.V4, 5432)}, {AddrPort: netip.AddrPortFrom(a.V6, 5432)}}
	if !slices.Equal(got, want) {
		t.Errorf("pods had %v when the name was published, want %v", got, want)
	}
	if !slices.Equal(f.TCPPorts(), want) {
		t.Errorf("TCPPorts %v, want %v", f.TCPPorts(), want)
	}
}

// A TCP port is closed in the pods while no pod is healthy there. It opens without a change of the catalog. Until
// the publisher has all services, the pods keep the ports that they have.
func TestClosedTCPPorts(t *testing.T) {
	t.Parallel()
	f := startFixture(t)
	synced := make(chan []model.TCPPort, 100)
	f.ports.SyncPods(func() { synced <- f.TCPPorts() })
	await := func(what string, want ...bool) {
		t.Helper()
		ctx, cancel := context.WithTimeout(t.Context(), waitTimeout)
		defer cancel()
		for {
			select {
			case got := <-synced:
				closed := make([]bool, len(got))
				for i, p := range got {
					closed[i] = p.Closed
				}
				if slices.Equal(closed, want) {
					return
				}
			case <-ctx.Done():
				t.Fatalf("%s: the pods never had closed ports %v", what, want)
			}
		}
	}
	f.upsertPod("a", "10.1.0.2", 8080, "8080 -5432=tcp")
	await("not ready", true, true)
	f.upsertPod("a", "10.1.0.2", 8080, "8080 5432=tcp")
	await("ready", false, false)
	f.upsertPod("b", "10.1.0.3", 8080, "8080 -5432=tcp")
	f.upsertPod("a", "10.1.0.2", 8080, "-8080 5432=tcp")
	f.removeRecord("a")
	await("the ready pod is gone", true, true)
	f.upsertPod("b", "10.1.0.3", 8080, "-8080 5432=tcp")
	await("another is ready", false, false)
	f.upsertPod("b", "10.1.0.3", 8080, "8080")
	await("no pod has the port any more", true, true)
	f.upsertPod("b", "10.1.0.3", 8080, "8080 5432=tcp")
	await("a pod has it again", false, false)
	f.upsertPod("b", "10.1.0.3", 8080, "8080 5432")
	await("it speaks HTTP now")
}

// Many changes during a round over the pods lead to one more round.
func TestPodPortsAreBatched(t *testing.T) {
	t.Parallel()
	f := startFixture(t)
	f.upsertPod("a", "10.1.0.2", 5432, "5432=tcp")
	f.names.waitFor(t, "payments.aether.internal")
	begun, end, rounds := make(chan struct{}, 100), make(chan struct{}), new(atomic.Int32)
	f.ports.SyncPods(func() {
		rounds.Add(1)
		begun <- struct{}{}
		<-end
	})
	f.upsertPod("a", "10.1.0.2", 5432, "-5432=tcp")
	<-begun
	for range 50 {
		f.upsertPod("a", "10.1.0.2", 5432, "5432=tcp")
		f.upsertPod("a", "10.1.0.2", 5432, "-5432=tcp")
	}
	f.upsertPod("a", "10.1.0.2", 5432, "5432=tcp")
	end <- struct{}{}
	<-begun
	if got := f.TCPPorts(); got[0].Closed {
		t.Errorf("ports %v, want them open", got)
	}
	end <- struct{}{}
	if got := rounds.Load(); got != 2 {
		t.Errorf("%d rounds over the pods, want 2", got)
	}
}

// A full disk does not stop routing. The change still reaches Envoy.
func TestUnsavedCatalog(t *testing.T) {
	t.Parallel()
	f := startFixture(t)
	f.saved.fail = errors.New("no space left on device")
	ads, _ := f.connectEnvoy(t, nil)
	f.upsertPod("a", "10.1.0.2", 8080, "8080")
	waitFor(t, ads, resourcev3.RouteType, "the route", func(st *xdstest.State) bool {
		return getRoutes(st)["payments.aether.internal"] == "payments.aether.internal"
	})
}

// AwaitWithdrawn returns when Envoy has acknowledged the load assignments
// without the endpoint, and not before.
func TestAwaitWithdrawn(t *testing.T) {
	t.Parallel()
	f := startFixture(t)
	withhold := make(chan struct{})
	ads, odcds := f.connectEnvoy(t, nil)
	name := "payments.aether.internal"
	f.upsertPod("a", "10.1.0.2", 8080, "8080")
	must(t, odcds.Subscribe(resourcev3.ClusterType, name))
	must(t, ads.Subscribe(resourcev3.EndpointType, name))
	waitFor(t, ads, resourcev3.EndpointType, "the endpoint", func(st *xdstest.State) bool { return len(endpointHosts(st, name)) == 1 })
	ads.SetResponder(func(resp *discoveryv3.DeltaDiscoveryResponse) xdstest.Reply {
		for _, r := range resp.GetResources() {
			var la endpointv3.ClusterLoadAssignment
			if r.GetResource().UnmarshalTo(&la) == nil && len(la.GetEndpoints()) == 0 {
				return xdstest.Withhold()
			}
		}
		return xdstest.Ack()
	})
	done := make(chan error, 1)
	go func() {
		err := f.AwaitWithdrawn(t.Context(), model.ServiceKey{Namespace: "default", Name: "payments"}, "a")
		select {
		case <-withhold:
		default:
			err = errors.Join(err, errors.New("returned before the acknowledgement"))
		}
		done <- err
	}()
	f.removeRecord("a")
	waitFor(t, ads, resourcev3.EndpointType, "the empty set", func(st *xdstest.State) bool { return st.Withheld > 0 && len(endpointHosts(st, name)) == 0 })
	close(withhold)
	ads.SetResponder(func(*discoveryv3.DeltaDiscoveryResponse) xdstest.Reply { return xdstest.Ack() })
	must(t, ads.Release(resourcev3.EndpointType))
	must(t, <-done)
}

// The same input in any order gives the same bytes.
func TestAnyOrderSameBytes(t *testing.T) {
	t.Parallel()
	table := func(order []int) []byte {
		f := startFixture(t)
		ads, _ := f.connectEnvoy(t, nil)
		for _, i := range order {
			switch i {
			case 0:
				f.upsertPod("a", "10.1.0.2", 8080, "8080 9090=h2")
			case 1:
				f.upsertPod("b", "10.1.0.3", 8080, "8080 5432=tcp")
			case 2:
				f.upsertPod("c", "10.1.0.4", 8080, "8080 7070")
			}
		}
		waitFor(t, ads, resourcev3.RouteType, "all ports", func(st *xdstest.State) bool {
			r := getRoutes(st)
			_, nine := r["payments.aether.internal:9090"]
			_, seven := r["payments.aether.internal:7070"]
			return nine && seven
		})
		raw, err := proto.MarshalOptions{Deterministic: true}.Marshal(ads.State(resourcev3.RouteType).Resources[resource.RoutesName].Body)
		must(t, err)
		return raw
	}
	want := table([]int{0, 1, 2})
	for _, order := range [][]int{{2, 1, 0}, {1, 0, 2}} {
		if string(table(order)) != string(want) {
			t.Errorf("order %v gives other bytes", order)
		}
	}
}

// A name is published to the mesh DNS after Envoy has its routes, so that they
// exist for the first request.
func TestNamesComeAfterRoutes(t *testing.T) {
	t.Parallel()
	f := startFixture(t)
	ads, _ := f.connectEnvoy(t, nil)
	waitFor(t, ads, resourcev3.RouteType, "the first table", hasResource(resource.RoutesName))
	ads.SetResponder(func(resp *discoveryv3.DeltaDiscoveryResponse) xdstest.Reply {
		if resp.GetTypeUrl() == resourcev3.RouteType {
			return xdstest.Withhold()
		}
		return xdstest.Ack()
	})
	f.upsertPod("a", "10.1.0.2", 8080, "8080")
	waitFor(t, ads, resourcev3.RouteType, "the table", func(st *xdstest.State) bool { return st.Withheld > 0 })
	f.names.mu.Lock()
	_, early := f.names.last["payments.aether.internal"]
	f.names.mu.Unlock()
	if early {
		t.Error("the name was published before Envoy acknowledged its routes")
	}
	must(t, ads.Release(resourcev3.RouteType))
	f.names.waitFor(t, "payments.aether.internal")
}
