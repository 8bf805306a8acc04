package console

import (
	"context"
	"slices"
	"time"

	"github.com/portolan-mesh/portolan/registrar/internal/sleep"
)

// backoffFactor limits the cost of polling a large mesh. The delay after a task is at least this many times as long as the
// task usually takes.
const backoffFactor = 4

// pacer spaces the runs of a task. It takes the fastest recent run for the task's cost, because a run that waits for a hung
// registrar or API server costs nothing. The zero value is ready to use.
type pacer struct {
	// durations has 0 for a run that has failed.
	durations [3]time.Duration
}

// runTask runs a task, which reports whether it has succeeded, and then waits for at least the interval.
func (p *pacer) runTask(ctx context.Context, interval time.Duration, task func() bool) {
	begin, duration := time.Now(), time.Duration(0)
	if task() {
		duration = time.Since(begin)
	}
	copy(p.durations[1:], p.durations[:])
	p.durations[0] = duration
	sleep.For(ctx, max(interval, backoffFactor*slices.Min(p.durations[:])))
}

// estimateCycle returns the usual time from the end of one run to the end of the next.
func (p *pacer) estimateCycle(interval time.Duration) time.Duration {
	cost := slices.Min(p.durations[:])
	return max(interval, backoffFactor*cost) + cost
}
