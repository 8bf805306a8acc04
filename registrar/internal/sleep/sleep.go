// Package sleep pauses a goroutine in a way that a context can interrupt.
package sleep

import (
	"context"
	"time"
)

// For returns true after d, or false as soon as ctx is done. It never returns true for a context that is already done,
// even if d is not positive.
func For(ctx context.Context, d time.Duration) bool {
	select {
	case <-ctx.Done():
	case <-time.After(d):
	}
	return ctx.Err() == nil
}
