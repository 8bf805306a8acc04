package cache

import (
	"slices"
	"time"

	discoveryv3 "github.com/envoyproxy/go-control-plane/envoy/service/discovery/v3"
	gcpcache "github.com/envoyproxy/go-control-plane/pkg/cache/v3"
)

// wildcardName subscribes to all resources of a type.
const wildcardName = "*"

// subscription tracks the resources of one kind that a stream subscribes to, and which of them were sent and
// acknowledged. Guarded by Cache.mu.
type subscription struct {
	store *store
	// slot queues the stream for a flush.
	slot *flushSlot
	kind Kind
	// started is true once the first request was received. Only that request carries initial versions.
	started  bool
	wildcard bool
	// resumed is true if the client reconnected and holds resources from an earlier stream.
	resumed bool
	// wildcardUnanswered is true while a new wildcard subscription still needs a response, even an empty one.
	wildcardUnanswered bool
	// responded is true once a response was sent.
	responded bool
	views     map[string]*view
	named     int
	// dirty holds the views that may have to be sent, each at most once.
	dirty []*view
	// retryGroups are groups of resources from rejected responses, each sent
	// again by itself.
	retryGroups []retryGroup
	// rejectedEarly are rejected views that had been sent before their gate opened.
	rejectedEarly []*view
	// retriedLast is true if the last response was a retry group, so that dirty views go next.
	retriedLast bool
	// flight is the one unacknowledged response.
	flight *flight

	// out receives the next response; nil until the client's next request.
	// watch numbers the requests, so that a late cancel does not close the
	// channel of a newer one.
	out   chan gcpcache.DeltaResponse
	watch uint64
	// request is the placeholder for the client's request in responses.
	request *discoveryv3.DeltaDiscoveryRequest

	rejections map[string]*Rejection
	// removed are names that the client held from an earlier stream and that this
	// stream removed. The client may still list them on its other stream.
	removed map[string]struct{}
}

// view is the state of one entry on one stream.
type view struct {
	sub *subscription
	e   *entry
	pos int // in e.views

	// named is true if the client subscribes by name, not only by wildcard.
	named bool
	// gone is true once the view is deleted. Lists that still point to it skip it.
	gone bool
	// dirty: in sub.dirty. inFlight: in sub.flight. inRetryGroup: in one of
	// sub.retryGroups.
	dirty, inFlight, inRetryGroup bool
	// forced is true if the resource must be sent even though the client has it.
	forced bool
	// inherited is true if the client holds the resource from an earlier stream and it no longer exists. It is
	// set only for kinds whose set is complete.
	inherited bool
	// pushed is true if the resource, rather than its removal, was sent on this stream.
	pushed bool
	// early is true if the resource was sent before its gate opened.
	early bool

	// sent is the version last sent, and acked is the version last acknowledged.
	sent, acked string
	// rejected is the version last rejected.
	rejected string
	// ackedSeq and rejectedSeq are the sequence numbers of the latest changes in
	// what was acknowledged or rejected. An acknowledgement settles the view if it
	// covers at least needSeq.
	ackedSeq, rejectedSeq, needSeq uint64
	// heldSince is when a gate began to hold the view; zero if none does.
	heldSince time.Time
}

func newSubscription(resources *store, slot *flushSlot, kind Kind) *subscription {
	return &subscription{
		store:      resources,
		slot:       slot,
		kind:       kind,
		views:      make(map[string]*view),
		request:    &discoveryv3.DeltaDiscoveryRequest{TypeUrl: kind.TypeURL()},
		rejections: make(map[string]*Rejection),
		removed:    make(map[string]struct{}),
	}
}

// endWildcardLocked ends a wildcard subscription: views without a subscription
// by name are deleted.
func (s *subscription) endWildcardLocked() {
	s.wildcardUnanswered = false
	delete(s.store.wildcards[s.kind], s)
	for _, v := range s.views {
		if !v.named {
			s.forgetLocked(v)
		}
	}
}

// unsubscribeLocked removes a name. A name without a subscription is ignored. If the wildcard still covers the
// name, the client gets a response.
func (s *subscription) unsubscribeLocked(name string) {
	v := s.views[name]
	if v == nil || !v.named {
		return
	}
	s.unnameLocked(v)
	if s.wildcard && s.kind.isComplete() {
		v.forceResend()
		v.markDirty()
		return
	}
	s.forgetLocked(v)
}

func (s *subscription) unnameLocked(v *view) {
	v.named = false
	s.named--
	s.store.demand.unsubscribe(v.e)
}

// viewLocked returns the stream's view of e and creates it if there is none.
func (s *subscription) viewLocked(e *entry) *view {
	v := s.views[e.key.Name]
	if v == nil {
		v = &view{sub: s, e: e, pos: len(e.views)}
		e.views = append(e.views, v)
		s.views[e.key.Name] = v
	}
	return v
}

// forgetLocked deletes a view, after which the client counts as not having the resource.
func (s *subscription) forgetLocked(v *view) {
	v.gone = true
	delete(s.views, v.e.key.Name)
	s.forgetRejectionLocked(v.e.key.Name)
	last := len(v.e.views) - 1
	moved := v.e.views[last]
	v.e.views[v.pos] = moved
	moved.pos = v.pos
	v.e.views = slices.Delete(v.e.views, last, last+1)
	s.store.waits.recheck(v.e.key)
	s.store.deleteUnusedLocked(v.e)
}

// closeLocked deletes all views of a closed stream.
func (s *subscription) closeLocked() {
	delete(s.store.wildcards[s.kind], s)
	s.out, s.flight = nil, nil
	for _, v := range s.views {
		if v.named {
			s.unnameLocked(v)
		}
		s.forgetLocked(v)
	}
}

// forceResend marks the view to be sent even if the client has it.
func (v *view) forceResend() {
	v.sub.store.seq++ // greater than the seq of every response in flight
	v.forced = true
	v.needSeq = v.sub.store.seq
}

// markDirty queues the view to be checked and wakes its stream.
func (v *view) markDirty() {
	if !v.dirty {
		v.dirty = true
		v.sub.dirty = append(v.sub.dirty, v)
	}
	v.sub.slot.schedule()
}

// mayBeRemoved reports whether the client is about to lose the resource, or will if the publisher reports that
// it does not exist.
func (v *view) mayBeRemoved() bool {
	want := v.e.wantedVersion()
	return want == versionGone || want == versionUnknown
}

// changeSeq returns the sequence number of the change that produced the current content. A resource that no
// longer exists but that the client holds from an earlier stream counts as removed before any other change.
func (v *view) changeSeq() uint64 {
	if v.inherited && v.mayBeRemoved() {
		return 0
	}
	return v.e.seq
}

// isPending reports whether the view has yet to be sent to the client or acknowledged by it.
func (v *view) isPending() bool { return v.dirty || v.inFlight || v.inRetryGroup }

// resendForAwaitLocked resends a load assignment that the client says it has, if an await needs it. The client
// may have received it with an older version of the cluster while the current version is still warming. An
// acknowledgement of the new copy shows that the cluster is active.
func (v *view) resendForAwaitLocked() {
	if v.e.key.Kind == Endpoints && v.sub.resumed && !v.pushed && len(v.sub.store.waits.byKey[v.e.key]) > 0 {
		v.forceResend()
		v.markDirty()
	}
}
