package cache

import (
	"slices"
	"time"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	discoveryv3 "github.com/envoyproxy/go-control-plane/envoy/service/discovery/v3"
)

// client is what is known about the other end of one stream: its identity and its subscriptions. An Envoy is two
// clients, one for each service.
type client struct {
	set     *clientSet
	store   *store
	slot    *flushSlot
	id      uint64
	service Service
	since   time.Time

	// The fields below are guarded by Cache.mu.

	// peer starts as StreamParams.Peer and becomes the admin socket path once the client reports one, because a
	// registrar in a container cannot see other containers' process IDs.
	peer string
	// admin is the path of the client's admin interface, empty if unknown.
	admin string
	// release is Envoy.Release.
	release string
	// draining is true if the Envoy no longer opens listeners. See SetDraining.
	draining bool
	// leavesUntil is when the mark of SetLeaving expires.
	leavesUntil time.Time
	// answered is true once the client has acknowledged or rejected a response.
	answered bool
	node     *corev3.Node
	subs     [numKinds]*subscription
	// partners are the clients of the other service that belong to the same Envoy;
	// valid while pairing equals the set's.
	partners []*client
	pairing  uint64
}

// identify stores the client's node message, admin socket path and release. The last two may be empty.
func (cl *client) identify(node *corev3.Node, admin, release string) {
	cl.node, cl.admin, cl.release = node, admin, release
	if admin != "" {
		cl.peer = admin
	}
	cl.set.pairing++
	cl.inheritDrainingLocked()
}

func (cl *client) subscriptionLocked(kind Kind) *subscription {
	if cl.subs[kind] == nil {
		cl.subs[kind] = newSubscription(cl.store, cl.slot, kind)
		cl.store.waits.recheckAll()
	}
	return cl.subs[kind]
}

// schedulePartnerFlush queues the same Envoy's other streams to be flushed.
func (cl *client) schedulePartnerFlush() {
	for _, partner := range cl.partnersLocked() {
		partner.slot.schedule()
	}
}

// firstAckTimeout is how long a client may take to acknowledge its first response. Envoy acknowledges that
// response, which is empty, immediately.
const firstAckTimeout = 5 * time.Second

// unresponsiveLocked reports whether the client receives responses but acknowledges none
// on either of its streams. It is not a working Envoy, so nothing waits for it; otherwise
// it could keep pods from starting.
func (cl *client) unresponsiveLocked() bool {
	since := cl.since
	if cl.store.released.After(since) {
		since = cl.store.released
	}
	if cl.answered || cl.store.held || cl.set.clock.Now().Sub(since) < firstAckTimeout {
		return false
	}
	return !slices.ContainsFunc(cl.partnersLocked(), func(partner *client) bool {
		return partner.answered && partner.pairsLocked(cl)
	})
}

// isLocalEnvoyLocked reports whether the client is an Envoy of this node, or has not
// identified itself yet. Other clients, such as debugging tools, are served, but
// nothing waits for them.
func (cl *client) isLocalEnvoyLocked() bool {
	if cl.node == nil {
		return true
	}
	return cl.node.GetUserAgentName() == envoyAgent && (cl.set.nodeID == "" || cl.node.GetId() == cl.set.nodeID)
}

// partnersLocked returns the streams of the other service that belong to the same Envoy. For an ADS stream
// these are the on-demand streams with the same peer or, if there are none, with the same node ID; for an
// on-demand stream, the ADS streams that have it as a partner. During a hot restart the old and the new Envoy
// have the same node ID, and the peer distinguishes them.
func (cl *client) partnersLocked() []*client {
	if cl.pairing == cl.set.pairing {
		return cl.partners
	}
	cl.pairing = cl.set.pairing
	cl.partners = nil
	if cl.service == OnDemand {
		for ads := range cl.set.byService[ADS] {
			for _, od := range ads.partnersLocked() {
				if od == cl {
					cl.partners = append(cl.partners, ads)
				}
			}
		}
		return cl.partners
	}
	var byNode []*client
	for od := range cl.set.byService[OnDemand] {
		switch {
		case cl.peer != "" && od.peer == cl.peer:
			cl.partners = append(cl.partners, od)
		case cl.node.GetId() != "" && od.node.GetId() == cl.node.GetId():
			byNode = append(byNode, od)
		}
	}
	if cl.partners == nil {
		cl.partners = byNode
	}
	return cl.partners
}

// pairsLocked reports whether a partner certainly belongs to the same Envoy. While an
// Envoy has opened only one of its streams, partnersLocked may return a stream of another
// Envoy with the same node ID.
func (cl *client) pairsLocked(partner *client) bool { return cl.peer == partner.peer }

// changeLocked applies the subscription changes of a request. They count even
// if the request's nonce is stale.
func (cl *client) changeLocked(s *subscription, req *discoveryv3.DeltaDiscoveryRequest, wildcard bool) {
	var known map[string]string
	if !s.started {
		s.started = true
		known = req.GetInitialResourceVersions()
		s.resumed = len(known) > 0
	}
	was := s.wildcard
	s.wildcard = wildcard
	if wildcard && !was {
		cl.startWildcardLocked(s, known)
	}
	for _, name := range req.GetResourceNamesSubscribe() {
		if name != wildcardName {
			cl.subscribeLocked(s, name, known)
		}
	}
	for _, name := range req.GetResourceNamesUnsubscribe() {
		if name != wildcardName {
			s.unsubscribeLocked(name)
		}
	}
	if was && !wildcard {
		s.endWildcardLocked()
	}
}

// startWildcardLocked starts a wildcard subscription: it marks everything held, and everything that the client
// says it holds, as dirty. Only kinds whose set is complete are sent by wildcard. A wildcard of another kind
// gets an empty response, so an on-demand cluster is sent only to clients that subscribe to its name.
func (cl *client) startWildcardLocked(s *subscription, known map[string]string) {
	s.wildcardUnanswered = true
	if !s.kind.isComplete() {
		return
	}
	cl.store.wildcards[s.kind][s] = struct{}{}
	for name, version := range known {
		e := cl.store.entries.ensure(Key{Kind: s.kind, Name: name})
		v := s.viewLocked(e)
		v.inherited = !e.isHeld()
		v.sent, v.acked = version, version
		v.markDirty()
	}
	for _, e := range cl.store.entries[s.kind] {
		if e.isHeld() {
			s.viewLocked(e).markDirty()
		}
	}
	if s.kind != WildcardCluster {
		return
	}
	if !cl.store.held {
		s.keepMissingLocked()
	}
	for _, od := range cl.store.entries[OnDemandCluster] {
		cl.set.handOverLocked(od)
	}
}

// subscribeLocked adds a name. The client gets a response unless the stream's first request says that it has
// the current version. The exception is an Envoy that requests load assignments before clusters. One of its
// clusters has changed and stays warming until its assignment is resent.
func (cl *client) subscribeLocked(s *subscription, name string, known map[string]string) {
	e := cl.store.entries.ensure(Key{Kind: s.kind, Name: name})
	v := s.viewLocked(e)
	if !v.named {
		v.named = true
		s.named++
		cl.store.demand.subscribe(e)
	}
	version, has := known[name]
	if has {
		v.sent, v.acked = version, version
	}
	switch {
	case !has, s.kind == Endpoints && (cl.clusterPushedLocked(FindCluster(name)) || cl.subs[WildcardCluster] == nil), s.kind == OnDemandCluster && cl.removedLocked(name):
		v.forceResend()
	default:
		v.resendForAwaitLocked()
	}
	v.markDirty()
	cl.store.waits.recheck(e.key)
	cl.set.handOverLocked(e)
}

// removedLocked reports whether this Envoy was sent the removal of the name as a
// wildcard cluster that it held from an earlier stream. Envoy has then also lost
// the on-demand cluster of that name.
func (cl *client) removedLocked(name string) bool {
	for _, ads := range cl.partnersLocked() {
		if sub := ads.subs[WildcardCluster]; sub != nil && ads.pairsLocked(cl) {
			if _, ok := sub.removed[name]; ok {
				return true
			}
		}
	}
	return false
}

// clusterPushedLocked reports whether the cluster of a load assignment was sent
// to this Envoy since it connected. Its assignment must then follow, even if the
// client says that it has it: Envoy may ask for it before the cluster arrives,
// and never again.
func (cl *client) clusterPushedLocked(name string) bool {
	if sub := cl.subs[WildcardCluster]; sub != nil {
		if v := sub.views[name]; v != nil && v.pushed {
			return true
		}
	}
	for v := range cl.onDemandLocked(name) {
		if v.pushed {
			return true
		}
	}
	return false
}
