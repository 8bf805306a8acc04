package services

import (
	"cmp"
	"maps"
	"net/netip"
	"slices"

	"github.com/portolan-mesh/portolan/api/port"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// PodTable is the part of an Engine that decides how the pods of headless Services are called, and remembers the called pods.
type PodTable struct {
	engine *Engine
	// departed holds the addresses whose called pod has left.
	departed map[netip.Addr]struct{}
	// changedHeadless collects Changes.Headless.
	changedHeadless map[model.ServiceKey]struct{}
	// unlisted counts towards maxUnlisted.
	unlisted int
}

func newPodTable(e *Engine) *PodTable {
	return &PodTable{engine: e, departed: map[netip.Addr]struct{}{}, changedHeadless: map[model.ServiceKey]struct{}{}}
}

// PodPort is a port of a mesh pod that a headless Service leads to. Clients dial it at the pod's address, so the Service's own port
// number plays no part in a call.
type PodPort struct {
	// Number is the target port.
	Number uint16
	// Protocol is port.TCP unless all of the pod's Services mark the port as HTTP. The mesh cannot tell which name a client has resolved.
	Protocol port.Protocol
	// Service names the calls in metrics, and ServicePort is its port. Of several headless Services, it is one with routes, or else
	// one with a mark, or else the first by name.
	Service     model.ServiceKey
	ServicePort model.ServicePort
	// Unmarked is set if the port is raw TCP only by default, because neither the pod nor one of the Conflicts declares that.
	Unmarked bool
	// Routed is set if the routes of Service apply.
	Routed bool
	// Conflicts are the sorted ports of the pod's Services, headless or not, that are raw TCP, by a declaration or by default.
	Conflicts []model.Forward
	// IsListedTCP is set if the pod's own annotation declares raw TCP.
	IsListedTCP bool
}

// IsHTTP reports whether callers treat the port as HTTP.
func (p PodPort) IsHTTP() bool { return p.Protocol.Class() == port.ClassHTTP }

// comparePodPorts orders the Services' claims by port, best claim first.
func comparePodPorts(a, b PodPort) int {
	rank := func(p PodPort) int { return slices.Index([]bool{p.Routed, p.IsHTTP(), true}, true) }
	return cmp.Or(cmp.Compare(a.Number, b.Number), cmp.Compare(rank(a), rank(b)), a.Service.Compare(b.Service),
		cmp.Compare(a.ServicePort.Number, b.ServicePort.Number))
}

func findPodPort(sorted []PodPort, number uint16) (PodPort, bool) {
	i, found := slices.BinarySearchFunc(sorted, number, func(p PodPort, n uint16) int { return cmp.Compare(p.Number, n) })
	if !found {
		return PodPort{}, false
	}
	return sorted[i], true
}

// FindPort returns one of the Ports.
func (v AddressView) FindPort(number uint16) (PodPort, bool) { return findPodPort(v.Ports, number) }

// FindPodPort returns one of the Ports of LookupAddress.
func (t *PodTable) FindPodPort(at netip.AddrPort) (PodPort, bool) {
	return findPodPort(t.listPodPorts(t.engine.addresses[at.Addr()]), at.Port())
}

// isHeadless reports whether s is a headless Service whose marks apply. s may be nil.
func (t *PodTable) isHeadless(s *model.KubeService) bool {
	if s == nil || len(s.ClusterIPs) > 0 || s.ExternalName != "" {
		return false
	}
	optedOut, _ := s.ParseOptOut()
	return !optedOut && t.engine.isLabeled(s.Key.Namespace)
}

func (t *PodTable) hasHeadlessService(a *address) bool {
	return a != nil && slices.ContainsFunc(a.listings, func(l listing) bool { return t.isHeadless(t.engine.services[serviceOf(l.slice)]) })
}

// listPodPorts returns the sorted ports of the mesh pod at an address, which may be nil. Readiness plays no part: the client has
// chosen the pod, and the members of a cluster call each other before they are ready.
func (t *PodTable) listPodPorts(a *address) (out []PodPort) {
	if !t.hasHeadlessService(a) || len(a.records) == 0 || len(a.services) > 0 {
		return nil
	}
	r, conflicts, isDeclared := a.records[0], map[uint16][]model.Forward{}, map[uint16]bool{}
	for _, l := range a.listings {
		s := t.engine.services[serviceOf(l.slice)]
		// A slice can list any address, and another namespace must not decide how the pod is called.
		if s == nil || s.Key.Namespace != r.pod.Namespace || !isListedPod(r.pod, l.Pod) {
			continue
		}
		isHeadless := t.isHeadless(s)
		for _, f := range listSliceForwards(s, l.slice) {
			p := t.readMarks(s.Key, f)
			if !p.IsHTTP() {
				conflicts[f.Target], isDeclared[f.Target] = append(conflicts[f.Target], f), isDeclared[f.Target] || !p.Unmarked
			}
			if isHeadless {
				out = append(out, p)
			}
		}
	}
	slices.SortFunc(out, comparePodPorts)
	out = slices.CompactFunc(out, func(x, y PodPort) bool { return x.Number == y.Number })
	for i := range out {
		p := &out[i]
		p.Conflicts = slices.Compact(slices.SortedFunc(slices.Values(conflicts[p.Number]), compareForwards))
		if p.IsListedTCP = slices.Contains(r.tcpPorts, p.Number); p.IsListedTCP || len(p.Conflicts) > 0 {
			p.Protocol, p.Unmarked, p.Routed = port.TCP, !p.IsListedTCP && !isDeclared[p.Number], false
		}
	}
	return out
}

// listHTTPPorts returns those of listPodPorts that are HTTP. It is cheap for a Service without marks, which may have a port range.
func (t *PodTable) listHTTPPorts(a *address) []PodPort {
	if !slices.ContainsFunc(a.listings, func(l listing) bool { return t.hasMark(t.engine.services[serviceOf(l.slice)]) }) {
		return nil
	}
	return slices.DeleteFunc(t.listPodPorts(a), func(p PodPort) bool { return !p.IsHTTP() })
}

// hasMark reports whether s is a headless Service that marks any port as HTTP. s may be nil.
func (t *PodTable) hasMark(s *model.KubeService) bool {
	return t.isHeadless(s) && slices.ContainsFunc(s.Ports, func(p model.ServicePort) bool {
		protocol, _ := t.engine.chooseProtocol(s.Key, p)
		return protocol.Class() == port.ClassHTTP
	})
}

// readMarks returns what one Service says about a pod's port.
func (t *PodTable) readMarks(key model.ServiceKey, f model.Forward) PodPort {
	p := PodPort{Number: f.Target, Service: key, ServicePort: f.ServicePort}
	p.Protocol, p.Unmarked = t.engine.chooseProtocol(key, f.ServicePort, f.Target)
	p.Routed = t.engine.isRouted(key, port.Port{Number: f.Number, Protocol: p.Protocol})
	return p
}

// listSliceForwards returns the ports of a Service that a slice resolves. Its cost is linear, because a port range has thousands.
func listSliceForwards(s *model.KubeService, slice *model.EndpointSlice) (out []model.Forward) {
	targets := make(map[string]uint16, len(slice.Ports))
	for _, p := range slice.Ports {
		targets[p.Name] = p.Number
	}
	for _, p := range s.Ports {
		if target, ok := targets[p.Name]; ok {
			out = append(out, model.Forward{ServicePort: p, Service: s.Key.Name, Target: target})
		}
	}
	return out
}

// ListMembers returns the sorted addresses and target ports of a headless Service's endpoints, by the Service's port. It includes
// those that are not ready, or not in the mesh.
func (t *PodTable) ListMembers(key model.ServiceKey) map[uint16][]netip.AddrPort {
	s, out := t.engine.services[key], map[uint16][]netip.AddrPort{}
	if !t.isHeadless(s) {
		return nil
	}
	for _, slice := range t.engine.slicesOf[key] {
		for _, f := range listSliceForwards(s, slice) {
			for _, ep := range slice.Endpoints {
				out[f.Number] = append(out[f.Number], netip.AddrPortFrom(ep.Address, f.Target))
			}
		}
	}
	for number, targets := range out {
		slices.SortFunc(targets, netip.AddrPort.Compare)
		out[number] = slices.Compact(targets)
	}
	return out
}

// Member is the port of a mesh pod in a headless Service. Its PodPort may name another Service of the pod.
type Member struct {
	PodPort

	Pod     model.PodRef
	Address netip.Addr
	// Node and Ready are as in the Service's slice.
	Node  string
	Ready bool
}

// addMembers completes the view of a headless Service. A port is raw TCP if it is that at all of its mesh pods.
func (t *PodTable) addMembers(v *View) {
	byPort, known := t.ListMembers(v.Key), map[netip.Addr][]PodPort{}
	for i := range v.Ports {
		view := &v.Ports[i]
		for _, at := range byPort[view.Number] {
			a := t.engine.addresses[at.Addr()]
			if _, ok := known[at.Addr()]; !ok {
				known[at.Addr()] = t.listPodPorts(a)
			}
			if p, ok := findPodPort(known[at.Addr()], at.Port()); ok {
				m := Member{PodPort: p, Pod: a.records[0].pod, Address: at.Addr()}
				for _, l := range a.listings { // several slices can list the address, in any order
					if serviceOf(l.slice) == v.Key && isListedPod(m.Pod, l.Pod) {
						m.Node, m.Ready = max(m.Node, l.Node), m.Ready || l.Ready
					}
				}
				view.Members = append(view.Members, m)
			}
		}
		switch first := slices.IndexFunc(view.Members, Member.IsHTTP); {
		case first >= 0:
			view.Protocol, view.Unmarked = view.Members[first].Protocol, false
		case byPort == nil:
			view.Protocol, view.Unmarked, view.Routed = port.TCP, false, false
		case len(view.Members) > 0:
			view.Protocol, view.Unmarked, view.Routed = port.TCP, view.Members[0].Unmarked, false
		}
	}
}

// touchMembers makes TakeChanges look at a Service's endpoints, if its marks may decide their protocols.
func (t *PodTable) touchMembers(key model.ServiceKey) {
	for _, slice := range t.engine.slicesOf[key] {
		for _, ep := range slice.Endpoints {
			t.touchMember(ep.Address, t.engine.addresses[ep.Address])
		}
	}
}

func (t *PodTable) touchMember(ip netip.Addr, a *address) {
	if a.called != nil || len(a.records) > 0 && t.hasHeadlessService(a) {
		t.engine.dirty[ip] = struct{}{}
	}
}

// touchHeadless adds a Service to Changes.Headless if it has routes.
func (t *PodTable) touchHeadless(key model.ServiceKey) {
	if s := t.engine.services[key]; s != nil && len(s.ClusterIPs) == 0 && t.engine.routed[key] != nil {
		t.changedHeadless[key] = struct{}{}
	}
}

// takeHeadless sets Changes.Headless.
func (t *PodTable) takeHeadless(out *Changes) {
	out.Headless = slices.SortedFunc(maps.Keys(t.changedHeadless), model.ServiceKey.Compare)
	for _, key := range out.Headless {
		for _, slice := range t.engine.slicesOf[key] {
			out.Endpoints += len(slice.Endpoints)
		}
		delete(t.changedHeadless, key)
	}
}

// ListHTTPPodPorts returns the pods' entries with model.ToServiceHTTP in a namespace, in any order.
func (t *PodTable) ListHTTPPodPorts(namespace string) (out []netip.AddrPort) {
	for ip, a := range t.engine.addresses {
		if a.called == nil || a.called.pod.Namespace != namespace {
			continue
		}
		for _, reported := range a.reported {
			if reported.destination == model.ToServiceHTTP {
				out = append(out, netip.AddrPortFrom(ip, reported.port))
			}
		}
	}
	return out
}
