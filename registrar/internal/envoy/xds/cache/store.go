package cache

import "time"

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
