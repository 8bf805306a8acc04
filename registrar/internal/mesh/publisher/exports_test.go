package publisher

import (
	"context"
	"fmt"
	"net/netip"
	"runtime"
	"slices"
	"strings"
	"testing"
	"time"

	xdsmatcherv3 "github.com/cncf/xds/go/xds/type/matcher/v3"
	clusterv3 "github.com/envoyproxy/go-control-plane/envoy/config/cluster/v3"
	listenerv3 "github.com/envoyproxy/go-control-plane/envoy/config/listener/v3"
	discoveryv3 "github.com/envoyproxy/go-control-plane/envoy/service/discovery/v3"
	resourcev3 "github.com/envoyproxy/go-control-plane/pkg/resource/v3"
	"github.com/google/go-cmp/cmp"

	"github.com/portolan-mesh/portolan/api/port"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/resource"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/xdstest"
	"github.com/portolan-mesh/portolan/registrar/internal/mesh/projection"
	"github.com/portolan-mesh/portolan/registrar/internal/mesh/registry"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// recordedExports are the calls of ExportsChanged.
type recordedExports chan []projection.Served

func (r recordedExports) ExportsChanged(changed []projection.Served) { r <- changed }

// next returns the next call as text: "default/payments 8080 [8080 5432=tcp] 1 identities".
func (r recordedExports) next(t *testing.T) string {
	t.Helper()
	select {
	case changed := <-r:
		var out []string
		for _, s := range changed {
			if s.Unready != "" { // on a slow machine
				return r.next(t)
			}
			out = append(out, fmt.Sprintf("%s %d %v %d identities", s.Key, s.Default, s.Ports, len(s.Identities)))
		}
		return strings.Join(out, "; ")
	case <-time.After(waitTimeout):
		t.Fatal("ExportsChanged was not called")
		return ""
	}
}

var (
	meshB    = model.Peer{Name: "mesh-b", TrustDomain: "mesh-b.example", Roots: []byte("b")}
	payments = model.ServiceKey{Namespace: "default", Name: "payments"}
)

func exportName(number string) string { return "export|" + serverName(number) }

func serverName(number string) string { return number + ".payments.default.mesh-b.aether.internal" }

// getListener returns one of Envoy's listeners, or an empty listener if it does not exist.
func getListener(t *testing.T, st *xdstest.State, name string) *listenerv3.Listener {
	t.Helper()
	l := new(listenerv3.Listener)
	if r, ok := st.Resources[name]; ok {
		must(t, r.Body.UnmarshalTo(l))
	}
	return l
}

// exportChains returns the names of a listener's chains for other meshes.
func exportChains(t *testing.T, st *xdstest.State, name string) []string {
	t.Helper()
	var out []string
	for _, c := range getListener(t, st, name).GetFilterChains() {
		if strings.HasPrefix(c.GetName(), "export|") {
			out = append(out, c.GetName())
		}
	}
	return out
}

// exportedNames returns the SNI values that the ingress accepts.
func exportedNames(t *testing.T, st *xdstest.State) []string {
	t.Helper()
	return listServerNames(t, st, resource.IngressName)
}

// listServerNames returns the SNI values for which a listener selects a chain, sorted.
func listServerNames(t *testing.T, st *xdstest.State, listener string) []string {
	t.Helper()
	var out []string
	byName := getListener(t, st, listener).GetFilterChainMatcher().GetMatcherType()
	if tree, ok := byName.(*xdsmatcherv3.Matcher_MatcherTree_); ok {
		for name := range tree.MatcherTree.GetExactMatchMap().GetMap() {
			out = append(out, name)
		}
	}
	slices.Sort(out)
	return out
}

// isRefused reports whether Envoy immediately refuses connections to a cluster. If the cluster were missing, they
// would wait.
func isRefused(t *testing.T, name string) func(*xdstest.State) bool {
	t.Helper()
	return func(st *xdstest.State) bool {
		c := new(clusterv3.Cluster)
		if r, ok := st.Resources[name]; ok {
			must(t, r.Body.UnmarshalTo(c))
		}
		return c.GetType() == clusterv3.Cluster_STATIC && c.GetName() == name && len(c.GetLoadAssignment().GetEndpoints()) == 0
	}
}

// The ingress accepts exactly the exported ports that pods serve, and routes to the pods on which they are healthy.
// This holds as ports, pods and exports change, and after Envoy reconnects. Envoy gets a port's cluster when it
// requests it, and again after the port was withdrawn and exported again. Without exports there is no ingress.
func TestIngressFollowsExports(t *testing.T) {
	t.Parallel()
	f := startFixture(t)
	ads, odcds := f.connectEnvoy(t, nil)
	f.SetPeers([]model.Peer{meshB})
	all := []model.Export{{Peer: "mesh-b", TrustDomain: "mesh-b.example", Service: payments}, {Peer: "mesh-c", TrustDomain: "mesh-c.example", Service: payments}}
	f.SetExports(all)
	waitForNames := func(what string, numbers ...string) {
		t.Helper()
		var want []string
		for _, n := range numbers {
			want = append(want, serverName(n))
		}
		waitFor(t, ads, resourcev3.ListenerType, what, func(st *xdstest.State) bool { return slices.Equal(exportedNames(t, st), want) })
	}
	waitForHosts := func(number string, want ...string) {
		t.Helper()
		waitFor(t, odcds, resourcev3.ClusterType, "the cluster of "+number, hasResource(exportName(number)))
		waitFor(t, ads, resourcev3.EndpointType, "the pods of "+number, func(st *xdstest.State) bool { return slices.Equal(endpointHosts(st, exportName(number)), want) })
	}
	request := func(numbers ...string) {
		t.Helper()
		for _, n := range numbers {
			must(t, odcds.Subscribe(resourcev3.ClusterType, exportName(n)))
			must(t, ads.Subscribe(resourcev3.EndpointType, exportName(n)))
		}
	}
	f.upsertPod("a", "10.1.0.2", 8080, "8080 5432=tcp")
	f.upsertPod("b", "10.1.0.3", 8080, "8080 -5432=tcp")
	waitForNames("both ports", "5432", "8080")
	request("8080", "5432")
	waitForHosts("8080", "10.1.0.2", "10.1.0.3")
	waitForHosts("5432", "10.1.0.2")
	f.upsertPod("b", "10.1.0.3", 8080, "8080 5432=tcp 9090")
	waitForHosts("5432", "10.1.0.2", "10.1.0.3")
	waitForNames("a new port", "5432", "8080", "9090")
	f.SetExports([]model.Export{{Peer: "mesh-b", TrustDomain: "mesh-b.example", Service: payments, Ports: []uint16{8080, 7070}}})
	waitForNames("one port", "8080")
	waitFor(t, odcds, resourcev3.ClusterType, "a withdrawn port", isRefused(t, exportName("5432")))
	f.SetExports(all)
	waitForHosts("5432", "10.1.0.2", "10.1.0.3")

	must(t, ads.Close())
	must(t, odcds.Close())
	for f.Missing() == "" {
		runtime.Gosched()
	}
	ads, odcds = f.connectEnvoy(t, nil)
	waitForNames("all ports after a restart", "5432", "8080", "9090")
	request("8080")
	waitForHosts("8080", "10.1.0.2", "10.1.0.3")
	f.SetPeers(nil)
	waitForNames("no peer")
	if hasResource(resource.IngressName)(ads.State(resourcev3.ListenerType)) {
		t.Error("the ingress exists without exports")
	}
	must(t, odcds.Subscribe(resourcev3.ClusterType, exportName("9090"))) // as after a restart of the registrar
	waitFor(t, odcds, resourcev3.ClusterType, "a port withdrawn meanwhile", isRefused(t, exportName("9090")))
}

// If a peer's name is reassigned to another mesh, the previous mesh does not get the new mesh's exports. They wait
// for the new mesh's roots.
func TestExportAfterPeerNameReuse(t *testing.T) {
	t.Parallel()
	f := startFixture(t)
	f.SetPeers([]model.Peer{meshB})
	f.upsertPod("a", "10.1.0.2", 8080, "8080")
	f.SetExports([]model.Export{{Peer: "mesh-b", TrustDomain: "other.example", Service: payments}})
	f.mu.Lock()
	before := len(f.exports.ports)
	f.mu.Unlock()
	f.SetPeers([]model.Peer{{Name: "mesh-b", TrustDomain: "other.example", Roots: []byte("other")}})
	f.mu.Lock()
	defer f.mu.Unlock()
	if after := len(f.exports.ports); before != 0 || after != 1 {
		t.Errorf("%d ports before its roots are there, %d after", before, after)
	}
}

// A local pod has filter chains for its exported ports as long as it lists them. An HTTP port takes new connections only while
// it is healthy. Nothing else about the pod changes.
func TestExportChains(t *testing.T) {
	t.Parallel()
	f := startFixture(t)
	ads, _ := f.connectEnvoy(t, nil)
	must(t, f.AwaitReady(t.Context()))
	f.SetPeers([]model.Peer{meshB})
	f.SetExports([]model.Export{{Peer: "mesh-b", TrustDomain: "mesh-b.example", Service: payments}})
	pod := clientPod("c1")
	pod.Service, pod.Default = payments, 8080
	pod.Ports = []port.Port{{Number: 5432, Protocol: port.TCP}, {Number: 8080, Protocol: port.HTTP}}
	f.AddPod(pod)
	inbound := resource.InboundListener("c1-eth0")
	for _, tt := range []struct {
		ports string
		want  []string
	}{
		{"", []string{"5432"}}, // not registered yet
		{"-8080 -5432=tcp", []string{"5432"}},
		{"8080 5432=tcp", []string{"5432", "8080"}},
		{"-8080 5432=tcp", []string{"5432"}},
		{"8080 -5432=tcp", []string{"5432", "8080"}},
	} {
		if tt.ports != "" {
			f.upsertPod("c1-eth0", "10.1.0.9", 8080, tt.ports)
		}
		var want []string
		for _, n := range tt.want {
			want = append(want, exportName(n))
		}
		waitFor(t, ads, resourcev3.ListenerType, tt.ports, func(st *xdstest.State) bool {
			var open []string
			for _, name := range listServerNames(t, st, inbound) {
				if strings.HasSuffix(name, domain) {
					open = append(open, resource.ExportName(name))
				}
			}
			return slices.Equal(open, want) && len(exportChains(t, st, inbound)) == 2
		})
	}
	f.SetExports(nil)
	waitFor(t, ads, resourcev3.ListenerType, "no exports", func(st *xdstest.State) bool { return len(exportChains(t, st, inbound)) == 0 })
	changes := map[string]int{}
	for _, resp := range ads.Order() {
		for _, r := range resp.GetResources() {
			changes[r.GetName()]++
		}
	}
	for _, name := range []string{"out-http|c1-eth0", "out-tcp|c1-eth0", "app|c1-eth0|8080", "app|c1-eth0|5432"} {
		if changes[name] != 1 {
			t.Errorf("%s was sent %d times", name, changes[name])
		}
	}
}

// AwaitSecrets also waits for the roots of the peers that may call the pod, because Envoy does not listen without
// them.
func TestAwaitSecretsOfPeers(t *testing.T) {
	t.Parallel()
	f := startFixture(t)
	ads, _ := f.connectEnvoy(t, nil)
	f.SetPeers([]model.Peer{meshB, {Name: "mesh-c", TrustDomain: "mesh-c.example", Roots: []byte("c")}})
	f.SetExports([]model.Export{{Peer: "mesh-b", TrustDomain: "mesh-b.example", Service: payments}})
	pod := clientPod("c1")
	pod.Service, pod.Default, pod.Ports = payments, 5432, []port.Port{{Number: 5432, Protocol: port.TCP}}
	f.SetSVID(pod.Identity, []byte("chain"), []byte("key"))
	f.SetBundle(domain, []byte("roots"))
	f.AddPod(pod)
	must(t, f.AwaitReady(t.Context()))
	must(t, ads.Subscribe(resourcev3.SecretType, resource.BundleSecret(domain), resource.OutboundSecret(pod.Identity), resource.InboundSecret(pod.Identity)))
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	roots := resource.BundleSecret("mesh-b.example")
	if err := f.AwaitSecrets(ctx, pod.Key); err == nil || !strings.Contains(err.Error(), "secret/"+roots+":") {
		t.Errorf("error %v, want one that names %s", err, roots)
	}
	must(t, ads.Subscribe(resourcev3.SecretType, roots))
	must(t, f.AwaitSecrets(t.Context(), pod.Key))
}

// Other meshes are told of exported services when the registry is complete and the exports are known, after Envoy
// has the ingress, and again with each change that concerns them, but not when only endpoints change.
func TestExportsChanged(t *testing.T) {
	t.Parallel()
	f := startFixture(t)
	f.connectEnvoy(t, nil)
	f.upsertPod("a", "10.1.0.2", 8080, "8080 5432=tcp")
	f.SetPeers([]model.Peer{meshB})
	must(t, f.AwaitProjected(t.Context(), []string{"a"}))
	if len(f.offered) > 0 {
		t.Errorf("told before the exports are known: %s", f.offered.next(t))
	}
	f.SetExports([]model.Export{{Peer: "mesh-b", TrustDomain: "mesh-b.example", Service: payments}, {Peer: "mesh-b", TrustDomain: "mesh-b.example", Service: model.ServiceKey{Namespace: "default", Name: "absent"}}})
	check := func(what, want string) {
		t.Helper()
		got := f.offered.next(t)
		for strings.Count(got, ";") < strings.Count(want, ";") { // a service without ports does not wait for Envoy
			got += "; " + f.offered.next(t)
		}
		if d := cmp.Diff(want, got); d != "" {
			t.Errorf("%s (-want +got):\n%s", what, d)
		}
	}
	check("first", "default/absent 0 [] 0 identities; default/payments 8080 [{5432 tcp} {8080 http}] 1 identities")
	f.upsertPod("b", "10.1.0.3", 8080, "8080 5432=tcp")  // an endpoint more
	f.upsertPod("b", "10.1.0.3", 8080, "-8080 5432=tcp") // not healthy
	f.upsertPod("b", "10.1.0.3", 8080, "8080 9090=h2")
	check("another port", "default/payments 8080 [{5432 tcp} {8080 http} {9090 h2}] 1 identities")
	f.nextGen++
	canary := model.Endpoint{
		UID: "c", Generation: f.nextGen, Service: payments, Identity: model.Identity{TrustDomain: domain, Namespace: "default", Account: "canary"},
		Addresses: []netip.Addr{netip.MustParseAddr("10.1.0.4")}, Default: 8080, Weight: 1, Ports: []model.PortStatus{{Number: 8080, Protocol: port.HTTP}},
	}
	f.OnRegistry(registry.Event{Kind: registry.Upsert, UID: canary.UID, Generation: canary.Generation, Endpoint: canary})
	check("another identity", "default/payments 8080 [{5432 tcp} {8080 http} {9090 h2}] 2 identities")
	f.SetExports([]model.Export{{Peer: "mesh-b", TrustDomain: "mesh-b.example", Service: payments}})
	check("an export less", "default/absent 0 [] 0 identities")
	f.SetExports([]model.Export{{Peer: "mesh-b", TrustDomain: "mesh-b.example", Service: payments}})
	if len(f.offered) > 0 {
		t.Errorf("told without a change: %s", f.offered.next(t))
	}
}

// connectWithholdingEnvoy connects an Envoy that acknowledges no listeners.
func (f *fixture) connectWithholdingEnvoy(t *testing.T) *xdstest.Client {
	t.Helper()
	ads, _ := f.connectEnvoy(t, func(resp *discoveryv3.DeltaDiscoveryResponse) xdstest.Reply {
		if resp.GetTypeUrl() == resourcev3.ListenerType && len(resp.GetResources()) > 0 {
			return xdstest.Withhold()
		}
		return xdstest.Ack()
	})
	return ads
}

// checkOfferedAfterAck checks that peers are told when this Envoy has acknowledged the ingress.
func (f *fixture) checkOfferedAfterAck(t *testing.T, ads *xdstest.Client) {
	t.Helper()
	waitFor(t, ads, resourcev3.ListenerType, "the ingress", func(st *xdstest.State) bool { return st.Withheld == 1 })
	if len(f.offered) > 0 {
		t.Errorf("told before the acknowledgement: %s", f.offered.next(t))
	}
	must(t, ads.Release(resourcev3.ListenerType))
	if got := f.offered.next(t); got != "default/payments 8080 [{8080 http}] 1 identities" {
		t.Errorf("got %s", got)
	}
}

// A peer is told of an export only after Envoy has acknowledged the ingress.
func TestExportsComeAfterTheIngress(t *testing.T) {
	t.Parallel()
	f := startFixture(t)
	ads := f.connectWithholdingEnvoy(t)
	must(t, f.AwaitReady(t.Context()))
	f.upsertPod("a", "10.1.0.2", 8080, "8080")
	must(t, f.AwaitProjected(t.Context(), []string{"a"}))
	f.SetPeers([]model.Peer{meshB})
	f.SetExports([]model.Export{{Peer: "mesh-b", TrustDomain: "mesh-b.example", Service: payments}})
	f.checkOfferedAfterAck(t, ads)
}

// The same holds at startup, however long it takes, and if Envoy connects after it.
func TestExportsComeAfterTheStart(t *testing.T) {
	t.Parallel()
	path := t.TempDir() + "/xds.sock"
	f, _ := startUnsynced(t, path)
	f.dialXDS(t, path)
	f.SetPeers([]model.Peer{meshB})
	f.SetExports([]model.Export{{Peer: "mesh-b", TrustDomain: "mesh-b.example", Service: payments}})
	f.upsertPod("a", "10.1.0.2", 8080, "8080")
	f.OnRegistry(registry.Event{Kind: registry.Complete})
	must(t, f.AwaitProjected(t.Context(), []string{"a"}))
	f.publishExports(t.Context())
	f.cache.Release()
	f.checkOfferedAfterAck(t, f.connectWithholdingEnvoy(t))
}
