package cache

import "sync"

// callbackQueue holds functions to call in order, without the lock, on a goroutine that exists only while the
// queue is not empty. Guarded by Cache.mu.
type callbackQueue struct {
	// limit is the maximum queue length, beyond which functions are dropped. 0 means no limit.
	limit   int
	queue   []func()
	running bool
}

// add queues f. It is started when the mutex is released.
func (q *callbackQueue) add(f func()) {
	if q.limit == 0 || len(q.queue) < q.limit {
		q.queue = append(q.queue, f)
	}
}

// start begins to call the queued functions. The caller holds mu, which guards the queue.
func (q *callbackQueue) start(mu *sync.Mutex) {
	if len(q.queue) > 0 && !q.running {
		q.running = true
		go q.run(mu)
	}
}

func (q *callbackQueue) run(mu *sync.Mutex) {
	for {
		mu.Lock()
		list := q.queue
		q.queue = nil
		q.running = len(list) > 0
		mu.Unlock()
		if len(list) == 0 {
			return
		}
		for _, f := range list {
			f()
		}
	}
}
