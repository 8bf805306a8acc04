package attach

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/portolan-mesh/portolan/api/annotation"
	"github.com/portolan-mesh/portolan/api/cni/spool"
	cniv1 "github.com/portolan-mesh/portolan/api/cni/v1"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
	"github.com/portolan-mesh/portolan/registrar/internal/pod/admission"
)

// attachedNote returns the note that a pod's ADD left beside its pin, with the age ago.
func attachedNote(id, ip string, ago time.Duration) *cniv1.Note {
	return &cniv1.Note{UnixNanos: time.Now().Add(-ago).UnixNano(), What: &cniv1.Note_Attached{
		Attached: addRequest(id, "payments-1", ip, multiPort()),
	}}
}

func unmeshedNote(id, ip string, ago time.Duration) *cniv1.Note {
	return &cniv1.Note{UnixNanos: time.Now().Add(-ago).UnixNano(), What: &cniv1.Note_Unmeshed{
		Unmeshed: addRequest(id, "payments-1", ip, multiPort()),
	}}
}

func dropNote(t *testing.T, dir, id string, kind spool.Kind) {
	t.Helper()
	name, err := spool.Name(&cniv1.Attachment{ContainerId: id, Ifname: "eth0"}, kind)
	if err != nil {
		t.Fatal(err)
	}
	if err := os.Remove(filepath.Join(dir, name)); err != nil {
		t.Fatal(err)
	}
}

func mustDel(t *testing.T, m *Manager, id string) {
	t.Helper()
	if _, err := m.Del(t.Context(), keyOf(id)); err != nil {
		t.Error(err)
	}
}

// A sweep reads the notes once and may get to a pod much later. A pod that was deleted in between is not adopted,
// however the deletion shows.
func TestDeletedBeforeAdoption(t *testing.T) {
	t.Parallel()
	tests := []struct {
		name string
		goes func(*testing.T, *world, *Manager)
	}{
		// The plugin removes the pin and the note only after the response.
		{"DEL answered", func(t *testing.T, _ *world, m *Manager) { t.Helper(); mustDel(t, m, "c1") }},
		{"DEL carried out by the plugin alone", func(t *testing.T, _ *world, m *Manager) {
			t.Helper()
			dropNote(t, m.cfg.NetnsDir, "c1", spool.Attached)
		}},
		{"DEL spooled", func(t *testing.T, _ *world, m *Manager) {
			t.Helper()
			leaveNote(t, m.cfg.SpoolDir, deletedNote("c1", time.Now()))
		}},
		{"pin gone", func(_ *testing.T, w *world, _ *Manager) { w.gone[keyOf("c1")] = true }},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			w, m := setupStandalone(t)
			leaveNote(t, m.cfg.NetnsDir, attachedNote("c1", "10.1.0.2", time.Minute))
			listed := m.files.scanNotes(m.cfg.NetnsDir)[0]
			tt.goes(t, w, m)
			if !m.adoptCandidate(t.Context(), candidateFromNote(m.cfg.NetnsDir, listed, listed.Note.GetAttached())) {
				t.Error("the next sweep would try again")
			}
			if slices.Contains(w.listEvents(), "mesh add c1-eth0") {
				t.Error("a deleted pod was registered")
			}
		})
	}
}

// A pod is also not adopted if it is deleted while the adoption waits for another request on the same attachment.
func TestDeletedWhileAdoptionWaits(t *testing.T) {
	t.Parallel()
	tests := []struct {
		name string
		goes func(*testing.T, *Manager)
	}{
		{"DEL", func(_ *testing.T, m *Manager) { m.table.markDetached(keyOf("c1")) }},
		{"note taken back", func(t *testing.T, m *Manager) { t.Helper(); dropNote(t, m.cfg.NetnsDir, "c1", spool.Attached) }},
		{"DEL spooled", func(t *testing.T, m *Manager) {
			t.Helper()
			leaveNote(t, m.cfg.SpoolDir, deletedNote("c1", time.Now()))
		}},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w, m := setupStandalone(t)
				leaveNote(t, m.cfg.NetnsDir, attachedNote("c1", "10.1.0.2", time.Minute))
				unlock, err := m.keys.lock(t.Context(), keyOf("c1"))
				if err != nil {
					t.Fatal(err)
				}
				go m.Replay(t.Context())
				synctest.Wait()
				tt.goes(t, m)
				unlock()
				synctest.Wait()
				if got := w.listEvents(); slices.Contains(got, "mesh add c1-eth0") {
					t.Errorf("adopted: %v", got)
				}
			})
		})
	}
}

// A sweep does not wait for a draining DEL, and does not adopt the pod afterward from its note or the runtime's list.
// The next ADD attaches it immediately, and detached pods are eventually forgotten.
func TestAdoptionAfterDEL(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w, m := setupStandalone(t)
		req := addRequest("c1", "payments-1", "10.1.0.2", multiPort())
		mustAdd(t, m, req)
		leaveNote(t, m.cfg.NetnsDir, attachedNote("c1", "10.1.0.2", time.Minute))
		w.connected = 1000
		gone := make(chan struct{})
		go func() { mustDel(t, m, "c1"); close(gone) }()
		synctest.Wait()
		began := time.Now()
		if !m.adoptSandbox(t.Context(), req) || time.Now() != began {
			t.Errorf("the sweep waited %v for a DEL", time.Since(began))
		}
		<-gone
		m.Replay(t.Context())
		if !m.adoptSandbox(t.Context(), req) || len(m.Pods()) != 0 {
			t.Errorf("attached after the DEL: %v", attachedIDs(m))
		}
		mustAdd(t, m, req)
		if len(m.table.detached) != 0 {
			t.Error("a pod that was added again counts as departed")
		}
		mustDel(t, m, "c1")
		time.Sleep(readoptDelay)
		m.Replay(t.Context())
		if len(m.table.detached) != 0 || len(m.Pods()) != 1 {
			t.Errorf("after %v: %d departed, attached %v", readoptDelay, len(m.table.detached), attachedIDs(m))
		}
	})
}

// A terminating pod is not adopted, even if the plugin left a note for it.
func TestTerminatingPodIsNotAdopted(t *testing.T) {
	t.Parallel()
	for _, ending := range []model.Ending{model.Living, model.Terminating, model.Finished} {
		for _, kind := range []spool.Kind{spool.Attached, spool.Unmeshed} {
			t.Run(fmt.Sprintf("%s, %s", ending, kind), func(t *testing.T) {
				_, o, m := setupCluster(t)
				w := newWorkload(multiPort())
				w.Ending = ending
				o.set(w)
				if kind == spool.Attached {
					leaveNote(t, m.cfg.NetnsDir, attachedNote("c1", "10.1.0.2", time.Minute))
				} else {
					leaveNote(t, m.cfg.SpoolDir, unmeshedNote("c1", "10.1.0.2", time.Minute))
				}
				m.Replay(t.Context())
				if adopted := len(m.Pods()) == 1; adopted != (ending == model.Living) {
					t.Errorf("adopted: %v", adopted)
				}
				if left := listFiles(t, m.cfg.SpoolDir); len(left) != 0 {
					t.Errorf("notes left: %v", left)
				}
			})
		}
	}
}

// An adopted pod is dated to its note. A DEL that was spooled before the adoption is applied after it, and a newer pod
// keeps its address.
func TestAdoptedIsAsOldAsItsNote(t *testing.T) {
	t.Parallel()
	w, m := setupStandalone(t)
	mustAdd(t, m, addRequest("new", "web", "10.1.0.2", multiPort()))
	leaveNote(t, m.cfg.NetnsDir, attachedNote("old", "10.1.0.2", time.Minute))
	leaveNote(t, m.cfg.NetnsDir, attachedNote("old-future", "10.1.0.2", -time.Hour)) // the clock was stepped back
	leaveNote(t, m.cfg.NetnsDir, attachedNote("c1", "10.1.0.3", time.Minute))
	m.Replay(t.Context())
	if d := cmp.Diff([]string{"c1", "new"}, attachedIDs(m)); d != "" || len(w.listEndpoints()) != 2 {
		t.Errorf("attached (-want +got):\n%s\npublished %v", d, w.listEndpoints())
	}
	leaveNote(t, m.cfg.SpoolDir, deletedNote("c1", time.Now().Add(-30*time.Second)))
	m.Replay(t.Context())
	if d := cmp.Diff([]string{"new"}, attachedIDs(m)); d != "" {
		t.Errorf("attached after the DEL (-want +got):\n%s", d)
	}
}

// A pod that lost its address to a new one is not adopted.
func TestEvictedIsNotAdopted(t *testing.T) {
	t.Parallel()
	_, m := setupStandalone(t)
	mustAdd(t, m, addRequest("old", "web", "10.1.0.2", multiPort()))
	leaveNote(t, m.cfg.NetnsDir, attachedNote("old", "10.1.0.2", time.Minute))
	mustAdd(t, m, addRequest("new", "web", "10.1.0.2", multiPort()))
	mustDel(t, m, "new")
	m.Replay(t.Context())
	if got := attachedIDs(m); len(got) != 0 {
		t.Errorf("attached: %v", got)
	}
}

// A pod that joins by label starts unmeshed while Envoy is unavailable. The plugin sends a DEL, because it does not
// know how far the registrar got, and then leaves a note. The pod is adopted once Envoy connects, unless another DEL
// follows.
func TestUnmeshedAfterUndo(t *testing.T) {
	t.Parallel()
	del := func(t *testing.T, m *Manager) {
		t.Helper()
		if _, err := m.Del(t.Context(), keyOf("c1")); err != nil {
			t.Fatal(err)
		}
	}
	spooled := func(t *testing.T, m *Manager) {
		t.Helper()
		leaveNote(t, m.cfg.SpoolDir, deletedNote("c1", time.Now()))
	}
	for name, tt := range map[string]struct {
		undo, later func(*testing.T, *Manager)
		want        []string
	}{
		"DEL":                   {del, nil, []string{"c1"}},
		"spooled":               {spooled, nil, []string{"c1"}},
		"DEL, then deleted":     {del, del, []string{}},
		"spooled, then deleted": {spooled, spooled, []string{}},
	} {
		t.Run(name, func(t *testing.T) {
			w, o, m := setupCluster(t)
			labeled := newWorkload(nil)
			labeled.OptIn, labeled.Running = annotation.Joined, false
			o.set(labeled)
			req := addRequest("c1", "payments-1", "10.1.0.2", nil)
			w.missing = "no Envoy"
			if err := m.Add(t.Context(), req, func(admission.Decision) error { return nil }); KindOf(err) != NotReady {
				t.Fatal(err)
			}
			tt.undo(t, m)
			leaveNote(t, m.cfg.SpoolDir, &cniv1.Note{UnixNanos: time.Now().UnixNano(), What: &cniv1.Note_Unmeshed{Unmeshed: req}})
			labeled.Running = true
			m.Observe(t.Context(), o.set(labeled))
			o.sandboxes = []*cniv1.AddRequest{req}
			m.Sweep(t.Context())
			if got := attachedIDs(m); len(got) != 0 {
				t.Fatalf("attached without Envoy: %v", got)
			}
			if tt.later != nil {
				tt.later(t, m)
			}
			w.missing = ""
			m.Sweep(t.Context())
			if d := cmp.Diff(tt.want, attachedIDs(m)); d != "" {
				t.Errorf("attached (-want +got):\n%s", d)
			}
		})
	}
}

// A hung runtime, signer or Envoy delays a sweep only briefly, however many pods wait for it. The next sweep does the
// rest.
func TestSweepIsBounded(t *testing.T) {
	t.Parallel()
	bounded := func(t *testing.T, m *Manager) {
		t.Helper()
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute) // fake time
		defer cancel()
		m.Sweep(ctx)
		if ctx.Err() != nil {
			t.Error("the sweep waited")
		}
	}
	t.Run("runtime", func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			_, o, m := setupCluster(t)
			o.set(newWorkload(multiPort()))
			req := addRequest("c1", "payments-1", "10.1.0.2", multiPort())
			req.CniArgs[cniv1.ArgUID] = "u1"
			o.sandboxes, o.hangs = []*cniv1.AddRequest{req}, true
			bounded(t, m)
			o.hangs = false
			m.Sweep(t.Context())
			if d := cmp.Diff([]string{"c1"}, attachedIDs(m)); d != "" {
				t.Errorf("attached (-want +got):\n%s", d)
			}
		})
	})
	t.Run("signer", func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			w, m := restoredWithoutC2(t, emptyDB(t))
			w.gone[keyOf("c2")], w.signHangs = false, true
			bounded(t, m)
			w.signHangs = false
			m.Sweep(t.Context())
			if w.countEvents("mesh add c2-eth0") != 1 {
				t.Errorf("events: %v", w.listEvents())
			}
		})
	})
	const pods = 20
	t.Run("signer, for many pods outside", func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			w, o, m := setupCluster(t)
			w.signHangs, w.signed = true, "signed"
			for i := range pods {
				wl := newWorkload(multiPort())
				wl.Name = fmt.Sprintf("p%02d", i)
				wl.UID, wl.ObjectUID = wl.Name, wl.Name
				if i == pods-1 {
					wl.Account = w.signed
				}
				o.set(wl)
				note := unmeshedNote(wl.Name, fmt.Sprint("10.1.0.", i), time.Minute)
				note.GetUnmeshed().CniArgs[cniv1.ArgName], note.GetUnmeshed().CniArgs[cniv1.ArgUID] = wl.Name, wl.UID
				leaveNote(t, m.cfg.SpoolDir, note)
				o.sandboxes = append(o.sandboxes, note.GetUnmeshed())
			}
			bounded(t, m)
			if d := cmp.Diff([]string{"p19"}, attachedIDs(m)); d != "" || m.missed.count() != pods-1 {
				t.Errorf("%d missed, attached (-want +got):\n%s", m.missed.count(), d)
			}
		})
	})
	t.Run("Envoy, for the new ports of many pods", func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			w, m := setupStandalone(t)
			for i := range pods {
				id := fmt.Sprint("c", i)
				mustAdd(t, m, addRequest(id, id, fmt.Sprint("10.1.0.", i), multiPort()))
				m.table.pods[keyOf(id)].unconfirmed = []uint16{8080}
			}
			w.stopAckingListeners()
			bounded(t, m)
		})
	})
}
