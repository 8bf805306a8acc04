package daemon

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	endpointv3 "github.com/envoyproxy/go-control-plane/envoy/config/endpoint/v3"
	resourcev3 "github.com/envoyproxy/go-control-plane/pkg/resource/v3"
	"github.com/google/go-cmp/cmp"
	"github.com/spf13/pflag"
	clientgo "k8s.io/client-go/kubernetes"
	"k8s.io/client-go/metadata"
	"k8s.io/client-go/rest"

	"github.com/portolan-mesh/portolan/api/port"
	"github.com/portolan-mesh/portolan/registrar/internal/app/apptest"
	"github.com/portolan-mesh/portolan/registrar/internal/app/flags"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/xdstest"
	"github.com/portolan-mesh/portolan/registrar/internal/host/destinations"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/explain"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/status"
	"github.com/portolan-mesh/portolan/registrar/internal/kube/pluginpolicy"
	"github.com/portolan-mesh/portolan/registrar/internal/mesh/registry"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
	podsource "github.com/portolan-mesh/portolan/registrar/internal/pod/source"
	"github.com/portolan-mesh/portolan/scripts/harness/netnstest"
	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

// waitTimeout limits every wait. Only a failing test reaches it.
const waitTimeout = 30 * time.Second

// runner is `registrar run` in this process, without Envoy, mesh DNS and the plugin.
type runner struct {
	cfg runConfig
	*daemon

	mu      sync.Mutex
	records map[string]model.Endpoint // the registry's records, by UID
	changed chan struct{}             // closed at the next event, and then replaced
}

// newRunner creates a runner without starting it. pods returns the pods that are attached to its node, and args are
// additional flags.
func newRunner(t *testing.T, pods func(cfg runConfig) []model.Pod, args ...string) *runner {
	t.Helper()
	return newRunnerOn(t, func(cfg runConfig) { apptest.StorePods(t, cfg.StateDir, pods(cfg)...) }, args...)
}

// newRunnerOn is like newRunner, but prepare writes the node's files. It is called before the state is opened.
func newRunnerOn(t *testing.T, prepare func(cfg runConfig), args ...string) *runner {
	t.Helper()
	r := &runner{records: map[string]model.Endpoint{}, changed: make(chan struct{})}
	dir := t.TempDir()
	at := func(flag, name string) string { return "--" + flag + "=" + filepath.Join(dir, name) }
	flagSet := pflag.NewFlagSet("run", pflag.ContinueOnError)
	r.cfg.addFlags(flagSet)
	err := flagSet.Parse(append([]string{
		"--node-name=node1", "--http-address=127.0.0.1:0", "--dns-upstream=127.0.0.1", "--sweep-interval=1h",
		at("cni-socket", "run/cni/cni.sock"), at("xds-socket", "run/xds.sock"), at("dns-socket", "run/dns.sock"), at("admin-socket", "run/admin.sock"), at("envoy-admin-path", "run/envoy.sock"),
		at("netns-dir", "run/portolan/netns"), at("spool-dir", "run/portolan/spool"), at("state-dir", "state"),
	}, args...))
	vip4, vip6, incomplete := r.cfg.Mesh.Complete()
	r.cfg.Identity.setDefaults(r.cfg.Registry)
	if err := errors.Join(err, incomplete, os.MkdirAll(filepath.Join(dir, "run"), 0o700), os.MkdirAll(filepath.Join(dir, "state"), 0o700)); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := destinations.Remove(destinations.Dir(r.cfg.NetnsDir)); err != nil {
			t.Error(err)
		}
	})
	prepare(r.cfg)
	r.daemon, err = newDaemon(t.Context(), r.cfg, []netip.Prefix{vip4, vip6}, slog.New(slog.NewTextHandler(t.Output(), nil)))
	if err != nil {
		t.Fatal(err)
	}
	return r
}

// start runs the registrar until the test finishes, and returns once it accepts pods.
func (r *runner) start(t *testing.T) (stop func()) {
	t.Helper()
	ctx, cancel := context.WithCancel(t.Context())
	var wg sync.WaitGroup
	wg.Go(func() {
		if err := r.run(ctx); err != nil {
			t.Errorf("run: %v", err)
		}
	})
	wg.Go(func() { _ = r.backend.Watch(ctx, r.applyEvent) })
	stop = func() { cancel(); wg.Wait() }
	t.Cleanup(stop)
	wait.Until(t, "it accepts pods", func() bool {
		conn, err := net.Dial("unix", r.cfg.CNISocket)
		if err == nil {
			_ = conn.Close()
		}
		return err == nil
	})
	return stop
}

func (r *runner) buildStatus(ctx context.Context) status.Document {
	return r.newCollectors().Status.Collect(ctx)
}

func (r *runner) collectFacts(ctx context.Context, pod, call string) (explain.Facts, error) {
	return r.newCollectors().Explain.Collect(ctx, pod, call)
}

func (r *runner) applyEvent(ev registry.Event) {
	r.mu.Lock()
	defer r.mu.Unlock()
	switch ev.Kind {
	case registry.Upsert:
		r.records[ev.UID] = ev.Endpoint
	case registry.Delete:
		delete(r.records, ev.UID)
	case registry.Complete:
	}
	close(r.changed)
	r.changed = make(chan struct{})
}

// awaitRecords waits until the registry has the wanted records.
func (r *runner) awaitRecords(t *testing.T, what string, met func(map[string]model.Endpoint) bool) {
	t.Helper()
	bound := time.After(waitTimeout)
	for {
		r.mu.Lock()
		ok, news := met(r.records), r.changed
		r.mu.Unlock()
		if ok {
			return
		}
		select {
		case <-news:
		case <-bound:
			r.mu.Lock()
			defer r.mu.Unlock()
			t.Fatalf("%s: the registry has %+v", what, r.records)
		}
	}
}

// newPod returns a pod of the payments service, as attach stores it.
func newPod(id, address, netns string) model.Pod {
	return model.Pod{
		Key: model.AttachmentKey{ContainerID: id, IfName: "eth0"}, Netns: netns, RuntimeNetns: netns,
		Addresses: []netip.Addr{netip.MustParseAddr(address)}, Namespace: "default", Name: "payments-" + id,
		Service:  model.ServiceKey{Namespace: "default", Name: "payments"},
		Identity: model.Identity{TrustDomain: flags.DefaultDomain, Namespace: "default", Account: "payments"},
		Default:  8080, Ports: []port.Port{{Number: 8080, Protocol: port.HTTP}}, Weight: 1,
	}
}

// newRecord returns the record that a registrar publishes for a pod.
func newRecord(p model.Pod, zone string) model.Endpoint {
	return model.Endpoint{
		UID: p.Key.String(), Generation: 1, Service: p.Service, Identity: p.Identity, Addresses: p.Addresses, Default: p.Default, Weight: 1,
		Locality: model.Locality{Region: "eu", Zone: zone},
		Ports:    []model.PortStatus{{Port: p.Ports[0], Health: model.Healthy}},
	}
}

func publishRecords(t *testing.T, r *runner, records ...model.Endpoint) {
	t.Helper()
	for _, ep := range records {
		if err := r.backend.Publish(t.Context(), ep); err != nil {
			t.Fatal(err)
		}
	}
}

// A reboot removes the run directory and every stored network namespace. The registrar then removes all attachments and
// their records before it serves anything, and the next start finds none. Without a reboot, so many missing namespaces
// more likely indicate an error, so the attachments are kept. A record without an attachment is removed in both cases.
func TestStartAfterReboot(t *testing.T) {
	for name, rebooted := range map[string]bool{"reboot": true, "restart": false} {
		t.Run(name, func(t *testing.T) {
			var pods []model.Pod
			r := newRunner(t, func(cfg runConfig) []model.Pod {
				for _, id := range []string{"c1", "c2", "c3", "c4"} {
					p := newPod(id, "10.1.0.1"+id[1:], filepath.Join(cfg.NetnsDir, id+"-eth0"))
					p.RuntimeNetns = filepath.Join(t.TempDir(), id) // the runtime's directory exists
					pods = append(pods, p)
				}
				return pods
			})
			want := []string{}
			if !rebooted {
				apptest.WriteFile(t, filepath.Join(filepath.Dir(r.cfg.NetnsDir), "registrar.started"), "")
				want = []string{"c1-eth0", "c2-eth0", "c3-eth0", "c4-eth0"}
			}
			for _, p := range append(pods, newPod("stray", "10.1.0.9", "")) {
				publishRecords(t, r, newRecord(p, ""))
			}
			stop := r.start(t)
			got := []string{}
			for _, p := range r.pods.Pods() {
				got = append(got, p.Key.String())
			}
			if d := cmp.Diff(want, got); d != "" {
				t.Errorf("attached (-want +got):\n%s", d)
			}
			r.awaitRecords(t, "after the start", func(records map[string]model.Endpoint) bool {
				if len(records) != len(want) {
					return false
				}
				return !slices.ContainsFunc(want, func(uid string) bool { _, ok := records[uid]; return !ok })
			})
			stop()
			if left := apptest.ReadAttachedPods(t, r.cfg.StateDir); len(left) != len(want) {
				t.Errorf("the next start finds %d attachments, want %d", len(left), len(want))
			}
		})
	}
}

// A record from the previous run is updated even if the clock has been stepped back since.
func TestStartAfterClockWentBack(t *testing.T) {
	p := newPod("c1", "10.1.0.2", netnstest.New(t).Path)
	r := newRunner(t, func(runConfig) []model.Pod { return []model.Pod{p} })
	last := newRecord(p, "")
	last.Node, last.Generation = "node1", uint64(time.Now().Add(time.Hour).UnixNano())
	publishRecords(t, r, last)
	r.start(t)
	r.awaitRecords(t, "nothing listens in the pod", func(records map[string]model.Endpoint) bool {
		ep, ok := records[last.UID]
		return ok && ep.Ports[0].Health == model.Unhealthy
	})
}

// The metric counts the addresses that pods on several nodes currently claim.
func TestContestedAddresses(t *testing.T) {
	r := newRunner(t, func(runConfig) []model.Pod { return nil })
	r.start(t)
	contested := func() float64 {
		families, err := r.metrics.Gather()
		if err != nil {
			t.Fatal(err)
		}
		for _, f := range families {
			if f.GetName() == "portolan_contested_addresses" {
				return f.GetMetric()[0].GetGauge().GetValue()
			}
		}
		t.Fatal("no such metric")
		return 0
	}
	theirs, claim := newRecord(newPod("theirs", "10.2.0.1", ""), ""), newRecord(newPod("claim", "10.2.0.1", ""), "")
	theirs.Node, claim.Node = "node2", "node3"
	publishRecords(t, r, theirs)
	if n := contested(); n != 0 {
		t.Errorf("%v before there is a claim", n)
	}
	publishRecords(t, r, claim)
	wait.Until(t, "one address is contested", func() bool { return contested() == 1 })
	if err := r.backend.Withdraw(t.Context(), theirs.UID, 2); err != nil {
		t.Fatal(err)
	}
	wait.Until(t, "none is", func() bool { return contested() == 0 })
}

// Status reports services that share a ServiceAccount as one identity.
func TestStatusSharedIdentity(t *testing.T) {
	r := newRunner(t, func(runConfig) []model.Pod { return nil })
	r.start(t)
	payments, stock := newRecord(newPod("one", "10.2.0.1", ""), ""), newRecord(newPod("two", "10.2.0.2", ""), "")
	stock.Service.Name = "stock"
	publishRecords(t, r, payments, stock)
	wait.Until(t, "both services have a warning", func() bool {
		services := r.buildStatus(t.Context()).Services
		return len(services) == 2 && !slices.ContainsFunc(services, func(s status.Service) bool { return len(s.SharedIdentity) != 1 })
	})
}

// The Node's labels may be unavailable at startup and on the first retry. Once they are available, the registrar
// prefers nearby endpoints and adds the locality to the records of local pods.
func TestLocalityKnownLate(t *testing.T) {
	var known atomic.Bool
	var asked atomic.Int32
	api := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, q *http.Request) {
		if q.URL.Path != "/api/v1/nodes/node1" {
			http.NotFound(w, q)
			return
		}
		asked.Add(1)
		if !known.Load() {
			http.Error(w, "not yet", http.StatusServiceUnavailable)
			return
		}
		w.Header().Set("Content-Type", "application/json")
		_, _ = w.Write([]byte(`{"kind": "Node", "apiVersion": "v1", "metadata": {"name": "node1", "labels":
			{"topology.kubernetes.io/region": "eu", "topology.kubernetes.io/zone": "north"}}}`))
	}))
	t.Cleanup(api.Close)
	netns := netnstest.New(t)
	r := newRunner(t, func(runConfig) []model.Pod { return []model.Pod{newPod("c1", "10.1.0.2", netns.Path)} })
	r.cluster = newTestCluster(t, api.URL)
	if err := r.resolveLocality(t.Context()); err != nil {
		t.Fatal(err)
	}
	r.start(t)
	publishRecords(t, r, newRecord(newPod("n", "10.2.0.1", ""), "north"), newRecord(newPod("s", "10.2.0.2", ""), "south"))
	conn, err := xdstest.Dial("unix://" + r.cfg.XDSSocket)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = conn.Close() })
	envoy, err := conn.ADS(t.Context(), xdstest.Options{Node: &corev3.Node{Id: "node1", UserAgentName: "envoy"}})
	if err == nil {
		err = envoy.Subscribe(resourcev3.EndpointType, "payments.aether.internal")
	}
	if err != nil {
		t.Fatal(err)
	}
	awaitPriorities(t, envoy, map[string]uint32{"north": 0, "south": 0})
	before := asked.Load()
	r.awaitRecords(t, "its locality is not known", func(records map[string]model.Endpoint) bool {
		own, ok := records["c1-eth0"]
		return ok && own.Locality == model.Locality{}
	})
	wait.Until(t, "the registrar asks once more", func() bool { return asked.Load() > before })
	known.Store(true)
	awaitPriorities(t, envoy, map[string]uint32{"north": 0, "south": 1})
	r.awaitRecords(t, "its locality is known", func(records map[string]model.Endpoint) bool {
		return records["c1-eth0"].Locality == model.Locality{Region: "eu", Zone: "north"}
	})
}

// newIdlePlugins returns a watcher whose API server has no CRDs.
func newIdlePlugins(t *testing.T) *pluginpolicy.Watcher {
	t.Helper()
	server := httptest.NewServer(http.NotFoundHandler())
	t.Cleanup(server.Close)
	client := clientgo.NewForConfigOrDie(&rest.Config{Host: server.URL})
	return pluginpolicy.New(pluginpolicy.Config{Discovery: client.Discovery().RESTClient(), Log: slog.New(slog.DiscardHandler)})
}

// newTestCluster returns a cluster whose API server is at url.
func newTestCluster(t *testing.T, url string) *cluster {
	t.Helper()
	config := &rest.Config{Host: url}
	client, err := clientgo.NewForConfig(config)
	if err != nil {
		t.Fatal(err)
	}
	namespaces, err := metadata.NewForConfig(config)
	if err != nil {
		t.Fatal(err)
	}
	source, err := podsource.New(podsource.Config{Client: client, Namespaces: namespaces, Node: "node1", Log: slog.New(slog.DiscardHandler)})
	if err != nil {
		t.Fatal(err)
	}
	return &cluster{client: client, source: source, plugins: newIdlePlugins(t), reporter: podsource.NewReporter(client, "node1")}
}

// awaitPriorities waits until the zones in the load assignment of payments have these priorities.
func awaitPriorities(t *testing.T, envoy *xdstest.Client, want map[string]uint32) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), waitTimeout)
	defer cancel()
	var got map[string]uint32
	err := envoy.WaitFor(ctx, resourcev3.EndpointType, func(s *xdstest.State) bool {
		la := &endpointv3.ClusterLoadAssignment{}
		if r, ok := s.Resources["payments.aether.internal"]; !ok || r.Body.UnmarshalTo(la) != nil {
			return false
		}
		got = map[string]uint32{}
		for _, l := range la.GetEndpoints() {
			got[l.GetLocality().GetZone()] = l.GetPriority()
		}
		return cmp.Equal(got, want)
	})
	if err != nil {
		t.Fatalf("priorities %v, want %v: %v", got, want, err)
	}
}

// A socket is private even in a directory that others can read, such as one that the kubelet created. The directory
// keeps its mode.
func TestSocketDirectoryIsKept(t *testing.T) {
	dir := t.TempDir()
	if err := os.Chmod(dir, 0o755); err != nil {
		t.Fatal(err)
	}
	socket := filepath.Join(dir, "cni.sock")
	newRunnerOn(t, func(runConfig) {}, "--cni-socket="+socket).start(t)
	for path, want := range map[string]os.FileMode{dir: os.ModeDir | 0o755, socket: os.ModeSocket | 0o600} {
		if info, err := os.Stat(path); err != nil || info.Mode() != want {
			t.Errorf("%s: %v, %v; want %v", path, info.Mode(), err, want)
		}
	}
}
