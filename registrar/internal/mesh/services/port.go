package services

import (
	"net/netip"
	"slices"

	"github.com/portolan-mesh/portolan/api/annotation"
	"github.com/portolan-mesh/portolan/api/port"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// Backends holds what the clusters of one ClusterIP and port are built from.
type Backends struct {
	Service  model.ServiceKey
	At       netip.AddrPort
	Protocol port.Protocol
	// Balancing is as in PortView.
	Balancing annotation.Balancing
	// Identities are the sorted SPIFFE IDs that the endpoints may have. The caller must not modify them.
	Identities []string
	// Affinity is as in View.
	Affinity *Affinity
	// Failover is as in PortView. While it is active at this ClusterIP, there are no Endpoints.
	Failover *Failover
	// Endpoints are the endpoints that get calls, one per target, ordered by target.
	Endpoints []EndpointView
}

// Backends returns the backends of a Service port, whether or not the mesh carries the Service. Connections that
// were captured earlier still need them. ok is false if no Service has this ClusterIP and port.
func (e *Engine) Backends(at netip.AddrPort) (b Backends, ok bool) {
	a := e.addresses[at.Addr()]
	if a == nil || len(a.services) == 0 {
		return Backends{}, false
	}
	return e.listBackends(a.findService(), at)
}

// BackendsOf is like Backends, for a route's backend. It uses the ClusterIP of the preferred family if the Service has one.
func (e *Engine) BackendsOf(key model.ServiceKey, number uint16, preferIPv6 bool) (b Backends, ok bool) {
	s := e.services[key]
	if s == nil || len(s.ClusterIPs) == 0 {
		return Backends{}, false
	}
	preferred := slices.IndexFunc(s.ClusterIPs, func(ip netip.Addr) bool { return ip.Is6() == preferIPv6 })
	return e.listBackends(s, netip.AddrPortFrom(s.ClusterIPs[max(preferred, 0)], number))
}

// CarriesUnrouted reports whether the mesh carries a Service's port, and no route applies to it.
func (e *Engine) CarriesUnrouted(key model.ServiceKey, pt port.Port) bool {
	s := e.services[key]
	return s != nil && e.findReason(s) == "" && !e.isRouted(key, pt)
}

func (e *Engine) isRouted(key model.ServiceKey, pt port.Port) bool {
	return pt.Protocol.Class() == port.ClassHTTP && slices.Contains(e.routed[key], pt.Number)
}

// CountEndpoints returns how many endpoints a Service has for each ClusterIP, whether or not they get calls. ok is false if it
// lacks the port. Unlike BackendsOf, it does not look at each endpoint.
func (e *Engine) CountEndpoints(key model.ServiceKey, number uint16) (count int, ok bool) {
	s := e.services[key]
	if s == nil || len(s.ClusterIPs) == 0 || !slices.ContainsFunc(s.Ports, func(p model.ServicePort) bool { return p.Number == number }) {
		return 0, false
	}
	for _, slice := range e.slicesOf[key] {
		count += len(slice.Endpoints)
	}
	return count / len(s.ClusterIPs), true
}

func (e *Engine) listBackends(s *model.KubeService, at netip.AddrPort) (b Backends, ok bool) {
	i := slices.IndexFunc(s.Ports, func(p model.ServicePort) bool { return p.Number == at.Port() })
	if i < 0 {
		return Backends{}, false
	}
	view := e.resolvePort(s, s.Ports[i])
	endpoints := slices.DeleteFunc(view.Endpoints, func(ep EndpointView) bool { return !ep.GetsCallsTo(at.Addr()) })
	// Two slices list the same endpoint while Kubernetes moves it.
	endpoints = slices.CompactFunc(endpoints, func(x, y EndpointView) bool { return x.Target == y.Target })
	return Backends{
		Service: s.Key, At: at, Protocol: view.Protocol, Balancing: view.Balancing, Identities: s.Identities, Endpoints: endpoints,
		Affinity: e.findAffinity(s), Failover: view.Failover,
	}, true
}

// resolvePort joins a Service port with the Service's slices and the records.
func (e *Engine) resolvePort(s *model.KubeService, p model.ServicePort) PortView {
	out := PortView{Name: p.Name, Number: p.Number}
	out.Protocol, out.Unmarked = e.chooseProtocol(s.Key, p, e.slicesOf[s.Key].listTargets(p.Name)...)
	out.IsAlwaysTCP = out.Protocol == port.TCP && p.AppProtocol != ""
	byPort, _ := s.ParseBalancing()
	ofService, ofPods := byPort.Find(p.Number), annotation.Balancing{}
	for _, ip := range s.ClusterIPs {
		candidates := e.slicesOf[s.Key].listCandidates(p.Name, ip)
		// A terminating pod keeps its calls until its replacement can have them.
		isSelected := e.chooseFilter(s, slices.DeleteFunc(slices.Clone(candidates), func(c candidate) bool { return c.Unconfirmed }))
		for _, c := range candidates {
			a := e.addresses[c.Address]
			r := a.findRecord(c.Pod)
			view := EndpointView{Pod: c.Pod, Node: c.Node, Target: netip.AddrPortFrom(c.Address, c.port), Ready: c.Ready, Selected: isSelected(c)}
			view.State, view.Draining = a.findState(r, c), c.Terminating && c.Serving
			var ofPod annotation.Balancing
			if r != nil {
				ofPod = r.balancing.Find(c.port)
				view.Pod, view.Identity, view.MayBeClosed = r.pod, r.identity.Value(), r.omitsClosed
				if slices.Contains(r.tcpPorts, c.port) {
					out.Protocol, out.Unmarked, out.IsAlwaysTCP = port.TCP, false, true
				}
			}
			ofPods, view.SlowStart = ofPods.Merge(ofPod), findSlowStart(ofService.Or(ofPod).SlowStart(), r, c.SliceEndpoint)
			out.Endpoints = append(out.Endpoints, view)
		}
	}
	out.Balancing = ofService.Or(ofPods)
	out.Sticky = findStickiness(s, out)
	if s.ClientIPAffinity { // kube-proxy selects the pod
		out.Balancing, out.Overridden = annotation.Balancing{}, out.Balancing
		for i := range out.Endpoints {
			out.Endpoints[i].SlowStart = model.SlowStart{}
		}
	}
	if e.isLabeled(s.Key.Namespace) {
		out.applyFailover(e.offers.findFailover(s, e.failingOver[s.Key], p.Number), s.ClusterIPs)
	}
	out.Routed = e.isRouted(s.Key, port.Port{Number: p.Number, Protocol: out.Protocol})
	slices.SortStableFunc(out.Endpoints, func(x, y EndpointView) int { return x.Target.Compare(y.Target) })
	return out
}

// findState returns how an endpoint at this address is called. r is its record, or nil.
func (a *address) findState(r *record, c candidate) EndpointState {
	switch {
	case r != nil && slices.Contains(r.closed, netip.AddrPortFrom(c.Address, c.port)):
		return PortClosed
	case r != nil:
		return MutualTLS
	case len(a.records) > 0:
		return AddressTaken
	case c.Meshed:
		return RecordLost
	case c.Unconfirmed:
		return Unconfirmed
	}
	return Plaintext
}
