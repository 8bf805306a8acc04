package cache

import (
	"cmp"
	"fmt"
	"maps"
	"slices"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
)

// Envoy is a connected Envoy of this node. There are several while one replaces another.
type Envoy struct {
	// Admin is the path of its admin socket, or empty if its bootstrap does not include the path.
	Admin string
	// Draining is true if SetDraining was called for it.
	Draining bool
	// Missing is a human-readable description of the clusters, listeners, routes, secrets or filters that it has
	// not acknowledged. It is empty if everything is acknowledged.
	Missing string
	// Behind is true if it has rejected part of its configuration while another Envoy has rejected nothing.
	// Awaits then ignore it, and it receives no listeners until it has accepted everything else.
	Behind bool
}

// Envoys returns the connected Envoys of this node, in the order in which they connected.
func (c *Cache) Envoys() []Envoy {
	c.mu.Lock()
	defer c.mu.Unlock()
	var out []Envoy
	for _, st := range slices.SortedFunc(maps.Keys(c.streams[ADS]), func(a, b *Stream) int { return cmp.Compare(a.id, b.id) }) {
		if st.node != nil && st.isLocalEnvoyLocked() {
			out = append(out, Envoy{Admin: st.admin, Draining: st.draining, Missing: st.missingLocked(), Behind: st.behindLocked()})
		}
	}
	return out
}

// AcceptingNodes returns the node messages of this node's Envoys that are not draining. The caller must not modify
// them.
func (c *Cache) AcceptingNodes() []*corev3.Node {
	c.mu.Lock()
	defer c.mu.Unlock()
	var out []*corev3.Node
	for st := range c.streams[ADS] {
		if st.node != nil && st.isLocalEnvoyLocked() && !st.draining {
			out = append(out, st.node)
		}
	}
	return out
}

// SetDraining records that the Envoy with this admin socket no longer opens listeners and only serves its
// existing connections. Await then stops waiting for it to acknowledge new listeners and their secrets. The
// mark lasts until the Envoy reconnects.
func (c *Cache) SetDraining(admin string) {
	c.mu.Lock()
	defer c.flushAndUnlock()
	for _, streams := range c.streams {
		for st := range streams {
			if st.admin == admin && !st.draining {
				st.draining = true
				c.recheckBehindLocked()
			}
		}
	}
}

// behindLocked computes Envoy.Behind. An Envoy that may have listeners is never behind. It serves traffic, so
// the publisher's steps that keep requests on the right port must wait for it.
func (st *Stream) behindLocked() bool {
	if st.mayServeLocked() || !st.rejectingLocked() {
		return false
	}
	for other := range st.cache.streams[ADS] {
		listeners := other.subs[Listener]
		if other.node != nil && other.isLocalEnvoyLocked() && !other.draining && listeners != nil && listeners.started && !other.rejectingLocked() {
			return true
		}
	}
	return false
}

// recheckBehindLocked is called when an Envoy may have fallen behind or caught up. An Envoy that is no longer
// behind receives its listeners immediately, because it may be the only one that can serve.
func (c *Cache) recheckBehindLocked() {
	c.waits.recheckAll()
	for st := range c.streams[ADS] {
		st.scheduleFlush()
	}
}

// mayServeLocked reports whether this Envoy may have listeners.
func (st *Stream) mayServeLocked() bool {
	return st.anyLocked(func(sub *subscription) bool { return sub.kind == Listener && (sub.resumed || sub.responded) })
}

// rejectingLocked reports whether this Envoy has rejected a resource that it is still expected to have.
func (st *Stream) rejectingLocked() bool {
	return st.anyLocked(func(sub *subscription) bool { return len(sub.rejections) > 0 })
}

// anyLocked reports whether any subscription on either of this Envoy's streams satisfies the predicate.
func (st *Stream) anyLocked(is func(*subscription) bool) bool {
	has := func(st *Stream) bool {
		return slices.ContainsFunc(st.subs[:], func(sub *subscription) bool { return sub != nil && is(sub) })
	}
	return has(st) || slices.ContainsFunc(st.partnersLocked(), func(partner *Stream) bool { return partner.pairsLocked(st) && has(partner) })
}

// missingLocked computes Envoy.Missing for an ADS stream.
func (st *Stream) missingLocked() string {
	if st.cache.held {
		return "the registrar has not loaded its state yet"
	}
	for _, kind := range []Kind{WildcardCluster, Listener, Route, Secret, Extension} {
		sub := st.subs[kind]
		switch {
		case sub == nil || !sub.started:
			if kind.isComplete() {
				return fmt.Sprintf("it has not requested resources of type %s", kind)
			}
		case len(sub.rejections) > 0:
			first := slices.MinFunc(slices.Collect(maps.Values(sub.rejections)), func(a, b *Rejection) int { return a.compare(*b) })
			return fmt.Sprintf("it rejected %s: %s", first.Key, first.Reason)
		case sub.countPending() > 0:
			return fmt.Sprintf("%d resources of type %s are not acknowledged", sub.countPending(), kind)
		}
	}
	return st.subs[Listener].describeWithheld()
}

// describeWithheld names a withheld resource of which the client has no version. It returns "" if there is none.
func (s *subscription) describeWithheld() string {
	first := ""
	for name, v := range s.views {
		if v.e.withheld && v.acked == versionUnknown && (first == "" || name < first) {
			first = name
		}
	}
	if first == "" {
		return ""
	}
	return fmt.Sprintf("the registrar withholds %s: see the registrar's status for the reason", Key{Kind: s.kind, Name: first})
}
