package cache

import (
	"cmp"
	"slices"
	"time"

	discoveryv3 "github.com/envoyproxy/go-control-plane/envoy/service/discovery/v3"
	gcpcache "github.com/envoyproxy/go-control-plane/pkg/cache/v3"
)

// sender decides what one stream sends and in which order, and writes the responses. Guarded by Cache.mu.
type sender struct {
	client   *client
	clock    Clock
	reporter *reporter
	// deadline is the earliest time at which a gate times out or is to be checked again, found
	// while flushing; zero if there is none.
	deadline time.Time
	// scratch is the reused buffer of pickLocked.
	scratch []*view
}

// flight is a response that is not acknowledged yet.
type flight struct {
	// nonce is known once the response is written.
	nonce string
	// seq is the sequence number of the newest change that it can contain.
	seq uint64
	// since is the oldest change in the response, and sinceSet is the oldest change that is not a removal.
	since, sinceSet uint64
	views           []sentView
	at              time.Time
}

// sentView is one view with the version that a response carries.
type sentView struct {
	v       *view
	version string
}

// decision is what to do with a dirty view.
type decision uint8

const (
	// settle: send nothing. The client has the wanted version, or it rejected
	// exactly that version.
	settle decision = iota
	// wait: the publisher has not yet reported whether the name exists, or withholds the resource.
	wait
	// hold: a gate is closed.
	hold
	// push: send the resource or its removal.
	push
)

// flushLocked sends what can be sent, kind by kind, and sets the deadline for closed gates.
func (s *sender) flushLocked() {
	s.deadline = time.Time{}
	for _, sub := range s.client.subs {
		if sub != nil {
			s.sendLocked(sub)
		}
	}
	for _, kind := range []Kind{WildcardCluster, Secret} {
		if sub := s.client.subs[kind]; sub != nil && len(sub.dirty) > 0 {
			s.sendLocked(sub) // removals wait for listeners and routes, which were sent after them
		}
	}
	if s.client.draining {
		s.watchLagLocked()
	}
}

// checkAtLocked schedules another check of the gates no later than at.
func (s *sender) checkAtLocked(at time.Time) {
	if s.deadline.IsZero() || at.Before(s.deadline) {
		s.deadline = at
	}
}

// sendLocked sends one response if the client has an open request, no response is in flight, and there is
// something to send.
func (s *sender) sendLocked(sub *subscription) {
	if sub.out == nil || sub.flight != nil || len(sub.out) == cap(sub.out) {
		return
	}
	if sub.kind == Listener && s.client.awaitsReleaseLocked() {
		return // even an empty response would end the wait
	}
	s.retryEarlyLocked(sub)
	// Retry groups and new changes take turns.
	if sub.retriedLast {
		_ = s.sendDirtyLocked(sub) || s.sendRetryGroupLocked(sub)
	} else {
		_ = s.sendRetryGroupLocked(sub) || s.sendDirtyLocked(sub)
	}
}

func (s *sender) sendRetryGroupLocked(sub *subscription) bool {
	for len(sub.retryGroups) > 0 {
		if list := sub.nextRetryGroup(); len(list) > 0 {
			sub.retriedLast = true
			s.respondLocked(sub, list)
			return true
		}
	}
	sub.forgetRejectionLocked("") // each bad resource is known by now, or gone
	return false
}

func (s *sender) sendDirtyLocked(sub *subscription) bool {
	list, complete := s.pickLocked(sub)
	if len(list) == 0 && (!sub.wildcardUnanswered || !complete) {
		return false
	}
	sub.retriedLast = false
	s.respondLocked(sub, list)
	clear(s.scratch)
	return true
}

// pickLocked removes and returns the dirty views that are ready to send, and leaves the views that a gate
// holds. The first response to a wildcard subscription is sent in full or not at all, since Envoy treats it as
// the full state. complete is false while any part is held. Only cluster removals may follow later.
func (s *sender) pickLocked(sub *subscription) (list []*view, complete bool) {
	if len(sub.dirty) == 0 {
		return nil, true
	}
	gate := gate{sender: s, sub: sub, now: s.clock.Now()}
	list = s.scratch[:0]
	kept := 0
	for _, v := range sub.dirty {
		if v.gone {
			continue
		}
		switch s.chooseAction(sub, v, &gate) {
		case settle:
			s.settleLocked(sub, v)
		case wait:
			v.dirty = false
		case hold:
			sub.dirty[kept] = v
			kept++
		case push:
			list = append(list, v)
		}
	}
	s.scratch = list
	clear(sub.dirty[kept:])
	sub.dirty = sub.dirty[:kept]
	if kept > 0 && sub.wildcardUnanswered && sub.kind != WildcardCluster {
		sub.dirty = append(sub.dirty, list...)
		return nil, false
	}
	gate.reportTimeouts()
	return list, true
}

func (s *sender) chooseAction(sub *subscription, v *view, g *gate) decision {
	want := v.e.wantedVersion()
	switch {
	case want == versionUnknown && sub.kind.isComplete():
		return hold // what depends on the cluster's removal waits as well
	case want == versionUnknown:
		return wait
	case sub.kind == Listener && s.client.draining && want != versionGone:
		return settle // Envoy would ignore it
	case v.forced:
	case want == v.sent, want == v.rejected, v.isKept():
		return settle
	case want == versionGone && v.sent == versionUnknown:
		return settle
	case want == versionGone && sub.kind == WildcardCluster && s.client.keepOnDemandLocked(v):
		return settle
	case want == versionGone && sub.kind == WildcardCluster && s.client.listsOnDemandLocked(v.e.key.Name):
		return hold
	}
	if v.e.withheld {
		return wait
	}
	if g.mustHold(v, want) {
		return hold
	}
	return push
}

// settleLocked records that nothing has to be sent to the client for v.
func (s *sender) settleLocked(sub *subscription, v *view) {
	v.dirty = false
	v.heldSince = time.Time{}
	want := v.e.wantedVersion()
	if want == v.rejected {
		v.rejectedSeq = sub.store.seq
	} else {
		v.ackedSeq = sub.store.seq
	}
	sub.store.waits.recheck(v.e.key)
	if sub.kind == OnDemandCluster {
		s.client.schedulePartnerFlush() // opens the gate of its load assignment, as an acknowledgement does
	}
	if want == versionGone && !v.named {
		sub.forgetLocked(v)
	}
}

// respondLocked sends views as one response, sorted by name, with each name once. The list is empty only in the
// first response to a wildcard.
func (s *sender) respondLocked(sub *subscription, list []*view) {
	slices.SortFunc(list, func(a, b *view) int { return cmp.Compare(a.e.key.Name, b.e.key.Name) })
	f := &flight{
		seq: sub.store.seq, since: never, sinceSet: never,
		views: make([]sentView, 0, len(list)), at: s.clock.Now(),
	}
	resp := &discoveryv3.DeltaDiscoveryResponse{TypeUrl: sub.kind.TypeURL()}
	for _, v := range list {
		want := v.e.wantedVersion()
		if want == versionGone {
			resp.RemovedResources = append(resp.RemovedResources, v.e.key.Name)
			if v.inherited {
				sub.removed[v.e.key.Name] = struct{}{}
			}
			if sub.kind == WildcardCluster {
				s.client.resendOnDemandLocked(v.e.key.Name)
			}
		} else {
			resp.Resources = append(resp.Resources, v.e.currentResource())
			f.sinceSet = min(f.sinceSet, v.e.seq)
			v.pushed, v.inherited = true, false
		}
		f.since = min(f.since, v.changeSeq())
		f.views = append(f.views, sentView{v: v, version: want})
		v.sent = want
		v.dirty, v.inRetryGroup, v.forced, v.inFlight = false, false, false, true
		v.heldSince = time.Time{}
	}
	sub.flight = f
	sub.wildcardUnanswered, sub.responded = false, true
	sub.out <- &gcpcache.DeltaPassthroughResponse{
		DeltaRequest:           sub.request,
		NextVersionMap:         map[string]string{}, // the delta server writes to it
		DeltaDiscoveryResponse: resp,
	}
	sub.out = nil
	s.reporter.counters[sub.kind].Responses++
	s.reporter.counters[sub.kind].Resources += uint64(len(list))
	if sub.kind == WildcardCluster || sub.kind == OnDemandCluster {
		s.resendAssignmentsLocked(sub, f)
	}
}

// resendAssignmentsLocked sends the load assignments of clusters that were just sent, even if they are
// unchanged. Envoy treats a changed cluster as a new object, which stays warming until it gets a load
// assignment.
func (s *sender) resendAssignmentsLocked(sub *subscription, f *flight) {
	if sub.kind == WildcardCluster {
		s.client.resendAssignmentsLocked(f)
		return
	}
	for _, ads := range s.client.partnersLocked() {
		ads.resendAssignmentsLocked(f)
	}
}

func (cl *client) resendAssignmentsLocked(f *flight) {
	sub := cl.subs[Endpoints]
	if sub == nil {
		return
	}
	for i := range f.views {
		if f.views[i].version == versionGone {
			continue
		}
		for _, name := range AssignmentNames(f.views[i].v.e.key.Name) {
			if v := sub.views[name]; v != nil {
				v.forceResend()
				v.markDirty()
				v.heldSince = time.Time{} // the gate now waits for this cluster version, so restart its timeout
			}
		}
	}
}

// retryEarlyLocked resends resources that were sent before their gate opened and then rejected, once the gate
// is open. Envoy may have rejected them only because a dependency was missing.
func (s *sender) retryEarlyLocked(sub *subscription) {
	if len(sub.rejectedEarly) == 0 {
		return
	}
	g := gate{sender: s, sub: sub, now: s.clock.Now()}
	sub.rejectedEarly = slices.DeleteFunc(sub.rejectedEarly, func(v *view) bool {
		if v.gone || v.e.wantedVersion() != v.rejected {
			return true
		}
		if g.isClosed(v, v.e.wantedVersion()) {
			return false
		}
		v.forceResend()
		v.markDirty()
		return true
	})
}
