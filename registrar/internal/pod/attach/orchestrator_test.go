package attach

import (
	"context"
	"errors"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/portolan-mesh/portolan/api/cni/protected"
	cniv1 "github.com/portolan-mesh/portolan/api/cni/v1"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
	"github.com/portolan-mesh/portolan/registrar/internal/pod/problems"
)

// fakeOrchestrator holds the pods, sandboxes and reports of a cluster. Tests set them directly.
type fakeOrchestrator struct {
	mu        sync.Mutex
	pods      map[string]model.Workload // by object UID
	unsynced  bool
	sandboxes []*cniv1.AddRequest
	lists     int  // the number of List calls
	hangs     bool // the runtime does not respond
	noRuntime error
	reports   []string
	returned  int // the number of reports that newReports has returned
}

func (o *fakeOrchestrator) Lookup(ctx context.Context, namespace, name, uid string) (model.Workload, error) {
	if w, ok := o.Known(namespace, name, uid); ok {
		return w, nil
	}
	<-ctx.Done()
	return model.Workload{}, ctx.Err()
}

func (o *fakeOrchestrator) IsLabeled(_ context.Context, namespace, _ string) (bool, error) {
	return namespace == "just-labeled", nil
}

func (o *fakeOrchestrator) Known(namespace, name, uid string) (model.Workload, bool) {
	o.mu.Lock()
	defer o.mu.Unlock()
	for _, w := range o.pods {
		if w.Namespace == namespace && w.Name == name && (uid == "" || w.UID == uid || w.ObjectUID == uid) {
			return w, true
		}
	}
	return model.Workload{}, false
}

func (o *fakeOrchestrator) Pods() ([]model.Workload, bool) {
	o.mu.Lock()
	defer o.mu.Unlock()
	var out []model.Workload
	for _, w := range o.pods {
		out = append(out, w)
	}
	slices.SortFunc(out, func(a, b model.Workload) int { return strings.Compare(a.UID, b.UID) })
	return out, !o.unsynced
}

func (o *fakeOrchestrator) List(ctx context.Context) ([]*cniv1.AddRequest, error) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.lists++
	if o.hangs {
		<-ctx.Done()
		return nil, ctx.Err()
	}
	if o.noRuntime != nil {
		return nil, o.noRuntime
	}
	if o.sandboxes == nil {
		return nil, errors.New("the runtime is unavailable")
	}
	return o.sandboxes, nil
}

func (o *fakeOrchestrator) Report(w model.Workload, reason, message string) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.reports = append(o.reports, w.Ref()+" "+reason+": "+message)
}

func (o *fakeOrchestrator) set(w model.Workload) model.Workload {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.pods[w.ObjectUID] = w
	return w
}

// setupCluster returns a Manager in a cluster.
func setupCluster(t *testing.T) (*world, *fakeOrchestrator, *Manager) {
	t.Helper()
	w, m := setupStandalone(t)
	return w, joinCluster(m), m
}

// setupServingPod returns a Manager in a cluster whose pod payments-1, of multiPort, is attached as
// c1 and listens on these ports.
func setupServingPod(t *testing.T, ports ...uint16) (*world, *fakeOrchestrator, *Manager) {
	t.Helper()
	w, o, m := setupCluster(t)
	o.set(newWorkload(multiPort()))
	mustAdd(t, m, addRequest("c1", "payments-1", "10.1.0.2", multiPort()))
	w.reportPorts(keyOf("c1"), listeningOn(ports...))
	return w, o, m
}

// restartManager returns the Manager of the next process on the same node, before Restore, and its orchestrator, which
// has no pods yet.
func restartManager(t *testing.T, w *world, m *Manager) (*fakeOrchestrator, *Manager) {
	t.Helper()
	again := newManager(t, w, m.cfg.DB)
	return joinCluster(again), again
}

func joinCluster(m *Manager) *fakeOrchestrator {
	o := &fakeOrchestrator{pods: map[string]model.Workload{}}
	m.cfg.Workloads, m.cfg.Sandboxes, m.cfg.Reporter = o, o, o
	m.cfg.IsListed = protected.List{"vault"}.Covers
	m.problems = problems.NewTracker(m.log, o)
	m.cfg.Bypass = []string{"kube-system"}
	applyConfig(m)
	return o
}

// newWorkload returns the pod of addRequest("c1", "payments-1", …).
func newWorkload(annotations map[string]string) model.Workload {
	return model.Workload{
		Namespace: "default", Name: "payments-1", UID: "u1", ObjectUID: "u1", Account: "till",
		Annotations: annotations, Running: true, Ready: true,
	}
}

func listeningOn(ports ...uint16) PortState {
	return PortState{Inbound: true, OutboundHTTP: true, OutboundTCP: true, Listening: ports}
}

func (w *world) reportPorts(k model.AttachmentKey, s PortState) {
	w.mu.Lock()
	fn := w.watchers[k]
	w.mu.Unlock()
	fn(s)
}

// countEvents returns how often an event was recorded.
func (w *world) countEvents(event string) (n int) {
	for _, e := range w.listEvents() {
		if e == event {
			n++
		}
	}
	return n
}

func (w *world) describeRecord(uid string) string {
	ep, ok := w.listEndpoints()[uid]
	if !ok {
		return "none"
	}
	_, ports, _ := strings.Cut(describeEndpoint(ep), " ")
	return ports
}
