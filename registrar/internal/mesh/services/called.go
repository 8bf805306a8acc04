package services

import (
	"maps"
	"net/netip"
	"path"
	"slices"

	"github.com/portolan-mesh/portolan/api/port"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// A client's HTTP connection ends at its own node's Envoy, so it outlives the pod that the client dialed. The client would never
// resolve the hostname again, and its requests would reach the next pod with that address. The PodTable therefore remembers the pod
// behind each address with HTTP ports. Once that pod has left, the address has no backends and no HTTP ports until the caller has
// closed those connections.

// calledPod is a pod to which this node's pods may have HTTP connections.
type calledPod struct {
	pod model.PodRef
	// identity is the SPIFFE ID in the pod's last record, or empty.
	identity string
	// ports holds the Service of each port that has been HTTP, or has had a cluster.
	ports map[uint16]model.ServiceKey
}

// Departure is an address whose pod has left.
type Departure struct {
	Address netip.Addr
	// Ports may have connections, and IsReused is set if another mesh pod has the address.
	Ports    []uint16
	IsReused bool
}

// rememberListed treats a listed pod of a headless Service as called.
func (t *PodTable) rememberListed(ip netip.Addr, a *address, l listing) {
	s := t.engine.services[serviceOf(l.slice)]
	if s != nil && len(s.ClusterIPs) == 0 && l.Pod.Namespace == s.Key.Namespace && (a.called == nil || !l.Terminating) {
		a.called, t.engine.dirty[ip] = &calledPod{pod: l.Pod, ports: map[uint16]model.ServiceKey{}}, struct{}{}
	}
}

// rememberCall notes that a port of the pod at an address may get HTTP connections. The address has a record or a called pod.
func (a *address) rememberCall(number uint16, service model.ServiceKey) {
	if a.called == nil {
		a.called = &calledPod{pod: a.records[0].pod, ports: map[uint16]model.ServiceKey{}}
	}
	if a.called.ports[number] = service; len(a.records) > 0 {
		a.called.identity = a.records[0].identity.Value()
	}
}

// findCalledListing returns the listing that shows the called pod to be running without a record, because it has left the mesh or
// has lost its record.
func (a *address) findCalledListing() (found listing, ok bool) {
	for _, l := range a.listings {
		if l.slice.Key.Namespace == a.called.pod.Namespace && isListedPod(a.called.pod, l.Pod) && (!ok || l.Meshed) {
			found, ok = l, true
		}
	}
	return found, ok && (!found.Meshed || found.Serving && !found.Terminating)
}

// hasCalledPod reports whether the called pod still has the address.
func (a *address) hasCalledPod() bool {
	if len(a.records) > 0 { // either UID can be the short one of a static pod
		return isListedPod(a.called.pod, a.records[0].pod) || isListedPod(a.records[0].pod, a.called.pod)
	}
	_, ok := a.findCalledListing()
	return ok
}

// noteDeparture notices that the called pod has left a changed address.
func (t *PodTable) noteDeparture(ip netip.Addr, a *address) {
	if a.called != nil && !a.hasCalledPod() {
		t.departed[ip] = struct{}{}
	}
}

func (a *address) appendCalledPorts(to []netip.AddrPort, ip netip.Addr) []netip.AddrPort {
	if a.called != nil {
		for number := range a.called.ports {
			to = append(to, netip.AddrPortFrom(ip, number))
		}
	}
	return to
}

func (t *PodTable) hasDeparted(ip netip.Addr) bool {
	_, ok := t.departed[ip]
	return ok
}

// ListDepartures returns the addresses that wait for ForgetCalled, in any order.
func (t *PodTable) ListDepartures() (out []Departure) {
	for ip := range t.departed {
		a := t.engine.addresses[ip]
		out = append(out, Departure{Address: ip, Ports: slices.Collect(maps.Keys(a.called.ports)), IsReused: len(a.records) > 0})
	}
	return out
}

// ForgetCalled ends a departure. Call it once this node's pods have no HTTP connection to the address.
func (t *PodTable) ForgetCalled(ip netip.Addr) {
	if t.hasDeparted(ip) {
		delete(t.departed, ip)
		t.engine.addresses[ip].called, t.engine.dirty[ip] = nil, struct{}{}
	}
}

// PodBackends is like Backends for a pod's address, and has that pod as the only endpoint. It covers every port, because open
// connections outlive a mark, and keeps an endpoint that is PortClosed, because the application may still serve those connections.
// The PodTable remembers the port, and reports its changes in Changes.PodPorts.
func (t *PodTable) PodBackends(at netip.AddrPort) (b Backends, isRouted, ok bool) {
	a := t.engine.addresses[at.Addr()]
	if a == nil || len(a.services) > 0 || a.called == nil && len(a.records) == 0 {
		return Backends{}, false, false
	}
	if a.called != nil && (t.hasDeparted(at.Addr()) || !a.hasCalledPod()) {
		a.called.ports[at.Port()] = model.ServiceKey{}
		return Backends{}, false, false
	}
	p, isListed := t.FindPodPort(at)
	if !isListed {
		if !t.admitUnlisted(a, at.Port()) {
			return Backends{}, false, false
		}
		p.Service = a.findFormerService(at.Port())
	}
	a.rememberCall(at.Port(), p.Service)
	ep, identities := EndpointView{Pod: a.called.pod, Target: at, State: MutualTLS}, []string{a.called.identity}
	if len(a.records) > 0 {
		if ep.Pod = a.records[0].pod; slices.Contains(a.records[0].closed, at) {
			ep.State = PortClosed
		}
	} else if l, _ := a.findCalledListing(); !l.Meshed {
		ep.State, identities = Plaintext, nil
	} else if a.called.identity == "" {
		identities = t.listIdentities(serviceOf(l.slice))
	}
	return Backends{Service: p.Service, At: at, Protocol: p.Protocol, Identities: identities, Endpoints: []EndpointView{ep}}, p.Routed, true
}

// maxUnlisted limits the ports that get backends although this process has never seen a headless Service lead to them. After a
// restart, Envoy requests every pod's port that it has ever called. Nearly all such addresses now belong to other pods, but a few
// may have connections that have outlived their Service.
const maxUnlisted = 256

// admitUnlisted reports whether a port to which no headless Service leads gets backends.
func (t *PodTable) admitUnlisted(a *address, number uint16) bool {
	if a.called != nil {
		if _, isKnown := a.called.ports[number]; isKnown {
			return true
		}
	}
	t.unlisted++
	return t.unlisted <= maxUnlisted
}

func (t *PodTable) listIdentities(key model.ServiceKey) []string {
	if s := t.engine.services[key]; s != nil {
		return s.Identities
	}
	return nil
}

// findFormerService returns the name for the calls on open connections to a port that no headless Service leads to anymore.
func (a *address) findFormerService(number uint16) model.ServiceKey {
	if a.called != nil && a.called.ports[number].Name != "" {
		return a.called.ports[number]
	}
	if len(a.records) > 0 {
		return model.ServiceKey{Namespace: a.records[0].pod.Namespace, Name: path.Base(a.records[0].identity.Value())} // its ServiceAccount
	}
	l, _ := a.findCalledListing()
	return serviceOf(l.slice)
}

// listPodEntries returns the entries for the address of a mesh pod.
func (t *PodTable) listPodEntries(ip netip.Addr, a *address) []entry {
	entries, closed := []entry{{destination: model.ToPod}}, a.records[0].listClosedPorts(ip)
	for _, n := range closed {
		entries = append(entries, entry{port: n, destination: model.Refused})
	}
	if t.hasDeparted(ip) {
		return entries
	}
	for _, p := range t.listHTTPPorts(a) {
		if !slices.Contains(closed, p.Number) && !slices.Contains(port.Uncallable(), p.Number) {
			a.rememberCall(p.Number, p.Service)
			entries = append(entries, entry{port: p.Number, destination: model.ToServiceHTTP})
		}
	}
	slices.SortFunc(entries, compareEntries)
	return entries
}
