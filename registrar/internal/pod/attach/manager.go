package attach

import (
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/portolan-mesh/portolan/plugins/inbound"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
	"github.com/portolan-mesh/portolan/registrar/internal/pod/problems"
)

// Manager owns the attachments of this node. Its methods are safe for concurrent use. Calls for one attachment are
// serialized.
type Manager struct {
	cfg      Config
	store    *store
	log      *slog.Logger
	keys     keyLocks
	filters  filterWriter
	metrics  metrics
	problems *problems.Tracker
	// stopping is closed by signalStop when Run's context is canceled, which means that the process is exiting.
	stopping   chan struct{}
	signalStop func()
	// adoptionWanted wakes Run when a running pod opts in. hopsChanged wakes watchHops.
	adoptionWanted, hopsChanged chan struct{}
	// programming is held while a pod's TCP ports are read from the mesh and set, so that an older list never
	// overwrites a newer one. It guards portPlan.
	programming sync.Mutex
	portPlan    portPlan
	// repairPasses counts the calls of repairCaptures. missedTurn marks the pods that were busy when the last call
	// should have read their sets. Only Sweep uses both.
	repairPasses uint32
	missedTurn   map[model.AttachmentKey]bool
	// adding is held while a pod is read from pods and added to the mesh, for the same reason.
	adding sync.Mutex
	// unannotated ensures that the warning about a runtime without annotations is logged only once.
	unannotated sync.Once
	// maxGeneration is the highest generation that this node has used to publish or withdraw a record.
	maxGeneration atomic.Uint64
	// orphanPins are the pins that the last sweep found without a pod. Only Sweep uses it.
	orphanPins map[string]bool
	// stateLost is true if an earlier registrar may have left captures without a record. Restore sets it, and then only
	// sweeps use it. strayFree are the sandboxes that are known to have no such capture.
	stateLost bool
	strayFree map[model.AttachmentKey]bool

	// mu guards the fields below and every attachment's fields. It is never held across a call to another component.
	mu   sync.Mutex
	pods map[model.AttachmentKey]*attachment
	// detached holds the time at which attachments were detached, so that they are not adopted again.
	detached map[model.AttachmentKey]time.Time
	// locality is the node's current locality.
	locality model.Locality
	// unsupported is the last result of Probe.
	unsupported error
	// missed holds the object UIDs of pods that run outside the mesh and should be in it.
	missed map[string]bool
}

// New returns a Manager with the stored attachments loaded but not registered. Call Restore once the other components
// are running.
func New(cfg Config) (*Manager, error) {
	st, err := openStore(cfg.DB, cfg.Log)
	if err != nil {
		return nil, err
	}
	m := &Manager{
		cfg: cfg, store: st, log: cfg.Log, locality: cfg.Locality, problems: problems.NewTracker(cfg.Log, cfg.Reporter),
		pods: map[model.AttachmentKey]*attachment{}, detached: map[model.AttachmentKey]time.Time{}, strayFree: map[model.AttachmentKey]bool{},
		adoptionWanted: make(chan struct{}, 1), hopsChanged: make(chan struct{}, 1), stopping: make(chan struct{}),
	}
	m.filters.m, m.filters.written = m, inbound.Tokens{}
	m.signalStop = sync.OnceFunc(func() { close(m.stopping) })
	m.probeKernel()
	if err := m.metrics.register(cfg.Metrics, m); err != nil {
		return nil, err
	}
	pods, err := st.load()
	if err != nil {
		return nil, err
	}
	for _, p := range pods {
		m.pods[p.Key] = newStoredAttachment(p)
	}
	return m, nil
}

// Pods returns the attached pods in key order.
func (m *Manager) Pods() []model.Pod {
	return m.filterPods(func(*attachment) bool { return true })
}

// Registered returns the attached pods that the publisher knows, in key order. After Restore these are all pods except
// those without a certificate or a network namespace.
func (m *Manager) Registered() []model.Pod {
	return m.filterPods((*attachment).isRegistered)
}

// Oldest returns the creation time of the oldest attachment that is not leaving. ok is false if there is none. An
// address that was freed before that time can be allocated to another service.
func (m *Manager) Oldest() (t time.Time, ok bool) {
	for _, p := range m.Pods() {
		if !ok || p.Since.Before(t) {
			t, ok = p.Since, true
		}
	}
	return t, ok
}

// Check returns the pod of an attachment, or an error of kind NotFound.
func (m *Manager) Check(key model.AttachmentKey) (model.Pod, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if a, ok := m.pods[key]; ok && a.phase != leaving {
		return a.pod, nil
	}
	return model.Pod{}, &Error{Kind: NotFound, Err: fmt.Errorf("attachment %s is not registered on this node", key)}
}
