package services

import (
	"cmp"
	"net/netip"
	"slices"
	"unique"

	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// address holds everything that refers to one IP address.
type address struct {
	// services have the address as a ClusterIP. The API server allows only one.
	services []*model.KubeService
	// records claim the address, best claim first. There are several until a terminated pod's record is removed.
	records []*record
	// listings are the endpoints with this address.
	listings []listing
	// reported are the address's entries in the destination map, as of the last TakeChanges.
	reported []entry
	// namespace is the namespace for which they count, unless there are none. A handle is half the size of a string.
	namespace unique.Handle[string]
	// called is nil unless a port of the address has been HTTP.
	called *calledPod
}

// listing is an endpoint and the slice that contains it.
type listing struct {
	*model.SliceEndpoint
	slice *model.EndpointSlice
}

func (e *Engine) ensureAddress(ip netip.Addr) *address {
	a := e.addresses[ip]
	if a == nil {
		a = &address{}
		e.addresses[ip] = a
	}
	return a
}

// releaseAddress forgets an address to which nothing refers.
func (e *Engine) releaseAddress(ip netip.Addr, a *address) {
	if len(a.services)+len(a.records)+len(a.listings)+len(a.reported) == 0 && a.called == nil {
		delete(e.addresses, ip)
	}
}

// findService returns the Service with this ClusterIP, or nil.
func (a *address) findService() *model.KubeService {
	if len(a.services) == 0 {
		return nil
	}
	return slices.MinFunc(a.services, func(x, y *model.KubeService) int { return x.Key.Compare(y.Key) })
}

// findRecord returns the record of the pod that a slice lists at this address, or nil.
func (a *address) findRecord(listed model.PodRef) *record {
	for _, r := range a.records {
		if isListedPod(r.pod, listed) {
			return r
		}
	}
	return nil
}

// objectUIDLength is the length of an API object's UID. A static pod's record has a shorter UID, which no slice
// contains; see model.Pod.RecordUID.
const objectUIDLength = 36

// isListedPod reports whether a record's pod is the pod that a slice lists at the record's address.
func isListedPod(pod, listed model.PodRef) bool {
	if listed == (model.PodRef{}) {
		return true
	}
	sameUID := pod.UID == listed.UID || listed.UID == "" || len(pod.UID) != objectUIDLength
	return sameUID && pod.Name == listed.Name && pod.Namespace == listed.Namespace
}

// joinListings updates what the Engine remembers about the endpoints at an address. An endpoint is Meshed if its
// pod has a record, or is Meshed in another slice.
func (e *Engine) joinListings(a *address) {
	for _, l := range a.listings {
		r := a.findRecord(l.Pod)
		e.addIdentity(serviceOf(l.slice), r)
		if r != nil && r.pod == l.Pod {
			l.Pod = r.pod // shares the strings' memory
		}
		if !l.Meshed && (r != nil || slices.ContainsFunc(a.listings, func(o listing) bool { return o.Meshed && o.Pod == l.Pod })) {
			e.setMeshed(l, true)
		}
	}
}

func (e *Engine) setMeshed(l listing, meshed bool) {
	l.Meshed, l.Unconfirmed = meshed, false
	e.touchListed(l.Address, e.addresses[l.Address])
	if e.slices[l.slice.Key] == l.slice { // otherwise replaceSlice follows
		e.unsavedSlices[l.slice.Key] = struct{}{}
		e.touchService(serviceOf(l.slice))
	}
}

// TargetPorts returns the sorted TCP target ports of the slices that list one of the addresses. A headless Service often has a port
// only because DNS needs one, so its ports count only if they are HTTP.
func (e *Engine) TargetPorts(ips []netip.Addr) []uint16 {
	var out []uint16
	for _, ip := range ips {
		if a := e.addresses[ip]; a != nil {
			for _, l := range a.listings {
				for _, p := range l.slice.Ports {
					if !l.slice.Headless {
						out = append(out, p.Number)
					}
				}
			}
			for _, p := range e.Pods.listHTTPPorts(a) {
				out = append(out, p.Number)
			}
		}
	}
	slices.Sort(out)
	return slices.Compact(out)
}

// ListForwards returns the Service ports that lead to one of the addresses, in a stable order.
func (e *Engine) ListForwards(ips []netip.Addr) (out []model.Forward) {
	for _, ip := range ips {
		if a := e.addresses[ip]; a != nil {
			for _, l := range a.listings {
				out = appendForwards(out, e.services[serviceOf(l.slice)], l.slice)
			}
		}
	}
	slices.SortFunc(out, compareForwards)
	return out
}

func compareForwards(a, b model.Forward) int {
	return cmp.Or(cmp.Compare(a.Service, b.Service), cmp.Compare(a.Number, b.Number), cmp.Compare(a.Target, b.Target))
}

// FindPodNamespace returns the namespace of the mesh pod at an address, or "".
func (e *Engine) FindPodNamespace(ip netip.Addr) string {
	if a := e.addresses[ip]; a != nil && len(a.services) == 0 && len(a.records) > 0 {
		return a.records[0].pod.Namespace
	}
	return ""
}

// appendForwards adds the ports that a slice resolves, unless forwards has them. s is nil until the Service arrives.
func appendForwards(forwards []model.Forward, s *model.KubeService, slice *model.EndpointSlice) []model.Forward {
	if s == nil {
		return forwards
	}
	known := make(map[model.Forward]bool, len(forwards)) // a port range has thousands
	for _, f := range forwards {
		known[f] = true
	}
	for _, f := range listSliceForwards(s, slice) {
		if !known[f] {
			forwards = append(forwards, f)
		}
	}
	return forwards
}

// copyWithForwards returns a Service for diagnostics.
func (e *Engine) copyWithForwards(s *model.KubeService) model.KubeService {
	out := *s
	for _, slice := range e.slicesOf[s.Key] {
		out.Forwards = appendForwards(out.Forwards, s, slice)
	}
	return out
}
