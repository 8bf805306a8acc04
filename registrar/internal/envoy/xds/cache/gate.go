package cache

import (
	"iter"
	"math"
	"slices"
	"time"
)

// never is greater than every sequence number.
const never uint64 = math.MaxUint64

// gate decides, during one flush of one subscription, which views must wait
// until something else is acknowledged.
//
// Changes are compared by sequence number: a route waits for clusters that
// changed together with it or before it, but not for later ones. So a type that
// changes all the time cannot starve another.
type gate struct {
	sender *sender
	sub    *subscription
	now    time.Time
	// computed is true once the fields below are set. Each holds the oldest unsettled change of its kind.
	computed                    bool
	clusters, listeners, routes uint64
	// clustersAndRemovals is the same for clusters including their removals; only
	// secrets wait for it.
	clustersAndRemovals uint64
	// clustersSent is true if every cluster was sent, though not necessarily acknowledged.
	clustersSent bool
	// timedOut counts views that were sent because they had waited too long.
	timedOut int
}

// mustHold reports whether v has to wait before the client is sent the version want.
func (g *gate) mustHold(v *view, want string) bool {
	if g.sub.kind == Listener && want != versionGone && g.sender.client.behindLocked() {
		// Pods would send traffic through this Envoy although the other Envoy can serve them. Check again
		// later, because an event on either Envoy can change that.
		g.sender.checkAtLocked(g.now.Add(gateTimeout))
		return true
	}
	closed := g.isClosed(v, want)
	if closed && g.canPipeline() {
		v.early, closed = true, false
	}
	if !closed {
		v.heldSince = time.Time{}
		return false
	}
	if v.heldSince.IsZero() {
		v.heldSince = g.now
	}
	end := v.heldSince.Add(gateTimeout)
	if !end.After(g.now) {
		g.timedOut++
		v.early = true
		return false
	}
	g.sender.checkAtLocked(end)
	return true
}

// canPipeline reports whether listeners may pass a closed gate because the clusters were sent and only await
// acknowledgement. Envoy handles a stream's responses in order, so a new pod need not wait for the round trip.
// If Envoy rejects the listener together with the clusters, it is resent once they are settled.
func (g *gate) canPipeline() bool {
	return g.sub.kind == Listener && g.clustersSent && !g.sub.wildcardUnanswered
}

func (g *gate) isClosed(v *view, want string) bool {
	removal := want == versionGone
	switch g.sub.kind {
	case Endpoints:
		return g.sender.client.clusterBusyLocked(FindCluster(v.e.key.Name)) || g.sender.client.clusterUnsentLocked(v)
	case WildcardCluster:
		// Listeners and routes that name the cluster are removed first; additions
		// wait for nothing.
		if !removal {
			return false
		}
		g.findUnsettled()
		if v.inherited {
			// It was removed before this stream opened, so any unsettled listener or
			// route may name it.
			return min(g.listeners, g.routes) != never
		}
		return v.e.seq >= min(g.listeners, g.routes)
	case Listener:
		if removal {
			return false
		}
		g.findUnsettled()
		return v.e.seq >= g.clusters
	case Route:
		g.findUnsettled()
		return v.e.seq >= min(g.clusters, g.listeners)
	case OnDemandCluster:
		return g.sender.client.removingLocked(v.e.key.Name)
	case Secret:
		// Keep the secret while a resource that uses it may remain, because Envoy does not request a removed
		// secret again.
		if !removal || v.sent == versionUnknown {
			return false
		}
		g.findUnsettled()
		return v.e.seq >= min(g.clustersAndRemovals, g.listeners)
	case Extension, numKinds:
	}
	return false
}

// findUnsettled finds the oldest unsettled change of the other kinds, once per gate.
func (g *gate) findUnsettled() {
	if g.computed {
		return
	}
	g.computed = true
	subs := &g.sender.client.subs
	// Cluster removals wait for listeners and routes, so they must not hold either back.
	g.clusters = subs[WildcardCluster].unsettledSince(false)
	g.clustersAndRemovals = subs[WildcardCluster].unsettledSince(true)
	g.clustersSent = subs[WildcardCluster] != nil && subs[WildcardCluster].unsentSince(false) == never
	g.listeners = subs[Listener].unsettledSince(true)
	if g.sender.client.behindLocked() {
		// It receives no listeners until what it rejected is accepted or removed.
		g.listeners = never
	}
	if g.sub.resumed { // the client holds clusters and listeners, and will subscribe to them
		if subs[WildcardCluster] == nil {
			// Envoy subscribes to clusters last if one of them was warming when it reconnected.
			g.clusters, g.clustersAndRemovals = 0, 0
		}
		if subs[Listener] == nil {
			g.listeners = 0
		}
	}
	g.routes = subs[Route].unsettledSince(true)
}

// reportTimeouts counts and logs the views that were sent because their gate timed out.
func (g *gate) reportTimeouts() {
	if g.timedOut == 0 {
		return
	}
	r := g.sender.reporter
	r.counters[g.sub.kind].GateTimeouts++
	r.warn("sent resources before their dependencies were acknowledged",
		"type", g.sub.kind.String(), "stream", g.sender.client.id, "resources", g.timedOut, "waited", gateTimeout)
}

// unsettledSince returns the oldest change that the client has not acknowledged
// or rejected, or never. A nil subscription has none.
func (s *subscription) unsettledSince(removals bool) uint64 {
	since := s.unsentSince(removals)
	switch {
	case s == nil || s.flight == nil:
		return since
	case removals:
		return min(since, s.flight.since)
	default:
		return min(since, s.flight.sinceSet)
	}
}

// unsentSince returns the oldest change that is to be sent to the client, also after a rejection,
// or never.
func (s *subscription) unsentSince(removals bool) uint64 {
	since := never
	if s == nil {
		return since
	}
	for _, v := range s.dirty {
		if v.gone || (!removals && v.mayBeRemoved()) {
			continue
		}
		since = min(since, v.changeSeq())
	}
	for i := range s.retryGroups {
		since = min(since, s.retryGroups[i].since)
	}
	return since
}

// clusterBusyLocked reports whether this Envoy has not yet acknowledged the current version of a load
// assignment's on-demand cluster. That includes a cluster from an earlier stream that the publisher has not
// resolved yet.
func (cl *client) clusterBusyLocked(name string) bool {
	for v := range cl.onDemandLocked(name) {
		if v.isPending() || v.e.wantedVersion() == versionUnknown {
			return true
		}
	}
	return false
}

// clusterUnsentLocked reports whether the current version of a load assignment's cluster has yet to be sent to
// this Envoy. Envoy's cluster of that name may still refer to a different port or service than the assignment.
// A wildcard cluster need not be acknowledged first, because Envoy acknowledges it only after the assignment
// arrives.
func (cl *client) clusterUnsentLocked(v *view) bool {
	clusters, name := cl.subs[WildcardCluster], FindCluster(v.e.key.Name)
	if clusters != nil {
		switch c := clusters.views[name]; {
		case c == nil:
		case c.e.wantedVersion() != versionGone:
			return cl.unsentLocked(c, v)
		case v.e.absent:
			return false // both are removed
		}
	}
	if !v.sub.resumed || !cl.isLocalEnvoyLocked() {
		return false
	}
	if v.sent == versionUnknown || v.sent == v.e.wantedVersion() {
		// Envoy has no other assignment to confuse this one with. Its cluster is warming,
		// and while a cluster warms, Envoy subscribes to no others on this stream.
		return false
	}
	for c := range cl.onDemandLocked(name) {
		if c.e.wire != nil {
			// Envoy acknowledged this version: see clusterBusyLocked. If it changed, it is
			// warming until the assignment arrives.
			return false
		}
	}
	// Envoy reconnected and holds clusters; it will subscribe to them on one
	// of its streams.
	if clusters == nil {
		return true
	}
	return !cl.onDemandStartedLocked()
}

// onDemandStartedLocked reports whether this Envoy has subscribed to on-demand clusters.
func (cl *client) onDemandStartedLocked() bool {
	return slices.ContainsFunc(cl.partnersLocked(), func(od *client) bool { return od.subs[OnDemandCluster] != nil && od.pairsLocked(cl) })
}

// unsentLocked reports whether a wildcard cluster's load assignment must wait because the cluster's current
// version has yet to be sent.
func (cl *client) unsentLocked(v, assignment *view) bool {
	for od := range cl.onDemandLocked(v.e.key.Name) {
		if od.acked == v.e.wantedVersion() {
			return false // Envoy has this version from its other stream
		}
	}
	if v.inFlight && v.sent != versionGone && assignment.forced {
		// Envoy needs a load assignment before it acknowledges the version in flight, and only then can the
		// current version be sent.
		return false
	}
	return v.dirty || v.inRetryGroup || v.e.wantedVersion() == versionUnknown
}

// removingLocked reports whether this Envoy has not yet acknowledged the removal of a wildcard cluster with
// this name. Envoy has only one cluster per name, whatever its source, so an on-demand cluster sent before that
// acknowledgement would be removed as well.
func (cl *client) removingLocked(name string) bool {
	for _, ads := range cl.partnersLocked() {
		if sub := ads.subs[WildcardCluster]; sub != nil && ads.pairsLocked(cl) {
			if v := sub.views[name]; v != nil && v.inFlight && v.sent == versionGone {
				return true
			}
		}
	}
	return false
}

// keepOnDemandLocked reports whether this Envoy also subscribes to the name on demand. The wildcard cluster's
// removal must then not be sent, because it would remove the only cluster of that name and Envoy would not
// request it again. Instead, the on-demand stream sends its version if Envoy has a different one.
func (cl *client) keepOnDemandLocked(v *view) bool {
	keep := false
	for c := range cl.onDemandLocked(v.e.key.Name) {
		if c.e.wire == nil {
			continue
		}
		keep = true
		if v.sent != c.e.wantedVersion() {
			c.forceResend()
			c.markDirty()
		}
	}
	return keep
}

// listsOnDemandLocked reports whether this Envoy has yet to acknowledge the removal of the on-demand cluster
// with this name. The wildcard cluster's removal must come second. It also deletes the cluster, but an Envoy
// that reconnected in between would still list the cluster on its on-demand stream. If the cluster existed
// again by then, it would not be resent, and every request to it would time out.
func (cl *client) listsOnDemandLocked(name string) bool {
	for v := range cl.onDemandLocked(name) {
		if v.isPending() || v.acked != versionGone && v.acked != versionUnknown {
			return true
		}
	}
	return false
}

// resendOnDemandLocked is called when a wildcard cluster's removal is sent. The removal also deletes Envoy's
// on-demand cluster of the same name, so that cluster is resent even if unchanged.
func (cl *client) resendOnDemandLocked(name string) {
	for v := range cl.onDemandLocked(name) {
		v.forceResend()
		v.markDirty()
	}
}

// onDemandLocked iterates over this Envoy's on-demand views of a name.
func (cl *client) onDemandLocked(name string) iter.Seq[*view] {
	return func(yield func(*view) bool) {
		for _, od := range cl.partnersLocked() {
			sub := od.subs[OnDemandCluster]
			if sub == nil || !od.pairsLocked(cl) {
				continue
			}
			if v := sub.views[name]; v != nil && !yield(v) {
				return
			}
		}
	}
}
