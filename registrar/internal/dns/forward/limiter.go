package forward

import (
	"sync"
	"time"

	"github.com/portolan-mesh/portolan/registrar/internal/fairshare"
)

const (
	// defaultReserved is the number of concurrent upstream lookups guaranteed to each pod.
	defaultReserved = 16
	// defaultPerPod is the maximum number of concurrent upstream lookups of one pod.
	defaultPerPod = 256
	// defaultShared is the number of concurrent lookups that all pods share beyond their reservations.
	defaultShared = 2048
)

// Limits restrict the number of concurrent upstream lookups.
type Limits struct {
	// Own is reserved for each pod, so that a flood from other pods cannot block it.
	Own int
	// Most is the maximum for one pod.
	Most int
	// Shared limits what all pods together use beyond Own. A namespace that has less than an equal part of it may exceed
	// the limit. The other namespaces then get nothing until enough lookups have finished, which takes seconds at most.
	Shared int
}

// DefaultLimits returns the production limits.
func DefaultLimits() Limits {
	return Limits{Own: defaultReserved, Most: defaultPerPod, Shared: defaultShared}
}

// Limiter limits the number of concurrent upstream lookups.
type Limiter struct {
	limits Limits
	mu     sync.Mutex
	// shared counts the lookups that exceed their pod's reservation, by namespace.
	shared fairshare.Usage
	// inFlight counts all lookups.
	inFlight int
}

// NewLimiter returns a limiter with no lookups in flight.
func NewLimiter(limits Limits) *Limiter { return &Limiter{limits: limits} }

// InFlight returns the number of lookups in flight.
func (l *Limiter) InFlight() int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.inFlight
}

// Share counts the lookups of one pod. Limiter.Share creates it.
type Share struct {
	limiter *Limiter
	// limiter.mu guards the other fields. namespace does not change while limiter.shared counts lookups of the pod.
	used      int
	namespace string
	refusedAt time.Time
}

// Share returns a new Share with no lookups in flight.
func (l *Limiter) Share() *Share { return &Share{limiter: l} }

// TryAcquire reports whether the pod, which is in this namespace, may run one more lookup. If it returns true, the
// caller must call Release after the lookup.
func (s *Share) TryAcquire(namespace string) bool {
	l := s.limiter
	l.mu.Lock()
	defer l.mu.Unlock()
	if s.used <= l.limits.Own {
		s.namespace = namespace
	}
	if s.used >= l.limits.Own {
		if s.used >= l.limits.Most || l.shared.Total() >= l.limits.Shared && !l.shared.IsBelowEqualPart(s.namespace, l.limits.Shared) {
			s.refusedAt = time.Now()
			return false
		}
		l.shared.Add(s.namespace, 1)
	}
	s.used++
	l.inFlight++
	return true
}

// Release frees the slot that TryAcquire has taken.
func (s *Share) Release() {
	l := s.limiter
	l.mu.Lock()
	defer l.mu.Unlock()
	s.used--
	l.inFlight--
	if s.used >= l.limits.Own {
		l.shared.Add(s.namespace, -1)
	}
}

// WasRefused reports whether TryAcquire has failed in the last fairshare.ReportPeriod.
func (s *Share) WasRefused() bool {
	s.limiter.mu.Lock()
	defer s.limiter.mu.Unlock()
	return time.Since(s.refusedAt) < fairshare.ReportPeriod
}

// InUse returns the number of this pod's lookups in flight.
func (s *Share) InUse() int {
	s.limiter.mu.Lock()
	defer s.limiter.mu.Unlock()
	return s.used
}
