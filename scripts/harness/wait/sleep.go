package wait

import (
	"context"
	"time"
)

// Sleep returns true after d, or false as soon as ctx is done. It is for programs that pace themselves, such as the
// soak test and the benchmarks. A test waits for a condition instead.
func Sleep(ctx context.Context, d time.Duration) bool {
	select {
	case <-ctx.Done():
	case <-time.After(d):
	}
	return ctx.Err() == nil
}
