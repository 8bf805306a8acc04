package resourcetest

import (
	"net/netip"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/portolan-mesh/portolan/api/port"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/resource"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// ExportedName returns the SNI of a port of payments that is exported to a peer.
func ExportedName(number, peer string) string {
	return number + ".payments.default." + peer + "." + Domain
}

// BuildIngress returns the listener for exported ports with these SNI values, and their clusters.
func BuildIngress(tb testing.TB, serverNames ...string) []proto.Message {
	tb.Helper()
	l, err := resource.Ingress(resource.IngressParams{
		Addresses: []netip.AddrPort{
			netip.AddrPortFrom(netip.IPv4Unspecified(), resource.IngressPort), netip.AddrPortFrom(netip.IPv6Unspecified(), resource.IngressPort),
		},
		ServerNames: serverNames,
	})
	if err != nil {
		tb.Fatal(err)
	}
	out := []proto.Message{l}
	for _, name := range serverNames {
		c, err := resource.ExportCluster(name)
		if err != nil {
			tb.Fatal(err)
		}
		out = append(out, c)
	}
	return out
}

// CleartextIngress returns the parameters of an ingress for two peers that call without TLS.
func CleartextIngress(number uint16) resource.CleartextIngress {
	return resource.CleartextIngress{
		Addresses: []netip.AddrPort{netip.AddrPortFrom(netip.IPv4Unspecified(), number), netip.AddrPortFrom(netip.IPv6Unspecified(), number)},
		Identity:  model.Identity{TrustDomain: TrustDomain, Namespace: "portolan-system", Account: "portolan-ingress"},
		Callers: []resource.Callers{
			{Peer: "mesh-c", Prefixes: []netip.Prefix{netip.MustParsePrefix("192.0.2.1/32")}},
			{Peer: "mesh-b", Prefixes: []netip.Prefix{netip.MustParsePrefix("2001:db8::/32"), netip.MustParsePrefix("198.51.100.0/24")}},
		},
	}
}

// BuildCleartextIngress returns the resources for an HTTP port and a tcp port that are exported without TLS.
func BuildCleartextIngress(tb testing.TB) []proto.Message {
	tb.Helper()
	var out []proto.Message
	add := func(m proto.Message, err error) {
		tb.Helper()
		if err != nil {
			tb.Fatal(err)
		}
		out = append(out, m)
	}
	key := model.ServiceKey{Namespace: "default", Name: "payments"}
	for _, pt := range ParsePorts(tb, "8080 5432=tcp") {
		name := key.ServerName(pt)
		add(resource.CleartextCluster(resource.ServiceCluster{
			Name: name, SNI: name, Protocol: pt.Protocol, TrustDomain: TrustDomain, Identities: []string{"spiffe://" + TrustDomain + "/ns/default/sa/payments"},
			Service: key, Port: pt.Number, Frames: true,
		}))
	}
	add(resource.CleartextHTTP(CleartextIngress(15480)))
	add(resource.CleartextTCP(CleartextIngress(15432), resource.ExportName(key.ServerName(port.Port{Number: 5432, Protocol: port.TCP}))))
	return append(out, resource.CleartextRoutes("mesh-b", []resource.VirtualHost{
		{Name: "p8080", Domains: []string{"p8080.payments.default." + Domain, "payments.default." + Domain}, Cluster: resource.ExportName("http.8080.payments.default")},
	}))
}

// ImportedCluster returns an imported service as the publisher passes it to the builders.
func ImportedCluster() resource.ServiceCluster {
	return resource.ServiceCluster{
		Name: "payments.shop.mesh-a.example", SNI: "8080.payments.shop.mesh-b.mesh-a.example", Protocol: port.HTTP,
		Identities: []string{"spiffe://" + OwnerDomain + "/ns/shop/sa/payments"}, TrustDomain: OwnerDomain, Imported: true,
		Service: model.ServiceKey{Name: "payments.shop.mesh-a.example", Peer: "mesh-a"}, Port: 8080, Frames: true,
	}
}

// BuildImports returns the resources of a service of another mesh: one port of each kind,
// one that another product's ingress serves, and one without TLS.
func BuildImports(tb testing.TB) []proto.Message {
	tb.Helper()
	tcp, foreign, cleartext := ImportedCluster(), ImportedCluster(), ImportedCluster()
	tcp.Name, tcp.SNI, tcp.Protocol = "198.18.0.20:5432", "5432.payments.shop.mesh-b.mesh-a.example", port.TCP
	tcp.StatName = "payments.shop.mesh-a.example:5432"
	foreign.Name, foreign.SNI, foreign.Protocol = "ratings.mesh-a.example", "Ratings_1", port.H2
	foreign.Identities = append(foreign.Identities, "ingress.mesh-a.example")
	cleartext.Name, cleartext.SNI, cleartext.Identities = "docs.mesh-a.example", "", nil
	foreign.Frames, cleartext.Frames = false, false
	out := []proto.Message{resource.Bundle(OwnerDomain, []byte("roots"))}
	for _, c := range []resource.ServiceCluster{ImportedCluster(), tcp, foreign, cleartext} {
		built, err := resource.Cluster(c)
		if err != nil {
			tb.Fatal(err)
		}
		out = append(out, built)
	}
	return append(out, resource.Endpoints(resource.LoadAssignment{Name: ImportedCluster().Name, Frames: true, Endpoints: []resource.Endpoint{
		{Addr: netip.MustParseAddrPort("203.0.113.10:15443")}, {Addr: netip.MustParseAddrPort("[2001:db8::10]:443")},
	}}))
}
