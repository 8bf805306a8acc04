package dns

import (
	"context"
	"errors"
	"os"
	"time"

	"github.com/portolan-mesh/portolan/registrar/internal/host/unixsocket"
	"github.com/portolan-mesh/portolan/registrar/internal/sleep"
)

const (
	// handoverPollInterval is the interval between checks of a lock.
	handoverPollInterval = 10 * time.Millisecond
	// handoverTimeout limits the wait for a successor. It is long enough to open the sockets of several
	// hundred pods.
	handoverTimeout = 10 * time.Second
)

// handoverLocks holds the lock files through which an exiting process detects its successor. The files are
// next to the table's socket, and the kernel releases the locks however a process exits.
type handoverLocks struct {
	socket string
	// next is held while the process waits for its predecessor.
	next *os.File
	// serving is held from when the process serves all pods until it begins to stop.
	serving *os.File
}

func (t *handoverLocks) nextPath() string { return t.socket + ".next.lock" }

func (t *handoverLocks) servingPath() string { return t.socket + ".serving.lock" }

// markWaiting signals that this process is waiting to take over, unless another process is already waiting.
func (t *handoverLocks) markWaiting() error {
	if t.next != nil {
		return nil
	}
	next, err := unixsocket.Lock(t.nextPath())
	if errors.Is(err, unixsocket.ErrInUse) {
		return nil
	}
	t.next = next
	return err
}

// markServing signals that this process serves all pods.
func (t *handoverLocks) markServing() error {
	for {
		serving, err := unixsocket.Lock(t.servingPath())
		if err == nil {
			t.serving = serving
			releaseLock(&t.next)
			return nil
		}
		if !errors.Is(err, unixsocket.ErrInUse) {
			return err
		}
		time.Sleep(handoverPollInterval) // the predecessor is checking the lock right now
	}
}

// markStopping signals that this process is stopping, and reports whether a successor is waiting.
func (t *handoverLocks) markStopping() (hasSuccessor bool) {
	releaseLock(&t.serving)
	return isLocked(t.nextPath())
}

// close releases all held locks.
func (t *handoverLocks) close() {
	releaseLock(&t.next)
	releaseLock(&t.serving)
}

// releaseLock releases a lock that may be held.
func releaseLock(lock **os.File) {
	if *lock != nil {
		_ = (*lock).Close()
		*lock = nil
	}
}

// awaitSuccessor waits until another process serves all pods, and returns false on timeout. The successor
// starts serving once the table's socket is closed.
func (t *handoverLocks) awaitSuccessor(ctx context.Context) bool {
	ctx, cancel := context.WithTimeout(ctx, handoverTimeout)
	defer cancel()
	for !isLocked(t.servingPath()) {
		if ctx.Err() != nil {
			return false
		}
		sleep.For(ctx, handoverPollInterval)
	}
	return true
}

// HasStandby reports whether a process, which may be the caller, is waiting to take over this socket.
func HasStandby(socket string) bool { return isLocked((&handoverLocks{socket: socket}).nextPath()) }

// isLocked reports whether another process holds the lock at path.
func isLocked(path string) bool {
	lock, err := unixsocket.Lock(path)
	if err != nil {
		return errors.Is(err, unixsocket.ErrInUse)
	}
	_ = lock.Close()
	return false
}
