package resource

import (
	"cmp"
	"net/netip"
	"slices"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	endpointv3 "github.com/envoyproxy/go-control-plane/envoy/config/endpoint/v3"

	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// LoadAssignment holds the endpoints of one service port, and the locality of the node that receives them.
type LoadAssignment struct {
	// Name is the cluster's name.
	Name string
	// Endpoints in any order; empty if no pod serves the port.
	Endpoints []Endpoint
	// Self is the locality of the node whose Envoy gets the load assignment.
	Self model.Locality
	// Frames is as in the ServiceCluster.
	Frames bool
}

// Endpoint is one pod that serves the port.
type Endpoint struct {
	// Addr is the address of its inbound listener: the pod's address and InboundPort.
	Addr netip.AddrPort
	// Fallback is optional, and has the other IP family. Envoy dials it if Addr fails or is slow.
	Fallback netip.AddrPort
	// Weight is relative to the other endpoints; 0 counts as 1.
	Weight uint32
	// Locality is the pod's locality.
	Locality model.Locality
}

// Endpoints builds the load assignment: a group per locality, with priorities by distance (same zone, same
// region, elsewhere) and without a gap. Endpoints without a locality are one group.
//
// Each address occurs once. Two pods share an address if a new pod got it before the old pod's record was
// removed.
func Endpoints(a LoadAssignment) *endpointv3.ClusterLoadAssignment {
	out := &endpointv3.ClusterLoadAssignment{ClusterName: a.Name}
	sorted := uniqueEndpoints(a.Endpoints)
	slices.SortStableFunc(sorted, func(x, y Endpoint) int {
		return cmp.Or(
			cmp.Compare(rankLocality(a.Self, x.Locality), rankLocality(a.Self, y.Locality)),
			cmp.Compare(x.Locality.Region, y.Locality.Region),
			cmp.Compare(x.Locality.Zone, y.Locality.Zone),
		)
	})
	var (
		group    *endpointv3.LocalityLbEndpoints
		previous Endpoint
		priority uint32
	)
	for i, e := range sorted {
		if i == 0 || e.Locality != previous.Locality {
			if i > 0 && rankLocality(a.Self, e.Locality) != rankLocality(a.Self, previous.Locality) {
				priority++
			}
			group = &endpointv3.LocalityLbEndpoints{Locality: convertLocality(e.Locality), Priority: priority}
			out.Endpoints = append(out.Endpoints, group)
		}
		host := lbEndpoint(e)
		if e.Fallback.IsValid() {
			address := wrapAddress(socketAddress(e.Fallback.Addr().String(), uint32(e.Fallback.Port())))
			host.GetEndpoint().AdditionalAddresses = []*endpointv3.Endpoint_AdditionalAddress{{Address: address}}
		}
		if a.Frames {
			host.GetEndpoint().Hostname = framesHostname
		}
		group.LbEndpoints = append(group.LbEndpoints, host)
		previous = e
	}
	return out
}

// uniqueEndpoints returns a copy, sorted by address and without duplicate addresses.
func uniqueEndpoints(in []Endpoint) []Endpoint {
	out := slices.Clone(in)
	for i := range out {
		out[i].Addr = unmap(out[i].Addr)
		out[i].Weight = max(out[i].Weight, 1)
	}
	slices.SortFunc(out, func(x, y Endpoint) int {
		return cmp.Or(
			x.Addr.Compare(y.Addr),
			cmp.Compare(y.Weight, x.Weight),
			cmp.Compare(x.Locality.Region, y.Locality.Region),
			cmp.Compare(x.Locality.Zone, y.Locality.Zone),
			x.Fallback.Compare(y.Fallback),
		)
	})
	return slices.CompactFunc(out, func(x, y Endpoint) bool { return x.Addr == y.Addr })
}

// rankLocality returns 0 for the same zone, 1 for the same region, 2 for elsewhere. An unknown locality counts
// as elsewhere. For a node without a locality all distances are 0.
func rankLocality(self, other model.Locality) int {
	switch {
	case self == model.Locality{}:
		return 0
	case self.Zone != "" && self == other:
		return 0
	case self.Region != "" && self.Region == other.Region:
		return 1
	}
	return 2
}

func lbEndpoint(e Endpoint) *endpointv3.LbEndpoint {
	return &endpointv3.LbEndpoint{
		HostIdentifier: &endpointv3.LbEndpoint_Endpoint{Endpoint: &endpointv3.Endpoint{
			Address: wrapAddress(socketAddress(e.Addr.Addr().String(), uint32(e.Addr.Port()))),
		}},
		HealthStatus:        corev3.HealthStatus_HEALTHY,
		LoadBalancingWeight: wrapUint32(e.Weight),
	}
}

func convertLocality(l model.Locality) *corev3.Locality {
	if l == (model.Locality{}) {
		return nil
	}
	return &corev3.Locality{Region: l.Region, Zone: l.Zone}
}

// compareBool orders false before true.
func compareBool(a, b bool) int {
	switch {
	case a == b:
		return 0
	case b:
		return -1
	}
	return 1
}
