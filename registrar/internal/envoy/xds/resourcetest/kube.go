package resourcetest

import (
	"net/netip"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/portolan-mesh/portolan/api/annotation"
	"github.com/portolan-mesh/portolan/api/port"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/resource"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// NewUnnamedPod returns a pod that uses the mesh only for Kubernetes Services. Its name in metrics is its account.
func NewUnnamedPod(id, account string, listedHTTP ...uint16) resource.Pod {
	return resource.Pod{
		ID: id, Netns: "/run/portolan/netns/" + id, UID: "UID-" + id, ServicesName: account, ListedHTTP: listedHTTP,
		Identity:  model.Identity{TrustDomain: TrustDomain, Namespace: "default", Account: account},
		Addresses: []netip.Addr{netip.MustParseAddr("10.1.0.2"), netip.MustParseAddr("fd00::2")},
		IPv6:      true,
	}
}

// BuildServiceListeners builds the pod's listeners for Kubernetes Services.
func BuildServiceListeners(tb testing.TB, p resource.Pod) []proto.Message {
	tb.Helper()
	listeners, err := resource.ServiceListeners(p)
	if err != nil {
		tb.Fatal(err)
	}
	var out []proto.Message
	for _, l := range listeners {
		out = append(out, l)
	}
	return out
}

// BuildSharedResources builds the clusters and the route table that those listeners refer to.
func BuildSharedResources() []proto.Message {
	out := []proto.Message{resource.ServiceRoutes()}
	for _, c := range resource.SharedServiceClusters(TrustDomain, model.PortMode15009) {
		out = append(out, c)
	}
	return out
}

// KubePorts returns an HTTP port with every kind of endpoint, and a raw TCP port without any.
func KubePorts() []resource.KubePort {
	service := model.ServiceKey{Namespace: "default", Name: "payments"}
	return []resource.KubePort{{
		Class: port.ClassHTTP, At: netip.MustParseAddrPort("10.96.0.10:80"), Service: service, Protocol: port.H2, TrustDomain: TrustDomain,
		Identities: []string{"spiffe://" + TrustDomain + "/ns/default/sa/payments", "spiffe://" + TrustDomain + "/ns/default/sa/canary"},
		Endpoints: []resource.KubeEndpoint{
			{Target: netip.MustParseAddrPort("10.1.0.2:8080"), PodUID: "0B5E-1"},
			{Target: netip.MustParseAddrPort("10.1.0.2:8081"), PodUID: "0B5E-1"},
			{Target: netip.MustParseAddrPort("[::ffff:10.1.0.3]:8081"), PodUID: "not.a.label"},
			{Target: netip.MustParseAddrPort("10.1.0.4:8080"), Plaintext: true},
		},
	}, {
		Class: port.ClassTCP, At: netip.MustParseAddrPort("[fd96::10]:5432"), Service: service, Protocol: port.TCP, TrustDomain: TrustDomain,
	}}
}

func buildKubePorts(tb testing.TB, ports ...resource.KubePort) []proto.Message {
	tb.Helper()
	var out []proto.Message
	for _, p := range ports {
		c, err := resource.KubeCluster(p)
		if err != nil {
			tb.Fatal(err)
		}
		out = append(out, c, resource.KubeEndpoints(p, p.ChooseDialing()))
	}
	return out
}

// buildCookiePort returns an HTTP port that sets a cookie, and its route table.
func buildCookiePort(tb testing.TB) []proto.Message {
	tb.Helper()
	p := KubePorts()[0]
	byPort, _ := annotation.ParseBalancing(map[string]string{annotation.KeyLoadBalancing: "cookie:route:8h"})
	p.Balancing = byPort.Find(p.At.Port())
	return append(buildKubePorts(tb, p), resource.ServiceRoutes(resource.NewCookieHost([]netip.AddrPort{p.At})))
}

// buildFailedOverPorts returns KubePorts after they have failed over to another mesh.
func buildFailedOverPorts(tb testing.TB) []proto.Message {
	tb.Helper()
	ports := KubePorts()
	for i := range ports {
		ports[i].Peer = &resource.KubePeer{
			Name: "mesh-b", TrustDomain: PeerDomain, Identities: []string{"spiffe://" + PeerDomain + "/ns/default/sa/payments"}, SNI: "sni.example",
			Ingress: []netip.AddrPort{netip.MustParseAddrPort("203.0.113.10:15443")},
		}
	}
	return buildKubePorts(tb, ports...)
}

// NewKubeExport returns the healthy export of a port of the Service default/payments to mesh-b.
func NewKubeExport(number, target uint16, protocol port.Protocol) resource.Export {
	return resource.Export{
		Port: target, Peer: "mesh-b", TrustDomain: PeerDomain, Healthy: true,
		Kube: resource.KubeExport{Service: model.ServiceKey{Namespace: "default", Name: "payments", Kube: true}, Port: number, Protocol: protocol},
	}
}

// buildExportedPod returns the listener that a pod without a mesh hostname gets when its Service is exported. The HTTP port
// 81 is not healthy, and port 82 has the same target as port 80.
func buildExportedPod(tb testing.TB) proto.Message {
	tb.Helper()
	pod, unhealthy := NewUnnamedPod("c1-eth0", "payments", 8080), NewKubeExport(81, 8081, port.HTTP)
	pod.Service, pod.Domain, pod.VIPRanges = model.ServiceKey{Namespace: "default", Name: "payments"}, Domain, VIPRanges()
	unhealthy.Healthy = false
	pod.Exports = []resource.Export{NewKubeExport(82, 8080, port.HTTP), unhealthy, NewKubeExport(80, 8080, port.HTTP), NewKubeExport(5432, 5432, port.TCP)}
	l, err := resource.Inbound(pod)
	if err != nil {
		tb.Fatal(err)
	}
	return l
}

// buildTargetPod returns what differs for a new pod if services.port is target: its inbound listener, the cluster for pod
// IPs, and the relays.
func buildTargetPod(tb testing.TB) []proto.Message {
	tb.Helper()
	pod := NewUnnamedPod("c1-eth0", "payments", 8080)
	pod.Marked, pod.OnlyMarked = true, true
	var out []proto.Message
	clusters, listeners := resource.Relays()
	for _, c := range append(clusters, resource.SharedServiceClusters(TrustDomain, model.PortModeTarget)...) {
		out = append(out, c)
	}
	for _, l := range listeners {
		out = append(out, l)
	}
	return append(out, BuildServiceListeners(tb, pod)[3:]...)
}

// buildTargetPorts returns a Service port with that value, with and without a plaintext endpoint.
func buildTargetPorts(tb testing.TB) []proto.Message {
	tb.Helper()
	mixed := KubePorts()[0]
	mixed.Mode = model.PortModeTarget
	meshed := mixed
	meshed.Class, meshed.Endpoints = port.ClassTCP, mixed.Endpoints[:2]
	return buildKubePorts(tb, mixed, meshed)
}
