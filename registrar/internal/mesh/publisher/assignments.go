package publisher

import (
	"cmp"
	"net/netip"

	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/cache"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/resource"
	"github.com/portolan-mesh/portolan/registrar/internal/mesh/projection"
	"github.com/portolan-mesh/portolan/registrar/internal/mesh/publisher/batch"
	"github.com/portolan-mesh/portolan/registrar/internal/mesh/publisher/slowstart"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// assignments builds load assignments that prefer the endpoints near this node. Guarded by Publisher.mu.
type assignments struct {
	// self is this node's locality.
	self      model.Locality
	slowStart *slowstart.Schedule
	// lacks says which IP families one of the node's callers cannot dial.
	lacks families
}

type families struct{ ipv4, ipv6 bool }

// set adds the cluster's load assignment to the batch.
func (a *assignments) set(b *batch.Batch, c projection.Cluster) {
	la := resource.LoadAssignment{Name: c.EDSName, Self: a.self, Frames: c.OffersFrames(), Endpoints: make([]resource.Endpoint, 0, len(c.Endpoints))}
	starts := make([]model.SlowStart, 0, len(c.Endpoints))
	for _, ep := range c.Endpoints {
		if ep.Health == model.Draining {
			continue // Envoy completes the open calls of a removed endpoint
		}
		starts = append(starts, ep.SlowStart)
		first, fallback := a.findDialAddresses(ep)
		la.Endpoints = append(la.Endpoints, resource.Endpoint{Addr: first, Fallback: fallback, Weight: ep.Weight, Locality: ep.Locality})
	}
	for i, factor := range a.slowStart.Weigh(c.EDSName, starts) {
		la.Endpoints[i].Weight *= factor
	}
	b.Put(cache.Endpoints, c.EDSName, resource.Endpoints(la))
}

// findDialAddresses returns a fallback only if a caller needs a second address, because it doubles the handshakes that are slow.
// The other address then comes first, because Envoy ignores a fallback that is added to a host that it knows.
func (a *assignments) findDialAddresses(ep projection.ClusterEndpoint) (first, fallback netip.AddrPort) {
	primary := netip.AddrPortFrom(ep.Addr.Unmap(), cmp.Or(ep.Port, resource.InboundPort))
	if ep.Other.IsValid() && (primary.Addr().Is4() && a.lacks.ipv4 || primary.Addr().Is6() && a.lacks.ipv6) {
		return netip.AddrPortFrom(ep.Other.Addr(), cmp.Or(ep.Other.Port(), resource.InboundPort)), primary
	}
	return primary, netip.AddrPort{}
}
