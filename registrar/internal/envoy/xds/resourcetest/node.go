package resourcetest

import (
	"net/netip"

	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/resource"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// The domains of the fixtures.
const (
	// Domain is the mesh domain.
	Domain = "aether.internal"
	// TrustDomain differs from the mesh domain, so that a test fails if the two are confused.
	TrustDomain = "td.test"
	// PeerDomain is the trust domain of a mesh that services are exported to.
	PeerDomain = "td.mesh-b"
	// OwnerDomain is the trust domain of the mesh that services are imported from.
	OwnerDomain = "td.mesh-a"
)

// VIPRanges returns the IPv4 and IPv6 ranges of service addresses.
func VIPRanges() []netip.Prefix {
	return []netip.Prefix{netip.MustParsePrefix("198.18.0.0/15"), netip.MustParsePrefix("fd70:6f72:746f::/64")}
}

// BootstrapParams returns valid bootstrap parameters.
func BootstrapParams() resource.BootstrapParams {
	return resource.BootstrapParams{
		NodeID: "node-1", Cluster: Domain, Release: "v1.2.3", Locality: model.Locality{Region: "r1", Zone: "a"},
		XDSSocket: "/run/portolan/xds/xds.sock", AdminSocket: "/run/portolan/envoy/admin.sock", MaxHeap: 1 << 30,
	}
}
