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
	// Release is the version of the program that wrote its bootstrap, or empty for v0.6.0.
	Release string
	// Draining is true if SetDraining was called for it.
	Draining bool
	// Missing is a human-readable description of the clusters, listeners, routes, secrets or filters that it has
	// not acknowledged. It is empty if everything is acknowledged.
	Missing string
	// Behind is true if it has rejected part of its configuration while another Envoy has rejected nothing, or if it
	// waits for a registrar of its release. It then receives no listeners, and awaits ignore it.
	Behind bool
}

// Envoys returns the connected Envoys of this node, in the order in which they connected.
func (c *Cache) Envoys() []Envoy {
	c.mu.Lock()
	defer c.mu.Unlock()
	var out []Envoy
	for _, cl := range slices.SortedFunc(maps.Keys(c.clients.byService[ADS]), func(a, b *client) int { return cmp.Compare(a.id, b.id) }) {
		if cl.node != nil && cl.isLocalEnvoyLocked() {
			out = append(out, Envoy{Admin: cl.admin, Release: cl.release, Draining: cl.draining, Missing: cl.missingLocked(), Behind: cl.behindLocked()})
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
	for cl := range c.clients.byService[ADS] {
		if cl.node != nil && cl.isLocalEnvoyLocked() && !cl.draining {
			out = append(out, cl.node)
		}
	}
	return out
}

// ListNodes returns the node message of each stream from an Envoy of this node. Unlike AcceptingNodes, it includes an Envoy
// that has so far reconnected only its on-demand stream. The caller must not modify the messages.
func (c *Cache) ListNodes() (out []*corev3.Node) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, clients := range c.clients.byService {
		for cl := range clients {
			if cl.node != nil && cl.isLocalEnvoyLocked() {
				out = append(out, cl.node)
			}
		}
	}
	return out
}

// behindLocked computes Envoy.Behind. An Envoy that may have listeners is never behind. It serves traffic, so
// the publisher's steps that keep requests on the right port must wait for it.
func (cl *client) behindLocked() bool {
	if cl.awaitsReleaseLocked() {
		return true
	}
	if cl.mayServeLocked() || !cl.rejectingLocked() {
		return false
	}
	for other := range cl.set.byService[ADS] {
		listeners := other.subs[Listener]
		if other.node != nil && other.isLocalEnvoyLocked() && !other.draining && listeners != nil && listeners.started && !other.rejectingLocked() {
			return true
		}
	}
	return false
}

// recheckBehindLocked is called when an Envoy may have fallen behind or caught up. An Envoy that is no longer
// behind receives its listeners immediately, because it may be the only one that can serve.
func (s *store) recheckBehindLocked() {
	s.waits.recheckAll()
	s.flushes.scheduleAll(ADS)
}

// mayServeLocked reports whether this Envoy may have listeners.
func (cl *client) mayServeLocked() bool {
	return cl.anyLocked(func(sub *subscription) bool { return sub.kind == Listener && (sub.resumed || sub.responded) })
}

// rejectingLocked reports whether this Envoy has rejected a resource that it is still expected to have.
func (cl *client) rejectingLocked() bool {
	return cl.anyLocked(func(sub *subscription) bool { return len(sub.rejections) > 0 })
}

// anyLocked reports whether any subscription on either of this Envoy's streams satisfies the predicate.
func (cl *client) anyLocked(is func(*subscription) bool) bool {
	has := func(cl *client) bool {
		return slices.ContainsFunc(cl.subs[:], func(sub *subscription) bool { return sub != nil && is(sub) })
	}
	return has(cl) || slices.ContainsFunc(cl.partnersLocked(), func(partner *client) bool { return partner.pairsLocked(cl) && has(partner) })
}

// missingLocked computes Envoy.Missing for an ADS stream.
func (cl *client) missingLocked() string {
	if cl.store.held {
		return "the registrar has not loaded its state yet"
	}
	if cl.awaitsReleaseLocked() {
		return cl.describeRelease()
	}
	for _, kind := range []Kind{WildcardCluster, Listener, Route, Secret, Extension} {
		sub := cl.subs[kind]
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
	return cl.subs[Listener].describeWithheld()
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
