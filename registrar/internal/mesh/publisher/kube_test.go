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

	discoveryv3 "github.com/envoyproxy/go-control-plane/envoy/service/discovery/v3"
	resourcev3 "github.com/envoyproxy/go-control-plane/pkg/resource/v3"
	"github.com/google/go-cmp/cmp"

	"github.com/portolan-mesh/portolan/api/port"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/cache"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/resource"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/xdstest"
	"github.com/portolan-mesh/portolan/registrar/internal/host/state"
	"github.com/portolan-mesh/portolan/registrar/internal/mesh/publisher/kube"
	"github.com/portolan-mesh/portolan/registrar/internal/mesh/registry"
	"github.com/portolan-mesh/portolan/registrar/internal/mesh/services"
	"github.com/portolan-mesh/portolan/registrar/internal/mesh/services/source"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

const (
	payCluster   = "service|tcp|10.96.0.1:80"
	stockCluster = "service|tcp|10.96.0.2:80"
)

// manualSource is a kube.Source whose batches come from the test.
type manualSource struct {
	// sink is nil while the source is not running.
	sink    atomic.Pointer[func(services.Batch)]
	failing atomic.Bool
	// healthChecks counts the calls of Health.
	healthChecks atomic.Int64
}

func (s *manualSource) Run(ctx context.Context, sink func(services.Batch)) {
	s.sink.Store(&sink)
	<-ctx.Done()
	s.sink.Store(nil)
}

func (s *manualSource) Health() error {
	s.healthChecks.Add(1)
	if s.failing.Load() {
		return errors.New("connection refused")
	}
	return nil
}

// ListCurrent implements kube.Records for an API server that has no other records than those that the test has published.
func (*manualSource) ListCurrent(context.Context, string, []string) ([]model.Endpoint, error) {
	return nil, nil
}

// memoryDestinations records the writes of the destination map, which needs root.
type memoryDestinations struct {
	mu      sync.Mutex
	entries map[string]model.Destination
	writes  int
	failing atomic.Bool
}

func (m *memoryDestinations) Update(changes map[netip.AddrPort]model.Destination) error {
	return m.write(changes, false)
}

func (m *memoryDestinations) Replace(all map[netip.AddrPort]model.Destination) error {
	return m.write(all, true)
}

func (m *memoryDestinations) Read() (map[netip.AddrPort]model.Destination, error) {
	entries, _ := m.read()
	out := map[netip.AddrPort]model.Destination{}
	for at, d := range entries {
		out[netip.MustParseAddrPort(at)] = d
	}
	return out, nil
}

func (m *memoryDestinations) write(changes map[netip.AddrPort]model.Destination, replace bool) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.writes++
	if m.failing.Load() {
		return errors.New("the map is full")
	}
	if replace {
		m.entries = map[string]model.Destination{}
	}
	for at, d := range changes {
		m.entries[at.String()] = d
	}
	maps.DeleteFunc(m.entries, func(_ string, d model.Destination) bool { return d == model.NotCaptured })
	return nil
}

func (m *memoryDestinations) read() (entries map[string]model.Destination, writes int) {
	m.mu.Lock()
	defer m.mu.Unlock()
	return maps.Clone(m.entries), m.writes
}

// kubeFixture is a fixture on a Kubernetes node, with an Envoy.
type kubeFixture struct {
	*fixture
	t          *testing.T
	source     *manualSource
	kernel     *memoryDestinations
	ads, odcds *xdstest.Client
	stop       func()
}

func newKubeStore(t *testing.T) *source.Store {
	t.Helper()
	log := slog.New(slog.DiscardHandler)
	db, _, err := state.Open(filepath.Join(t.TempDir(), state.FileName), log)
	must(t, err)
	t.Cleanup(func() { _ = db.Close() })
	return source.NewStore(db, log)
}

// startKube returns a publisher with an empty registry that knows neither Services nor namespaces yet.
func startKube(t *testing.T, store kube.Store, listTimeout time.Duration, edits ...func(*Config)) *kubeFixture {
	t.Helper()
	f, path := &kubeFixture{t: t, source: &manualSource{}, kernel: &memoryDestinations{}}, filepath.Join(t.TempDir(), "xds.sock")
	f.fixture, f.stop = startUnsynced(t, path, func(cfg *Config) {
		cfg.Kube = kube.Options{Node: "node1", Source: f.source, Records: f.source, Store: store, ListTimeout: listTimeout, Destinations: f.kernel}
		cfg.Shares = model.SharesEnforce
		for _, edit := range edits {
			edit(cfg)
		}
	})
	f.dialXDS(t, path)
	f.OnRegistry(registry.Event{Kind: registry.Complete})
	f.cache.Release()
	f.ads, f.odcds = f.connectEnvoy(t, nil)
	must(t, f.AwaitReady(t.Context()))
	return f
}

// startShop returns a publisher with a local pod, and the Services pay and stock with one pod each.
func startShop(t *testing.T, store kube.Store, edits ...func(*Config)) *kubeFixture {
	t.Helper()
	f := startKube(t, store, time.Hour, edits...)
	f.kube.SetNamespaces([]string{"shop"}, nil, nil)
	f.AddPod(newUnnamedPod("client"))
	f.publishPod("10.1.0.1")
	f.publishPod("10.1.0.2")
	f.deliver(listShop())
	must(t, f.AwaitServices(t.Context()))
	return f
}

func listShop() services.Batch {
	return services.Batch{
		AllServices: true, Services: []model.KubeService{newKubeService("pay", "10.96.0.1"), newKubeService("stock", "10.96.0.2")},
		AllSlices: true, Slices: slices.Concat(changeSlice("pay", "10.1.0.1").Slices, changeSlice("stock", "10.1.0.2").Slices),
	}
}

func newKubeService(name, ip string) model.KubeService {
	return model.KubeService{
		Key: model.ServiceKey{Namespace: "shop", Name: name}, UID: name, HasSelector: true,
		ClusterIPs: []netip.Addr{netip.MustParseAddr(ip)}, Ports: []model.ServicePort{{Number: 80}},
	}
}

// changeSlice sets a Service's only slice. Each pod is named after its address.
func changeSlice(service string, ips ...string) services.Batch {
	s := model.EndpointSlice{Key: model.SliceKey{Namespace: "shop", Name: service}, Service: service, Ports: []model.ServicePort{{Number: 8080}}}
	for _, ip := range ips {
		s.Endpoints = append(s.Endpoints, model.SliceEndpoint{Address: netip.MustParseAddr(ip), Pod: model.PodRef{Namespace: "shop", Name: ip}, Ready: true})
	}
	return services.Batch{Slices: []model.EndpointSlice{s}}
}

func newUnnamedPod(id string) model.Pod {
	pod := clientPod(id)
	pod.Unnamed, pod.Services = true, model.PodServices{State: model.ServicesOn, Name: "client"}
	return pod
}

// publishPod publishes the record of a pod that uses the mesh for Services and has no mesh name.
func (f *fixture) publishPod(ip string) {
	f.nextGen++
	f.OnRegistry(registry.Event{Kind: registry.Upsert, UID: ip, Generation: f.nextGen, Endpoint: model.Endpoint{
		UID: ip, Generation: f.nextGen, PodName: ip, PodUID: "uid", Service: model.ServiceKey{Namespace: "shop", Name: "app"}, Weight: 1,
		Identity:  model.Identity{TrustDomain: domain, Namespace: "shop", Account: "app"},
		Addresses: []netip.Addr{netip.MustParseAddr(ip)}, Metadata: map[string]string{model.ServicesKey: "true"},
	}})
}

func (f *kubeFixture) deliver(b services.Batch) {
	f.t.Helper()
	wait.Until(f.t, "the source runs", func() bool { return f.source.sink.Load() != nil })
	(*f.source.sink.Load())(b)
}

func (f *kubeFixture) subscribe(names ...string) {
	f.t.Helper()
	must(f.t, f.odcds.Subscribe(resourcev3.ClusterType, names...))
	must(f.t, f.ads.Subscribe(resourcev3.EndpointType, names...))
}

func (f *kubeFixture) waitForHosts(name string, want ...string) {
	f.t.Helper()
	waitFor(f.t, f.ads, resourcev3.EndpointType, fmt.Sprint(name, want), func(st *xdstest.State) bool {
		return hasResource(name)(st) && slices.Equal(endpointHosts(st, name), want)
	})
}

func (f *kubeFixture) waitForCluster(name string, tombstone bool) {
	f.t.Helper()
	r, err := cache.NewResource(name, resource.Tombstone(name))
	must(f.t, err)
	waitFor(f.t, f.odcds, resourcev3.ClusterType, name, func(st *xdstest.State) bool {
		return hasResource(name)(st) && (st.Resources[name].Version == r.Version) == tombstone
	})
}

func (f *kubeFixture) waitForDestination(at string, want model.Destination) {
	f.t.Helper()
	wait.Until(f.t, fmt.Sprint(at, " has destination ", want), func() bool {
		entries, _ := f.kernel.read()
		return entries[at] == want
	})
}

// checkAwaitFails checks that AwaitServices would wait, and for what.
func (f *kubeFixture) checkAwaitFails(want string) {
	f.t.Helper()
	ctx, cancel := context.WithCancel(f.t.Context())
	cancel()
	if err := f.AwaitServices(ctx); err == nil || !strings.Contains(err.Error(), want) {
		f.t.Errorf("AwaitServices returned %v, want an error with %q", err, want)
	}
}

// Both clusters of a Service port are served on demand. A change sends Envoy only that Service's endpoints.
func TestKubeServiceChangeIsLocal(t *testing.T) {
	t.Parallel()
	f := startShop(t, newKubeStore(t))
	must(t, f.ads.Subscribe(resourcev3.RouteType, resource.ServiceRoutesName))
	waitFor(t, f.ads, resourcev3.RouteType, "the routes", hasResource(resource.ServiceRoutesName))
	must(t, f.AwaitListeners(t.Context(), newUnnamedPod("client").Key))
	for name, host := range map[string]string{payCluster: "10.1.0.1", "service|http|10.96.0.1:80": "10.1.0.1", stockCluster: "10.1.0.2"} {
		must(t, f.odcds.Subscribe(resourcev3.ClusterType, name))
		f.waitForCluster(name, false)
		must(t, f.ads.Subscribe(resourcev3.EndpointType, name))
		f.waitForHosts(name, host)
	}
	countOthers := func() []map[string]int {
		return []map[string]int{
			f.ads.State(resourcev3.ListenerType).Received, f.ads.State(resourcev3.RouteType).Received,
			f.ads.State(resourcev3.ClusterType).Received, f.odcds.State(resourcev3.ClusterType).Received,
			{stockCluster: f.ads.State(resourcev3.EndpointType).Received[stockCluster]},
		}
	}
	before := countOthers()
	f.publishPod("10.1.0.3")
	f.deliver(changeSlice("pay", "10.1.0.1", "10.1.0.3"))
	f.waitForHosts(payCluster, "10.1.0.1", "10.1.0.3")
	f.waitForDestination("10.1.0.3:0", model.ToPod)
	f.removeRecord("10.1.0.1")
	f.waitForHosts(payCluster, "10.1.0.3")
	f.waitForDestination("10.1.0.1:0", model.NotCaptured)
	if diff := cmp.Diff(before, countOthers()); diff != "" {
		t.Errorf("other resources were sent (-before +after):\n%s", diff)
	}
	if got := f.kube.TargetPorts([]netip.Addr{netip.MustParseAddr("10.1.0.3")}); !slices.Equal(got, []uint16{8080}) {
		t.Errorf("target ports: %v", got)
	}
}

// An Unnamed pod gets only the four listeners for Services. The listeners and clusters of a named pod stay as they are
// when it joins.
func TestListenersForServices(t *testing.T) {
	t.Parallel()
	kernel := &memoryDestinations{}
	f := startFixture(t, func(cfg *Config) { cfg.Kube.Destinations = kernel })
	ads, _ := f.connectEnvoy(t, nil)
	must(t, f.AwaitReady(t.Context()))
	add := func(pod model.Pod) map[string]string {
		f.AddPod(pod)
		must(t, f.AwaitListeners(t.Context(), pod.Key))
		versions := ads.State(resourcev3.ListenerType).Versions()
		maps.Copy(versions, ads.State(resourcev3.ClusterType).Versions())
		return versions
	}
	named := clientPod("named")
	named.Ports, named.Default = []port.Port{{Number: 8080, Protocol: port.HTTP}}, 8080
	before := add(named)
	if _, writes := kernel.read(); len(before) != 5 || writes > 0 {
		t.Errorf("before any pod uses Services: %d writes of the map, resources %v", writes, before)
	}
	named.Services = model.PodServices{State: model.ServicesStandby, Name: "client"}
	add(named)
	unnamed := newUnnamedPod("unnamed")
	added := add(unnamed)
	maps.DeleteFunc(added, func(name, version string) bool { return before[name] == version })
	want := slices.Concat(resource.ServiceListenerNames("named-eth0")[:4], resource.ServiceListenerNames("unnamed-eth0")[:4])
	for _, c := range resource.SharedServiceClusters(domain, model.PortMode15009) {
		want = append(want, c.GetName())
	}
	relays, _ := resource.Relays() // each listener has its cluster's name
	for _, c := range relays {
		want = append(want, c.GetName())
	}
	if diff := cmp.Diff(slices.Sorted(slices.Values(want)), slices.Sorted(maps.Keys(added))); diff != "" {
		t.Errorf("new or changed resources (-want +got):\n%s", diff)
	}

	// Without Kubernetes, the map needs only the records.
	f.publishPod("10.1.0.1")
	must(t, f.AwaitServices(t.Context()))
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if err := f.AwaitSecrets(ctx, unnamed.Key); err == nil || !strings.Contains(err.Error(), "secret/"+resource.InboundSecret(unnamed.Identity)+":") {
		t.Errorf("AwaitSecrets returned %v, want it to wait for the inbound certificate", err)
	}
}

// Until Services, slices and namespaces are all known, Envoy and the kernel keep what they have.
func TestKubeServicesWaitForAllInputs(t *testing.T) {
	t.Parallel()
	store := newKubeStore(t)
	f := startKube(t, store, 0)
	f.AddPod(newUnnamedPod("client"))
	f.subscribe(payCluster)
	f.source.failing.Store(true)
	f.deliver(services.Batch{AllServices: true, Services: listShop().Services})
	f.checkAwaitFails("has not listed the Services and EndpointSlices yet: connection refused")
	if got := f.kube.Problem(); got != "connection refused" || !f.kube.Stats().WatchFailing {
		t.Errorf("problem %q, stats %+v", got, f.kube.Stats())
	}
	f.source.failing.Store(false)
	f.deliver(listShop())
	f.checkAwaitFails("has not listed the namespaces")
	// The response for a later name shows that the first name was not answered.
	must(t, f.odcds.Subscribe(resourcev3.ClusterType, "later"))
	waitFor(t, f.odcds, resourcev3.ClusterType, "a response", func(st *xdstest.State) bool { return len(st.Responses) > 0 })
	st := f.odcds.State(resourcev3.ClusterType)
	if _, writes := f.kernel.read(); writes+st.Received[payCluster]+st.Removed[payCluster] > 0 {
		t.Errorf("%d writes of the map, responses %v", writes, st.Responses)
	}
	if s, err := store.Load(); s != nil || err != nil {
		t.Errorf("stored %+v, %v", s, err)
	}
	f.kube.SetNamespaces([]string{"shop"}, nil, nil)
	must(t, f.AwaitServices(t.Context()))
	f.waitForHosts(payCluster, "10.1.0.1")
}

// A registrar that restarts without the API server serves its snapshot, but not while the list is merely slow. A pod
// whose record has disappeared meanwhile gets no plaintext.
func TestKubeServicesAfterRestart(t *testing.T) {
	t.Parallel()
	store := newKubeStore(t)
	first := startShop(t, store)
	first.deliver(changeSlice("pay", "10.1.0.1", "10.1.0.7"))
	first.subscribe(payCluster)
	first.waitForHosts(payCluster, "10.1.0.1", "10.1.0.7") // only a confirmed endpoint is stored
	first.stop()

	f := startKube(t, store, time.Millisecond)
	f.AddPod(newUnnamedPod("client"))
	wait.Until(t, "the timeout has passed", func() bool { return f.source.healthChecks.Load() > 2 })
	f.checkAwaitFails("has not listed the Services")
	f.source.failing.Store(true)
	must(t, f.AwaitServices(t.Context()))
	f.subscribe(payCluster)
	f.waitForHosts(payCluster, "10.1.0.7")
	f.waitForDestination("10.96.0.1:80", model.ToServiceTCP)
	f.waitForDestination("10.96.0.2:80", model.Refused)
	f.deliver(listShop())
	f.waitForHosts(payCluster)
}

// failingStore is a store whose first save fails.
type failingStore struct {
	kube.Store
	failed atomic.Bool
}

func (s *failingStore) Save(changes services.Snapshot) error {
	if s.failed.CompareAndSwap(false, true) {
		return errors.New("the disk is full")
	}
	return s.Store.Save(changes)
}

// The changes of a failed save are part of the next save.
func TestKubeSnapshotAfterFailedSave(t *testing.T) {
	t.Parallel()
	store := &failingStore{Store: newKubeStore(t)}
	f := startShop(t, store)
	wait.Until(t, "a save has failed", store.failed.Load)
	f.stop()
	if s, err := store.Load(); err != nil || s == nil || len(s.Services) != 2 || len(s.Slices) != 2 {
		t.Errorf("stored %+v, %v", s, err)
	}
}

// Without the label, the ClusterIPs leave the map but open connections keep their clusters. When the last pod has
// gone too, the watch stops and nothing remains. The label starts it again.
func TestKubeWatchRunsOnlyWhileNeeded(t *testing.T) {
	t.Parallel()
	store := newKubeStore(t)
	f := startShop(t, store)
	f.subscribe(payCluster)
	f.kube.SetNamespaces(nil, nil, nil)
	f.waitForDestination("10.96.0.1:80", model.NotCaptured)
	f.deliver(changeSlice("pay", "10.1.0.2"))
	f.waitForHosts(payCluster, "10.1.0.2")

	f.RemovePod(newUnnamedPod("client").Key)
	wait.Until(t, "the source has stopped", func() bool { return f.source.sink.Load() == nil })
	f.waitForCluster(payCluster, true)
	f.waitForDestination("10.1.0.1:0", model.NotCaptured)
	if stats := f.kube.Stats(); stats != (kube.Stats{}) {
		t.Errorf("stats %+v", stats)
	}

	_, before := f.kernel.read()
	f.kube.SetNamespaces([]string{"shop"}, nil, nil)
	f.deliver(listShop())
	f.waitForHosts(payCluster, "10.1.0.1")
	if _, writes := f.kernel.read(); writes != before {
		t.Error("the map was written although no local pod uses it")
	}
	f.kube.SetNamespaces(nil, nil, nil)
	wait.Until(t, "the source has stopped again", func() bool { return f.source.sink.Load() == nil })
	f.stop()
	if s, err := store.Load(); s != nil || err != nil {
		t.Errorf("stored %+v, %v", s, err)
	}
}

// A refused port opens only after Envoy was sent its first endpoint, even if Envoy never acknowledges that.
func TestKubePortOpensAfterEndpoints(t *testing.T) {
	t.Parallel()
	f := startShop(t, newKubeStore(t))
	f.subscribe(payCluster)
	f.waitForCluster(payCluster, false)
	f.deliver(changeSlice("pay"))
	f.waitForHosts(payCluster)
	f.waitForDestination("10.96.0.1:80", model.Refused)
	f.ads.SetResponder(func(*discoveryv3.DeltaDiscoveryResponse) xdstest.Reply { return xdstest.Withhold() })
	f.deliver(changeSlice("pay", "10.1.0.1"))
	f.waitForDestination("10.96.0.1:80", model.ToServiceTCP)
	if len(f.log.linesContaining("captured before Envoy has their endpoints")) != 1 {
		t.Error("the entry did not wait for Envoy")
	}
}

// Only a Service's HTTP ports are found by their ClusterIP.
func TestFindHTTPPortOfService(t *testing.T) {
	t.Parallel()
	f := startShop(t, newKubeStore(t))
	web := newKubeService("web", "10.96.0.3")
	web.Ports = []model.ServicePort{{Name: "grpc", Number: 80}}
	f.deliver(services.Batch{Services: []model.KubeService{web}})
	wait.Until(t, "the port is found", func() bool {
		key, found, ok := f.FindHTTPPort(netip.MustParseAddrPort("10.96.0.3:80"))
		return ok && key == web.Key && found == port.Port{Number: 80, Protocol: port.H2}
	})
	for _, address := range []string{"10.96.0.3:81", "10.96.0.1:80", "10.1.0.1:8080"} {
		if key, _, ok := f.FindHTTPPort(netip.MustParseAddrPort(address)); ok {
			t.Errorf("%s is an HTTP port of %s", address, key)
		}
	}
}

// A deleted port gets a tombstone, of which the oldest are removed. Envoy stays subscribed either way, and gets the
// cluster of the next Service with that ClusterIP.
func TestKubeTombstones(t *testing.T) {
	t.Parallel()
	f := startShop(t, newKubeStore(t))
	f.subscribe(payCluster)
	f.waitForCluster(payCluster, false)
	f.waitForHosts(payCluster, "10.1.0.1")
	f.deliver(services.Batch{DeletedServices: []model.ServiceKey{{Namespace: "shop", Name: "pay"}}})
	f.waitForCluster(payCluster, true)
	f.waitForHosts(payCluster)
	f.waitForDestination("10.96.0.1:80", model.NotCaptured)

	var names []string
	for i := range kube.MaxTombstones {
		names = append(names, fmt.Sprint("service|tcp|10.96.9.9:", i+1))
	}
	must(t, f.odcds.Subscribe(resourcev3.ClusterType, names...))
	waitFor(t, f.odcds, resourcev3.ClusterType, "the oldest is removed", func(st *xdstest.State) bool {
		return !hasResource(payCluster)(st) && len(st.Resources) == kube.MaxTombstones
	})
	f.deliver(services.Batch{Services: []model.KubeService{newKubeService("stock", "10.96.0.1")}})
	f.waitForCluster(payCluster, false)
	f.waitForHosts(payCluster, "10.1.0.2")

	must(t, f.odcds.Close())
	must(t, f.ads.Close())
	wait.Until(t, "nothing is kept for an Envoy that has exited", func() bool {
		kinds := f.cache.Metrics().Gauges
		return kinds[cache.OnDemandCluster].Held+kinds[cache.Endpoints].Held == 0
	})
}

// A failed write is reported, makes new pods wait, and is repaired by writing all entries.
func TestDestinationWriteFails(t *testing.T) {
	t.Parallel()
	f := startShop(t, newKubeStore(t))
	f.kernel.failing.Store(true)
	f.publishPod("10.1.0.3")
	wait.Until(t, "the failure is reported", func() bool { return f.kube.Problem() == "write the destination map: the map is full" })
	f.checkAwaitFails("the map is full")
	f.kernel.failing.Store(false)
	f.AddPod(newUnnamedPod("second"))
	must(t, f.AwaitServices(t.Context()))
	f.waitForDestination("10.1.0.3:0", model.ToPod)
	if stats := f.kube.Stats(); f.kube.Problem() != "" || stats.FailedWrites == 0 || stats.Destinations != 5 {
		t.Errorf("problem %q, stats %+v", f.kube.Problem(), stats)
	}
}
