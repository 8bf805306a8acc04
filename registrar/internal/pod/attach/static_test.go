package attach

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"

	cniv1 "github.com/portolan-mesh/portolan/api/cni/v1"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// newStaticWorkload returns a static pod whose mirror has the given UID. The runtime knows the pod as "hash".
func newStaticWorkload(mirror string) model.Workload {
	w := newWorkload(multiPort())
	w.UID, w.ObjectUID = "hash", mirror
	return w
}

// addStatic attaches the static pod, which listens.
func addStatic(t *testing.T, w *world, m *Manager) {
	t.Helper()
	req := addRequest("c1", "payments-1", "10.1.0.2", multiPort())
	req.CniArgs[cniv1.ArgUID] = "hash"
	mustAdd(t, m, req)
	w.reportPorts(keyOf("c1"), listeningOn(8080, 9090))
}

// servingStatic is like setupServingPod for the static pod, whose mirror has the UID mirror-1.
func servingStatic(t *testing.T) (*world, *fakeOrchestrator, *Manager) {
	t.Helper()
	w, o, m := setupCluster(t)
	o.set(newStaticWorkload("mirror-1"))
	addStatic(t, w, m)
	return w, o, m
}

// describeOwner returns the record's ports and its pod's UID.
func (w *world) describeOwner(uid string) string {
	return w.describeRecord(uid) + " of " + w.listEndpoints()[uid].PodUID
}

const served = "8080=healthy,9090=healthy of "

// A static pod whose mirror is recreated stays published, and its record does not depend on the mirror. This holds
// whether the watch or the complete list shows the new mirror first, and even if no registrar ran in between.
func TestMirrorRecreated(t *testing.T) {
	t.Parallel()
	receive := map[string]func(*testing.T, *Manager, model.Workload){
		"by the stream": func(t *testing.T, m *Manager, w model.Workload) { t.Helper(); m.Observe(t.Context(), w) },
		"by the list":   func(t *testing.T, m *Manager, _ model.Workload) { t.Helper(); m.Sweep(t.Context()) },
	}
	for name, by := range receive {
		t.Run(name, func(t *testing.T) {
			w, o, m := servingStatic(t)
			if got := w.describeOwner("c1-eth0"); got != served+"hash" {
				t.Fatalf("record: %s", got)
			}
			delete(o.pods, "mirror-1")
			by(t, m, o.set(newStaticWorkload("mirror-2")))
			m.Sweep(t.Context())
			if got := w.describeOwner("c1-eth0"); got != served+"hash" {
				t.Errorf("record: %s", got)
			}

			o, again := restartManager(t, w, m)
			if err := again.Restore(t.Context()); err != nil {
				t.Fatal(err)
			}
			w.reportPorts(keyOf("c1"), listeningOn(8080, 9090))
			by(t, again, o.set(newStaticWorkload("mirror-3")))
			if got := w.describeOwner("c1-eth0"); got != served+"hash" {
				t.Errorf("record after a restart: %s", got)
			}
			if slices.Contains(w.listEvents(), "withdraw c1-eth0") {
				t.Errorf("the pod was not served all the while: %v", w.listEvents())
			}
		})
	}
}

// A static pod also stays published if its mirror is recreated during the ADD, before or after the attachment exists.
func TestMirrorRecreatedDuringADD(t *testing.T) {
	t.Parallel()
	for name, hook := range map[string]func(*world, func()){
		"before the attachment": func(w *world, f func()) { w.onReady = f },
		"after it":              func(w *world, f func()) { w.onPublish = f },
	} {
		t.Run(name, func(t *testing.T) {
			w, o, m := setupCluster(t)
			o.set(newStaticWorkload("mirror-1"))
			hook(w, func() {
				delete(o.pods, "mirror-1")
				m.Observe(t.Context(), o.set(newStaticWorkload("mirror-2")))
			})
			addStatic(t, w, m)
			if got := w.describeOwner("c1-eth0"); got != served+"hash" {
				t.Errorf("record: %s", got)
			}
		})
	}
}

// A static pod whose mirror stays missing is not known to be running, so it has no record. The next mirror restores the
// record.
func TestMirrorComesLate(t *testing.T) {
	t.Parallel()
	w, o, m := servingStatic(t)
	delete(o.pods, "mirror-1")
	m.Sweep(t.Context())
	if got := w.describeRecord("c1-eth0"); got != "none" {
		t.Errorf("without a mirror: %s", got)
	}
	m.Observe(t.Context(), o.set(newStaticWorkload("mirror-2")))
	if got := w.describeOwner("c1-eth0"); got != served+"hash" {
		t.Errorf("record: %s", got)
	}
}

// A registrar that starts while a mirror is missing waits for it as long as a registrar that saw the deletion. It does
// not wait for regular pods.
func TestRestartWithoutMirror(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w, _, m := servingStatic(t)
		_, again := restartManager(t, w, m)
		if err := again.Restore(t.Context()); err != nil {
			t.Fatal(err)
		}
		w.reportPorts(keyOf("c1"), listeningOn(8080, 9090))
		for _, step := range []struct {
			after time.Duration
			want  string
		}{{0, "8080=healthy,9090=healthy"}, {model.MirrorGrace - time.Second, "8080=healthy,9090=healthy"}, {time.Second, "none"}} {
			time.Sleep(step.after)
			again.Sweep(t.Context())
			if got := w.describeRecord("c1-eth0"); got != step.want {
				t.Errorf("%v later: %s, want %s", step.after, got, step.want)
			}
		}
	})
	w, _, m := setupServingPod(t, 8080, 9090)
	_, again := restartManager(t, w, m)
	if err := again.Restore(t.Context()); err != nil {
		t.Fatal(err)
	}
	again.Sweep(t.Context())
	if got := w.describeRecord("c1-eth0"); got != "none" {
		t.Errorf("a pod of the API server: %s", got)
	}
}

// A mirror that claims another pod's UID does not affect that pod.
func TestMirrorOfAnotherPod(t *testing.T) {
	t.Parallel()
	w, o, m := servingStatic(t)
	for _, edit := range []func(*model.Workload){
		func(w *model.Workload) { w.Namespace = "elsewhere" },
		func(w *model.Workload) { w.Name = "payments-2" },
	} {
		forged := newStaticWorkload("forged")
		edit(&forged)
		forged.Ready, forged.Ending = false, model.Finished
		m.Observe(t.Context(), o.set(forged))
		m.Sweep(t.Context())
	}
	if got := w.describeOwner("c1-eth0"); got != served+"hash" || slices.Contains(w.listEvents(), "withdraw c1-eth0") {
		t.Errorf("record: %s; %v", got, w.listEvents())
	}
}

// A record has the UID of the pod's own API object, or one that does not look like an object's.
func TestStableUID(t *testing.T) {
	t.Parallel()
	const object = "4c0b6ad5-0000-4000-8000-000000000001"
	for runtime, want := range map[string]string{
		"": object, object: object, "ce9dfd1633d73a68286f7e6287f4b407": "ce9dfd1633d73a68286f7e6287f4b407",
		"5d1c7be6-0000-4000-8000-000000000002": "5d1c7be6000040008000000000000002",
	} {
		if got := (model.Pod{UID: object, RuntimeUID: runtime}).RecordUID(); got != want {
			t.Errorf("the runtime says %q: %s, want %s", runtime, got, want)
		}
	}
}

// A stored pod may have no runtime UID. The Kubernetes API provides it, and it is stored for the next
// registrar.
func TestMirrorOfOlderVersion(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w, _, m := servingStatic(t)
		old := m.Pods()[0]
		old.RuntimeUID = ""
		if err := m.store.put(old); err != nil {
			t.Fatal(err)
		}
		for _, mirror := range []string{"mirror-1", "mirror-2"} {
			o, again := restartManager(t, w, m)
			if err := again.Restore(t.Context()); err != nil {
				t.Fatal(err)
			}
			w.reportPorts(keyOf("c1"), listeningOn(8080, 9090))
			again.Observe(t.Context(), o.set(newStaticWorkload(mirror)))
			time.Sleep(time.Second) // it is stored in the background
			again.Sweep(t.Context())
			if got := w.describeOwner("c1-eth0"); got != served+"hash" {
				t.Errorf("record with %s: %s", mirror, got)
			}
		}
	})
}
