package attach

import (
	"cmp"
	"context"
	"fmt"
	"net/netip"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	gocmp "github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"

	cniv1 "github.com/portolan-mesh/portolan/api/cni/v1"
	"github.com/portolan-mesh/portolan/api/port"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// servicesNode is a Manager in a cluster with the pod of newWorkload, attached as c1. It traces the calls that matter
// for Kubernetes Services. Its tests run in a synctest bubble.
type servicesNode struct {
	*world
	mode model.PortMode
	t    *testing.T
	o    *fakeOrchestrator
	m    *Manager

	// world.mu guards the rest.
	trace []string
	// captured is the state for which the capture was last programmed, and failingCapture a state for which that fails.
	captured, failingCapture string
}

// runOnNode runs a parallel test on a new node.
func runOnNode(t *testing.T, test func(*servicesNode)) {
	t.Helper()
	runInMode(t, model.PortModeTarget, test)
}

// runWith15009 is like runOnNode, in the only mode in which a NetworkPolicy can keep a pod out.
func runWith15009(t *testing.T, test func(*servicesNode)) {
	t.Helper()
	runInMode(t, model.PortMode15009, test)
}

func runInMode(t *testing.T, mode model.PortMode, test func(*servicesNode)) {
	t.Helper()
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w, o, m := setupCluster(t)
		w.first = PortState{ServiceListeners: listMeshListeners(), Listening: []uint16{8080, 9090}}
		n := &servicesNode{world: w, t: t, mode: mode}
		n.use(o, m)
		test(n)
		awaitIdle()
	})
}

// listMeshListeners returns the ports of a pod's listeners for Services, with the default of services.port.
func listMeshListeners() []uint16 {
	return []uint16{port.ServicesHTTP, port.ServicesTCP, port.ServicesPod, port.ServicesMarked}
}

// awaitIdle waits until the Manager is idle or blocked on Envoy. The store delays writes briefly to batch them.
func awaitIdle() {
	time.Sleep(200 * time.Millisecond) // fake time
	synctest.Wait()
}

func (n *servicesNode) use(o *fakeOrchestrator, m *Manager) {
	n.o, n.m = o, m
	m.cfg.Mesh, m.cfg.Registry, m.cfg.Rules = n, n, tracedCapture{fakeCapture{n.world}, n}
	m.cfg.PortMode = n.mode
	applyConfig(m)
	sandbox := addRequest("c1", "payments-1", "10.1.0.2", nil)
	sandbox.CniArgs[cniv1.ArgUID], sandbox.Netns = "u1", sandbox.GetRuntimeNetns()
	o.sandboxes = []*cniv1.AddRequest{sandbox}
}

// restart replaces the Manager with the next process, which has not received any pod from the API server.
func (n *servicesNode) restart() {
	n.use(restartManager(n.t, n.world, n.m))
	n.o.unsynced = true
	if err := n.m.Restore(n.t.Context()); err != nil {
		n.t.Fatal(err)
	}
}

// newServicesWorkload returns the pod of newWorkload in a namespace with or without the label.
func newServicesWorkload(annotations map[string]string, labeled bool) model.Workload {
	w := newWorkload(annotations)
	if labeled {
		w.AppNames, w.Services = []string{"web"}, model.WorkloadServices{Asks: true, ContainerPorts: []uint16{8080}}
	}
	return w
}

// add sends the pod's ADD. The plugin programs the capture.
func (n *servicesNode) add(w model.Workload) {
	n.t.Helper()
	n.o.set(w)
	mustAdd(n.t, n.m, addRequest("c1", "payments-1", "10.1.0.2", w.Annotations))
	awaitIdle()
	if pod, err := n.m.Check(keyOf("c1")); err == nil {
		n.change(func() { n.captured = describeState(pod) })
	}
}

// observe delivers a change of the pod.
func (n *servicesNode) observe(w model.Workload) {
	n.m.Observe(n.t.Context(), n.o.set(w))
	awaitIdle()
}

func (n *servicesNode) sweep() {
	n.m.Sweep(n.t.Context())
	awaitIdle()
}

func (n *servicesNode) change(edit func()) {
	n.mu.Lock()
	defer n.mu.Unlock()
	edit()
}

// addTrace ignores a repetition of the last call.
func (n *servicesNode) addTrace(call string) {
	n.change(func() {
		if len(n.trace) == 0 || n.trace[len(n.trace)-1] != call {
			n.trace = append(n.trace, call)
		}
	})
}

func (n *servicesNode) takeTrace() (trace []string) {
	n.change(func() { trace, n.trace = n.trace, nil })
	return trace
}

func (n *servicesNode) expectTrace(want ...string) {
	n.t.Helper()
	if d := gocmp.Diff(want, n.takeTrace()); d != "" {
		n.t.Errorf("calls, -want +got:\n%s", d)
	}
}

// expectState checks the pod in the publisher, in the store and in the kernel, and its record.
func (n *servicesNode) expectState(state, record string) {
	n.t.Helper()
	got := []string{describeState(n.getMeshed()), n.describeStored(), "", "none"}
	n.change(func() { got[2] = n.captured })
	if ep, ok := n.listEndpoints()["c1-eth0"]; ok {
		got[3] = describeServicesRecord(ep)
	}
	if d := gocmp.Diff([]string{state, state, state, record}, got); d != "" {
		n.t.Errorf("publisher, store, capture and record, -want +got:\n%s", d)
	}
}

// expectReports checks that the events so far start with these texts, after the pod's name.
func (n *servicesNode) expectReports(want ...string) {
	n.t.Helper()
	n.o.mu.Lock()
	defer n.o.mu.Unlock()
	ok := len(n.o.reports) == len(want)
	for i := 0; ok && i < len(want); i++ {
		ok = strings.HasPrefix(n.o.reports[i], "default/payments-1 "+want[i])
	}
	if !ok {
		n.t.Errorf("events %q, want %q", n.o.reports, want)
	}
}

func (n *servicesNode) getMeshed() (pod model.Pod) {
	n.change(func() { pod = n.meshed[keyOf("c1")] })
	return pod
}

func (n *servicesNode) describeStored() string {
	pods, err := n.m.store.load()
	if err != nil || len(pods) != 1 {
		return "nothing"
	}
	return describeState(pods[0])
}

func describeState(p model.Pod) string {
	state := string(cmp.Or(p.Services.State, "off"))
	if p.Unnamed {
		return state + " unnamed"
	}
	return state
}

// describeServicesRecord returns the record's ports, and the value of its key or "plain".
func describeServicesRecord(ep model.Endpoint) string {
	_, ports, _ := strings.Cut(describeEndpoint(ep), " ")
	return strings.TrimSpace(ports + " " + cmp.Or(ep.Metadata[model.ServicesKey], "plain"))
}

func diffPods(want, got model.Pod) string {
	return gocmp.Diff(want, got, cmpopts.EquateComparable(netip.Addr{}, netip.Prefix{}), cmpopts.EquateEmpty())
}

func (n *servicesNode) AddPod(p model.Pod) {
	if n.mode == model.PortMode15009 { // a running pod gets its inbound listeners in two steps
		n.change(func() { n.first.ServiceListeners = p.Services.ListPorts() })
	}
	n.addTrace("listeners " + describeState(p))
	n.world.AddPod(p)
}

func (n *servicesNode) AwaitSecrets(ctx context.Context, key model.AttachmentKey) error {
	n.addTrace("confirmed") // this is the last wait for the listeners
	return n.world.AwaitSecrets(ctx, key)
}

func (n *servicesNode) AwaitServices(ctx context.Context) error {
	n.addTrace("map")
	return n.world.AwaitServices(ctx)
}

// Publish traces only changes, as the registry writes only those.
func (n *servicesNode) Publish(ctx context.Context, ep model.Endpoint) error {
	if old, ok := n.listEndpoints()[ep.UID]; !ok || describeServicesRecord(old) != describeServicesRecord(ep) {
		n.addTrace("record " + describeServicesRecord(ep))
	}
	return n.world.Publish(ctx, ep)
}

type tracedCapture struct {
	fakeCapture
	n *servicesNode
}

// Ensure traces only changes, as the real capture is reprogrammed only after those.
func (c tracedCapture) Ensure(p model.Pod, _ model.TCPCapture) (changed bool, err error) {
	state := describeState(p)
	c.n.change(func() {
		if changed = state != c.n.captured; state == c.n.failingCapture {
			changed, err = false, fmt.Errorf("no rules for %s", state)
		}
		if changed {
			c.n.captured = state
		}
	})
	if changed {
		c.n.addTrace("capture " + state + ", stored " + c.n.describeStored())
	}
	return changed, err
}
