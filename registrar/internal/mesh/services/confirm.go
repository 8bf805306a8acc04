package services

import (
	"net/netip"
	"slices"

	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// Slices and records arrive by separate watches, so a new endpoint without a record may be a mesh pod whose record is late.
// It gets no calls until its record arrives, or Confirm says that it has none.

// markUnconfirmed marks the new pods of a slice that is not linked yet. A pod that was listed before its namespace was labeled
// keeps its calls while it joins.
func (e *Engine) markUnconfirmed(s *model.EndpointSlice) {
	for i := range s.Endpoints {
		ep := &s.Endpoints[i]
		ep.Unconfirmed = ep.Pod.Name != "" && e.isLabeled(s.Key.Namespace)
		if a := e.addresses[ep.Address]; a != nil {
			if known := slices.IndexFunc(a.listings, func(l listing) bool { return l.Pod == ep.Pod }); known >= 0 {
				ep.Unconfirmed = a.listings[known].Unconfirmed
			}
			ep.Unconfirmed = ep.Unconfirmed && a.findRecord(ep.Pod) == nil
		}
		if ep.Unconfirmed {
			e.unconfirmed[ep.Address] = struct{}{}
		}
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
