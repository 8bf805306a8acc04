package outside

import (
	"context"
	"errors"
	"io/fs"
	"sync"
	"sync/atomic"
	"time"

	"github.com/portolan-mesh/portolan/registrar/internal/model"
	"github.com/portolan-mesh/portolan/registrar/internal/pod/inbound"
)

// maxReadingsPerInterval limits the further readings at which destinations expire.
const maxReadingsPerInterval = 6

// sandbox keeps one network namespace in the state that its pod needs. A pod with several interfaces has one sandbox.
type sandbox struct {
	node *node
	// attachments is guarded by the Tracker's mutex. pod is one of its values.
	attachments map[model.AttachmentKey]model.Pod
	pod         atomic.Pointer[model.Pod]
	// problem is the result of the last refresh.
	problem atomic.Pointer[error]
	// since is when the counting began. It is nil while the pod's calls are not counted.
	since atomic.Pointer[time.Time]
	// changed wakes run, and started is closed after its first refresh.
	changed, started chan struct{}
	cancel           context.CancelFunc

	// mu is held during work in the namespace.
	mu    sync.Mutex
	watch podWatch
	// isClean is set while the namespace is known to have no table.
	isClean, isStopped bool
}

// run refreshes the sandbox until ctx is canceled.
func (s *sandbox) run(ctx context.Context) {
	s.refresh(false)
	close(s.started)
	for {
		select {
		case <-ctx.Done():
			return
		case <-s.changed:
		case <-time.After(s.findDelay()):
		}
		s.refresh(false)
	}
}

func (s *sandbox) findDelay() time.Duration {
	s.mu.Lock()
	defer s.mu.Unlock()
	interval := s.node.cfg.ReadInterval
	if s.watch.meter == nil {
		return interval
	}
	// The kernel rounds the remaining time down, so wait a moment longer.
	return max(time.Until(s.watch.meter.findNextExpiry(time.Now().Add(interval)))+50*time.Millisecond, interval/maxReadingsPerInterval)
}

// refresh repairs and reads the table of a pod whose calls are counted, and removes the table of any other pod.
func (s *sandbox) refresh(listSockets bool) (sockets []socketCount) {
	s.node.entering <- struct{}{} // first, so that a DEL does not wait for other pods
	defer func() { <-s.node.entering }()
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.isStopped {
		return nil
	}
	pod := *s.pod.Load()
	var err error
	if s.node.isCounted(pod) {
		s.since.CompareAndSwap(nil, new(time.Now()))
		sockets, err = s.repairAndRead(pod, listSockets)
	} else {
		s.since.Store(nil)
		s.removeTable(pod)
	}
	if errors.Is(err, fs.ErrNotExist) { // the sockets would keep the deleted pod's namespace alive
		s.watch.close()
		err = nil
	}
	if err != nil && s.findProblem() == nil {
		s.node.cfg.Log.Warn("cannot count a pod's calls outside the mesh", "attachment", pod.Key.String(), "pod", pod.Name, "error", err)
	}
	s.problem.Store(&err)
	return sockets
}

func (s *sandbox) repairAndRead(pod model.Pod, listSockets bool) ([]socketCount, error) {
	s.isClean = false
	hasCounts, err := s.watch.repair(pod)
	if !hasCounts && (err != nil || !listSockets) {
		return nil, err
	}
	sockets, readErr := s.watch.read(pod, listSockets)
	return sockets, errors.Join(err, readErr)
}

// removeTable does not read the table first, which has counted the pod's calls to the mesh since their capture ended.
func (s *sandbox) removeTable(pod model.Pod) {
	s.watch.close()
	if s.isClean {
		return
	}
	err := inbound.RemoveOutside(pod.Netns)
	if s.isClean = err == nil; err != nil {
		s.node.cfg.Log.Warn("cannot remove a pod's counters of outside calls", "attachment", pod.Key.String(), "pod", pod.Name, "error", err)
	}
}

func (s *sandbox) findProblem() error {
	if err := s.problem.Load(); err != nil {
		return *err
	}
	return nil
}

// stop ends all work in the namespace. With readLast, it first reads the counts of a pod that is being deleted.
func (s *sandbox) stop(readLast bool) {
	s.cancel()
	s.mu.Lock()
	defer s.mu.Unlock()
	if pod := *s.pod.Load(); readLast && s.watch.meter != nil && s.node.isCounted(pod) {
		if _, err := s.watch.read(pod, false); err != nil {
			s.node.cfg.Log.Debug("cannot read a deleted pod's calls outside the mesh", "attachment", pod.Key.String(), "error", err)
		}
	}
	s.watch.close()
	s.isStopped = true
}
