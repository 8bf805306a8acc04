package attach

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	bolt "go.etcd.io/bbolt"

	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// restoreWithoutReboot calls Restore on a node where a registrar has run before.
func (n *servicesNode) restoreWithoutReboot() {
	n.t.Helper()
	if err := errors.Join(n.m.strays.markRun(), n.m.Restore(n.t.Context())); err != nil {
		n.t.Fatal(err)
	}
}

func (n *servicesNode) expectRemovals(id string, want int) {
	n.t.Helper()
	if got := n.countEvents("uncapture " + id + "-eth0"); got != want {
		n.t.Errorf("the capture of %s was removed %d times, want %d", id, got, want)
	}
}

func (n *servicesNode) leaveAttachedNote(annotations map[string]string) {
	note := attachedNote("c1", "10.1.0.2", time.Minute)
	note.GetAttached().Annotations = annotations
	leaveNote(n.t, n.m.cfg.NetnsDir, note)
}

func newUndecidedWorkload(annotations map[string]string) model.Workload {
	w := newServicesWorkload(annotations, true)
	w.Isolation.Pending = true
	return w
}

// After lost state, a pod keeps its capture and its key while the pods or the NetworkPolicies are not listed.
func TestLostStateUndecided(t *testing.T) {
	t.Parallel()
	for state, annotations := range map[string]map[string]string{"on unnamed": nil, "on": multiPort()} {
		for _, listed := range []bool{true, false} {
			t.Run(fmt.Sprint(state, ", pods listed ", listed), func(t *testing.T) {
				runWith15009(t, func(n *servicesNode) {
					n.captured, n.o.unsynced = state, !listed
					if listed {
						n.o.set(newUndecidedWorkload(annotations))
					}
					n.leaveAttachedNote(annotations)
					n.restoreWithoutReboot()
					n.sweep()
					n.o.unsynced = false
					w := n.o.set(newUndecidedWorkload(annotations))
					n.sweep()
					n.expectRemovals("c1", 0)
					trace := n.takeTrace()
					if describeState(n.getMeshed()) != state || slices.ContainsFunc(trace, func(call string) bool {
						return strings.HasSuffix(call, "plain") || strings.HasPrefix(call, "capture")
					}) {
						n.t.Errorf("the pod is %s after %q", describeState(n.getMeshed()), trace)
					}
					w.Isolation.Pending, w.Services.BlockingRule = false, "ingress rule 1 of NetworkPolicy db"
					n.observe(w)
					if got := n.getMeshed().Services.State; got != model.ServicesStandby {
						n.t.Errorf("the blocked pod is %q", got)
					}
				})
			})
		}
	}
}

// A pod without a note keeps its capture while it is undecided or waits for its adoption. Other pods are visited once.
func TestStrayCaptureWaitsForVerdict(t *testing.T) {
	runWith15009(t, func(n *servicesNode) {
		n.o.sandboxes = append(n.o.sandboxes, addRequest("c2", "orders-1", "10.1.0.3", nil))
		n.o.set(newUndecidedWorkload(nil))
		n.restoreWithoutReboot()
		n.sweep()
		n.missing = "Envoy is not connected"
		n.o.set(newWorkload(multiPort()))
		n.sweep()
		n.expectRemovals("c1", 0)
		n.o.set(newWorkload(nil))
		n.sweep()
		n.expectRemovals("c1", 1)
		n.expectRemovals("c2", 1)
	})
}

// A node without mesh pods has not lost its state, unless a record was unusable.
func TestEmptyStateIsNotLost(t *testing.T) {
	runOnNode(t, func(n *servicesNode) {
		n.use(restartManager(n.t, n.world, n.m))
		n.restoreWithoutReboot()
		n.sweep()
		n.expectRemovals("c1", 0)

		err := n.m.cfg.DB.Update(func(tx *bolt.Tx) error {
			return tx.Bucket([]byte(bucketAttachments)).Put([]byte("c1/eth0"), []byte("damaged"))
		})
		if err != nil {
			n.t.Fatal(err)
		}
		n.use(restartManager(n.t, n.world, n.m))
		n.restoreWithoutReboot()
		n.sweep()
		n.expectRemovals("c1", 1)
	})
}
