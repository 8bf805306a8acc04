// Package kick wakes background goroutines without blocking, so that the sender may hold a lock.
package kick

import (
	"context"
	"time"
)

// retryInterval is how often Run calls its function without a signal.
const retryInterval = 5 * time.Second

// Signal wakes one goroutine. Signals that are sent before the goroutine receives are merged.
type Signal chan struct{}

// New returns a Signal that has not been sent.
func New() Signal { return make(Signal, 1) }

// Send wakes the goroutine.
func (s Signal) Send() {
	select {
	case s <- struct{}{}:
	default:
	}
}

// Run calls fn after every signal, and periodically to retry failed work, until ctx is canceled.
func (s Signal) Run(ctx context.Context, fn func()) {
	retry := time.NewTicker(retryInterval)
	defer retry.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-s:
		case <-retry.C:
		}
		fn()
	}
}
