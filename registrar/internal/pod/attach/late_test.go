package attach

import (
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/portolan-mesh/portolan/api/cni/labeled"
	cniv1 "github.com/portolan-mesh/portolan/api/cni/v1"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
	"github.com/portolan-mesh/portolan/registrar/internal/pod/admission"
)

// tryAdd sends the pod's ADD, which may fail.
func (n *servicesNode) tryAdd() error {
	req := addRequest("c1", "payments-1", "10.1.0.2", nil)
	req.CniArgs[cniv1.ArgUID] = "u1"
	return n.m.Add(n.t.Context(), req, func(admission.Decision) error { return nil })
}

// leaveUnmeshed writes the note of a plugin that started the pod without the mesh.
func (n *servicesNode) leaveUnmeshed(usesServices bool) {
	leaveNote(n.t, n.m.cfg.SpoolDir, &cniv1.Note{
		UnixNanos: time.Now().UnixNano(), What: &cniv1.Note_Unmeshed{Unmeshed: n.o.sandboxes[0]}, UsesServices: usesServices,
	})
}

// listNamespace puts the pod's namespace on the list of labeled namespaces.
func (n *servicesNode) listNamespace() {
	n.m.cfg.Labeled = func() labeled.List { return labeled.List{"default": labeled.Services} }
	applyConfig(n.m)
}

// restartWithList starts the next process with a list that has the pod's namespace. The new process finds no run marker.
func (n *servicesNode) restartWithList() {
	n.use(restartManager(n.t, n.world, n.m))
	n.listNamespace()
	if err := n.m.Restore(n.t.Context()); err != nil {
		n.t.Fatal(err)
	}
}

// reboot is like restartWithList on a node that had a pod in the mesh.
func (n *servicesNode) reboot() {
	n.o.set(newServicesWorkload(nil, true))
	mustAdd(n.t, n.m, addRequest("c0", "payments-1", "10.1.0.9", nil))
	n.change(func() { n.gone[keyOf("c0")] = true })
	n.restartWithList()
}

// A pod that joins loses its plaintext connections only if it was labeled when it started. The reset follows the
// capture, and is repeated once.
func TestLatePodsAreReset(t *testing.T) {
	t.Parallel()
	asking, unlabeled := newServicesWorkload(nil, true), newServicesWorkload(nil, false)
	pending, blocked := asking, asking
	pending.Isolation.Pending, blocked.Services.BlockingRule = true, "a policy"
	failAdd := func(n *servicesNode) {
		n.o.set(asking)
		n.change(func() { n.missing = "no Envoy" })
		if n.tryAdd() == nil {
			n.t.Fatal("ADD succeeds without Envoy")
		}
		n.change(func() { n.missing = "" })
	}
	for name, tt := range map[string]struct {
		start  func(*servicesNode)
		isLate bool
	}{
		"no registrar ran":               {func(n *servicesNode) { n.leaveUnmeshed(true) }, true},
		"its ADD failed":                 {failAdd, true},
		"the policies were not listed":   {func(n *servicesNode) { n.add(pending) }, true},
		"the pod was not listed":         {func(n *servicesNode) { n.listNamespace(); _ = n.tryAdd() }, true},
		"no ADD after a reboot":          {(*servicesNode).reboot, true},
		"a drained node was rebooted":    {(*servicesNode).restartWithList, true},
		"it started in the mesh":         {func(n *servicesNode) { n.add(asking) }, false},
		"labeled later":                  {func(n *servicesNode) { n.add(unlabeled) }, false},
		"labeled while no registrar ran": {func(n *servicesNode) { n.leaveUnmeshed(false) }, false},
		"labeled while it was unlisted":  {func(n *servicesNode) { _ = n.tryAdd() }, false},
		"labeled again":                  {func(n *servicesNode) { failAdd(n); n.observe(unlabeled) }, false},
		"labeled again after a reboot":   {func(n *servicesNode) { n.reboot(); n.observe(unlabeled) }, false},
		"a policy kept it out":           {func(n *servicesNode) { n.reboot(); n.observe(blocked); n.sweep() }, false},
		"the mesh was installed":         {func(*servicesNode) {}, false},
	} {
		t.Run(name, func(t *testing.T) {
			runWith15009(t, func(n *servicesNode) {
				tt.start(n)
				n.m.late.reset = func(model.Pod) (int, error) {
					n.change(func() { n.log = append(n.log, "reset with capture "+n.captured) })
					return 1, nil
				}
				n.observe(asking)
				for i, want := range []int{1, 2, 2} {
					if !tt.isLate {
						want = 0
					}
					n.sweep()
					if got := n.countEvents("reset with capture on unnamed"); got != want {
						n.t.Errorf("%d resets after sweep %d, want %d: %q", got, i, want, n.listEvents())
					}
					time.Sleep(n.m.cfg.SweepInterval) // fake time
				}
				n.expectState("on unnamed", "true")
			})
		})
	}
}

// The failure of an ADD is forgotten when the pod, which the plugin started anyway, joins or no longer asks for the mesh.
func TestFailedAddIsCleared(t *testing.T) {
	t.Parallel()
	for cause, setFailure := range map[string]func(*world, error){
		"Envoy":  func(w *world, err error) { w.missing = map[bool]string{true: "no Envoy"}[err != nil] },
		"signer": func(w *world, err error) { w.signErr = err },
		"map":    func(w *world, err error) { w.servicesErr = err },
	} {
		for _, joins := range []bool{true, false} {
			t.Run(fmt.Sprint(cause, ", joins ", joins), func(t *testing.T) {
				runOnNode(t, func(n *servicesNode) {
					n.o.set(newServicesWorkload(nil, true))
					n.change(func() { setFailure(n.world, errors.New("unavailable")) })
					if err := n.tryAdd(); err == nil || len(n.m.UnmeshedPods()) != 1 {
						n.t.Fatalf("ADD: %v; problems %v", err, n.m.UnmeshedPods())
					}
					n.change(func() { setFailure(n.world, nil) })
					n.observe(newServicesWorkload(nil, joins))
					n.sweep()
					if got := listProblems(n.m); len(got)+len(n.m.UnmeshedPods()) > 0 || joins != (len(n.m.Pods()) == 1) {
						n.t.Errorf("problems %q, %v; attached %v", got, n.m.UnmeshedPods(), attachedIDs(n.m))
					}
				})
			})
		}
	}
}
