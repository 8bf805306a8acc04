package services

import (
	"cmp"
	"net/netip"
	"slices"
	"unique"

	"github.com/portolan-mesh/portolan/api/port"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// Changes lists what has changed since the last call of TakeChanges.
type Changes struct {
	// Ports are the ports for which Backends or BackendsOf may return something new, sorted by address.
	Ports []Port
	// PodPorts are the ports for which PodBackends may return something new, in any order.
	PodPorts []netip.AddrPort
	// Headless are the sorted headless Services with routes whose members, or their PodPorts, may have changed.
	Headless []model.ServiceKey
	// Destinations are the changed entries of the destination map. A deleted entry is model.NotCaptured.
	Destinations map[netip.AddrPort]model.Destination
	// New are the new ports of Services, captured or not. With port 0, it also has the newly captured addresses of the pods that
	// have model.FromStartKey.
	New []netip.AddrPort
	// Vacated are the ports of the Services, and with port 0 the pods, that have lost their address. If the next owner has the same
	// entry, Destinations does not show the change.
	Vacated []netip.AddrPort
	// Endpoints counts the endpoints of the changed Services, as a measure of the work.
	Endpoints int
}

// portsPerEndpoint is how many ports of a headless Service's pod count as one of Changes.Endpoints.
const portsPerEndpoint = 10

// Port is a ClusterIP and port, and the Service that has or had it.
type Port struct {
	At      netip.AddrPort
	Service model.ServiceKey
}

// entry is an entry of the destination map, without its address.
type entry struct {
	port        uint16
	destination model.Destination
}

// TakeChanges returns the changes since the last call.
func (e *Engine) TakeChanges() Changes {
	if len(e.dirty)+len(e.Pods.changedHeadless) == 0 {
		return Changes{}
	}
	out := Changes{Ports: e.formerPorts, New: e.newPorts, Destinations: map[netip.AddrPort]model.Destination{}}
	for ip := range e.dirty {
		a := e.ensureAddress(ip)
		for _, s := range a.services {
			e.limitIdentities(s)
			out.Ports = appendPorts(out.Ports, ip, s)
		}
		var entries []entry
		var namespace string
		e.Pods.noteDeparture(ip, a)
		// A Service takes precedence, so that a record cannot capture a ClusterIP.
		if s := a.findService(); s != nil {
			entries, namespace = e.listServiceEntries(ip, s), s.Key.Namespace
			for _, slice := range e.slicesOf[s.Key] {
				out.Endpoints += len(slice.Endpoints)
			}
		} else if len(a.records) > 0 {
			entries, namespace = e.Pods.listPodEntries(ip, a), a.records[0].pod.Namespace
			if a.records[0].fromStart && !slices.Contains(a.reported, entries[0]) {
				out.New = append(out.New, netip.AddrPortFrom(ip, 0))
			}
		} else {
			entries, namespace = a.listWithheldEntries()
		}
		out.PodPorts = a.appendCalledPorts(out.PodPorts, ip)
		for _, l := range a.listings {
			if e.Pods.touchHeadless(serviceOf(l.slice)); l.slice.Headless && len(a.records) > 0 {
				out.Endpoints += len(l.slice.Ports) / portsPerEndpoint
			}
		}
		out.Vacated = e.formerOwners.appendVacated(out.Vacated, ip, a)
		diffEntries(out.Destinations, ip, a.reported, entries)
		e.setReported(a, entries, namespace)
		e.releaseAddress(ip, a)
	}
	e.Pods.takeHeadless(&out)
	// A cleared map would keep its size, and iterating over it would cost as much as the largest change so far.
	e.dirty, e.formerPorts, e.newPorts = map[netip.Addr]struct{}{}, nil, nil
	e.formerOwners = formerOwners{}
	slices.SortFunc(out.Ports, func(a, b Port) int { return cmp.Or(a.At.Compare(b.At), a.Service.Compare(b.Service)) })
	out.Ports = slices.Compact(out.Ports)
	return out
}

func (e *Engine) setReported(a *address, entries []entry, namespace string) {
	if len(a.reported) > 0 {
		e.destinations.Add(a.namespace.Value(), -len(a.reported))
	}
	e.destinations.Add(namespace, len(entries))
	a.reported, a.namespace = entries, unique.Make(namespace)
}

func compareEntries(a, b entry) int {
	return cmp.Or(cmp.Compare(a.port, b.port), cmp.Compare(a.destination, b.destination))
}

// diffEntries needs sorted lists. A Service can have thousands of ports, and all other Services wait meanwhile.
func diffEntries(changes map[netip.AddrPort]model.Destination, ip netip.Addr, before, after []entry) {
	for _, old := range before {
		if _, found := slices.BinarySearchFunc(after, old, compareEntries); !found {
			changes[netip.AddrPortFrom(ip, old.port)] = model.NotCaptured
		}
	}
	for _, current := range after {
		if _, found := slices.BinarySearchFunc(before, current, compareEntries); !found {
			changes[netip.AddrPortFrom(ip, current.port)] = current.destination
		}
	}
}

func (e *Engine) listServiceEntries(ip netip.Addr, s *model.KubeService) []entry {
	carried := e.findReason(s) == ""
	if !carried && len(e.routed[s.Key]) == 0 {
		return nil
	}
	entries := make([]entry, 0, len(s.Ports))
	for _, p := range s.Ports {
		view, destination := e.resolvePort(s, p), model.ToServiceTCP
		switch {
		case view.Routed:
			destination = model.ToServiceHTTP
		case !carried:
			continue
		case !view.Failover.IsActiveAt(ip) && !slices.ContainsFunc(view.Endpoints, func(ep EndpointView) bool { return ep.GetsCallsTo(ip) }):
			destination = model.Refused
		case view.Protocol.Class() == port.ClassHTTP:
			destination = model.ToServiceHTTP
		}
		entries = append(entries, entry{port: p.Number, destination: destination})
	}
	slices.SortFunc(entries, compareEntries)
	return entries
}

// listClosedPorts returns the sorted ports on which nothing listens at one of the pod's addresses.
func (r *record) listClosedPorts(ip netip.Addr) []uint16 {
	var out []uint16
	for _, at := range r.closed {
		if at.Addr() == ip {
			out = append(out, at.Port())
		}
	}
	slices.Sort(out)
	return slices.Compact(out)
}

// Destinations returns the whole destination map as of the last call of TakeChanges.
func (e *Engine) Destinations() map[netip.AddrPort]model.Destination {
	out := make(map[netip.AddrPort]model.Destination, e.destinations.Total())
	for ip, a := range e.addresses {
		diffEntries(out, ip, nil, a.reported)
	}
	return out
}

// FindDestination returns one entry of Destinations, or model.NotCaptured.
func (e *Engine) FindDestination(at netip.AddrPort) model.Destination {
	if a := e.addresses[at.Addr()]; a != nil {
		if i, found := slices.BinarySearchFunc(a.reported, at.Port(), func(x entry, number uint16) int { return cmp.Compare(x.port, number) }); found {
			return a.reported[i].destination
		}
	}
	return model.NotCaptured
}

// Count returns the numbers of Services and of entries in the destination map.
func (e *Engine) Count() (services, destinations int) { return len(e.services), e.destinations.Total() }

// TakeUnsaved returns copies of the Services and slices that have changed since the last call. Applying all such
// batches to a new Engine restores the Services, the slices, and what the Engine remembers about them.
func (e *Engine) TakeUnsaved() Batch {
	var b Batch
	for key := range e.unsavedServices {
		if s := e.services[key]; s != nil {
			b.Services = append(b.Services, *s)
		} else {
			b.DeletedServices = append(b.DeletedServices, key)
		}
	}
	for key := range e.unsavedSlices {
		if s := e.slices[key]; s != nil {
			saved := *s
			// Meshed changes in place. The next registrar takes an omitted endpoint for a new one, and confirms it.
			saved.Endpoints = slices.DeleteFunc(slices.Clone(s.Endpoints), func(ep model.SliceEndpoint) bool { return ep.Unconfirmed })
			b.Slices = append(b.Slices, saved)
		} else {
			b.DeletedSlices = append(b.DeletedSlices, key)
		}
	}
	e.unsavedServices, e.unsavedSlices = map[model.ServiceKey]struct{}{}, map[model.SliceKey]struct{}{}
	return b
}

// MarkUnsaved makes the next TakeUnsaved include the objects of a batch that could not be saved.
func (e *Engine) MarkUnsaved(b Batch) {
	for _, s := range b.Services {
		e.unsavedServices[s.Key] = struct{}{}
	}
	for _, key := range b.DeletedServices {
		e.unsavedServices[key] = struct{}{}
	}
	for _, s := range b.Slices {
		e.unsavedSlices[s.Key] = struct{}{}
	}
	for _, key := range b.DeletedSlices {
		e.unsavedSlices[key] = struct{}{}
	}
}
