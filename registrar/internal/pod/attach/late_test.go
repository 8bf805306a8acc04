package attach

import (
	"errors"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/portolan-mesh/portolan/api/annotation"
	cniv1 "github.com/portolan-mesh/portolan/api/cni/v1"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// fakePlaintext logs the resets as events of its node.
type fakePlaintext struct {
	n         *servicesNode
	installed time.Time
	learned   map[netip.AddrPort]time.Time
}

func (n *servicesNode) watchResets(installed time.Time) *fakePlaintext {
	f := &fakePlaintext{n: n, installed: installed}
	n.m.cfg.Plaintext = f
	applyConfig(n.m)
	return f
}

func (f *fakePlaintext) InstalledAt() (time.Time, bool) { return f.installed, true }

func (f *fakePlaintext) TakeNewDestinations() map[netip.AddrPort]time.Time {
	learned := f.learned
	f.learned = nil
	return learned
}

func (f *fakePlaintext) ResetOutgoing(_ model.Pod, selects func(netip.AddrPort) bool) (int, error) {
	for _, to := range []string{"10.96.0.1:80", "10.96.0.1:81", "10.1.0.7:5432"} {
		if selects(netip.MustParseAddrPort(to)) {
			f.n.recordEvent("reset to %s", to)
		}
	}
	return 1, nil
}

func (f *fakePlaintext) ResetIncoming(model.Pod) (int, error) {
	f.n.change(func() { f.n.log = append(f.n.log, "reset with capture "+f.n.captured) })
	return 1, nil
}

// A pod that joins loses its plaintext connections only if it started after the label and the installation. The reset follows the
// capture, and is repeated once.
func TestLatePodsAreReset(t *testing.T) {
	t.Parallel()
	started := time.Unix(1e9, 0)
	before, after := started.Add(-time.Hour), started.Add(time.Second)
	observeUnlabeled := func(n *servicesNode, _ model.Workload) { n.observe(newServicesWorkload(nil, false)) }
	for name, tt := range map[string]struct {
		labeled, installed time.Time
		start              func(*servicesNode, model.Workload)
		isLate             bool
	}{
		"a new node, or a reboot":         {labeled: before, installed: before, isLate: true},
		"its own label":                   {installed: before, isLate: true},
		"labeled in the same second":      {labeled: started, installed: before, isLate: true},
		"labeled while no registrar ran":  {labeled: after, installed: before},
		"the mesh was installed":          {labeled: before, installed: after},
		"it started in the mesh":          {start: (*servicesNode).add},
		"it got its own label":            {start: observeUnlabeled},
		"labeled just after its creation": {labeled: started, start: observeUnlabeled},
		"the label arrived late":          {labeled: before, start: observeUnlabeled, isLate: true},
		"its opt-out was removed": {labeled: before, start: func(n *servicesNode, w model.Workload) {
			w.Services = model.WorkloadServices{OptOut: annotation.KeyServices}
			n.observe(w)
		}},
		"a policy kept it out":            {start: func(n *servicesNode, w model.Workload) { w.Services.BlockingRule = "a policy"; n.observe(w) }},
		"the policies were not yet known": {start: func(n *servicesNode, w model.Workload) { w.Isolation.Pending = true; n.observe(w) }, isLate: true},
	} {
		t.Run(name, func(t *testing.T) {
			runWith15009(t, func(n *servicesNode) {
				n.watchResets(tt.installed)
				w := newServicesWorkload(nil, true)
				w.Created, w.Started, w.Services.Since = started, started, tt.labeled
				if tt.start != nil {
					tt.start(n, w)
				}
				n.observe(w)
				for i, want := range []int{1, 2, 2} {
					if !tt.isLate {
						want = 0
					}
					n.sweep()
					if got := n.countEvents("reset with capture on unnamed"); got != want || n.countEvents("reset to 10.96.0.1:80") != want {
						n.t.Errorf("%d resets after sweep %d, want %d: %q", got, i, want, n.listEvents())
					}
					time.Sleep(n.m.cfg.SweepInterval) // fake time
				}
				n.expectState("on unnamed", "true")
			})
		})
	}
}

// A pod loses its plaintext connections to the destinations that the node has learned since the pod joined, and no others. While
// Envoy is down, it keeps them.
func TestConnectionsToNewDestinationsAreReset(t *testing.T) {
	runOnNode(t, func(n *servicesNode) {
		f, beforeLabel := n.watchResets(time.Time{}), time.Now()
		n.observe(newServicesWorkload(nil, false))
		n.observe(newServicesWorkload(nil, true))
		n.sweep()
		f.learned = map[netip.AddrPort]time.Time{
			netip.MustParseAddrPort("10.96.0.1:80"): time.Now(), netip.MustParseAddrPort("10.96.0.1:81"): beforeLabel,
			netip.MustParseAddrPort("10.1.0.7:0"): time.Now(),
		}
		for _, tt := range []struct {
			missing string
			want    []string
		}{{"no Envoy", nil}, {"", []string{"reset to 10.96.0.1:80", "reset to 10.1.0.7:5432"}}} {
			n.change(func() { n.missing = tt.missing })
			n.sweep()
			got := slices.DeleteFunc(n.listEvents(), func(e string) bool { return !strings.HasPrefix(e, "reset ") })
			if !slices.Equal(got, tt.want) {
				n.t.Errorf("missing %q: got %q, want %q", tt.missing, got, tt.want)
			}
		}
	})
}

// A labeled pod does not start while anything is missing, and its problem starts with the cause. The next ADD clears the problem.
func TestLabeledPodWaits(t *testing.T) {
	t.Parallel()
	failure := errors.New("the cause")
	for name, tt := range map[string]struct {
		edit  func(*world, *model.Workload)
		cause string
	}{
		"Envoy":      {func(w *world, _ *model.Workload) { w.missing = "the cause" }, "the cause"},
		"signer":     {func(w *world, _ *model.Workload) { w.signErr = failure }, "the cause"},
		"map":        {func(w *world, _ *model.Workload) { w.servicesErr = failure }, "the node's map of Kubernetes Services is incomplete"},
		"API server": {func(w *world, _ *model.Workload) { w.storeErr = failure }, "the cause"},
		"annotation": {func(_ *world, w *model.Workload) {
			w.Annotations = map[string]string{annotation.KeyExcludePorts: "3306,"}
		}, annotation.KeyExcludePorts},
		"port": {func(_ *world, w *model.Workload) { w.Services.ContainerPorts = []uint16{15003} }, "it serves port 15003"},
	} {
		t.Run(name, func(t *testing.T) {
			runOnNode(t, func(n *servicesNode) {
				w := newServicesWorkload(nil, true)
				w.Running = false
				n.change(func() { tt.edit(n.world, &w) })
				n.observe(w)
				err := tryAdd(n.t, n.m, n.o.sandboxes[0])
				problems := n.m.problems.List(w.ObjectUID)
				if err == nil || len(n.m.Pods())+len(n.published) > 0 || len(problems) != 1 || !strings.HasPrefix(problems[0].String(), tt.cause) {
					n.t.Fatalf("ADD: %v; attached %v; problems %q", err, attachedIDs(n.m), problems)
				}
				n.change(func() { n.missing, n.signErr, n.servicesErr, n.storeErr = "", nil, nil, nil })
				n.add(newServicesWorkload(nil, true))
				if got := listProblems(n.m); len(got) > 0 || n.published[keyOf("c1").String()].Metadata[model.FromStartKey] != "true" {
					n.t.Errorf("problems %q; records %v", got, n.published)
				}
			})
		})
	}
}

// A pod that the watch has not delivered waits if the stored lists or the API server say that it asks for the mesh.
func TestUnknownPodWaits(t *testing.T) {
	runOnNode(t, func(n *servicesNode) {
		for namespace, waits := range map[string]bool{"default": false, "vault": true, "just-labeled": true} {
			req := addRequest("c1", "payments-1", "10.1.0.2", nil)
			req.CniArgs[cniv1.ArgNamespace] = namespace
			if err := tryAdd(n.t, n.m, req); (err != nil) != waits || waits && KindOf(err) != NotReady {
				n.t.Errorf("in namespace %s: %v", namespace, err)
			}
		}
	})
}
