package usage

import (
	"context"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/portolan-mesh/portolan/plugins/connection"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
	"github.com/portolan-mesh/portolan/registrar/internal/sleep"
)

// The resources that this package accounts for.
const (
	ResourceConnections model.SharedResource = "connections"
	ResourceCPU         model.SharedResource = "cpu-time"
	ResourceHeap        model.SharedResource = "heap"
	ResourceTCPMemory   model.SharedResource = "tcp-memory"
)

const (
	// heapTimeout limits one reading of the heap.
	heapTimeout = time.Second
	// loggedFailures is how many readings in a row must fail for a warning. A few fail whenever Envoy exits.
	loggedFailures = 30
)

// Envoy reads the node's Envoy.
type Envoy interface {
	// ReadHeap returns a Limit of 0 if no Envoy with a limit is connected.
	ReadHeap(ctx context.Context) (model.Heap, error)
	// ReadRequests returns how many requests the pods have sent, by the caller's name, and how many they have received.
	ReadRequests(ctx context.Context) (sent map[model.ServiceKey]uint64, received uint64, err error)
	CountWorkers(ctx context.Context) (int, error)
}

// Config configures a Monitor.
type Config struct {
	Log       *slog.Logger
	Shares    model.ShareMode
	Envoy     Envoy
	OldEnvoys OldEnvoys
	ListPods  func() []model.Pod
	// FindPod fails for a pod that ListPods would not return.
	FindPod func(model.AttachmentKey) (model.Pod, error)
	// ReadTCPMemory calls the function of that name.
	ReadTCPMemory func() (TCPMemory, error)
	// ListAccepted, MeasureBacklog and Reset are [connection.Cache.ListAccepted], [connection.MeasureBacklog] and [connection.ResetAll].
	MeasureBacklog func(netns string, ports []uint16, earlier connection.Backlog) (connection.Backlog, error)
	ListAccepted   func(netns string, ports []uint16) ([]connection.Accepted, error)
	Reset          func(netns string, connections []connection.Open) (int, error)
	// SetLimits gets the outbound connection limits that have changed, by attachment ID, with 0 for a deleted pod. The first
	// call has all pods. It must not block.
	SetLimits func(changed map[string]uint32) error
	// SetHeld gets what must be deducted from those limits, for all pods that have something. It must not block.
	SetHeld func(map[string]Held) error
}

// Finding is an excess with the pod that contributes the most.
type Finding struct {
	Pod string
	model.Excess
}

// Monitor measures and limits the pods. Except for Start and Run, its methods are safe for concurrent use.
type Monitor struct {
	cfg   Config
	guard guard
	old   oldWatcher
	// failures counts the consecutive failed readings of the heap.
	failures int

	// mu guards the fields below, and orders the calls of SetLimits.
	mu sync.Mutex
	// limits holds what SetLimits has received. It is nil before Start.
	limits map[string]uint32
	// refused is keyed by container ID.
	refused                 map[string]bool
	usage                   []model.PodUsage
	ofHeap, ofOld, ofSurvey []Finding
}

// New returns a Monitor that sets no limits before Start.
func New(cfg Config) *Monitor {
	m := &Monitor{cfg: cfg}
	m.old = oldWatcher{cfg: &m.cfg, envoys: map[string]*oldEnvoy{}}
	m.guard = guard{cfg: m.cfg.selectSockets(func(c connection.Open) bool { return !m.old.isOld(c) }), offenders: map[holderKey]*offender{}}
	return m
}

// Start sets the first limits. Call it when ListPods is complete, because they replace the limits that Envoy has kept from
// the previous registrar.
func (m *Monitor) Start(ctx context.Context) {
	m.checkHeap(ctx)
	m.mu.Lock()
	defer m.mu.Unlock()
	m.setLimitsLocked()
}

// Run watches the heap and surveys the pods until ctx is canceled. Call it after Start.
func (m *Monitor) Run(ctx context.Context) {
	var surveys sync.WaitGroup
	defer surveys.Wait()
	surveys.Go(func() {
		s := surveyor{cfg: &m.cfg, tcp: tcpGuard{cfg: &m.cfg, resets: map[string]resetFinding{}}}
		for sleep.For(ctx, surveyInterval) {
			usage, findings := s.survey(ctx, time.Now())
			m.mu.Lock()
			m.usage, m.ofSurvey = usage, findings
			m.setLimitsLocked() // forgets the deleted pods
			m.mu.Unlock()
		}
	})
	surveys.Go(func() {
		for sleep.For(ctx, oldInterval) {
			findings := m.old.update(ctx, time.Now())
			m.mu.Lock()
			m.ofOld = findings
			m.mu.Unlock()
		}
	})
	for interval := minHeapInterval; sleep.For(ctx, interval); {
		interval = m.checkHeap(ctx)
	}
}

// checkHeap applies the guard's decision, and returns the time until the next check.
func (m *Monitor) checkHeap(ctx context.Context) time.Duration {
	ctx, cancel := context.WithTimeout(ctx, heapTimeout)
	defer cancel()
	heap, err := m.cfg.Envoy.ReadHeap(ctx)
	if err != nil { // a busy Envoy may be slow to respond, so the refusals stay
		if m.failures++; m.failures == loggedFailures {
			m.cfg.Log.Warn("cannot read the size of Envoy's heap, so no pod is refused first", "error", err)
		}
		return minHeapInterval
	}
	m.failures = 0
	if heap.Limit == 0 {
		heap = model.Heap{Limit: 1} // no pressure
	}
	m.guard.update(heap, time.Now())
	refused := m.guard.listRefused()
	m.mu.Lock()
	defer m.mu.Unlock()
	isChanged := !maps.Equal(refused, m.refused)
	m.refused, m.ofHeap = refused, m.guard.listFindings()
	if isChanged && m.limits != nil {
		m.setLimitsLocked()
	}
	return chooseHeapInterval(heap)
}

// UpdateLimit applies the limit of a pod that was added or edited.
func (m *Monitor) UpdateLimit(key model.AttachmentKey) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.limits == nil {
		return
	}
	p, gone := m.cfg.FindPod(key)
	if gone != nil {
		return
	}
	if id, limit := key.String(), m.chooseLimitLocked(p); limit != m.limits[id] {
		m.limits[id] = limit
		m.sendLimitsLocked(map[string]uint32{id: limit})
	}
}

func (m *Monitor) chooseLimitLocked(p model.Pod) uint32 {
	if m.refused[p.Key.ContainerID] {
		return min(p.ConnectionLimit(), refusedLimit)
	}
	return p.ConnectionLimit()
}

// setLimitsLocked brings the limits of all pods up to date.
func (m *Monitor) setLimitsLocked() {
	limits, changed := map[string]uint32{}, map[string]uint32{}
	for _, p := range m.cfg.ListPods() {
		id := p.Key.String()
		if limits[id] = m.chooseLimitLocked(p); limits[id] != m.limits[id] {
			changed[id] = limits[id]
		}
	}
	for id := range m.limits {
		if _, exists := limits[id]; !exists {
			changed[id] = 0
		}
	}
	if m.limits == nil || len(changed) > 0 {
		m.limits = limits
		m.sendLimitsLocked(changed)
	}
}

func (m *Monitor) sendLimitsLocked(changed map[string]uint32) {
	if err := m.cfg.SetLimits(changed); err != nil {
		m.cfg.Log.Error("cannot set the pods' connection limits", "error", err)
	}
}

// FindLimited returns a pod of the only workload that may have reached a connection limit, or else the zero value. It counts
// the connections now. Half of the limit is enough, because the connections of a busy pod come and go.
func (m *Monitor) FindLimited() (found model.Pod) {
	m.mu.Lock()
	limits := maps.Clone(m.limits)
	m.mu.Unlock()
	for _, s := range m.cfg.takeCensus() {
		if limit, ok := limits[s.pod.Key.String()]; !ok || 2*s.fullest < int(limit) {
			continue
		}
		if found.Name != "" && found.Service != s.pod.Service {
			return model.Pod{}
		}
		found = s.pod
	}
	return found
}

// ListFindings returns the pods that use too much of a resource.
func (m *Monitor) ListFindings() []Finding {
	m.mu.Lock()
	defer m.mu.Unlock()
	return slices.Concat(m.ofHeap, m.ofOld, m.ofSurvey)
}

// ListExcesses is like ListFindings, without the pods.
func (m *Monitor) ListExcesses() (out []model.Excess) {
	for _, f := range m.ListFindings() {
		out = append(out, f.Excess)
	}
	return out
}

// ListUsage returns the result of the last survey, starting with the busiest pod.
func (m *Monitor) ListUsage() []model.PodUsage {
	m.mu.Lock()
	out := slices.Clone(m.usage)
	m.mu.Unlock()
	for _, f := range m.ListFindings() {
		i := slices.IndexFunc(out, func(u model.PodUsage) bool { return u.Namespace == f.Namespace && u.Pod == f.Pod })
		if i >= 0 && !slices.Contains(out[i].Exceeds, f.Resource) {
			out[i].Exceeds = append(out[i].Exceeds, f.Resource)
		}
	}
	return out
}
