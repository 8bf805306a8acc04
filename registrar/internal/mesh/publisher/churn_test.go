package publisher

import (
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/netip"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/portolan-mesh/portolan/api/port"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/cache"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/resource"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/wiretest"
	"github.com/portolan-mesh/portolan/registrar/internal/mesh/publisher/kube"
	"github.com/portolan-mesh/portolan/registrar/internal/mesh/registry"
	"github.com/portolan-mesh/portolan/registrar/internal/mesh/routes"
	"github.com/portolan-mesh/portolan/registrar/internal/mesh/services"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// churnNode is a node whose Envoy never restarts. Its one pod calls itself, as payments.shop and through Services.
type churnNode struct {
	*kubeFixture
	routes *Routes
	dir    string
	lab    *wiretest.Lab
	ca     *wiretest.CA
	envoy  *wiretest.Envoy
	netns  *wiretest.Pod
	pod    model.Pod
}

func newChurnNode(t *testing.T) *churnNode {
	t.Helper()
	n := &churnNode{kubeFixture: &kubeFixture{t: t, stop: func() {}}, dir: t.TempDir(), lab: wiretest.NewLab(t), ca: wiretest.NewCA(t)}
	n.netns = n.lab.AddPod()
	n.netns.ServeHTTP(t, "0.0.0.0:8080", wiretest.Echo("8080"))
	n.lab.RedirectServices(n.netns, 80)
	n.lab.RouteReplies(n.netns)
	n.pod = clientPod("c1")
	n.pod.Netns, n.pod.Addresses, n.pod.Services = n.netns.Path, []netip.Addr{n.netns.Addr}, model.PodServices{State: model.ServicesOn, Name: "payments"}
	n.pod.Service, n.pod.Identity.Namespace = model.ServiceKey{Namespace: "shop", Name: "payments"}, "shop"
	n.pod.Ports, n.pod.Default = []port.Port{{Number: 8080, Protocol: port.HTTP}}, 8080
	n.restartRegistrar()
	admin := n.dir + "/admin.sock"
	bootstrap, err := resource.Bootstrap(resource.BootstrapParams{NodeID: admin, Cluster: domain, XDSSocket: n.dir + "/xds.sock", AdminSocket: admin})
	must(t, err)
	n.envoy = n.lab.StartEnvoy(wiretest.EnvoyConfig{Bootstrap: bootstrap, AdminSocket: admin, Args: []string{"--concurrency", "1", "--drain-time-s", "1"}})
	n.envoy.AwaitWorkers()
	must(t, n.AwaitListeners(t.Context(), n.pod.Key))
	must(t, n.AwaitSecrets(t.Context(), n.pod.Key))
	return n
}

// restartRegistrar replaces the publisher with one that has the pod and the routes, and no Service.
func (n *churnNode) restartRegistrar(list ...model.Route) {
	n.t.Helper()
	n.stop()
	n.source = &manualSource{}
	n.fixture, n.stop = startUnsynced(n.t, n.dir+"/xds.sock", func(cfg *Config) {
		cfg.Kube = kube.Options{Node: "node1", Source: n.source, Records: n.source, Store: newKubeStore(n.t), ListTimeout: time.Hour, Destinations: &memoryDestinations{}}
	})
	n.SetBundle(domain, n.ca.PEM)
	chain, key := n.ca.Issue(n.pod.Identity.SPIFFE())
	n.SetSVID(n.pod.Identity, chain, key)
	n.publishPorts(8080)
	n.OnRegistry(registry.Event{Kind: registry.Complete})
	n.routes = NewRoutes(n.Publisher)
	n.routes.Apply(routes.Batch{Routes: list})
	n.kube.SetNamespaces([]string{"shop"}, nil, nil)
	n.deliver(services.Batch{AllServices: true, AllSlices: true})
	must(n.t, n.AwaitProjected(n.t.Context(), nil))
	n.AddPod(n.pod)
	n.cache.Release()
}

// publishPorts publishes the pod's record. The ports must be in ascending order, and the first is the default.
func (n *churnNode) publishPorts(ports ...uint16) {
	n.nextGen++
	ep := model.Endpoint{
		UID: "c1", Generation: n.nextGen, PodName: n.netns.Addr.String(), PodUID: n.pod.RecordUID(), Service: n.pod.Service,
		Identity: n.pod.Identity, Addresses: n.pod.Addresses, Default: ports[0], Weight: 1, Metadata: map[string]string{model.ServicesKey: "true"},
	}
	for _, number := range ports {
		ep.Ports = append(ep.Ports, model.PortStatus{Number: number, Protocol: port.HTTP, Health: model.Healthy})
	}
	n.OnRegistry(registry.Event{Kind: registry.Upsert, UID: ep.UID, Generation: n.nextGen, Endpoint: ep})
}

// addWorkingPort serves and publishes a port beside 8080, and waits until it responds by mesh hostname.
func (n *churnNode) addWorkingPort(number uint16) {
	n.t.Helper()
	n.netns.ServeHTTP(n.t, fmt.Sprint("0.0.0.0:", number), wiretest.Echo("port"))
	n.pod.Ports = append(n.pod.Ports, port.Port{Number: number, Protocol: port.HTTP})
	n.AddPod(n.pod)
	must(n.t, n.AwaitListeners(n.t.Context(), n.pod.Key))
	n.publishPorts(8080, number)
	n.awaitRouteTable()
	n.envoy.Eventually("the port responds", func() bool { return n.call(outboundHTTP, fmt.Sprint(paymentsHost, ":", number)) == http.StatusOK })
}

// addService adds a Service with the pod, and returns its address.
func (n *churnNode) addService(number int) (key model.ServiceKey, address string) {
	s := newKubeService(fmt.Sprint("s", number), fmt.Sprintf("10.96.%d.%d", 1+number/250, 1+number%250))
	s.Ports[0].AppProtocol = "http"
	b := changeSlice(s.Key.Name, n.netns.Addr.String())
	b.Services = []model.KubeService{s}
	n.deliver(b)
	return s.Key, s.ClusterIPs[0].String() + ":80"
}

func (n *churnNode) deleteService(key model.ServiceKey) {
	n.deliver(services.Batch{DeletedServices: []model.ServiceKey{key}, DeletedSlices: []model.SliceKey{{Namespace: key.Namespace, Name: key.Name}}})
}

// call sends a request on a new connection, and returns its status.
func (n *churnNode) call(address, host string) int {
	n.t.Helper()
	status, err := n.tryCall(address, host)
	must(n.t, err)
	return status
}

// tryCall is call for goroutines other than the test's.
func (n *churnNode) tryCall(address, host string) (status int, err error) {
	client := http.Client{Timeout: waitTimeout, Transport: &http.Transport{
		DisableKeepAlives: true,
		DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
			return n.netns.DialContext(ctx, "tcp", address)
		},
	}}
	request, err := http.NewRequestWithContext(n.t.Context(), http.MethodGet, "http://"+host, nil)
	if err != nil {
		return 0, err
	}
	response, err := client.Do(request)
	if err != nil {
		return 0, err
	}
	defer func() { _ = response.Body.Close() }()
	_, err = io.Copy(io.Discard, response.Body)
	return response.StatusCode, err
}

// awaitOnDemand waits until the cache and Envoy have settled on the clusters that Envoy has requested, and returns their number.
func (n *churnNode) awaitOnDemand() (held int) {
	n.t.Helper()
	n.envoy.Eventually("Envoy has the cache's clusters", func() bool {
		kinds := n.cache.Metrics().Gauges
		held = kinds[cache.OnDemandCluster].Held
		const static = 1
		return kinds[cache.OnDemandCluster].Pending == 0 && n.envoy.Stat("cluster_manager.active_clusters") == int64(static+kinds[cache.WildcardCluster].Held+held)
	})
	return held
}

// awaitRouteTable waits until Envoy has acknowledged the current table for mesh hostnames.
func (n *churnNode) awaitRouteTable() {
	n.t.Helper()
	must(n.t, n.AwaitProjected(n.t.Context(), nil))
	n.routes.table.AwaitRebuild(n.t.Context())
	must(n.t, n.awaitAcknowledged(n.t.Context(), n.routes.table.Keys(), currentSubscribers))
}

const (
	outboundHTTP = "127.0.0.1:15001"
	paymentsHost = "payments.shop." + domain
)

// Envoy stays subscribed to every Service port that it has called. It keeps a limited number of clusters for deleted ports, and
// builds no more than that when a new registrar gets all subscriptions again. Old and new addresses work at that limit.
func TestEnvoyOutlivesServices(t *testing.T) {
	t.Parallel()
	const called = 2*kube.MaxTombstones + 20
	n := newChurnNode(t)
	for i := range called {
		key, address := n.addService(i)
		if got := n.call(address, "any"); got != http.StatusOK {
			t.Fatalf("%s: status %d", address, got)
		}
		n.deleteService(key)
	}
	if got := n.awaitOnDemand(); got != kube.MaxTombstones {
		t.Errorf("%d clusters, want %d", got, kube.MaxTombstones)
	}

	before := n.envoy.Stat("cluster_manager.cluster_added")
	n.restartRegistrar()
	n.envoy.Eventually("the registrar has answered", func() bool { return n.cache.Metrics().Gauges[cache.OnDemandCluster].Held == kube.MaxTombstones })
	n.awaitOnDemand()
	if got := n.envoy.Stat("cluster_manager.cluster_added") - before; got > kube.MaxTombstones {
		t.Errorf("Envoy built %d clusters after the restart, want at most %d", got, kube.MaxTombstones)
	}
	for _, i := range []int{0, called - 1, called} {
		_, address := n.addService(i)
		n.envoy.Eventually("the Service responds", func() bool { return n.call(address, "any") == http.StatusOK })
	}
}

// Calls work while Envoy has the most unused subscriptions that the manual permits, also after a restart.
func TestEnvoyAtSubscriptionLimit(t *testing.T) {
	t.Parallel()
	const first = 10 // the addresses of addService come before it
	unused := model.MaxUnusedSubscriptions
	if testing.Short() {
		unused = kube.MaxTombstones
	}
	n := newChurnNode(t)
	_, working := n.addService(0)
	var calls errgroup.Group
	calls.SetLimit(32)
	for i := range unused + kube.MaxTombstones {
		calls.Go(func() error {
			c, err := n.netns.DialContext(t.Context(), "tcp", fmt.Sprintf("10.96.%d.%d:81", first+i/250, 1+i%250))
			if err == nil {
				_, _ = io.Copy(io.Discard, c) // until Envoy has its tombstone, and closes or resets the connection
				err = c.Close()
			}
			return err
		})
	}
	must(t, calls.Wait())
	for round := range 2 {
		n.envoy.Eventually("Envoy has subscribed", func() bool { return n.cache.Metrics().Gauges[cache.OnDemandCluster].Named >= unused+kube.MaxTombstones })
		if got := n.awaitOnDemand(); got > kube.MaxTombstones+2 {
			t.Errorf("%d clusters, want the tombstones and at most two Services", got)
		}
		_, added := n.addService(1 + round)
		for _, address := range []string{working, added} {
			if got := n.call(address, "any"); got != http.StatusOK {
				t.Errorf("%s after %d restarts: status %d", address, round, got)
			}
		}
		if round == 0 {
			n.restartRegistrar()
			n.addService(0)
			n.envoy.Eventually("the Service responds again", func() bool { return n.call(working, "any") == http.StatusOK })
		}
	}
}

// A backend without pods has a cluster only while a route uses it, also after a restart. A route can use any backend again.
func TestEnvoyOutlivesBackends(t *testing.T) {
	t.Parallel()
	n := newChurnNode(t)
	routeTo := func(backend string, want int) model.Route {
		route := newMeshRoute(t, "payments", backend)
		n.routes.Apply(routes.Batch{Routes: []model.Route{route}})
		n.envoy.Eventually("the route is confirmed", func() bool { return n.routes.Stats().Unconfirmed == 0 })
		n.envoy.Eventually("the backend responds", func() bool { return n.call(outboundHTTP, paymentsHost) == want })
		return route
	}
	routeTo("payments", http.StatusOK)
	var last model.Route
	for i := range 20 {
		last = routeTo(fmt.Sprint("gone", i), http.StatusServiceUnavailable)
	}
	// payments has a pod, and the rule's previous backend counts as used until the next change.
	if got := n.awaitOnDemand(); got != 3 {
		t.Errorf("%d clusters, want 3", got)
	}

	n.restartRegistrar(last)
	n.envoy.Eventually("Envoy has subscribed again", func() bool { return n.cache.Metrics().Gauges[cache.OnDemandCluster].Held > 0 })
	if got := n.awaitOnDemand(); got != 2 {
		t.Errorf("%d clusters after the restart, want 2", got)
	}
	routeTo("gone0", http.StatusServiceUnavailable)
	if timeouts := n.envoy.Stat("http.out_http.no_cluster"); timeouts != 0 {
		t.Errorf("%d requests found no cluster", timeouts)
	}
	routeTo("payments", http.StatusOK)
}

// The ports of mesh hostnames that no longer exist count as unknown names. At that limit, a new port and a returning port work.
func TestEnvoyOutlivesPorts(t *testing.T) {
	t.Parallel()
	const limit, first = 5, 20000 // the fixture's UnknownCap
	n := newChurnNode(t)
	for i := range uint16(3 * limit) {
		n.publishPorts(8080, first+i)
		n.awaitRouteTable()
		n.call(outboundHTTP, fmt.Sprint(paymentsHost, ":", first+i))
	}
	if got := n.awaitOnDemand(); got > limit+1 {
		t.Errorf("%d clusters, want at most %d", got, limit+1)
	}
	for _, number := range []uint16{first, first + 2*limit, first + 3*limit} {
		n.addWorkingPort(number)
	}
}

// This is TestEnvoyAtSubscriptionLimit for mesh hostnames, whose number no address range limits.
func TestEnvoyAtHostnameSubscriptionLimit(t *testing.T) {
	t.Parallel()
	const limit, first, perRecord = 5, 10000, 50 // the fixture's UnknownCap
	unused := uint16(model.MaxUnusedSubscriptions)
	if testing.Short() {
		unused = 2 * perRecord
	}
	n := newChurnNode(t)
	end := first + unused + perRecord
	for begin := uint16(first); begin < end; begin += perRecord {
		ports := []uint16{8080}
		for number := begin; number < begin+perRecord; number++ {
			ports = append(ports, number)
		}
		n.publishPorts(ports...)
		n.awaitRouteTable()
		var calls errgroup.Group
		for _, number := range ports[1:] {
			calls.Go(func() error {
				_, err := n.tryCall(outboundHTTP, fmt.Sprint(paymentsHost, ":", number))
				return err
			})
		}
		must(t, calls.Wait())
	}
	n.publishPorts(8080)
	for round := range uint16(2) {
		if round > 0 {
			n.restartRegistrar()
		}
		n.envoy.Eventually("Envoy has subscribed", func() bool {
			m := n.cache.Metrics() // the ADS stream and the on-demand stream reconnect separately
			return m.Envoys > 0 && m.Gauges[cache.OnDemandCluster].Named >= int(end-first)
		})
		n.awaitRouteTable()
		if got := n.awaitOnDemand(); got > limit {
			t.Errorf("%d clusters after %d restarts, want at most %d", got, round, limit)
		}
		returning, added := first+perRecord+round, end+round
		n.addWorkingPort(returning)
		n.addWorkingPort(added)
	}
}
