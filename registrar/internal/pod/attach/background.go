package attach

import (
	"context"
	"errors"
	"sync"
)

// errStopping is the cancellation cause for work that the next registrar repeats.
var errStopping = errors.New("this registrar is stopping")

// backgroundTasks runs the work that is part of neither a sweep nor a CNI request. Manager.Stop waits for that work,
// which could otherwise restore a pod's capture after Dismantle, or write to a closed state file.
type backgroundTasks struct {
	// stopping is closed when Run's context is canceled, which means that the process is exiting.
	stopping chan struct{}
	// mu ensures that no task is added to running after stop has returned.
	mu      sync.Mutex
	running sync.WaitGroup
}

func newBackgroundTasks() *backgroundTasks {
	return &backgroundTasks{stopping: make(chan struct{})}
}

// start runs task in a goroutine, with a context that stop cancels. After stop it does nothing, because the next
// registrar finds the same work.
func (b *backgroundTasks) start(ctx context.Context, task func(context.Context)) {
	if !b.admit() {
		return
	}
	go func() {
		defer b.running.Done()
		ctx, cancel := b.cancelOnStop(ctx)
		defer cancel()
		task(ctx)
	}()
}

// run is like start, but runs task in the caller's goroutine. It passes no context, so stop does not cancel the task.
func (b *backgroundTasks) run(task func()) {
	if b.admit() {
		defer b.running.Done()
		task()
	}
}

// admit adds a task to running. It returns false after stop.
func (b *backgroundTasks) admit() bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.isStopping() {
		return false
	}
	b.running.Add(1)
	return true
}

// stop cancels the running tasks, and does not wait for them.
func (b *backgroundTasks) stop() {
	b.mu.Lock()
	defer b.mu.Unlock()
	if !b.isStopping() {
		close(b.stopping)
	}
}

func (b *backgroundTasks) isStopping() bool {
	select {
	case <-b.stopping:
		return true
	default:
		return false
	}
}

// cancelOnStop returns a context that stop also cancels, with the cause errStopping.
func (b *backgroundTasks) cancelOnStop(ctx context.Context) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancelCause(ctx)
	go func() {
		select {
		case <-b.stopping:
			cancel(errStopping)
		case <-ctx.Done():
		}
	}()
	return ctx, func() { cancel(nil) }
}
