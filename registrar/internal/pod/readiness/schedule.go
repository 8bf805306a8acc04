package readiness

import "time"

const (
	// A new pod is polled every eagerInterval for eagerDuration, because ADD waits for the mesh's listeners, which open
	// within about 10 ms. Polling faster would let many concurrent ADDs take CPU time from the Envoy that they wait
	// for. A poll takes 20-50 us.
	eagerInterval = 2 * time.Millisecond
	eagerDuration = 100 * time.Millisecond
	// Next it is polled every fastInterval for fastDuration, while its applications start.
	fastInterval = 10 * time.Millisecond
	fastDuration = 2 * time.Second
	// Until warmDuration after the start or the last change, it is polled every warmInterval, because applications
	// start and restart within seconds.
	warmInterval = 100 * time.Millisecond
	warmDuration = 30 * time.Second
	// A pod without changes is polled every slowInterval, so callers may be sent to a crashed application for that
	// long.
	slowInterval = 500 * time.Millisecond

	// restFactor is the ratio of the poller's rest time to its work time. It caps the poller at a quarter of a core,
	// however many pods are polled frequently.
	restFactor = 3
	// costFactor limits the time spent reading one pod's listening sockets to 5% of a core, however many listeners the
	// pod has.
	costFactor = 20
)

// schedule says when a pod is polled next.
type schedule struct {
	eagerUntil, fastUntil, warmUntil time.Time
}

func newSchedule(now time.Time) schedule {
	return schedule{eagerUntil: now.Add(eagerDuration), fastUntil: now.Add(fastDuration), warmUntil: now.Add(warmDuration)}
}

// markChanged switches the pod to warmInterval for warmDuration.
func (s *schedule) markChanged(now time.Time) { s.warmUntil = now.Add(warmDuration) }

// nextPoll returns the time of the next poll, given a poll that started at now and took cost.
func (s *schedule) nextPoll(now time.Time, cost time.Duration) time.Time {
	// The slower polls happen at multiples of their interval, so that all pods share one wake-up of the poller. A
	// wake-up costs more than a poll.
	elapsed := time.Duration(now.UnixNano())
	interval := slowInterval - elapsed%slowInterval
	switch {
	case now.Before(s.eagerUntil):
		interval = eagerInterval
	case now.Before(s.fastUntil):
		interval = fastInterval
	case now.Before(s.warmUntil):
		interval = warmInterval - elapsed%warmInterval
	}
	return now.Add(max(interval, costFactor*cost))
}

// queue is a heap of pods, the one due first on top (container/heap). Guarded by
// Watcher.mu.
type queue []*pod

// Len implements heap.Interface.
func (q queue) Len() int { return len(q) }

// Less implements heap.Interface.
func (q queue) Less(i, j int) bool { return q[i].due.Before(q[j].due) }

// Swap implements heap.Interface.
func (q queue) Swap(i, j int) {
	q[i], q[j] = q[j], q[i]
	q[i].index, q[j].index = i, j
}

// Push implements heap.Interface.
func (q *queue) Push(x any) {
	p := x.(*pod)
	p.index = len(*q)
	*q = append(*q, p)
}

// Pop implements heap.Interface.
func (q *queue) Pop() any {
	old := *q
	p := old[len(old)-1]
	old[len(old)-1] = nil
	p.index = notQueued
	*q = old[:len(old)-1]
	return p
}
