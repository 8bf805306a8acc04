package resource_test

import (
	"net/netip"
	"slices"
	"strings"
	"testing"

	listenerv3 "github.com/envoyproxy/go-control-plane/envoy/config/listener/v3"

	"github.com/portolan-mesh/portolan/api/port"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/stats"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/resource"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/resourcetest"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// The builders for Kubernetes Services refuse incomplete parameters, and the error names the cause.
func TestKubeParametersRefused(t *testing.T) {
	t.Parallel()
	for want, edit := range map[string]func(*resource.Pod){
		`pod c1-eth0: netns path "netns" is not absolute`:                                         func(p *resource.Pod) { p.Netns = "netns" },
		`pod c1-eth0: its name for metrics, "a|b", is not a DNS label or the name of a component`: func(p *resource.Pod) { p.ServicesName = "a|b" },
		`pod c1-eth0: it has no address to listen on`:                                             func(p *resource.Pod) { p.Addresses = nil },
	} {
		p := resourcetest.NewUnnamedPod("c1-eth0", "payments")
		edit(&p)
		if _, err := resource.ServiceListeners(p); err == nil || err.Error() != want {
			t.Errorf("got %v\nwant %s", err, want)
		}
	}
	for want, edit := range map[string]func(*resource.KubePort){
		"address 10.96.0.10:0 is not valid":          func(p *resource.KubePort) { p.At = netip.AddrPortFrom(p.At.Addr(), 0) },
		"the port is neither HTTP nor TCP":           func(p *resource.KubePort) { p.Class = port.ClassNone },
		`trust domain "" is empty`:                   func(p *resource.KubePort) { p.TrustDomain = "" },
		`"spiffe://b/ns/a" is not in trust domain t`: func(p *resource.KubePort) { p.Identities = []string{"spiffe://b/ns/a"} },
	} {
		p := resourcetest.KubePorts()[0]
		edit(&p)
		if _, err := resource.KubeCluster(p); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v\nwant %s", err, want)
		}
	}
}

// A running pod may get a mesh name and ports. That changes no filter chain of its listeners for Services, so Envoy
// closes none of their connections.
func TestServiceListenersIgnoreMeshName(t *testing.T) {
	t.Parallel()
	unnamed, named := resourcetest.NewUnnamedPod("c1-eth0", "payments"), resourcetest.NewPod(t, "c1-eth0", "shop", "payments", "8080 5432=tcp")
	named.UID, named.ServicesName, named.ListedHTTP = unnamed.UID, unnamed.ServicesName, []uint16{8080}
	named.Marked, unnamed.Marked = true, true
	before, after := resourcetest.BuildServiceListeners(t, unnamed), resourcetest.BuildServiceListeners(t, named)
	for i, name := range resource.ServiceListenerNames("c1-eth0") {
		a, b := before[i].(*listenerv3.Listener), after[i].(*listenerv3.Listener)
		a.FilterChainMatcher, b.FilterChainMatcher = nil, nil
		if a.GetName() != name || marshalMessages(t, a) != marshalMessages(t, b) {
			t.Errorf("listener %s changed, or is not named %s", a.GetName(), name)
		}
	}
}

// A Service's resources do not depend on the order of its lists. Its cluster depends on the endpoints only if it
// carries HTTP, and then only on whether one of them is plaintext.
func TestKubeClusterIsStable(t *testing.T) {
	t.Parallel()
	build := func(p resource.KubePort) string {
		c, err := resource.KubeCluster(p)
		if err != nil {
			t.Fatal(err)
		}
		return marshalMessages(t, c)
	}
	for _, class := range []port.Class{port.ClassHTTP, port.ClassTCP} {
		mixed := resourcetest.KubePorts()[0]
		mixed.Class = class
		reversed, meshed, empty := mixed, mixed, mixed
		reversed.Identities, reversed.Endpoints = copyReversed(mixed.Identities), copyReversed(mixed.Endpoints)
		meshed.Endpoints = slices.DeleteFunc(slices.Clone(mixed.Endpoints), func(e resource.KubeEndpoint) bool { return e.Plaintext })
		empty.Endpoints = nil
		if build(mixed) != build(reversed) || marshalMessages(t, resource.KubeEndpoints(mixed, mixed.ChooseDialing())) != marshalMessages(t, resource.KubeEndpoints(reversed, reversed.ChooseDialing())) {
			t.Errorf("class %d: the order matters", class)
		}
		if build(meshed) != build(empty) || (build(mixed) != build(meshed)) != (class == port.ClassHTTP) {
			t.Errorf("class %d: the cluster has the wrong dependence on its endpoints", class)
		}
	}
}

// The statistics of the shared clusters are not mistaken for those of one pod's application.
func TestSharedClusterNames(t *testing.T) {
	t.Parallel()
	for _, c := range resource.SharedServiceClusters(trustDomain, model.PortMode15009) {
		if _, _, ok := stats.ParseAppCluster(c.GetAltStatName()); ok || resource.IsKubeCluster(c.GetName()) || !strings.Contains(c.GetName(), "|") {
			t.Errorf("%s can be mistaken for another kind of cluster", c.GetName())
		}
	}
}

// FuzzParseKubeCluster checks that each cluster has exactly one name.
func FuzzParseKubeCluster(f *testing.F) {
	valid := map[string]bool{
		"service|http|10.96.0.1:80": true, "service|tcp|[fd96::1]:5432": true,
		"service|udp|10.96.0.1:53": false, "service|tcp|10.96.0.1:080": false, "service|tcp|[FD96::1]:1": false, "service|tcp|[fe80::1%a]:1": false,
		"service|tcp|[::ffff:10.96.0.1]:1": false, "service|tcp|x|10.96.0.1:1": false, "service|": false, "10.96.0.1:80": false,
	}
	for name := range valid {
		f.Add(name)
	}
	f.Fuzz(func(t *testing.T, name string) {
		class, at, ok := resource.ParseKubeCluster(name)
		if want, known := valid[name]; known && ok != want || ok && (resource.KubeClusterName(class, at) != name || !resource.IsKubeCluster(name)) {
			t.Errorf("%q: got %d, %s, %t", name, class, at, ok)
		}
	})
}

// ParseKubeBackend accepts exactly the names that ClusterName returns.
func FuzzParseKubeBackend(f *testing.F) {
	valid := map[string]bool{
		"service|backend|shop/pay:80|IPv4": true, "service|backend|shop/pay:65535|IPv6": true,
		"service|backend|shop/pay:080|IPv4": false, "service|backend|shop/pay:80|ipv4": false, "service|backend|pay:80|IPv4": false, "shop/pay:80|IPv4": false,
	}
	for name := range valid {
		f.Add(name)
	}
	f.Fuzz(func(t *testing.T, name string) {
		b, ok := resource.ParseKubeBackend(name)
		if want, known := valid[name]; known && ok != want || ok && (b.ClusterName() != name || !resource.IsKubeCluster(name)) {
			t.Errorf("%q: got %+v, %t", name, b, ok)
		}
	})
}

// The module closes idle connections while a dialed pod's endpoint is degraded, so Envoy must not delay the news that it listens again.
func TestPodClusterMergesNoUpdates(t *testing.T) {
	t.Parallel()
	p := resourcetest.KubePorts()[0]
	p.Endpoints = p.Endpoints[:1]
	p.IsPod, p.At = true, p.Endpoints[0].Target
	c, err := resource.KubeCluster(p)
	if err != nil {
		t.Fatal(err)
	}
	if window := c.GetCommonLbConfig().GetUpdateMergeWindow(); window == nil || window.AsDuration() != 0 {
		t.Errorf("update_merge_window is %v, want an explicit 0", window)
	}
}
