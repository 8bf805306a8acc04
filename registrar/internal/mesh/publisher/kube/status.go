package kube

import (
	"net/netip"
	"slices"

	"github.com/portolan-mesh/portolan/api/port"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/resource"
	"github.com/portolan-mesh/portolan/registrar/internal/mesh/publisher/routetable"
	"github.com/portolan-mesh/portolan/registrar/internal/mesh/services"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// TargetPorts returns the sorted TCP target ports of the EndpointSlices that list one of the addresses.
func (p *Publisher) TargetPorts(addrs []netip.Addr) []uint16 {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.engine.TargetPorts(addrs)
}

// ListForwards is as in services.Engine.
func (p *Publisher) ListForwards(addrs []netip.Addr) []model.Forward {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.engine.ListForwards(addrs)
}

// Services describes all Kubernetes Services, in key order. There are none while Services are not watched.
func (p *Publisher) Services() []services.View {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.engine.Views()
}

// ListAnnotated is as in services.Engine.
func (p *Publisher) ListAnnotated() []model.KubeService {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.engine.ListAnnotated()
}

// ListUncarried is as in services.Engine.
func (p *Publisher) ListUncarried(addrs []netip.Addr) map[netip.Addr][]services.UncarriedTarget {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.engine.ListUncarried(addrs)
}

// Service describes one Kubernetes Service.
func (p *Publisher) Service(key model.ServiceKey) (services.View, bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.engine.View(key)
}

// LookupAddress describes the Service with this ClusterIP, or the pod at this address if it uses the mesh for
// Services. A pod's port is raw TCP if this node has no room for its cluster.
func (p *Publisher) LookupAddress(a netip.Addr) (services.AddressView, bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	v, ok := p.engine.LookupAddress(a)
	for i, pt := range v.Ports {
		if p.clusters.pods.lacksRoom(v.Pod.Namespace, netip.AddrPortFrom(a, pt.Number)) {
			v.Ports[i].Protocol, v.Ports[i].Routed = port.TCP, false
		}
	}
	return v, ok
}

// FindBackends is like Backends in services.Engine, but ok is false for a port that is refused for lack of memory.
func (p *Publisher) FindBackends(at netip.AddrPort) (b services.Backends, ok bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	b, ok = p.engine.Backends(at)
	return b, ok && !p.clusters.budget.IsRefused(resource.KubeClusterName(b.Protocol.Class(), at))
}

// FindUpstreams returns the Service at a ClusterIP and port, and the addresses that Envoy tries for it. ok is false if the mesh does
// not carry the port, or if a route may send its requests elsewhere.
func (p *Publisher) FindUpstreams(at netip.AddrPort) (service model.ServiceKey, upstreams []model.Upstream, ok bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	found, endpoints, ok := p.clusters.lookupPort(resource.KubeClusterName(port.ClassTCP, at))
	if !ok || !p.engine.CarriesUnrouted(found.Service, port.Port{Number: at.Port(), Protocol: found.Protocol}) {
		return service, nil, false
	}
	for _, ep := range endpoints {
		found.Endpoints = append(found.Endpoints, convertEndpoint(ep))
	}
	return found.Service, found.ListUpstreams(), true
}

// ListExcesses returns the namespaces that exceed their share of the destination map or of the memory for clusters.
func (p *Publisher) ListExcesses() []model.Excess {
	p.mu.Lock()
	defer p.mu.Unlock()
	return slices.Concat(p.engine.ListExcesses(), p.clusters.budget.ListExcesses(), p.clusters.pods.listExcesses())
}

// Problem says why Services cannot be watched or the destination map cannot be written. It is empty if both
// work, or if nothing uses the mesh for Services.
func (p *Publisher) Problem() string {
	if err := p.Health(); err != nil {
		return formatOneLine(err)
	}
	return ""
}

// Health is like Problem, but returns an error or nil.
func (p *Publisher) Health() error {
	p.mu.Lock()
	defer p.mu.Unlock()
	if err := p.checkHealth(); err != nil && p.isNeeded() {
		return err
	}
	return nil
}

// Stats holds the numbers behind the metrics for Kubernetes Services.
type Stats struct {
	// Watching is set while the registrar watches Services, and WatchFailing while that watch fails.
	Watching, WatchFailing bool
	// Services counts the known Services, carried or not.
	Services int
	// Destinations counts the entries of the destination map. It is 0 while the map is unused or incomplete.
	Destinations int
	// FailedWrites counts the failed writes of the destination map since the start.
	FailedWrites int
	Routes       routetable.Stats
}

// Stats returns the current numbers.
func (p *Publisher) Stats() Stats {
	p.mu.Lock()
	defer p.mu.Unlock()
	s := Stats{Watching: p.watch.cancel != nil, FailedWrites: p.destinations.failures, Routes: p.router.table.Stats()}
	s.WatchFailing = s.Watching && p.cfg.Source.Health() != nil
	s.Services, s.Destinations = p.engine.Count()
	if !p.destinations.complete {
		s.Destinations = 0
	}
	return s
}
