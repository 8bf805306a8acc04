package revoke

import (
	"maps"
	"sync"
	"time"
)

// recent is a set whose keys expire after forgetDelay. The zero value is empty. It is safe for concurrent use.
type recent[K comparable] struct {
	mu     sync.Mutex
	added  map[K]time.Time
	pruned time.Time
}

// add adds a key unless the set has it, and returns when the key was added.
func (r *recent[K]) add(key K, now time.Time) (since time.Time, added bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if now.Sub(r.pruned) >= forgetDelay {
		maps.DeleteFunc(r.added, func(_ K, at time.Time) bool { return now.Sub(at) >= forgetDelay })
		r.pruned = now
	}
	if at, ok := r.added[key]; ok && now.Sub(at) < forgetDelay {
		return at, false
	}
	if r.added == nil {
		r.added = map[K]time.Time{}
	}
	r.added[key] = now
	return now, true
}

func (r *recent[K]) remove(key K) {
	r.mu.Lock()
	defer r.mu.Unlock()
	delete(r.added, key)
}
