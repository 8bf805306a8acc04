package resourcetest

import (
	"net/netip"

	routev3 "github.com/envoyproxy/go-control-plane/envoy/config/route/v3"

	"github.com/portolan-mesh/portolan/api/port"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/resource"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// ServiceClusters returns clusters for each protocol, by hostname and by address.
func ServiceClusters() []resource.ServiceCluster {
	payments := model.Identity{TrustDomain: TrustDomain, Namespace: "default", Account: "payments"}
	canary := payments
	canary.Account = "payments-canary"
	key := model.ServiceKey{Namespace: "default", Name: "payments"}
	out := []resource.ServiceCluster{
		{Name: "payments." + Domain, SNI: FormatPort(8080), Protocol: port.HTTP, Identities: []string{payments.SPIFFE()}, TrustDomain: TrustDomain},
		{Name: "payments." + Domain + ":9090", SNI: FormatPort(9090), Protocol: port.H2, Identities: []string{canary.SPIFFE(), payments.SPIFFE()}, TrustDomain: TrustDomain},
		{
			Name: "198.18.0.10:5432", SNI: key.ServerName(port.Port{Number: 5432, Protocol: port.TCP}), Protocol: port.TCP,
			Identities: []string{payments.SPIFFE()}, TrustDomain: TrustDomain, StatName: "payments.default:5432",
		},
		{
			Name: "http://198.18.0.10:8080", SNI: key.ServerName(port.Port{Number: 8080, Protocol: port.HTTP}), Protocol: port.HTTP,
			Identities: []string{payments.SPIFFE()}, TrustDomain: TrustDomain, StatName: "payments.default:8080",
		},
	}
	for i, number := range []uint16{8080, 9090, 5432, 8080} {
		out[i].Service, out[i].Port, out[i].Frames = key, number, true
	}
	return out
}

// RouteTable returns a route table for two services.
func RouteTable(atCap bool) resource.RouteTable {
	var hosts []*routev3.VirtualHost
	for _, v := range []resource.VirtualHost{
		{Name: "payments", Domains: []string{"payments." + Domain, "payments." + Domain + ":8080"}, Cluster: "payments." + Domain},
		{Name: "payments:9090", Domains: []string{"payments." + Domain + ":9090", "payments.default." + Domain + ":9090"}, Cluster: "payments." + Domain + ":9090"},
		{Name: "payments:*", Domains: []string{"payments." + Domain + ":*", "payments.default." + Domain + ":*"}},
		{Name: "db:*", Domains: []string{"db." + Domain, "db." + Domain + ":*"}},
	} {
		hosts = append(hosts, resource.NewVirtualHost(v))
	}
	return resource.RouteTable{VirtualHosts: hosts, Domain: Domain, AtCap: atCap, Subsets: resource.SubsetLimits{AtCap: atCap}, DestinationsAtCap: atCap}
}

// LoadAssignmentCase is a case of the load assignment builder.
type LoadAssignmentCase struct {
	Case string
	resource.LoadAssignment
	Want string // "priority region/zone: address[*weight][ draining]..." per group
}

// LoadAssignmentCases returns inputs of the load assignment builder and their expected results.
func LoadAssignmentCases() []LoadAssignmentCase {
	at := func(ip string, l model.Locality) resource.Endpoint {
		return resource.Endpoint{Addr: netip.AddrPortFrom(netip.MustParseAddr(ip), resource.InboundPort), Weight: 1, Locality: l}
	}
	var (
		none  model.Locality
		self  = model.Locality{Region: "r1", Zone: "a"}
		near  = model.Locality{Region: "r1", Zone: "b"}
		away  = model.Locality{Region: "r2", Zone: "a"}
		heavy = at("10.0.0.9", none)
	)
	heavy.Weight = 7
	reused, mapped := at("10.0.0.1", self), at("10.0.0.1", self)
	reused.Weight = 9
	mapped.Addr = netip.MustParseAddrPort("[::ffff:10.0.0.1]:15008")
	name := "payments." + Domain
	return []LoadAssignmentCase{
		{"no endpoint", resource.LoadAssignment{Name: name}, ""},
		{"no locality", resource.LoadAssignment{Name: name, Endpoints: []resource.Endpoint{heavy, at("10.0.0.10", none), at("fd00::1", none)}}, "0: 10.0.0.9*7, 10.0.0.10, [fd00::1]"},
		{"all near", resource.LoadAssignment{Name: name, Self: self, Endpoints: []resource.Endpoint{at("10.0.0.2", self), at("10.0.0.1", self)}}, "0 r1/a: 10.0.0.1, 10.0.0.2"},
		{
			"three distances",
			resource.LoadAssignment{Name: name, Self: self, Endpoints: []resource.Endpoint{at("10.0.0.1", away), at("10.0.0.2", near), at("10.0.0.3", self), at("10.0.0.4", none)}},
			"0 r1/a: 10.0.0.3; 1 r1/b: 10.0.0.2; 2: 10.0.0.4; 2 r2/a: 10.0.0.1",
		},
		{"no gap", resource.LoadAssignment{Name: name, Self: self, Endpoints: []resource.Endpoint{at("10.0.0.1", away), at("10.0.0.3", self)}}, "0 r1/a: 10.0.0.3; 1 r2/a: 10.0.0.1"},
		{"only far", resource.LoadAssignment{Name: name, Self: self, Endpoints: []resource.Endpoint{at("10.0.0.1", away)}}, "0 r2/a: 10.0.0.1"},
		{"node without locality", resource.LoadAssignment{Name: name, Endpoints: []resource.Endpoint{at("10.0.0.1", away), at("10.0.0.3", self)}}, "0 r1/a: 10.0.0.3; 0 r2/a: 10.0.0.1"},
		{"same region, no zones", resource.LoadAssignment{Name: name, Self: model.Locality{Region: "r1"}, Endpoints: []resource.Endpoint{at("10.0.0.1", model.Locality{Region: "r1"}), at("10.0.0.2", away)}}, "0 r1/: 10.0.0.1; 1 r2/a: 10.0.0.2"},
		{"reused address", resource.LoadAssignment{Name: name, Self: self, Endpoints: []resource.Endpoint{reused, mapped, at("10.0.0.2", self)}}, "0 r1/a: 10.0.0.1*9, 10.0.0.2"},
		{"weight 0", resource.LoadAssignment{Name: name, Endpoints: []resource.Endpoint{{Addr: netip.MustParseAddrPort("10.0.0.1:15008")}}}, "0: 10.0.0.1"},
	}
}
