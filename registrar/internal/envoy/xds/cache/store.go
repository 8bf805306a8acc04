package cache

import (
	"time"

	discoveryv3 "github.com/envoyproxy/go-control-plane/envoy/service/discovery/v3"
)

// firstSeq is the sequence number before the first change. A view that has
// acknowledged nothing has a smaller one.
const firstSeq = 1

// store holds the resources and marks their views dirty when they change. It sends nothing and calls nothing
// above it: the work that a change causes is queued in demand, waits and flushes. Guarded by Cache.mu.
type store struct {
	// seq counts changes. It determines whether an acknowledgement covers a resource's content.
	seq uint64
	// held is true until Release declares the content complete.
	held bool
	// released is the time of Release. No client can have acknowledged anything earlier.
	released time.Time
	entries  entries
	// count is the number of held entries of each kind.
	count [numKinds]int
	// wildcards are the subscriptions to all resources of a kind.
	wildcards [numKinds]map[*subscription]struct{}

	demand  demand
	waits   waits
	flushes *flushQueue
}

func newStore() *store {
	s := &store{seq: firstSeq, held: true, demand: newDemand(), waits: newWaits(), flushes: newFlushQueue()}
	for k := range numKinds {
		s.entries[k] = make(map[string]*entry)
		s.wildcards[k] = make(map[*subscription]struct{})
	}
	return s
}

func (s *store) setLocked(key Key, r *Resource) {
	e := s.entries.ensure(key)
	if !e.isHeld() {
		s.count[key.Kind]++
	}
	wasWithheld := e.withheld
	e.absent, e.handOver, e.withheld = false, false, false
	s.clearAliasLocked(e)
	if e.wire != nil && e.wire.GetVersion() == r.Version && !wasWithheld {
		return // unchanged, or the real resource equals the placeholder
	}
	if was := e.wire.GetVersion(); !s.held && was != r.Version && haveSameInputs(was, r.Version) {
		e.isRevised = true
	}
	e.wire = &discoveryv3.Resource{Name: r.Name, Version: r.Version, Resource: r.Body}
	s.changedLocked(e)
}

func (s *store) removeLocked(key Key) {
	e := s.entries[key.Kind][key.Name]
	if e == nil || e.absent {
		return
	}
	if e.isHeld() {
		s.count[key.Kind]--
	}
	e.wire = nil
	if key.Kind == Endpoints && len(e.views) > 0 {
		if r, ok := emptyAssignment(key.Name); ok {
			e.wire = &discoveryv3.Resource{Name: r.Name, Version: r.Version, Resource: r.Body}
		}
	}
	e.absent, e.handOver, e.withheld = true, false, false
	if od := s.entries[OnDemandCluster][key.Name]; key.Kind == WildcardCluster && od != nil && od.handOver && od.named > 0 {
		s.setAliasLocked(e)
	}
	s.changedLocked(e)
	s.waits.recheck(key)
	s.deleteUnusedLocked(e)
}

func (s *store) resendLocked(key Key) {
	e := s.entries[key.Kind][key.Name]
	if e == nil || e.currentResource() == nil {
		return
	}
	for _, v := range e.views {
		v.forceResend()
	}
	s.changedLocked(e)
}

// changedLocked records that e has new content and wakes its subscribers.
func (s *store) changedLocked(e *entry) {
	e.seq = s.seq
	s.demand.cancelWant(e.key)
	if e.wire != nil {
		for sub := range s.wildcards[e.key.Kind] {
			sub.viewLocked(e)
		}
	}
	for _, v := range e.views {
		v.markDirty()
	}
	if w := s.entries[WildcardCluster][e.key.Name]; w != nil && w.onDemand == e {
		s.changedLocked(w)
	}
}

// deleteUnusedLocked deletes an entry that is neither held nor subscribed to,
// so unused names take no memory.
func (s *store) deleteUnusedLocked(e *entry) {
	if !e.isHeld() && len(e.views) == 0 && e.named == 0 {
		delete(s.entries[e.key.Kind], e.key.Name)
		s.clearAliasLocked(e)
	}
}
