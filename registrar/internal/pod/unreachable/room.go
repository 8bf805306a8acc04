package unreachable

import (
	"fmt"
	"net/netip"

	"github.com/portolan-mesh/portolan/registrar/internal/fairshare"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

const sharedResource model.SharedResource = "unreachable-addresses"

// room divides maxPerNode among the callers' namespaces during one search.
type room struct {
	callers map[string]*caller
	// usage counts the suspects beyond each caller's reservation.
	usage fairshare.Usage
	// crowded holds the callers that have lost a suspect, or had no room for one.
	crowded map[*caller]bool
}

func newRoom(callers map[string]*caller) *room {
	r := &room{callers: callers, crowded: map[*caller]bool{}}
	for _, c := range callers {
		r.usage.Add(c.pod.Namespace, max(0, len(c.suspects)-reservedPerCaller))
	}
	return r
}

// admit reports whether a caller may add a suspect, and counts it.
func (r *room) admit(c *caller) bool {
	switch {
	case len(c.suspects) < reservedPerCaller:
		return true
	case len(c.suspects) < maxPerCaller && (r.usage.Total() < maxPerNode || r.evictFor(c.pod.Namespace)):
		r.usage.Add(c.pod.Namespace, 1)
		return true
	}
	r.crowded[c] = true
	return false
}

// evictFor removes a suspect of the namespace that has the most, unless that is the taker. It takes the newest suspect
// of that namespace's largest caller, so that established refusals stay.
func (r *room) evictFor(taker string) bool {
	donor, ok := r.usage.FindDonor(taker)
	if !ok {
		return false
	}
	var largest *caller
	for _, c := range r.callers {
		if c.pod.Namespace == donor && (largest == nil || len(c.suspects) > len(largest.suspects)) {
			largest = c
		}
	}
	var newest netip.AddrPort
	for address, s := range largest.suspects {
		if !newest.IsValid() || s.failures < largest.suspects[newest].failures {
			newest = address
		}
	}
	delete(largest.suspects, newest)
	r.usage.Add(donor, -1)
	r.crowded[largest] = true
	return true
}

func (r *room) recordLosses(losses *fairshare.Losses) {
	for c := range r.crowded {
		losses.Record(model.Excess{
			Namespace: c.pod.Namespace, Resource: sharedResource, Effect: model.ShareDropped,
			Message: fmt.Sprintf("pod %s dials more than the %d unresponsive addresses and ports that the node tracks for it, so its connections "+
				"to the others time out instead of being refused", c.pod.Name, len(c.suspects)),
		}.WithFix("stop the calls, or allow them in the NetworkPolicy"))
	}
}
