package cache

// flushQueue holds the streams that may have something to send. Guarded by Cache.mu.
type flushQueue struct {
	open   [numServices]map[*flushSlot]struct{}
	queued [numServices][]*flushSlot
}

// flushSlot is one stream's state in a flushQueue.
type flushSlot struct {
	queue   *flushQueue
	stream  uint64
	service Service
	// scheduled is true while the stream is queued or being flushed.
	scheduled bool
	closed    bool
}

func newFlushQueue() *flushQueue {
	q := &flushQueue{}
	for s := range numServices {
		q.open[s] = make(map[*flushSlot]struct{})
	}
	return q
}

func (q *flushQueue) openSlot(stream uint64, service Service) *flushSlot {
	slot := &flushSlot{queue: q, stream: stream, service: service}
	q.open[service][slot] = struct{}{}
	return slot
}

// closeSlot prevents further scheduling. A slot that is already queued stays queued.
func (q *flushQueue) closeSlot(slot *flushSlot) {
	slot.closed = true
	delete(q.open[slot.service], slot)
}

// scheduleAll queues every open stream of a service.
func (q *flushQueue) scheduleAll(service Service) {
	for slot := range q.open[service] {
		slot.schedule()
	}
}

// pop removes and returns the next slot, or nil. On-demand streams go first, because settling their changes opens
// gates on ADS streams.
func (q *flushQueue) pop() *flushSlot {
	list := &q.queued[OnDemand]
	if len(*list) == 0 {
		list = &q.queued[ADS]
	}
	n := len(*list)
	if n == 0 {
		return nil
	}
	slot := (*list)[n-1]
	(*list)[n-1] = nil
	*list = (*list)[:n-1]
	return slot
}

// schedule queues the stream to be flushed before the mutex is released.
func (s *flushSlot) schedule() {
	if !s.scheduled && !s.closed {
		s.scheduled = true
		s.queue.queued[s.service] = append(s.queue.queued[s.service], s)
	}
}
