package unreachable

import (
	"cmp"
	"maps"
	"slices"
	"sync/atomic"

	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

const (
	// A suspect's first round has firstProbes probes, because one of a service's other pods usually responds. Each further round has
	// twice as many, up to maxProbes.
	firstProbes = 2
	doublings   = 4
	maxProbes   = firstProbes << doublings
	// A service with more than maxUpstreams is never refused, because it would take too long to notice one pod's return.
	maxUpstreams = 4 * maxProbes
)

// Destination is what an address leads to.
type Destination struct {
	// Service is zero for a pod IP, whose only upstream is the address itself.
	Service   model.ServiceKey
	Upstreams []model.Upstream
}

// suspect is a destination that has not responded to a caller since a connection stalled.
type suspect struct {
	service model.ServiceKey
	// probed has the last round in which each upstream was probed, or 0.
	probed map[model.Upstream]int
	// failures counts the rounds. The suspect is forgotten after a round with a response.
	failures     int
	hasResponded atomic.Bool
}

func newSuspect(d Destination) *suspect {
	s := &suspect{service: d.Service, probed: make(map[model.Upstream]int, len(d.Upstreams))}
	for _, u := range d.Upstreams {
		s.probed[u] = 0
	}
	return s
}

// startRound returns at most limit upstreams to probe, beginning with the upstreams that have waited longest.
func (s *suspect) startRound(limit int) []model.Upstream {
	due := slices.SortedFunc(maps.Keys(s.probed), func(a, b model.Upstream) int { return cmp.Compare(s.probed[a], s.probed[b]) })
	due = due[:min(len(due), limit, firstProbes<<min(s.failures, doublings))]
	s.failures++
	for _, u := range due {
		s.probed[u] = s.failures
	}
	return due
}

// narrowTo forgets the upstreams that the destination has lost. It returns false if the destination has a new upstream or none.
func (s *suspect) narrowTo(d Destination) bool {
	remaining := make(map[model.Upstream]int, len(s.probed))
	for _, u := range d.Upstreams {
		round, isKnown := s.probed[u]
		if !isKnown {
			return false
		}
		remaining[u] = round
	}
	s.service, s.probed = d.Service, remaining
	return len(remaining) > 0
}

// isUnreachable reports whether enough rounds have failed, and have included every upstream.
func (s *suspect) isUnreachable() bool {
	for _, round := range s.probed {
		if round == 0 {
			return false
		}
	}
	return s.failures >= minFailures
}
