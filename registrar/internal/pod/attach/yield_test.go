package attach

import (
	"fmt"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/portolan-mesh/portolan/api/annotation"
	cniv1 "github.com/portolan-mesh/portolan/api/cni/v1"
)

// stopAckingListeners makes Envoy stop acknowledging listeners.
func (w *world) stopAckingListeners() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.noListeners = true
}

// A DEL does not wait for background work on the pod, even if a hung Envoy or listen table blocks that work. The pod is
// detached and stays detached.
func TestWorkYieldsToDEL(t *testing.T) {
	t.Parallel()
	changed := func(t *testing.T, w *world, o *fakeOrchestrator, m *Manager) {
		t.Helper()
		wl := o.set(newWorkload(multiPort()))
		mustAdd(t, m, addRequest("c1", "payments-1", "10.1.0.2", multiPort()))
		w.stopAckingListeners()
		wl.Annotations = map[string]string{annotation.KeyPorts: "7000"}
		m.Observe(t.Context(), o.set(wl))
	}
	for name, begin := range map[string]func(*testing.T, *world, *fakeOrchestrator, *Manager){
		"a change of ports, while the old ones drain": changed,
		"a change of ports, while the new ones are proven": func(t *testing.T, w *world, o *fakeOrchestrator, m *Manager) {
			t.Helper()
			changed(t, w, o, m)
			time.Sleep(m.cfg.DrainWait + time.Second) // fake time, as below
		},
		"the next proof of new ports": func(t *testing.T, w *world, o *fakeOrchestrator, m *Manager) {
			t.Helper()
			changed(t, w, o, m)
			time.Sleep(m.cfg.DrainWait + 2*confirmPortsTimeout)
			go m.Sweep(t.Context())
		},
		"an adoption by the runtime's list": func(t *testing.T, w *world, o *fakeOrchestrator, m *Manager) {
			t.Helper()
			w.stopAckingListeners()
			o.set(newWorkload(multiPort()))
			req := addRequest("c1", "payments-1", "10.1.0.2", multiPort())
			req.CniArgs[cniv1.ArgUID] = "u1"
			o.sandboxes = []*cniv1.AddRequest{req}
			go m.Sweep(t.Context())
		},
		"an adoption by a note": func(t *testing.T, w *world, o *fakeOrchestrator, m *Manager) {
			t.Helper()
			w.stopAckingListeners()
			o.set(newWorkload(multiPort()))
			leaveNote(t, m.cfg.NetnsDir, attachedNote("c1", "10.1.0.2", time.Minute))
			go m.Sweep(t.Context())
		},
		"what could not be registered at the start": func(t *testing.T, w *world, o *fakeOrchestrator, m *Manager) {
			t.Helper()
			o.set(newWorkload(multiPort()))
			mustAdd(t, m, addRequest("c1", "payments-1", "10.1.0.2", multiPort()))
			m.table.mu.Lock()
			pod := m.table.pods[keyOf("c1")].pod
			m.table.pods[keyOf("c1")] = newStoredAttachment(pod)
			m.table.mu.Unlock()
			w.mu.Lock()
			w.unread = true
			w.mu.Unlock()
			go m.Sweep(t.Context())
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w, o, m := setupCluster(t)
				begin(t, w, o, m)
				synctest.Wait()
				if m.keys.locks[keyOf("c1")] == nil {
					t.Fatal("no work is running")
				}
				began := time.Now()
				mustDel(t, m, "c1")
				if took := time.Since(began); took > m.cfg.DrainWait/2 {
					t.Errorf("DEL waited for %v", took)
				}
				time.Sleep(time.Minute)
				synctest.Wait()
				stored, err := m.store.load()
				if got := w.describeRecord("c1-eth0"); got != "none" || len(m.Pods()) != 0 || len(stored) != 0 || err != nil || len(m.keys.locks) != 0 {
					t.Errorf("record %s, attached %v, stored %v, %v; %d locks", got, attachedIDs(m), stored, err, len(m.keys.locks))
				}
			})
		})
	}
}

// Background work that is queued with a DEL, or arrives while a DEL waits, is canceled before it starts.
func TestNothingYieldingBeginsDuringDEL(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var locks keyLocks
		work, unlock, err := locks.lockYielding(t.Context(), keyOf("c1"))
		if err != nil {
			t.Fatal(err)
		}
		var order []string
		done := make(chan struct{}, 2)
		go func() {
			next, free, err := locks.lockYielding(t.Context(), keyOf("c1"))
			if err != nil || !isRemovalPending(next) {
				t.Errorf("who waited before the DEL began: %v, %v", next.Err(), err)
			}
			order = append(order, "yielding")
			free()
			done <- struct{}{}
		}()
		synctest.Wait()
		go func() {
			free, err := locks.lockToRemove(t.Context(), keyOf("c1"))
			if err != nil {
				t.Error(err)
			}
			order = append(order, "DEL")
			free()
			done <- struct{}{}
		}()
		synctest.Wait()
		if !isRemovalPending(work) {
			t.Error("the work continues")
		}
		unlock()
		<-done
		<-done
		if d := cmp.Diff([]string{"yielding", "DEL"}, order); d != "" {
			t.Errorf("order (-want +got):\n%s", d)
		}
		after, free, err := locks.lockYielding(t.Context(), keyOf("c1"))
		if err != nil || after.Err() != nil {
			t.Errorf("after the DEL: %v, %v", after.Err(), err)
		}
		free()
		if len(locks.locks) != 0 {
			t.Errorf("%d locks left", len(locks.locks))
		}
	})
}

// Pods that are gone and an unavailable mesh do not delay a sweep, however many pods there are. The notes of pods that
// are gone are removed, and the next sweep adopts the others.
func TestSweepWaitsForNoPod(t *testing.T) {
	t.Parallel()
	const pods = 20
	left := func(t *testing.T, m *Manager) {
		t.Helper()
		for i := range pods {
			id := fmt.Sprint("c", i)
			note := unmeshedNote(id, "10.1.0.2", time.Minute)
			if i%2 == 0 { // labels say whether these join
				note.GetUnmeshed().Annotations, note.GetUnmeshed().AnnotationsKnown = nil, false
			}
			leaveNote(t, m.cfg.SpoolDir, note)
			leaveNote(t, m.cfg.NetnsDir, attachedNote(fmt.Sprint("d", i), "10.1.0.2", time.Minute))
		}
	}
	for name, test := range map[string]struct {
		set  func(*world, *fakeOrchestrator)
		left int
	}{
		"gone, says the list": {func(*world, *fakeOrchestrator) {}, pods / 2},
		"gone with their namespaces": {func(w *world, _ *fakeOrchestrator) {
			for i := range pods {
				w.gone[keyOf(fmt.Sprint("c", i))] = true
			}
		}, 0},
		"no list yet": {func(_ *world, o *fakeOrchestrator) { o.unsynced = true }, pods},
		"no Envoy either": {func(w *world, o *fakeOrchestrator) {
			o.set(newWorkload(multiPort()))
			w.missing = "Envoy is not connected"
		}, pods},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w, o, m := setupCluster(t)
				w.onReady = func() { t.Error("an adoption waits for the mesh") }
				left(t, m)
				test.set(w, o)
				began := time.Now()
				m.Sweep(t.Context())
				if took := time.Since(began); took != 0 {
					t.Errorf("the sweep took %v", took)
				}
				if got := listFiles(t, m.cfg.SpoolDir); len(got) != test.left {
					t.Errorf("%d notes of unmeshed pods are left, want %d", len(got), test.left)
				}
			})
		})
	}
}

// Startup waits for the pod list once, not once for each pod that is gone. It recovers the existing pods in any order.
func TestRestoreWaitsOnce(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w, o, m := setupCluster(t)
		for i := range 20 {
			leaveNote(t, m.cfg.NetnsDir, attachedNote(fmt.Sprint("c", i), "10.1.0.2", time.Minute))
		}
		here := attachedNote("x", "10.1.0.3", time.Minute)
		here.GetAttached().CniArgs[cniv1.ArgName] = "here-1"
		leaveNote(t, m.cfg.NetnsDir, here)
		wl := newWorkload(multiPort())
		wl.Name, wl.UID, wl.ObjectUID = "here-1", "u2", "u2"
		o.set(wl)
		began := time.Now()
		if err := m.Restore(t.Context()); err != nil {
			t.Fatal(err)
		}
		if took := time.Since(began); took >= 2*lookupTimeout {
			t.Errorf("the start took %v", took)
		}
		if got := attachedIDs(m); !slices.Equal(got, []string{"x"}) {
			t.Errorf("attached %v; %v", got, w.listEvents())
		}
	})
}
