package readiness

import (
	"container/heap"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/netip"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/portolan-mesh/portolan/registrar/internal/host/listen"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// errStopped is the error of Watch after Run has returned.
var errStopped = errors.New("the readiness watcher has stopped")

// Table is the listen table of a network namespace, implemented by *listen.Table. Its methods do not block. An open
// Table keeps the namespace alive.
type Table interface {
	// Lookup returns the listeners that connections to these addresses reach.
	Lookup(targets []netip.AddrPort) (listen.Snapshot, error)
	// Read returns the whole table.
	Read() (listen.Snapshot, error)
	// Close releases the namespace.
	Close() error
}

// Config configures a Watcher.
type Config struct {
	// Open opens the listen table of the namespace at a path. The pod's own addresses are those of the interface
	// ifname.
	Open func(netns, ifname string) (Table, error)
	// Log receives the errors that are not returned to a caller.
	Log *slog.Logger
	// Metrics registers the metrics. It may be nil.
	Metrics prometheus.Registerer
}

// Watcher watches the listen tables of this node's pods. Its methods are safe for concurrent use. Without Run, only
// Kick polls.
type Watcher struct {
	cfg     Config
	log     *slog.Logger
	metrics metrics
	// wake holds a token when the first pod of the queue has changed.
	wake chan struct{}
	// deliveries are the mailboxes' goroutines.
	deliveries sync.WaitGroup

	// mu guards the rest and some fields of the pods; it is never held across a
	// read or a callback. It may be taken before a pod's mu, never after.
	mu      sync.Mutex
	pods    map[model.AttachmentKey]*pod
	queue   queue
	stopped bool
}

// New returns an empty Watcher.
func New(cfg Config) (*Watcher, error) {
	if cfg.Open == nil || cfg.Log == nil {
		return nil, errors.New("readiness watcher: Open and Log must be set")
	}
	w := &Watcher{cfg: cfg, log: cfg.Log, wake: make(chan struct{}, 1), pods: map[model.AttachmentKey]*pod{}}
	if err := w.metrics.register(cfg.Metrics, w); err != nil {
		return nil, err
	}
	return w, nil
}

// Watch opens the pod's listen table, and calls fn immediately with its first state and then with every change, until
// Forget. Changes that queue up behind fn are coalesced. fn is never called concurrently or with a lock held, and a
// slow fn delays only its own pod's reports. fn must not call Watch or Forget for its own key. A second Watch of an
// attachment replaces the first. Watch fails if the namespace cannot be opened.
func (w *Watcher) Watch(key model.AttachmentKey, spec Spec, fn func(State)) error {
	w.Forget(key)
	table, err := w.cfg.Open(spec.Netns, spec.Interface)
	if err != nil {
		return fmt.Errorf("watch %s: %w", key, err)
	}
	p := newPod(key, spec, table, fn)
	w.mu.Lock()
	old, stopped := w.pods[key], w.stopped
	if !stopped {
		w.removeLocked(old) // of two concurrent Watch calls for one key, the later wins
		w.pods[key] = p
		heap.Push(&w.queue, p)
	}
	w.mu.Unlock()
	if stopped {
		p.close(w.log)
		return fmt.Errorf("watch %s: %w", key, errStopped)
	}
	w.closePod(old)
	w.wakePoller()
	return nil
}

// Forget stops the watch and releases the namespace. When it returns, the pod's fn is not running and will not be
// called again. It ignores a key that is not watched.
func (w *Watcher) Forget(key model.AttachmentKey) {
	w.mu.Lock()
	p := w.pods[key]
	w.removeLocked(p)
	w.mu.Unlock()
	w.closePod(p)
}

// Kick polls the pod immediately, and more often for a while if it is new or a port is missing. Call it when the pod's
// listening sockets may have changed or are about to change. It reads the sockets in the caller's goroutine, because Run
// can be seconds behind on a full, busy node. It ignores a key that is not watched.
func (w *Watcher) Kick(key model.AttachmentKey) {
	w.mu.Lock()
	p, ok := w.pods[key]
	w.mu.Unlock()
	if !ok {
		return
	}
	p.mu.Lock()
	p.baseline = baseline{}
	if now := time.Now(); !p.isEstablished(now) {
		p.schedule.markChanged(now)
	}
	p.mu.Unlock()
	next := p.poll(w)
	w.mu.Lock()
	defer w.mu.Unlock()
	if p.index != notQueued && next.Before(p.due) {
		p.due = next
		heap.Fix(&w.queue, p.index)
		w.wakePoller()
	}
}

// removeLocked removes p, which may be nil, from the map and the queue. The caller holds mu.
func (w *Watcher) removeLocked(p *pod) {
	if p == nil {
		return
	}
	p.gone = true
	delete(w.pods, p.key)
	if p.index != notQueued {
		heap.Remove(&w.queue, p.index)
	}
}

// closePod closes a pod that was removed; p may be nil.
func (w *Watcher) closePod(p *pod) {
	if p == nil {
		return
	}
	p.close(w.log)
	p.box.close()
}

func (w *Watcher) wakePoller() {
	select {
	case w.wake <- struct{}{}:
	default:
	}
}

// Run polls until ctx is canceled, and then forgets all pods and returns nil. It must be called only once.
func (w *Watcher) Run(ctx context.Context) error {
	defer w.stopAll()
	timer := time.NewTimer(0)
	defer timer.Stop()
	var rested time.Time // the earliest time of the next poll
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-timer.C:
		case <-w.wake:
		}
		begin := time.Now()
		if !begin.Before(rested) {
			for _, p := range w.takeDue(begin) {
				w.pollAndRequeue(p)
			}
			now := time.Now()
			rested = now.Add(restFactor * now.Sub(begin))
		}
		timer.Reset(time.Until(w.nextPoll(rested)))
	}
}

// takeDue takes the pods that are due out of the queue.
func (w *Watcher) takeDue(now time.Time) []*pod {
	w.mu.Lock()
	defer w.mu.Unlock()
	var out []*pod
	for len(w.queue) > 0 && !w.queue[0].due.After(now) {
		out = append(out, heap.Pop(&w.queue).(*pod))
	}
	return out
}

// pollAndRequeue polls a pod that was taken out of the queue and puts it back.
func (w *Watcher) pollAndRequeue(p *pod) {
	next := p.poll(w)
	w.mu.Lock()
	defer w.mu.Unlock()
	if p.gone {
		return
	}
	p.due = next
	heap.Push(&w.queue, p)
}

// nextPoll returns when the first pod is due, but no earlier than rested.
func (w *Watcher) nextPoll(rested time.Time) time.Time {
	w.mu.Lock()
	defer w.mu.Unlock()
	next := time.Now().Add(slowInterval)
	if len(w.queue) > 0 {
		next = w.queue[0].due
	}
	if next.Before(rested) {
		return rested
	}
	return next
}

// stopAll forgets all pods and waits for their callbacks.
func (w *Watcher) stopAll() {
	w.mu.Lock()
	w.stopped = true
	all := make([]*pod, 0, len(w.pods))
	for _, p := range w.pods {
		all = append(all, p)
	}
	for _, p := range all {
		w.removeLocked(p)
	}
	w.mu.Unlock()
	for _, p := range all {
		w.closePod(p)
	}
	w.deliveries.Wait()
}
