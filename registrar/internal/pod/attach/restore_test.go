package attach

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"
	bolt "go.etcd.io/bbolt"

	"github.com/portolan-mesh/portolan/api/cni/spool"
	cniv1 "github.com/portolan-mesh/portolan/api/cni/v1"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// leaveNote writes a note where the plugin would.
func leaveNote(t *testing.T, dir string, note *cniv1.Note) {
	t.Helper()
	name, err := spool.Name(note.Key(), spool.KindOf(note))
	if err != nil {
		t.Fatal(err)
	}
	if err := spool.Write(dir, name, note); err != nil {
		t.Fatal(err)
	}
}

func deletedNote(id string, at time.Time) *cniv1.Note {
	return &cniv1.Note{UnixNanos: at.UnixNano(), What: &cniv1.Note_Deleted{Deleted: &cniv1.DelRequest{
		Attachment: &cniv1.Attachment{ContainerId: id, Ifname: "eth0"}, Network: "podnet",
	}}}
}

func listFiles(t *testing.T, dir string) []string {
	t.Helper()
	entries, err := os.ReadDir(dir)
	if err != nil {
		t.Fatal(err)
	}
	out := []string{}
	for _, e := range entries {
		out = append(out, e.Name())
	}
	return out
}

// DELs that were spooled while no registrar ran are applied before anything is served, whether or not the attachment is
// known, and even if the clock was stepped back after the ADD. 256 of them need only one transaction.
func TestRestoreReplaysTheSpool(t *testing.T) {
	t.Parallel()
	w := newWorld()
	db := emptyDB(t)
	m := newManager(t, w, db)
	for _, id := range []string{"c1", "c2", "c3"} {
		mustAdd(t, m, addRequest(id, "web-"+id, "10.1.0."+id[1:], multiPort()))
	}
	w2 := newWorld()
	m2 := newManager(t, w2, db)
	leaveNote(t, m2.cfg.SpoolDir, deletedNote("c1", time.Now()))
	leaveNote(t, m2.cfg.SpoolDir, deletedNote("c2", time.Now().Add(-time.Hour)))
	for i := range 254 {
		leaveNote(t, m2.cfg.SpoolDir, deletedNote(fmt.Sprintf("unknown%d", i), time.Now()))
	}
	before := db.Stats().TxStats
	if err := m2.Restore(t.Context()); err != nil {
		t.Fatal(err)
	}
	// Notes must not be written one by one, because each write would wait for the disk.
	after := db.Stats().TxStats
	if n := after.GetWrite() - before.GetWrite(); n > 32 {
		t.Errorf("the replay of 256 notes made %d page writes, want those of one transaction", n)
	}
	got := []string{}
	for _, p := range m2.Pods() {
		got = append(got, p.Key.ContainerID)
	}
	if d := cmp.Diff([]string{"c3"}, got); d != "" {
		t.Errorf("attached after the replay (-want +got):\n%s", d)
	}
	if left := listFiles(t, m2.cfg.SpoolDir); len(left) != 0 {
		t.Errorf("notes left: %v", left)
	}
}

// A spooled DEL is ignored if the same sandbox was added again after its note was read.
func TestAddedAgainDuringReplay(t *testing.T) {
	t.Parallel()
	_, m := setupStandalone(t)
	leaveNote(t, m.cfg.SpoolDir, deletedNote("c1", time.Now()))
	notes := m.files.scanNotes(m.cfg.SpoolDir)
	m.files.removeNote(m.cfg.SpoolDir, notes[0].Name) // as the plugin does before it calls
	mustAdd(t, m, addRequest("c1", "web-c1", "10.1.0.1", multiPort()))
	m.applySpooledDels(t.Context(), notes)
	if got := attachedIDs(m); len(got) != 1 {
		t.Errorf("attached after the replay: %v", got)
	}
}

// restoredWithoutC2 simulates a restart with c1 and c2 stored, where c2's network namespace was removed while no
// registrar ran.
func restoredWithoutC2(t *testing.T, db *bolt.DB) (*world, *Manager) {
	t.Helper()
	m := newManager(t, newWorld(), db)
	mustAdd(t, m, addRequest("c1", "a", "10.1.0.2", multiPort()))
	mustAdd(t, m, addRequest("c2", "b", "10.1.0.3", multiPort()))
	w := newWorld()
	w.gone[keyOf("c2")] = true
	again := newManager(t, w, db)
	again.cfg.NetnsDir = m.cfg.NetnsDir
	applyConfig(again)
	if err := os.WriteFile(spool.MarkerPath(m.cfg.NetnsDir), nil, 0o600); err != nil {
		t.Fatal(err)
	}
	if err := again.Restore(t.Context()); err != nil {
		t.Fatal(err)
	}
	return w, again
}

// A restart registers every pod whose network namespace is there, and no other.
func TestRestoreRegisters(t *testing.T) {
	t.Parallel()
	db := emptyDB(t)
	w, m2 := restoredWithoutC2(t, db)
	want := []string{"ensure payments", "mesh add c1-eth0", "dns add c1-eth0", "publish c1-eth0 8080=unhealthy,9090=unhealthy"}
	if d := cmp.Diff(want, w.listEvents()); d != "" {
		t.Errorf("events (-want +got):\n%s", d)
	}
	// The other pod stays stored for some passes, and is registered when its netns is back.
	w.gone[keyOf("c2")] = false
	m2.Sweep(t.Context())
	if _, ok := w.watchers[keyOf("c2")]; !ok {
		t.Error("a pod whose netns is back was not registered")
	}
}

// After a restart, pods whose certificate is denied or whose signer does not respond do not block other pods. They get
// no requests until they have a certificate.
func TestRestoreWithoutCertificate(t *testing.T) {
	t.Parallel()
	for name, broken := range map[string]func(*world){
		"refused":   func(w *world) { w.signErr = errors.New("no pod of the account runs on the node") },
		"no answer": func(w *world) { w.signHangs = true },
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				db := emptyDB(t)
				m := newManager(t, newWorld(), db)
				for i := range 5 {
					mustAdd(t, m, addRequest(fmt.Sprint("b", i), "orders", fmt.Sprint("10.1.1.", i), map[string]string{"endpoint.aether.io/service": "orders", "endpoint.aether.io/ports": "8080"}))
				}
				mustAdd(t, m, addRequest("c1", "web", "10.1.0.2", multiPort()))
				w := newWorld()
				w.signed = "payments"
				broken(w)
				again := newManager(t, w, db)
				began := time.Now()
				if err := again.Restore(t.Context()); err != nil {
					t.Fatal(err)
				}
				again.Sweep(t.Context())
				if took := time.Since(began); took > certificateTimeout+adoptTimeout {
					t.Errorf("start and sweep took %v", took)
				}
				if got := again.Registered(); len(got) != 1 || got[0].Key != keyOf("c1") || w.countEvents("withdraw b4-eth0") != 1 {
					t.Errorf("served: %v; events %v", got, w.listEvents())
				}
				if why := again.Status()[0].Withheld[8080]; !strings.Contains(why, "no certificate") {
					t.Errorf("b0 gets no requests, as %q", why)
				}
				w.signErr, w.signHangs = nil, false
				again.Sweep(t.Context())
				if got := again.Registered(); len(got) != 6 || w.describeRecord("b4-eth0") != "8080=unhealthy" {
					t.Errorf("served with certificates: %v; record %s", got, w.describeRecord("b4-eth0"))
				}
			})
		})
	}
}

// Pods that run while the trust domain changes get certificates and records of the
// new one, and are stored with it.
func TestRestoreUnderAnotherTrustDomain(t *testing.T) {
	t.Parallel()
	db := emptyDB(t)
	m := newManager(t, newWorld(), db)
	for _, id := range []string{"c1", "c2"} {
		mustAdd(t, m, addRequest(id, "web", "10.1.0."+id[1:], multiPort()))
	}
	w := newWorld()
	m2 := newManager(t, w, db)
	m2.cfg.TrustDomain = "mesh.corp"
	applyConfig(m2)
	if err := m2.Restore(t.Context()); err != nil {
		t.Fatal(err)
	}
	for uid, ep := range w.listEndpoints() {
		if got := ep.Identity.SPIFFE(); got != "spiffe://mesh.corp/ns/default/sa/payments" {
			t.Errorf("%s is published as %s", uid, got)
		}
	}
	stored, err := m2.store.load()
	if err != nil || len(stored) != 2 || len(w.listEndpoints()) != 2 {
		t.Errorf("stored %d, %v; published %d", len(stored), err, len(w.listEndpoints()))
	}
	for _, p := range stored {
		if p.Identity.TrustDomain != "mesh.corp" {
			t.Errorf("%s is stored as %s", p.Key, p.Identity.SPIFFE())
		}
	}
}

// A reboot wipes the run directory and invalidates every pin. Attachments without a netns are removed immediately with
// their records, bypassing the breaker, and the next start does not load them. An attachment that has a netns stays.
func TestRestoreAfterReboot(t *testing.T) {
	t.Parallel()
	db := emptyDB(t)
	m := newManager(t, newWorld(), db)
	for i := range 6 {
		mustAdd(t, m, addRequest(fmt.Sprintf("c%d", i), "web", fmt.Sprintf("10.1.0.%d", i+2), multiPort()))
	}
	w, want := newWorld(), []string{}
	for i := range 5 {
		id := fmt.Sprintf("c%d", i)
		w.gone[keyOf(id)] = true
		want = append(want, "withdraw "+id+"-eth0", "remove note "+id+"-eth0")
	}
	m2, counted := withMetrics(t, newManager(t, w, db)) // a new run directory without the marker
	if err := m2.Restore(t.Context()); err != nil {
		t.Fatal(err)
	}
	if d := cmp.Diff([]string{"c5"}, attachedIDs(m2)); d != "" {
		t.Errorf("attached (-want +got):\n%s", d)
	}
	got := slices.DeleteFunc(w.listEvents(), func(e string) bool { return !strings.HasPrefix(e, "withdraw") && !strings.HasPrefix(e, "remove note") })
	if d := cmp.Diff(want, got); d != "" {
		t.Errorf("removed (-want +got):\n%s", d)
	}
	if stored, err := m2.store.load(); err != nil || len(stored) != 1 {
		t.Errorf("stored %v, %v", stored, err)
	}
	if n := counted()["portolan_attach_detached_total"]; n != 5 {
		t.Errorf("counted %v as detached, want 5", n)
	}
	w.gone[keyOf("c5")] = true
	m3 := newManager(t, w, db)
	m3.cfg.NetnsDir = m2.cfg.NetnsDir
	applyConfig(m3)
	if err := m3.Restore(t.Context()); err != nil {
		t.Fatal(err)
	}
	if d := cmp.Diff([]string{"c5"}, attachedIDs(m3)); d != "" {
		t.Errorf("a restart removes attachments whose netns is missing (-want +got):\n%s", d)
	}
}

// A registrar that is stopped during its first start after a reboot leaves the attachments without a netns to the next
// registrar, which still detects the reboot.
func TestRestoreCanceledAfterReboot(t *testing.T) {
	t.Parallel()
	db := emptyDB(t)
	m, w := newManager(t, newWorld(), db), newWorld()
	for i := range 3 {
		id := fmt.Sprint("c", i)
		mustAdd(t, m, addRequest(id, "web", fmt.Sprint("10.1.0.", i), multiPort()))
		w.gone[keyOf(id)] = true
	}
	ended, end := context.WithCancel(t.Context())
	end()
	if err := newManager(t, w, db).Restore(ended); !errors.Is(err, context.Canceled) {
		t.Fatalf("the start ended with %v", err)
	}
	next := newManager(t, w, db)
	if err := next.Restore(t.Context()); err != nil || len(next.Pods()) != 0 {
		t.Errorf("attached %v, %v", attachedIDs(next), err)
	}
}

// A running pod whose record was lost is recovered from the note beside its pin, with the data and time of its ADD. A
// pod whose netns is gone is not recovered, and a pod that has a record is loaded from the record.
func TestRestoreRecovers(t *testing.T) {
	t.Parallel()
	_, former := setupStandalone(t)
	mustAdd(t, former, addRequest("c0", "payments-0", "10.1.0.2", map[string]string{"endpoint.aether.io/ports": "8080"}))
	w := newWorld()
	m, counted := withMetrics(t, newManager(t, w, former.cfg.DB))
	if err := m.strays.markRun(); err != nil {
		t.Fatal(err)
	}
	recovered := attachedNote("c1", "10.1.0.3", time.Hour)
	for _, note := range []*cniv1.Note{attachedNote("c0", "10.1.0.2", time.Hour), recovered, attachedNote("c2", "10.1.0.4", time.Hour)} {
		leaveNote(t, m.cfg.NetnsDir, note)
	}
	w.gone[keyOf("c2")] = true
	if err := m.Restore(t.Context()); err != nil {
		t.Fatal(err)
	}
	if d := cmp.Diff([]string{"c0", "c1"}, attachedIDs(m)); d != "" {
		t.Fatalf("attached (-want +got):\n%s", d)
	}
	pods := m.Pods()
	if len(pods[0].Ports) != 1 || pods[0].Since.UnixNano() != former.Pods()[0].Since.UnixNano() {
		t.Errorf("stored, and now %+v", pods[0])
	}
	if len(pods[1].Ports) != 2 || pods[1].Service.Name != "payments" || pods[1].Since.UnixNano() != recovered.GetUnixNanos() {
		t.Errorf("recovered %+v, want it with its ports, as old as its note", pods[1])
	}
	if stored, err := m.store.load(); err != nil || len(stored) != 2 {
		t.Errorf("stored %v, %v", stored, err)
	}
	if n := counted()["portolan_attach_recovered_total"]; n != 1 {
		t.Errorf("counted %v as recovered, want 1", n)
	}
	w.watchers[keyOf("c1")](PortState{Inbound: true, Listening: []uint16{8080}})
	if got := w.describeRecord("c1-eth0"); got != "8080=healthy,9090=unhealthy" {
		t.Errorf("published %s", got)
	}
}

// A pod without a record is not recovered while its ADD may be starting, unless no pod has a record, in which case all
// records may have been lost. A note from the future counts as old, because the clock was stepped back.
func TestRestoreSkipsAddsInProgress(t *testing.T) {
	t.Parallel()
	for _, kept := range []bool{true, false} {
		_, former := setupStandalone(t)
		var want []string
		if kept {
			mustAdd(t, former, addRequest("c0", "payments-0", "10.1.0.2", multiPort()))
			want = append(want, "c0")
		} else {
			want = append(want, "young")
		}
		m := newManager(t, newWorld(), former.cfg.DB)
		leaveNote(t, m.cfg.NetnsDir, attachedNote("young", "10.1.0.3", time.Second))
		leaveNote(t, m.cfg.NetnsDir, attachedNote("z-future", "10.1.0.5", -time.Hour))
		leaveNote(t, m.cfg.NetnsDir, attachedNote("z-old", "10.1.0.4", adoptDelay+time.Second))
		if err := m.Restore(t.Context()); err != nil {
			t.Fatal(err)
		}
		if d := cmp.Diff(append(want, "z-future", "z-old"), attachedIDs(m)); d != "" {
			t.Errorf("records kept: %t: attached (-want +got):\n%s", kept, d)
		}
	}
}

// Restored pods without a network namespace are not registered. Their records are not published and must not be waited
// for.
func TestRegistered(t *testing.T) {
	t.Parallel()
	_, former := setupStandalone(t)
	mustAdd(t, former, addRequest("c0", "payments-0", "10.1.0.2", multiPort()))
	mustAdd(t, former, addRequest("c1", "payments-1", "10.1.0.3", multiPort()))
	w := newWorld()
	m := newManager(t, w, former.cfg.DB)
	if err := m.strays.markRun(); err != nil {
		t.Fatal(err)
	}
	w.gone[keyOf("c0")] = true
	if err := m.Restore(t.Context()); err != nil {
		t.Fatal(err)
	}
	if got := m.Registered(); len(got) != 1 || got[0].Key != keyOf("c1") || len(m.Pods()) != 2 {
		t.Errorf("registered %v of %v, want c1 of both", got, m.Pods())
	}
}

// A finished pod's record is never published, so startup must not wait for it. Such a pod may still have its network if
// it was force-deleted and its containers are terminating.
func TestRecorded(t *testing.T) {
	t.Parallel()
	w, _, m := setupServingPod(t, 8080)
	o, again := restartManager(t, w, m)
	o.unsynced = true
	if err := again.Restore(t.Context()); err != nil {
		t.Fatal(err)
	}
	recorded := func(when string, want int) {
		t.Helper()
		if got := again.Recorded(); len(got) != want || len(again.Registered()) != 1 {
			t.Errorf("%s: records of %v, want %d", when, got, want)
		}
	}
	recorded("before the Kubernetes API has listed the pods", 1)
	o.unsynced = false
	recorded("without its object", 0)
	wl := o.set(newWorkload(multiPort()))
	recorded("before the pod is received", 1)
	again.Observe(t.Context(), wl)
	recorded("once it is received", 1)
	wl.Ending = model.Finished
	again.Observe(t.Context(), wl)
	recorded("after its end", 0)
}

// A pod whose record was lost is published when it is recovered, though the Kubernetes API sent
// it before.
func TestRecoveredIsPublished(t *testing.T) {
	t.Parallel()
	w, o, m := setupCluster(t)
	m.Observe(t.Context(), o.set(newWorkload(multiPort())))
	leaveNote(t, m.cfg.NetnsDir, attachedNote("c1", "10.1.0.2", time.Hour))
	synctest.Test(t, func(t *testing.T) {
		if err := m.Restore(t.Context()); err != nil {
			t.Fatal(err)
		}
	})
	w.watchers[keyOf("c1")](listeningOn(8080))
	if got := w.describeRecord("c1-eth0"); got != "8080=healthy,9090=unhealthy" {
		t.Errorf("published %q", got)
	}
}

// The leftovers of a killed ADD are removed once its network namespace is gone. They stay if the ADD may still be
// running, if they belong to an attachment, or if the pod is running.
func TestRemoveUnfinished(t *testing.T) {
	t.Parallel()
	w, m := setupStandalone(t)
	mustAdd(t, m, addRequest("attached", "payments-1", "10.1.0.2", multiPort()))
	w.missing = "no Envoy" // nothing is adopted
	for id, ago := range map[string]time.Duration{"attached": time.Hour, "lives": time.Hour, "killed": time.Hour, "killed-later": -time.Hour, "new": 0} {
		leaveNote(t, m.cfg.NetnsDir, attachedNote(id, "10.1.0.9", ago))
		w.gone[keyOf(id)] = id != "lives"
	}
	m.Replay(t.Context())
	got := slices.DeleteFunc(w.listEvents(), func(e string) bool { return !strings.HasPrefix(e, "unpin") })
	slices.Sort(got)
	if d := cmp.Diff([]string{"unpin killed-eth0", "unpin killed-later-eth0"}, got); d != "" {
		t.Errorf("removed (-want +got):\n%s", d)
	}
}

// A pod that started unmeshed although its annotations ask for the
// mesh is adopted in place and captured; one that did not ask stays out.
func TestUnmeshedNotes(t *testing.T) {
	t.Parallel()
	w, m := setupStandalone(t)
	leaveNote(t, m.cfg.SpoolDir, &cniv1.Note{UnixNanos: time.Now().UnixNano(), What: &cniv1.Note_Unmeshed{
		Unmeshed: addRequest("c1", "payments-1", "10.1.0.2", multiPort()),
	}})
	leaveNote(t, m.cfg.SpoolDir, &cniv1.Note{UnixNanos: time.Now().UnixNano(), What: &cniv1.Note_Unmeshed{
		Unmeshed: addRequest("c2", "other", "10.1.0.3", map[string]string{"app": "x"}),
	}})
	w.missing = "no Envoy"
	m.Replay(t.Context())
	if left := listFiles(t, m.cfg.SpoolDir); len(left) != 1 {
		t.Errorf("notes %v, want the one that cannot be adopted yet", left)
	}
	w.missing = ""
	m.Replay(t.Context())
	if pods := m.Pods(); len(pods) != 1 || pods[0].Netns != "/run/netns/c1" {
		t.Errorf("adopted %+v, want c1 by the runtime's own path", pods)
	}
	if left := listFiles(t, m.cfg.SpoolDir); len(left) != 0 {
		t.Errorf("notes left: %v", left)
	}
	captured := false
	for _, e := range w.listEvents() {
		captured = captured || e == "ensure capture c1-eth0"
	}
	if !captured {
		t.Error("the adopted pod is not captured")
	}
}

// The DEL of a stored but unregistered pod withdraws it and removes its capture. It releases no identity, so c1, which
// shares the identity, keeps its certificate.
func TestDelOfUnregistered(t *testing.T) {
	t.Parallel()
	db := emptyDB(t)
	w, m2 := restoredWithoutC2(t, db)
	before := len(w.listEvents())
	if _, err := m2.Del(t.Context(), keyOf("c2")); err != nil {
		t.Fatal(err)
	}
	if d := cmp.Diff([]string{"withdraw c2-eth0", "await withdrawn c2-eth0", "await idle c2-eth0", "uncapture c2-eth0"}, w.listEvents()[before:]); d != "" {
		t.Errorf("DEL (-want +got):\n%s", d)
	}
	if pods := m2.Pods(); len(pods) != 1 || pods[0].Key != keyOf("c1") {
		t.Errorf("attached: %v", pods)
	}
}
