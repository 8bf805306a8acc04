package publisher

import (
	"net/netip"
	"slices"
	"strings"
	"testing"

	routev3 "github.com/envoyproxy/go-control-plane/envoy/config/route/v3"
	resourcev3 "github.com/envoyproxy/go-control-plane/pkg/resource/v3"

	"github.com/portolan-mesh/portolan/api/port"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/resource"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/xdstest"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// ingressOf is the identity of a mesh's ingress.
func ingressOf(trustDomain string) model.Identity {
	return model.Identity{TrustDomain: trustDomain, Namespace: "portolan-system", Account: "portolan-ingress"}
}

// withoutTLS exports ports of payments to a cleartext peer. For HTTP ports, ingress is 0.
func withoutTLS(peer, callers string, ingress uint16, ports ...uint16) model.Export {
	return model.Export{Peer: peer, TrustDomain: peer + ".example", Service: payments, Ports: ports, Cleartext: &model.Cleartext{
		Callers: []netip.Prefix{netip.MustParsePrefix(callers)}, HTTP: 15480, TCP: ingress,
	}}
}

// formatPeerRoutes returns a peer's routes as "8080 for p8080.F p8080.F:8080"; F is the name of payments.
func formatPeerRoutes(t *testing.T, st *xdstest.State, peer string) string {
	t.Helper()
	table := new(routev3.RouteConfiguration)
	if r, ok := st.Resources[resource.CleartextRoutesName(peer)]; ok {
		must(t, r.Body.UnmarshalTo(table))
	}
	var out []string
	for _, v := range table.GetVirtualHosts() {
		cluster, found := strings.CutPrefix(v.GetRoutes()[0].GetRoute().GetCluster(), "export|http.")
		if found {
			number, _, _ := strings.Cut(cluster, ".")
			out = append(out, number+" for "+strings.ReplaceAll(strings.Join(v.GetDomains(), " "), "payments.default.aether.internal", "F"))
		}
	}
	return strings.Join(out, "; ")
}

// formatCallers returns the sources that a listener admits, by filter chain; empty if Envoy has none.
func formatCallers(t *testing.T, st *xdstest.State, name string) string {
	t.Helper()
	var out []string
	for _, c := range getListener(t, st, name).GetFilterChains() {
		label, _, _ := strings.Cut(c.GetName(), "|")
		for _, r := range c.GetFilterChainMatch().GetSourcePrefixRanges() {
			out = append(out, label+"="+r.GetAddressPrefix())
		}
	}
	return strings.Join(out, " ")
}

// Cleartext peers reach the ports exported to them: each peer's HTTP ports by hostname, and a tcp port on a
// dedicated ingress port. Pods get no filter chain for these exports. A port with the wrong protocol is not served,
// and withdrawn ports are removed from the routes immediately.
func TestCleartextFollowsExports(t *testing.T) {
	t.Parallel()
	f := startFixture(t)
	ads, odcds := f.connectEnvoy(t, nil)
	must(t, ads.Subscribe(resourcev3.RouteType, resource.CleartextRoutesName("mesh-b"), resource.CleartextRoutesName("mesh-c")))
	f.SetPeers([]model.Peer{meshB, {Name: "mesh-c", TrustDomain: "mesh-c.example", Roots: []byte("c")}})
	exports := []model.Export{
		withoutTLS("mesh-b", "198.51.100.0/24", 0), withoutTLS("mesh-b", "198.51.100.0/24", 15432, 5432),
		withoutTLS("mesh-c", "192.0.2.1/32", 0, 9090), withoutTLS("mesh-c", "192.0.2.1/32", 15432, 5432),
	}
	f.SetExports(exports)
	f.upsertPod("a", "10.1.0.2", 8080, "8080 9090=h2 5432=tcp 6379=tcp")
	pod := clientPod("c1")
	pod.Service, pod.Default, pod.Ports = payments, 8080, []port.Port{{Number: 8080, Protocol: port.HTTP}}
	f.AddPod(pod)
	inbound := resource.InboundListener(pod.Key.String())
	waitFor(t, ads, resourcev3.ListenerType, "the pod's listener", hasResource(inbound))
	waitForCallers := func(name, want string) {
		t.Helper()
		waitFor(t, ads, resourcev3.ListenerType, name+": "+want, func(st *xdstest.State) bool { return formatCallers(t, st, name) == want })
	}
	waitForHosts := func(peer, want string) {
		t.Helper()
		waitFor(t, ads, resourcev3.RouteType, peer+": "+want, func(st *xdstest.State) bool { return formatPeerRoutes(t, st, peer) == want })
	}
	waitForCallers("ingress|15480", "mesh-b=198.51.100.0 mesh-c=192.0.2.1")
	waitForCallers("ingress|15432", "tcp=192.0.2.1 tcp=198.51.100.0")
	waitForHosts("mesh-b", "8080 for p8080.F p8080.F:15480 p8080.F:8080 F F:15480 F:8080; 9090 for p9090.F p9090.F:15480 p9090.F:9090 F:9090")
	waitForHosts("mesh-c", "9090 for p9090.F p9090.F:15480 p9090.F:9090 F:9090")
	listeners := ads.State(resourcev3.ListenerType)
	if hasResource(resource.IngressName)(listeners) || len(exportChains(t, listeners, inbound)) > 0 {
		t.Error("there is an ingress, or a chain in the pod, for calls with TLS")
	}
	clusters := []string{"export|http.8080.payments.default", "export|5432.payments.default"}
	must(t, odcds.Subscribe(resourcev3.ClusterType, clusters...))
	must(t, ads.Subscribe(resourcev3.EndpointType, clusters...))
	for _, name := range clusters {
		waitFor(t, odcds, resourcev3.ClusterType, name, hasResource(name))
		waitFor(t, ads, resourcev3.EndpointType, name, func(st *xdstest.State) bool { return slices.Equal(endpointHosts(st, name), []string{"10.1.0.2"}) })
	}

	f.upsertPod("a", "10.1.0.2", 8080, "8080 9090=h2 5432") // it is HTTP now
	waitForCallers("ingress|15432", "")
	waitFor(t, odcds, resourcev3.ClusterType, "the former protocol", isRefused(t, clusters[1]))
	f.SetExports(exports[2:3])
	waitForHosts("mesh-b", "")
	waitForCallers("ingress|15480", "mesh-c=192.0.2.1")
	f.SetExports(nil)
	waitForHosts("mesh-c", "")
	waitForCallers("ingress|15480", "")
}
