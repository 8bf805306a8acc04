package outside

import (
	"context"
	"log/slog"
	"net/netip"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/portolan-mesh/portolan/registrar/internal/model"
	"github.com/portolan-mesh/portolan/registrar/internal/pod/rulecache"
)

const (
	// maxEntering limits how many namespaces are handled concurrently, because each needs a thread.
	maxEntering = 8
	// startTimeout limits how long a pod's start waits for the counting.
	startTimeout = time.Second
)

// Config configures a Tracker.
type Config struct {
	// If Enabled is false, the Tracker only removes the tables that an earlier registrar has programmed.
	Enabled bool
	// HostLabel adds the label host to the metrics.
	HostLabel bool
	// ReadInterval is how often each pod's table is repaired and read. It must be well below inbound.DestinationTimeout.
	ReadInterval time.Duration
	Node         string
	Log          *slog.Logger
	// RuleCache may be nil.
	RuleCache *rulecache.Cache
	// FindService returns the Kubernetes Service that has a ClusterIP.
	FindService func(netip.Addr) (model.ServiceKey, bool)
	// FindExternalName returns the host for which a Kubernetes Service is an alias, or "".
	FindExternalName func(model.ServiceKey) string
	// IsCarried reports whether the mesh would carry a new TCP connection from the pod.
	IsCarried func(pod model.Pod, to netip.AddrPort) bool
}

// node is what all sandboxes share.
type node struct {
	cfg      Config
	rows     *rows
	metrics  *metrics
	entering chan struct{}
	// buffers holds a *[maxPacket]byte for each response that is being parsed.
	buffers sync.Pool
}

// isCounted reports whether a pod's calls are counted. A pod stays attached after its namespace has lost the label.
func (n *node) isCounted(pod model.Pod) bool {
	return n.cfg.Enabled && (!pod.Unnamed || pod.Services.State == model.ServicesOn)
}

// Tracker counts the outside calls of a node's pods, and exports them as metrics. It is safe for concurrent use.
type Tracker struct {
	prometheus.Collector
	node    *node
	since   time.Time
	running sync.WaitGroup

	mu sync.Mutex
	// sandboxes is keyed by container ID. It is nil after Close.
	sandboxes map[string]*sandbox
}

// New returns a Tracker without pods.
func New(cfg Config) *Tracker {
	n := &node{cfg: cfg, rows: newRows(cfg.HostLabel), entering: make(chan struct{}, maxEntering)}
	n.metrics = newMetrics(n.rows)
	n.buffers.New = func() any { return new([maxPacket]byte) }
	return &Tracker{Collector: n.metrics, node: n, since: time.Now(), sandboxes: map[string]*sandbox{}}
}

// SetPod implements attach.Outside.
func (t *Tracker) SetPod(pod model.Pod) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.sandboxes == nil {
		return
	}
	if s := t.sandboxes[pod.Key.ContainerID]; s != nil {
		s.attachments[pod.Key] = pod
		t.choosePodLocked(s)
		return
	}
	ctx, cancel := context.WithCancel(context.Background())
	s := &sandbox{
		node: t.node, attachments: map[model.AttachmentKey]model.Pod{pod.Key: pod}, watch: podWatch{node: t.node},
		changed: make(chan struct{}, 1), started: make(chan struct{}), cancel: cancel,
	}
	s.pod.Store(&pod)
	t.sandboxes[pod.Key.ContainerID] = s
	t.running.Go(func() { s.run(ctx) })
}

// choosePodLocked passes one of its attachments to a sandbox, if possible one whose calls are counted.
func (t *Tracker) choosePodLocked(s *sandbox) {
	var chosen model.Pod
	for _, chosen = range s.attachments {
		if t.node.isCounted(chosen) {
			break
		}
	}
	if former := s.pod.Swap(&chosen); t.node.isCounted(*former) != t.node.isCounted(chosen) {
		select {
		case s.changed <- struct{}{}:
		default:
		}
	}
}

func (t *Tracker) findSandbox(key model.AttachmentKey) *sandbox {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.sandboxes[key.ContainerID]
}

// AwaitPod implements attach.Outside. It leaves at least half of the time until ctx's deadline to the rest of the ADD.
func (t *Tracker) AwaitPod(ctx context.Context, key model.AttachmentKey) {
	s, timeout := t.findSandbox(key), startTimeout
	if s == nil || !t.node.isCounted(*s.pod.Load()) {
		return
	}
	if deadline, ok := ctx.Deadline(); ok {
		timeout = min(timeout, time.Until(deadline)/2)
	}
	select {
	case <-s.started:
	case <-ctx.Done():
	case <-time.After(timeout):
	}
}

// RemovePod implements attach.Outside.
func (t *Tracker) RemovePod(key model.AttachmentKey) {
	if s := t.removeAttachment(key); s != nil {
		s.stop(true)
	}
}

// removeAttachment returns the sandbox if this was its last attachment.
func (t *Tracker) removeAttachment(key model.AttachmentKey) *sandbox {
	t.mu.Lock()
	defer t.mu.Unlock()
	s := t.sandboxes[key.ContainerID]
	if s == nil {
		return nil
	}
	if delete(s.attachments, key); len(s.attachments) > 0 {
		t.choosePodLocked(s)
		return nil
	}
	delete(t.sandboxes, key.ContainerID)
	return s
}

// FindProblem implements attach.Outside.
func (t *Tracker) FindProblem(key model.AttachmentKey) error {
	if s := t.findSandbox(key); s != nil {
		return s.findProblem()
	}
	return nil
}

// ListExcesses returns the namespaces that have recently lost rows, because the node had too many.
func (t *Tracker) ListExcesses() []model.Excess { return t.node.rows.losses.ListExcesses() }

// Close closes the sockets in all pods, and leaves their tables to the next registrar. It may be called again.
func (t *Tracker) Close() {
	t.mu.Lock()
	all := t.sandboxes
	t.sandboxes = nil
	t.mu.Unlock()
	for _, s := range all {
		s.stop(false)
	}
	t.running.Wait()
}
