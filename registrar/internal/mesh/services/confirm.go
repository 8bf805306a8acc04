package services

import (
	"net/netip"
	"slices"

	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// Slices and records arrive by separate watches, so a new endpoint without a record may be a mesh pod whose record is late.
// It gets no calls until its record arrives, or Confirm says that it has none.

// markUnconfirmed marks the new pods of a slice that is not linked yet. A pod that was listed before its namespace was labeled
// keeps its calls while it joins. So does the pod of a headless Service, whose clients could not call another pod meanwhile.
func (e *Engine) markUnconfirmed(s *model.EndpointSlice) {
	if s.Headless {
		return
	}
	for i := range s.Endpoints {
		ep := &s.Endpoints[i]
		ep.Unconfirmed = ep.Pod.Name != "" && e.isLabeled(s.Key.Namespace)
		if a := e.addresses[ep.Address]; a != nil {
			if known := slices.IndexFunc(a.listings, func(l listing) bool { return l.Pod == ep.Pod && !l.slice.Headless }); known >= 0 {
				ep.Unconfirmed = a.listings[known].Unconfirmed
			}
			ep.Unconfirmed = ep.Unconfirmed && a.findRecord(ep.Pod) == nil
		}
		if ep.Unconfirmed {
			e.unconfirmed[ep.Address] = struct{}{}
		}
	}
}

// Relearn treats the Services and endpoints of these namespaces as new. Call it when the label of a namespace arrives that has had
// it from its creation, because the namespaces have a separate watch too.
func (e *Engine) Relearn(namespaces map[string]bool) {
	if len(namespaces) == 0 {
		return
	}
	for key, s := range e.services {
		if !namespaces[key.Namespace] {
			continue
		}
		for _, p := range listPorts(s) {
			e.newPorts = append(e.newPorts, p.At)
		}
		e.touchService(key)
		for _, slice := range e.slicesOf[key] {
			for i := range slice.Endpoints {
				if ep := &slice.Endpoints[i]; !ep.Meshed && ep.Pod.Name != "" && !slice.Headless {
					ep.Unconfirmed = true
					e.unconfirmed[ep.Address], e.dirty[ep.Address] = struct{}{}, struct{}{}
				}
			}
		}
	}
}

// mayUseMesh reports whether an endpoint's pod is known to use the mesh, or could get calls and is not known to stay out.
func mayUseMesh(ep model.SliceEndpoint) bool {
	return ep.Meshed || ep.Unconfirmed && (ep.Ready || ep.Serving)
}

// listWithheldEntries returns the entries for an address without a record, and their namespace. They refuse the target ports of a
// pod that may use the mesh. The client of a headless Service would otherwise dial them in plaintext.
func (a *address) listWithheldEntries() (entries []entry, namespace string) {
	for _, l := range a.listings {
		switch {
		case l.slice.Headless:
		case !l.Meshed && !l.Unconfirmed: // a pod outside the mesh may have taken over the address
			return nil, ""
		case l.Ready || l.Serving:
			namespace = l.slice.Key.Namespace
			for _, p := range l.slice.Ports {
				entries = append(entries, entry{port: p.Number, destination: model.Refused})
			}
		}
	}
	slices.SortFunc(entries, compareEntries)
	return slices.Compact(entries), namespace
}

// touchListed makes TakeChanges look at an address whose listings have changed, if they may determine its entries.
func (e *Engine) touchListed(ip netip.Addr, a *address) {
	e.Pods.touchMember(ip, a)
	if len(a.records) == 0 && (len(a.reported) > 0 || slices.ContainsFunc(a.listings, func(l listing) bool { return mayUseMesh(*l.SliceEndpoint) })) {
		e.dirty[ip] = struct{}{}
	}
}

// HasUnconfirmed reports whether ListUnconfirmed may return anything.
func (e *Engine) HasUnconfirmed() bool { return len(e.unconfirmed) > 0 }

// ListUnconfirmed returns the endpoints that wait for Confirm, by the namespace of their pods.
func (e *Engine) ListUnconfirmed() map[string][]model.SliceEndpoint {
	out, remaining := map[string][]model.SliceEndpoint{}, map[netip.Addr]struct{}{}
	for ip := range e.unconfirmed {
		if a := e.addresses[ip]; a != nil {
			for _, l := range a.listings {
				if l.Unconfirmed {
					out[l.Pod.Namespace], remaining[ip] = append(out[l.Pod.Namespace], *l.SliceEndpoint), struct{}{}
				}
			}
		}
	}
	e.unconfirmed = remaining
	return out
}

// Confirm decides on endpoints that ListUnconfirmed has returned. records must include all records that their pods had at some
// time after that call.
func (e *Engine) Confirm(endpoints []model.SliceEndpoint, records []model.Endpoint) {
	meshed := map[netip.Addr][]model.PodRef{}
	for _, r := range records {
		if _, ok := r.Metadata[model.ServicesKey]; ok {
			for _, ip := range r.Addresses {
				meshed[ip] = append(meshed[ip], identifyPod(r))
			}
		}
	}
	for _, ep := range endpoints {
		if a := e.addresses[ep.Address]; a != nil {
			for _, l := range a.listings {
				if l.Unconfirmed && l.Pod == ep.Pod {
					e.setMeshed(l, slices.ContainsFunc(meshed[ep.Address], func(pod model.PodRef) bool { return isListedPod(pod, l.Pod) }))
				}
			}
		}
	}
}
