package resourcetest

import (
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/resource"
)

// Shape is one golden file: a group of resources.
type Shape struct {
	Name      string
	Resources []proto.Message
}

// BuildShapes returns every kind of resource that package resource builds.
func BuildShapes(tb testing.TB) []Shape {
	tb.Helper()
	v4only := NewPod(tb, "c1-eth0", "payments", "payments", "8080")
	v4only.IPv6, v4only.Addresses = false, v4only.Addresses[:1]
	proxy := NewPod(tb, "c1-eth0", "front", "front", "")
	proxy.ByDestination = true
	spaced := NewPod(tb, "c1-eth0", "payments", "payments", "8080")
	spaced.Service.Namespace, spaced.Identity.Namespace, spaced.OwnNames = "shop", "shop", []string{"payments.shop." + Domain}
	onLoopback := NewPod(tb, "c1-eth0", "payments", "payments", "8080 9090")
	onLoopback.Loopback = []uint16{9090}
	exported := NewPod(tb, "c1-eth0", "payments", "payments", "8080 9090=h2 5432=tcp")
	exported.Exports = []resource.Export{ // 9090 is not healthy
		{Port: 8080, Peer: "mesh-b", TrustDomain: PeerDomain, Healthy: true},
		{Port: 9090, Peer: "mesh-b", TrustDomain: PeerDomain},
		{Port: 5432, Peer: "mesh-b", TrustDomain: PeerDomain},
		{Port: 5432, Peer: "mesh-c", TrustDomain: "td.mesh-c"},
	}
	singleExported := NewPod(tb, "c1-eth0", "payments", "payments", "8080")
	singleExported.Exports = exported.Exports[:1]
	svid := resource.SVID(v4only.Identity, []byte("chain"), []byte("key"))
	var endpoints []proto.Message
	for _, a := range LoadAssignmentCases() {
		endpoints = append(endpoints, resource.Endpoints(a.LoadAssignment))
	}
	return []Shape{
		{"pod-single", BuildPod(tb, NewPod(tb, "c1-eth0", "payments", "payments", "8080"))},
		{"pod-single-h2", BuildPod(tb, NewPod(tb, "c1-eth0", "payments", "payments", "9090=h2"))},
		{"pod-single-ipv4", BuildPod(tb, v4only)},
		{"pod-single-namespaced", BuildPod(tb, spaced)},
		{"pod-multi", BuildPod(tb, NewPod(tb, "c1-eth0", "payments", "payments", "8080 9090=h2"))},
		{"pod-loopback", BuildPod(tb, onLoopback)[:2]},
		{"pod-tcp", BuildPod(tb, NewPod(tb, "c1-eth0", "db", "db", "5432=tcp"))},
		{"pod-mixed", BuildPod(tb, NewPod(tb, "c1-eth0", "payments", "payments", "8080 9090=h2 5432=tcp"))},
		{"pod-exported", BuildPod(tb, exported)[:5]},
		{"pod-single-exported", BuildPod(tb, singleExported)[:2]},
		{"ingress", BuildIngress(tb, "8080.payments.default.mesh-b."+Domain, "5432.payments.default.mesh-c."+Domain)},
		{"ingress-cleartext", BuildCleartextIngress(tb)},
		{"pod-proxy", BuildPod(tb, proxy)},
		{"pod-client", BuildPod(tb, NewPod(tb, "c1-eth0", "client", "client", ""))},
		{"pod-services", append(BuildSharedResources(), BuildServiceListeners(tb, NewUnnamedPod("c1-eth0", "payments", 8080))...)},
		{"access", buildAccessShape(tb, exported)},
		{"service-ports", buildKubePorts(tb, KubePorts()...)},
		{"pod-services-exported", append(BuildSharedResources(), buildExportedPod(tb))},
		{"service-ports-failover", buildFailedOverPorts(tb)},
		{"service-ports-cookie", buildCookiePort(tb)},
		{"pod-services-target", buildTargetPod(tb)},
		{"service-ports-target", buildTargetPorts(tb)},
		{"certificate", []proto.Message{resource.CertificateCluster(v4only.Identity, []byte("chain"))}},
		{"series-holder", []proto.Message{resource.SeriesHolder([]string{"shop"})}},
		{"hold", []proto.Message{resource.HoldCluster()}},
		{"secrets", []proto.Message{svid[0], svid[1], resource.Bundle(TrustDomain, []byte("roots"))}},
		{"clusters", buildClusters(tb)},
		{"imports", BuildImports(tb)},
		{"endpoints", endpoints},
		{"routes", []proto.Message{resource.Routes(RouteTable(false))}},
		{"routes-at-cap", []proto.Message{resource.Routes(RouteTable(true))}},
		{"routes-with-rules", buildRoutedServices()},
		{"routes-by-destination", []proto.Message{resource.DestinationRoutes(false, resource.SubsetLimits{})}},
	}
}

// buildAccessShape returns the filters of every kind of chain, for a rule with every kind of caller.
func buildAccessShape(tb testing.TB, p resource.Pod) []proto.Message {
	tb.Helper()
	p.ServicesName = "payments"
	const callers = "ns/shop/sa/checkout ns/ops/sa/* spiffe://" + PeerDomain + "/ns/shop/sa/checkout 10.9.0.0/16"
	return BuildAccessFilters(tb, p, "5432="+callers+"; 8080="+callers+"; 9090=mesh; *=none")
}

func buildClusters(tb testing.TB) []proto.Message {
	tb.Helper()
	var out []proto.Message
	for _, c := range ServiceClusters() {
		built, err := resource.Cluster(c)
		if err != nil {
			tb.Fatal(err)
		}
		out = append(out, built)
	}
	return append(out, resource.Tombstone("unknown."+Domain))
}
