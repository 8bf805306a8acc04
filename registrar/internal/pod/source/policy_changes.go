package source

import (
	"context"
	"maps"
	"slices"
	"time"

	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

const (
	// changeTimeout is how long a change counts as recent. Network plugins usually apply a policy within a few seconds.
	changeTimeout = 30 * time.Second
	// missedChangeTimeout is the age up to which a policy may have been written while no registrar ran.
	missedChangeTimeout = 10 * time.Minute
)

// recentChanges holds the end of the changeTimeout for each namespace in model.PolicyChanges.Servers, and for localClients.
type recentChanges map[string]time.Time

// localClients is the key for model.PolicyChanges.LocalClients. No namespace has this name.
const localClients = ""

// noteChange opens or extends the window for a key of recentChanges. The caller holds mu, and signals the change.
func (s *Source) noteChange(key string) {
	_, isOpen := s.policies.changes[key]
	s.policies.changes[key] = time.Now().Add(changeTimeout)
	if !isOpen {
		s.closeWindowAfter(changeTimeout, key)
	}
}

func (s *Source) closeWindowAfter(delay time.Duration, key string) {
	time.AfterFunc(delay, func() {
		s.applyChange(func() []podKey {
			if left := time.Until(s.policies.changes[key]); left > 0 {
				s.closeWindowAfter(left, key)
			} else {
				delete(s.policies.changes, key)
			}
			return nil
		})
	})
}

// WatchPolicyChanges calls fn with the recent changes of NetworkPolicies, and of the labels by which they select this node's
// pods, whenever that list changes. It returns when ctx is canceled.
func (s *Source) WatchPolicyChanges(ctx context.Context, fn func(model.PolicyChanges)) {
	s.watchList(ctx, func() []string { return slices.Sorted(maps.Keys(s.policies.changes)) }, func(keys []string) {
		if len(keys) > 0 && keys[0] == localClients {
			fn(model.PolicyChanges{Servers: keys[1:], LocalClients: true})
			return
		}
		fn(model.PolicyChanges{Servers: keys})
	})
}
