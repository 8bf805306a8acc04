package attach

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"math"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/portolan-mesh/portolan/api/annotation"
	cniv1 "github.com/portolan-mesh/portolan/api/cni/v1"
	"github.com/portolan-mesh/portolan/registrar/internal/mesh/registry"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
	"github.com/portolan-mesh/portolan/registrar/internal/pod/admission"
)

// A pod with an address in the VIP range would be unreachable. Its ADD fails and names the address, the range and the
// settings. If the pod is already running, its owner gets the same message.
func TestAddressOfAService(t *testing.T) {
	t.Parallel()
	const want = "the pod IP 198.18.4.2 is in 198.18.0.0/15, which is the mesh's VIP range: change the pod range or the VIP range (settings vipRange and "
	w, o, m := setupCluster(t)
	m.cfg.ServiceRanges = model.Ranges{netip.MustParsePrefix("198.18.0.0/15"), netip.MustParsePrefix("fd70:6f72:746f::/64")}
	applyConfig(m)
	o.set(newWorkload(multiPort()))
	req := addRequest("c1", "payments-1", "10.1.0.2", multiPort())
	req.Addresses = []string{"10.1.0.2", "198.18.4.2/16"}
	req.CniArgs[cniv1.ArgUID] = "u1"
	if err := m.Add(t.Context(), req, func(admission.Decision) error { return nil }); KindOf(err) != BadInput || !strings.Contains(err.Error(), want) {
		t.Errorf("ADD: %v", err)
	}
	o.sandboxes = []*cniv1.AddRequest{req}
	for range 3 {
		m.Sweep(t.Context())
	}
	if len(o.reports) != 2 || !strings.Contains(o.reports[1], model.ReasonInvalid+": the pod is not in the mesh: "+strings.Replace(want, ": change", "; change", 1)) {
		t.Errorf("reports: %q", o.reports)
	}
	if len(w.listEvents()) != 0 {
		t.Errorf("events: %v", w.listEvents())
	}
	req.Addresses = []string{"198.20.0.1", "fd70:6f72:746f:1::1"}
	mustAdd(t, m, req)
}

// A pod that the Kubernetes API has not sent yet fails when it asks for the mesh, and starts
// unmeshed otherwise.
func TestUnknownPod(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w, o, m := setupCluster(t)
		o.unsynced = true
		err := m.Add(t.Context(), addRequest("c1", "payments-1", "10.1.0.2", multiPort()), func(admission.Decision) error { return nil })
		if KindOf(err) != NotReady || !errors.Is(err, admission.ErrNotYet) {
			t.Errorf("a pod that asks for the mesh: %v", err)
		}
		var got admission.Decision
		if err := m.Add(t.Context(), addRequest("c2", "other", "10.1.0.3", nil), func(d admission.Decision) error { got = d; return nil }); err != nil || got.Meshed || !strings.Contains(got.Reason.String(), "adopted if a label opts it in") {
			t.Errorf("a pod that does not: %+v, %v", got, err)
		}
		if len(w.listEvents()) != 0 {
			t.Errorf("events: %v", w.listEvents())
		}
	})
}

// A port is HEALTHY only while the pod is Ready. It is DRAINING once the pod has a deletion timestamp, whatever the
// probes report, and is withdrawn when the pod is finished. When the pod becomes Ready, its listen table is read
// immediately.
func TestReadinessAndEnd(t *testing.T) {
	t.Parallel()
	w, o, m := setupCluster(t)
	wl := newWorkload(multiPort())
	wl.Ready = false
	o.set(wl)
	mustAdd(t, m, addRequest("c1", "payments-1", "10.1.0.2", multiPort()))
	w.reportPorts(keyOf("c1"), listeningOn(8080, 9090))
	steps := []struct {
		name   string
		change func(*model.Workload)
		want   string
		looks  int
	}{
		{"not Ready", func(*model.Workload) {}, "8080=unhealthy,9090=unhealthy", 0},
		{"Ready", func(w *model.Workload) { w.Ready = true }, "8080=healthy,9090=healthy", 1},
		{"Ready as before", func(*model.Workload) {}, "8080=healthy,9090=healthy", 1},
		{"not Ready again", func(w *model.Workload) { w.Ready = false }, "8080=unhealthy,9090=unhealthy", 1},
		{"terminating", func(w *model.Workload) { w.Ending, w.Ready = model.Terminating, true }, "8080=draining,9090=draining", 2},
		{"terminating, probes fail", func(w *model.Workload) { w.Ready = false }, "8080=draining,9090=draining", 2},
		{"terminating, the application closes a port", func(*model.Workload) { w.reportPorts(keyOf("c1"), listeningOn(9090)) }, "8080=draining,9090=draining", 2},
		{"finished", func(w *model.Workload) { w.Ending = model.Finished }, "none", 2},
	}
	for _, s := range steps {
		s.change(&wl)
		m.Observe(t.Context(), wl)
		if got := w.describeRecord("c1-eth0"); got != s.want {
			t.Errorf("%s: %s, want %s", s.name, got, s.want)
		}
		if got := w.countEvents("kick c1-eth0"); got != s.looks {
			t.Errorf("%s: looked at the listen table %d times so far, want %d", s.name, got, s.looks)
		}
	}
	before := len(w.listEvents())
	w.reportPorts(keyOf("c1"), listeningOn())
	if got := w.listEvents()[before:]; len(got) != 0 {
		t.Errorf("a finished pod's listen table led to %v", got)
	}
}

// After a restart a record stays as it is until the Kubernetes API has sent the pod.
func TestRestartBeforePodIsReceived(t *testing.T) {
	t.Parallel()
	w, _, m := setupServingPod(t, 8080, 9090)

	o, again := restartManager(t, w, m)
	o.unsynced = true
	if err := again.Restore(t.Context()); err != nil {
		t.Fatal(err)
	}
	w.reportPorts(keyOf("c1"), listeningOn(8080))
	again.Sweep(t.Context())
	if got := w.describeRecord("c1-eth0"); got != "8080=healthy,9090=healthy" {
		t.Errorf("before the pod was received: %s", got)
	}
	again.Observe(t.Context(), newWorkload(multiPort()))
	if got := w.describeRecord("c1-eth0"); got != "8080=healthy,9090=unhealthy" {
		t.Errorf("after it was received: %s", got)
	}
	// The watch never delivers a pod that was deleted in the meantime. It is only missing from the complete list.
	o.unsynced = false
	again.Sweep(t.Context())
	if got := w.describeRecord("c1-eth0"); got != "none" {
		t.Errorf("a pod that the orchestrator does not have: %s", got)
	}
}

// After a restart, a record stays unchanged until the pod's listen table is read, even if the Kubernetes API has sent
// the pod. A rolling update of registrars therefore removes no pod from the load assignments. A finished pod's record
// is withdrawn immediately.
func TestRestartBeforeListenTableIsRead(t *testing.T) {
	t.Parallel()
	w, _, m := setupServingPod(t, 8080, 9090)
	wl := newWorkload(multiPort())

	_, again := restartManager(t, w, m)
	before := len(w.listEvents())
	again.Observe(t.Context(), wl)
	if got := w.listEvents()[before:]; !slices.Equal(got, []string{"kick c1-eth0"}) {
		t.Errorf("before the listen table was read the pod's workload led to %v", got)
	}
	wl.Ending = model.Finished
	again.Observe(t.Context(), wl)
	if got := w.describeRecord("c1-eth0"); got != "none" {
		t.Errorf("a pod that has ended: %s", got)
	}
}

// The meshes that may call a running pod follow its annotation immediately. An invalid value changes nothing.
func TestExportToChanges(t *testing.T) {
	t.Parallel()
	w, _, m := setupServingPod(t, 8080, 9090)
	for _, tt := range []struct{ value, want string }{
		{"mesh-c,mesh-b", "mesh-b,mesh-c"}, {"mesh b", "mesh-b,mesh-c"}, {"mesh-b", "mesh-b"}, {"none", ""},
	} {
		annotations := multiPort()
		annotations[annotation.KeyExportTo] = tt.value
		m.Observe(t.Context(), newWorkload(annotations))
		if got := w.listEndpoints()["c1-eth0"].Metadata[model.ExportKey]; got != tt.want {
			t.Errorf("%q: exported to %q, want %q", tt.value, got, tt.want)
		}
	}
}

// A bad value of another key does not delay a change of export-to.
func TestExportToIgnoresOtherErrors(t *testing.T) {
	t.Parallel()
	w, _, m := setupServingPod(t, 8080, 9090)
	for _, tt := range []struct{ value, want string }{{"mesh-b", "mesh-b"}, {"none", ""}} {
		m.Observe(t.Context(), newWorkload(map[string]string{annotation.KeyPorts: "8080,", annotation.KeyExportTo: tt.value}))
		if got := w.listEndpoints()["c1-eth0"].Metadata[model.ExportKey]; got != tt.want {
			t.Errorf("%q: exported to %q, want %q", tt.value, got, tt.want)
		}
	}
}

// The last valid export-to survives a restart while the pod's or the namespace's value is invalid.
// The value from the pod's start must not return: it may have been revoked.
func TestLastValidExportToSurvivesRestart(t *testing.T) {
	t.Parallel()
	exported := func(value string) model.Workload {
		annotations := multiPort()
		annotations[annotation.KeyExportTo] = value
		return newWorkload(annotations)
	}
	inheriting := newWorkload(multiPort())
	inheriting.ExportProblem = model.Problem{Cause: "empty value"}
	for name, invalid := range map[string]model.Workload{"pod": exported(""), "namespace": inheriting} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				w, o, m := setupCluster(t)
				o.set(exported("mesh-b,mesh-c"))
				mustAdd(t, m, addRequest("c1", "payments-1", "10.1.0.2", multiPort()))
				w.reportPorts(keyOf("c1"), listeningOn(8080, 9090))
				m.Observe(t.Context(), exported("mesh-b"))
				time.Sleep(time.Second) // the store batches writes on the bubble's clock

				o, again := restartManager(t, w, m)
				o.set(invalid)
				if err := again.Restore(t.Context()); err != nil {
					t.Fatal(err)
				}
				again.Observe(t.Context(), invalid)
				w.reportPorts(keyOf("c1"), listeningOn(8080, 9090))
				time.Sleep(time.Second)
				if got := w.listEndpoints()["c1-eth0"].Metadata[model.ExportKey]; got != "mesh-b" {
					t.Errorf("exported to %q, want mesh-b", got)
				}
			})
		})
	}
}

// A region and zone that are learned after startup are published once in all records. Records that must stay unchanged
// get them with their next change, and a pod without a record does not get one.
func TestLocalityIsLearnedLate(t *testing.T) {
	t.Parallel()
	w, o, m := setupServingPod(t, 8080, 9090)
	client := newWorkload(map[string]string{"endpoint.aether.io/ports": "none"})
	client.UID, client.ObjectUID, client.Name = "uid-client", "uid-client", "client-1"
	o.set(client)
	req := addRequest("c2", "client-1", "10.1.0.3", map[string]string{"endpoint.aether.io/ports": "none"})
	req.CniArgs["K8S_POD_UID"] = "uid-client"
	mustAdd(t, m, req)

	zone := func() string { return w.listEndpoints()["c1-eth0"].Locality.Zone }
	before := len(w.listEvents())
	for range 2 {
		m.SetLocality(t.Context(), model.Locality{Region: "eu", Zone: "north"})
	}
	want := []string{"publish c1-eth0 8080=healthy,9090=healthy"}
	if d := cmp.Diff(want, w.listEvents()[before:]); d != "" || zone() != "north" {
		t.Errorf("zone %q; events (-want +got):\n%s", zone(), d)
	}

	o, again := restartManager(t, w, m)
	o.unsynced = true
	if err := again.Restore(t.Context()); err != nil {
		t.Fatal(err)
	}
	again.SetLocality(t.Context(), model.Locality{Region: "eu", Zone: "south"})
	if zone() != "north" {
		t.Errorf("zone %q before the pod was received", zone())
	}
	w.reportPorts(keyOf("c1"), listeningOn(8080, 9090))
	again.Observe(t.Context(), newWorkload(multiPort()))
	if zone() != "south" {
		t.Errorf("zone %q after it was received", zone())
	}
}

// Two concurrent changes write two records, and the older record may arrive last. The registry rejects it, which is not
// logged as an error. Any other rejection is.
func TestOvertakenRecord(t *testing.T) {
	t.Parallel()
	w, o, m := setupCluster(t)
	var log bytes.Buffer
	m.cfg.Log = slog.New(slog.NewTextHandler(&log, nil))
	applyConfig(m)
	o.set(newWorkload(multiPort()))
	mustAdd(t, m, addRequest("c1", "payments-1", "10.1.0.2", multiPort()))
	w.mu.Lock()
	w.onPublish = func() { m.SetLocality(t.Context(), model.Locality{Region: "eu", Zone: "north"}) }
	w.mu.Unlock()
	w.reportPorts(keyOf("c1"), listeningOn(8080, 9090))
	if got := w.listEndpoints()["c1-eth0"]; got.Locality.Zone != "north" || describeEndpoint(got) != "c1-eth0 8080=healthy,9090=healthy" {
		t.Errorf("published is %s in %v", describeEndpoint(got), got.Locality)
	}
	if strings.Contains(log.String(), "cannot publish") {
		t.Errorf("the log says:\n%s", log.String())
	}
	w.mu.Lock()
	last := w.published["c1-eth0"]
	last.Generation = math.MaxUint64
	w.published["c1-eth0"] = last
	w.mu.Unlock()
	w.reportPorts(keyOf("c1"), listeningOn(8080))
	if !strings.Contains(log.String(), "cannot publish") {
		t.Error("a record that is refused is not logged")
	}
}

// A record that DEL overtakes on its way to the registry is rejected too, and is not logged.
func TestRecordOvertakenByDel(t *testing.T) {
	t.Parallel()
	w, _, m := setupServingPod(t, 8080, 9090)
	var log bytes.Buffer
	records := tableRegistry{registry.NewTable()}
	m.endpoints.log = slog.New(slog.NewTextHandler(&log, nil))
	m.endpoints.registry = delayedRegistry{records, func() {
		if _, err := m.Del(t.Context(), keyOf("c1")); err != nil {
			t.Error(err)
		}
	}}
	m.SetLocality(t.Context(), model.Locality{Region: "eu", Zone: "north"})
	if len(m.Pods()) > 0 || records.Len() > 0 || log.Len() > 0 {
		t.Errorf("%d pods and %d records are left after %v, and the log says:\n%s", len(m.Pods()), records.Len(), w.listEvents(), &log)
	}
}

// delayedRegistry calls a function before it accepts a record.
type delayedRegistry struct {
	tableRegistry
	beforePublish func()
}

func (r delayedRegistry) Publish(ctx context.Context, ep model.Endpoint) error {
	r.beforePublish()
	return r.tableRegistry.Publish(ctx, ep)
}

// tableRegistry is a registry that refuses a record that is not newer than the withdrawal.
type tableRegistry struct{ *registry.Table }

func (r tableRegistry) Publish(_ context.Context, ep model.Endpoint) error { return r.Upsert(ep) }

func (tableRegistry) AwaitStored(context.Context, string) error { return nil }

func (r tableRegistry) Withdraw(_ context.Context, uid string, generation uint64) error {
	return r.Delete(uid, generation)
}

// A withdrawn record can be published again, even after the clock was stepped back.
func TestClockGoesBack(t *testing.T) {
	t.Parallel()
	w, _, m := setupServingPod(t, 8080, 9090)
	records := tableRegistry{registry.NewTable()}
	m.endpoints.registry = records
	wl := newWorkload(multiPort())
	wl.Ending = model.Finished
	m.Observe(t.Context(), wl)
	m.endpoints.now = func() time.Time { return time.Now().Add(-time.Hour) }
	wl.Ending = model.Living
	m.Observe(t.Context(), wl)
	if n := records.Len(); n != 1 {
		t.Errorf("%d records; events %v", n, w.listEvents())
	}
}

// Records that an earlier process wrote before the clock was stepped back can still be changed and withdrawn. An
// impossibly high generation does not affect the other records.
func TestClockGoesBackOverRestart(t *testing.T) {
	t.Parallel()
	w, m := setupStandalone(t)
	records := tableRegistry{registry.NewTable()}
	m.cfg.Registry = records
	m.cfg.Now = func() time.Time { return time.Now().Add(time.Hour) }
	applyConfig(m)
	mustAdd(t, m, addRequest("c1", "payments-1", "10.1.0.2", multiPort()))
	w.reportPorts(keyOf("c1"), listeningOn(8080, 9090))

	next := newManager(t, w, m.cfg.DB)
	next.cfg.Registry = records
	applyConfig(next)
	next.Follow(records.Snapshot()[0].Generation)
	next.Follow(math.MaxUint64)
	if err := next.Restore(t.Context()); err != nil {
		t.Fatal(err)
	}
	w.reportPorts(keyOf("c1"), listeningOn(8080))
	if got := describeEndpoint(records.Snapshot()[0]); got != "c1-eth0 8080=healthy,9090=unhealthy" {
		t.Errorf("after a port was closed: %s", got)
	}
	if _, err := next.Del(t.Context(), keyOf("c1")); err != nil {
		t.Fatal(err)
	}
	if n := records.Len(); n != 0 {
		t.Errorf("%d records of a deleted pod", n)
	}
}

// A changed annotation changes a running pod's ports. New ports are published once they are confirmed, and old ports
// are withdrawn before their chain is removed.
func TestChangedPorts(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w, _, m := setupServingPod(t, 8080, 9090)
		wl := newWorkload(multiPort())
		before := len(w.listEvents())

		wl.Annotations = map[string]string{annotation.KeyPorts: "8080,7000", annotation.KeyService: "renamed", annotation.KeyWeight: "9"}
		m.Observe(t.Context(), wl)
		synctest.Wait()
		if got := w.describeRecord("c1-eth0"); got != "8080=healthy,9090=unhealthy" {
			t.Errorf("before the old chain goes: %s", got)
		}
		w.mu.Lock()
		w.noListeners = true
		w.mu.Unlock()
		time.Sleep(m.cfg.DrainWait + confirmPortsTimeout + time.Second) // fake time, including the write to the store
		synctest.Wait()
		w.reportPorts(keyOf("c1"), listeningOn(7000, 8080, 9090))
		if got := w.describeRecord("c1-eth0"); got != "7000=unhealthy,8080=healthy" {
			t.Errorf("without the proof of the new chain: %s", got)
		}
		w.mu.Lock()
		w.noListeners = false
		w.mu.Unlock()
		m.Sweep(t.Context())
		if got := w.describeRecord("c1-eth0"); got != "7000=healthy,8080=healthy" {
			t.Errorf("at the end: %s", got)
		}
		ep := w.listEndpoints()["c1-eth0"]
		if ep.Service.Name != "payments" || ep.Weight != 1 {
			t.Errorf("more than the ports changed: %+v", ep)
		}
		order := slices.DeleteFunc(w.listEvents()[before:], func(e string) bool {
			return !strings.HasPrefix(e, "mesh add") && e != "publish c1-eth0 8080=healthy,9090=unhealthy"
		})
		if d := cmp.Diff([]string{"publish c1-eth0 8080=healthy,9090=unhealthy", "mesh add c1-eth0"}, order); d != "" {
			t.Errorf("order (-want +got):\n%s", d)
		}
		stored, err := m.store.load()
		if err != nil || len(stored) != 1 || len(stored[0].Ports) != 2 || stored[0].Ports[0].Number != 7000 {
			t.Errorf("stored: %+v, %v", stored, err)
		}
	})
}

// When a pod starts serving port 53, its DNS queries immediately bypass the mesh DNS. When it stops, they are captured
// again.
func TestPort53Changes(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w, _, m := setupServingPod(t, 8080, 9090)
		for i, ports := range []string{"8080,9090=h2,53=tcp", "8080,53=tcp", "8080"} {
			wl := newWorkload(map[string]string{annotation.KeyPorts: ports})
			m.Observe(t.Context(), wl)
			time.Sleep(m.cfg.DrainWait + confirmPortsTimeout) // fake time
			synctest.Wait()
			if got, want := w.countEvents("ensure capture c1-eth0"), []int{1, 1, 2}[i]; got != want {
				t.Errorf("with the ports %s the capture was changed %d times in all, want %d", ports, got, want)
			}
		}
	})
}

// The last edit wins, even if it arrives halfway through an earlier edit and equals the ports that remain at that
// moment.
func TestPortsChangeTwice(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w, _, m := setupServingPod(t, 7000, 8080, 9090)
		wl := newWorkload(multiPort())
		for _, ports := range []string{"8080,7000", "8080"} {
			wl.Annotations = map[string]string{annotation.KeyPorts: ports}
			m.Observe(t.Context(), wl)
			synctest.Wait()
		}
		time.Sleep(2 * (m.cfg.DrainWait + confirmPortsTimeout)) // fake time
		synctest.Wait()
		w.reportPorts(keyOf("c1"), listeningOn(7000, 8080, 9090))
		if got := w.describeRecord("c1-eth0"); got != "8080=healthy" {
			t.Errorf("record: %s, want the last edit", got)
		}
	})
}

// If all of a running pod's ports are removed or replaced, they stop getting requests before their chains are removed.
func TestPortsAllChange(t *testing.T) {
	t.Parallel()
	const uncalled = "publish c1-eth0 8080=unhealthy,9090=unhealthy"
	for ports, want := range map[string]struct{ first, record string }{"none": {"withdraw c1-eth0", "none"}, "7000": {uncalled, "7000=healthy"}} {
		t.Run(ports, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w, _, m := setupServingPod(t, 7000, 8080, 9090)
				wl := newWorkload(multiPort())
				before := len(w.listEvents())
				wl.Annotations = map[string]string{annotation.KeyPorts: ports}
				m.Observe(t.Context(), wl)
				time.Sleep(m.cfg.DrainWait + confirmPortsTimeout) // fake time
				synctest.Wait()
				w.reportPorts(keyOf("c1"), listeningOn(7000, 8080, 9090))
				if got := w.describeRecord("c1-eth0"); got != want.record {
					t.Errorf("record: %s, want %s", got, want.record)
				}
				order := slices.DeleteFunc(w.listEvents()[before:], func(e string) bool {
					return !strings.HasPrefix(e, "mesh add") && !strings.HasPrefix(e, "withdraw") && e != uncalled
				})
				if d := cmp.Diff([]string{want.first, "mesh add c1-eth0"}, order); d != "" {
					t.Errorf("order (-want +got):\n%s", d)
				}
			})
		})
	}
}

// A pod that no longer serves any port has no record, even if its application closes the ports while they drain.
func TestPortsCloseWhileDraining(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w, _, m := setupServingPod(t, 8080, 9090)
		wl := newWorkload(map[string]string{annotation.KeyPorts: "none"})
		m.Observe(t.Context(), wl)
		synctest.Wait()
		w.reportPorts(keyOf("c1"), listeningOn(9090))
		time.Sleep(m.cfg.DrainWait + confirmPortsTimeout) // fake time
		if got := w.describeRecord("c1-eth0"); got != "none" {
			t.Errorf("record: %s", got)
		}
	})
}

// A sweep does not wait for ports that are being changed.
func TestSweepWhilePortsChange(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w, _, m := setupServingPod(t, 7000, 8080, 9090)
		leaveNote(t, m.cfg.NetnsDir, attachedNote("c1", "10.1.0.2", time.Minute)) // the note of its ADD
		w.stopAckingListeners()
		m.Observe(t.Context(), newWorkload(map[string]string{annotation.KeyPorts: "7000"}))
		synctest.Wait()
		began := time.Now()
		m.Sweep(t.Context())
		if took := time.Since(began); took > 0 {
			t.Errorf("it waited for %v", took)
		}
		time.Sleep(m.cfg.DrainWait + confirmPortsTimeout) // fake time
	})
}

// A pod that loses its address to another one while its ports change leaves nothing behind.
func TestEvictedWhilePortsChange(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w, _, m := setupServingPod(t, 8080, 9090)
		next := addRequest("c2", "client-1", "10.1.0.2", map[string]string{annotation.KeyPorts: "none"})
		w.mu.Lock()
		w.onRegister = func() {
			if err := m.evictAddresses(t.Context(), mustDecide(t, next)); err != nil {
				t.Error(err)
			}
		}
		w.mu.Unlock()
		m.Observe(t.Context(), newWorkload(map[string]string{annotation.KeyPorts: "8080,9090=h2,7000"}))
		time.Sleep(m.cfg.DrainWait + confirmPortsTimeout) // fake time
		events := w.listEvents()
		for _, what := range []string{"mesh", "dns"} {
			changes := slices.DeleteFunc(slices.Clone(events), func(e string) bool { return e != what+" add c1-eth0" && e != what+" remove c1-eth0" })
			if last := changes[len(changes)-1]; last != what+" remove c1-eth0" {
				t.Errorf("last is %q", last)
			}
		}
		if stored, err := m.store.load(); err != nil || len(stored) != 0 || len(w.watchers) != 0 {
			t.Errorf("stored %v, %v, watched %d", stored, err, len(w.watchers))
		}
	})
}

// A pod whose ports changed while no registrar ran is restored concurrently with the port change. Both take a reference
// on the certificate, and the DEL must leave none, or the certificate would be renewed forever.
func TestPortsChangeDuringRestore(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w, _, m := setupServingPod(t, 8080, 9090)
		_, again := restartManager(t, w, m)
		before := w.countEvents("ensure till")
		w.mu.Lock()
		w.onWatch = func() {
			again.Observe(t.Context(), newWorkload(map[string]string{annotation.KeyPorts: "8080,9090=h2,7000"}))
			time.Sleep(time.Second) // fake time, in which the ports change
		}
		w.mu.Unlock()
		if err := again.Restore(t.Context()); err != nil {
			t.Fatal(err)
		}
		mustDel(t, again, "c1")
		if used, released := w.countEvents("ensure till")-before, w.countEvents("release till"); used != 2 || released != used {
			t.Errorf("the certificate was used %d times and released %d times, want 2 of each", used, released)
		}
	})
}

// mustDecide returns the pod that results from a request now.
func mustDecide(t *testing.T, req *cniv1.AddRequest) model.Pod {
	t.Helper()
	d, err := admission.Rules{TrustDomain: "aether.internal"}.Decide(req, nil, time.Now())
	if err != nil || !d.Meshed {
		t.Fatalf("decided %+v, %v", d, err)
	}
	return d.Pod
}

// A name without a port always leads to a port that a pod declared as its default, even while a running pod's default
// port is removed or changes its protocol.
func TestDefaultPortIsRemoved(t *testing.T) {
	t.Parallel()
	for _, test := range []struct{ name, ports, during, after string }{
		{"another number", "7000,9090", "8080=unhealthy,9090=healthy default 8080", "7000=healthy,9090=healthy default 7000"},
		{"another class", "8080=tcp,9090", "8080=unhealthy,9090=healthy default 8080", "8080=healthy,9090=healthy default 8080"},
		{"another protocol of its class", "8080=h2,9090", "8080=healthy,9090=healthy default 8080", "8080=healthy,9090=healthy default 8080"},
	} {
		t.Run(test.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w, _, m := setupServingPod(t, 7000, 8080, 9090)
				wl := newWorkload(multiPort())
				record := func() string {
					return fmt.Sprint(w.describeRecord("c1-eth0"), " default ", w.listEndpoints()["c1-eth0"].Default)
				}
				wl.Annotations = map[string]string{annotation.KeyPorts: test.ports}
				m.Observe(t.Context(), wl)
				synctest.Wait()
				if got := record(); got != test.during {
					t.Errorf("during the change: %s, want %s", got, test.during)
				}
				time.Sleep(m.cfg.DrainWait + confirmPortsTimeout) // fake time
				synctest.Wait()
				w.reportPorts(keyOf("c1"), listeningOn(7000, 8080, 9090))
				if got := record(); got != test.after {
					t.Errorf("after it: %s, want %s", got, test.after)
				}
			})
		})
	}
}

// A running pod whose annotations no longer ask for the mesh stays in it. It keeps its ports and serves no others, and
// its owner gets one event. A pod that joined by label falls back to the default port.
func TestAnnotationsRemoved(t *testing.T) {
	t.Parallel()
	for _, test := range []struct {
		name    string
		optIn   annotation.Managed
		left    map[string]string
		want    string
		reports int
	}{
		{"by annotation", annotation.Unset, nil, "9090=healthy", 1},
		{"set to stay out", annotation.Unset, map[string]string{annotation.KeyManaged: "false", annotation.KeyPorts: "7000"}, "9090=healthy", 1},
		{"by label", annotation.Joined, map[string]string{annotation.KeyService: "payments"}, "8080=healthy", 0},
	} {
		t.Run(test.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w, o, m := setupCluster(t)
				had := map[string]string{annotation.KeyService: "payments", annotation.KeyPorts: "9090"}
				wl := newWorkload(had)
				wl.OptIn = test.optIn
				wl = o.set(wl)
				mustAdd(t, m, addRequest("c1", "payments-1", "10.1.0.2", had))
				w.reportPorts(keyOf("c1"), listeningOn(7000, 8080, 9090))
				wl.Annotations = test.left
				for range 3 {
					m.Observe(t.Context(), wl)
				}
				time.Sleep(m.cfg.DrainWait + confirmPortsTimeout) // fake time
				synctest.Wait()
				w.reportPorts(keyOf("c1"), listeningOn(7000, 8080, 9090))
				if got := w.describeRecord("c1-eth0"); got != test.want {
					t.Errorf("record: %s, want %s", got, test.want)
				}
				if len(o.reports) != test.reports {
					t.Errorf("reports: %q", o.reports)
				}
			})
		})
	}
}

// The owner of a pod with an annotation that nothing reads gets one event, whether the pod is in
// the mesh or not.
func TestUnknownAnnotation(t *testing.T) {
	t.Parallel()
	typo := map[string]string{"endpoint.aether.io/prots": "8080"}
	t.Run("meshed", func(t *testing.T) {
		_, o, m := setupCluster(t)
		annotations := multiPort()
		maps.Copy(annotations, typo)
		o.set(newWorkload(annotations))
		mustAdd(t, m, addRequest("c1", "payments-1", "10.1.0.2", annotations))
		if len(o.reports) != 1 || !strings.Contains(o.reports[0], model.ReasonUnknown) || !strings.Contains(o.reports[0], "prots") {
			t.Errorf("reports: %q", o.reports)
		}
	})
	t.Run("running outside", func(t *testing.T) {
		_, o, m := setupCluster(t)
		wl := newWorkload(typo)
		wl.Running = true
		o.set(wl)
		for range 3 {
			m.Sweep(t.Context())
		}
		if len(o.reports) != 1 || !strings.Contains(o.reports[0], model.ReasonUnknown) || !strings.Contains(o.reports[0], "not in the mesh") {
			t.Errorf("reports: %q", o.reports)
		}
	})
}

// The owner of a pod that has mesh annotations but no opt-in gets one event, unless the pod explicitly opts out.
func TestAnnotationsWithoutOptIn(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		name        string
		annotations map[string]string
		optIn       annotation.Managed
		reported    bool
	}{
		{"service alone", map[string]string{annotation.KeyService: "inventory"}, annotation.Unset, true},
		{"stays out by annotation", map[string]string{annotation.KeyService: "inventory", annotation.KeyManaged: "false"}, annotation.Unset, false},
		{"stays out by label", map[string]string{annotation.KeyService: "inventory"}, annotation.Out, false},
		{"nothing of the mesh", nil, annotation.Unset, false},
	} {
		t.Run(tt.name, func(t *testing.T) {
			_, o, m := setupCluster(t)
			wl := newWorkload(tt.annotations)
			wl.OptIn = tt.optIn
			o.set(wl)
			for range 3 {
				m.Sweep(t.Context())
			}
			want := model.ReasonUnmeshed + ": the pod is not in the mesh, although it has the annotation " + annotation.KeyService
			if reported := len(o.reports) == 1 && strings.Contains(o.reports[0], want); reported != tt.reported || !tt.reported && len(o.reports) > 0 {
				t.Errorf("reports: %q", o.reports)
			}
		})
	}
}

// An invalid change keeps the old set and is reported once.
func TestInvalidChange(t *testing.T) {
	t.Parallel()
	w, o, m := setupServingPod(t, 8080, 9090)
	wl := newWorkload(multiPort())
	wl.Annotations = map[string]string{annotation.KeyPorts: "8080,99999"}
	for range 3 {
		m.Observe(t.Context(), wl)
	}
	if got := w.describeRecord("c1-eth0"); got != "8080=healthy,9090=healthy" {
		t.Errorf("record: %s", got)
	}
	if len(o.reports) != 1 || !strings.Contains(o.reports[0], model.ReasonInvalid) || !strings.Contains(o.reports[0], "99999") {
		t.Errorf("reports: %q", o.reports)
	}
}

// Running pods that had no ADD are adopted with the runtime's netns, unless they have no sandbox yet, use the node's
// network, or are in a bypassed namespace. The owner of a running pod that cannot join gets an event. The kubelet
// reports a failed ADD.
func TestMissedPods(t *testing.T) {
	t.Parallel()
	w, o, m := setupCluster(t)
	missed := o.set(newWorkload(multiPort()))
	pod := func(uid, namespace string, edit func(*model.Workload)) {
		wl := newWorkload(multiPort())
		wl.UID, wl.ObjectUID, wl.Name, wl.Namespace = uid, uid, "pod-"+uid, namespace
		edit(&wl)
		o.set(wl)
	}
	pod("u2", "default", func(*model.Workload) {})
	pod("u3", "default", func(w *model.Workload) { w.HostNetwork = true })
	pod("u4", "kube-system", func(*model.Workload) {})
	pod("u5", "default", func(w *model.Workload) { w.Ending = model.Terminating })
	invalid := func(w *model.Workload) { w.Annotations = map[string]string{annotation.KeyPorts: "no"} }
	pod("u6", "default", invalid)
	pod("u7", "default", func(w *model.Workload) { invalid(w); w.Running = false })

	odd := func(w *model.Workload) {
		w.OptInProblem = model.Problem{Cause: "label aether.io/managed=\"yes\" of the pod"}
	}
	pod("u8", "default", func(w *model.Workload) { odd(w); w.Annotations = nil })
	pod("u9", "default", func(w *model.Workload) { odd(w); w.Annotations = map[string]string{annotation.KeyManaged: "false"} })

	w.missing = "Envoy is not connected"
	m.Sweep(t.Context())
	if m.missed.count() != 2 || len(o.reports) != 4 {
		t.Errorf("without Envoy: %d missed, want 2; reports %q, want those of u3, u4, u6 and u8", m.missed.count(), o.reports)
	}
	w.missing = ""
	m.Sweep(t.Context()) // the runtime is unavailable
	if m.missed.count() != 2 {
		t.Errorf("%d missed with an unavailable runtime, want 2", m.missed.count())
	}
	req := addRequest("c1", "payments-1", "10.1.0.2", multiPort())
	req.CniArgs[cniv1.ArgUID], req.Netns = "u1", req.GetRuntimeNetns()
	o.sandboxes = []*cniv1.AddRequest{req}
	m.Sweep(t.Context())
	pods := m.Pods()
	if len(pods) != 1 || pods[0].UID != missed.ObjectUID || pods[0].Netns != "/run/netns/c1" || m.missed.count() != 0 {
		t.Errorf("adopted %+v, missed %d", pods, m.missed.count())
	}
	if !slices.Contains(w.listEvents(), "ensure capture c1-eth0") {
		t.Error("the adopted pod was not captured")
	}
	slices.Sort(o.reports)
	if len(o.reports) != 4 || !strings.Contains(o.reports[3], "pod-u4 "+model.ReasonUnmeshed) || !strings.Contains(o.reports[2], "pod-u8 "+model.ReasonInvalid+": the pod is not in the mesh: label") || !strings.Contains(o.reports[0], "pod-u3 "+model.ReasonUnmeshed) || !strings.Contains(o.reports[1], "pod-u6 "+model.ReasonInvalid+": the pod is not in the mesh: ") {
		t.Errorf("reports: %q", o.reports)
	}
}

// If the registrar cannot see a running pod's network namespace, for example because the wrong directory is mounted,
// the pod is not treated as gone. It counts as missed, and its owner gets an event.
func TestMissedPodWithInvisibleNetns(t *testing.T) {
	t.Parallel()
	w, o, m := setupCluster(t)
	o.set(newWorkload(multiPort()))
	req := addRequest("c1", "payments-1", "10.1.0.2", nil)
	req.CniArgs[cniv1.ArgUID], req.Netns = "u1", req.GetRuntimeNetns()
	o.sandboxes = []*cniv1.AddRequest{req}
	w.gone[keyOf("c1")] = true
	for range 2 {
		m.Sweep(t.Context())
	}
	if m.missed.count() != 1 || len(o.reports) != 1 || !strings.Contains(o.reports[0], admission.AdoptionFailed().String()) {
		t.Errorf("%d missed, reports: %q", m.missed.count(), o.reports)
	}
	w.gone[keyOf("c1")] = false
	m.Sweep(t.Context())
	if m.missed.count() != 0 || len(m.Pods()) != 1 {
		t.Errorf("%d missed, attached %v", m.missed.count(), attachedIDs(m))
	}
}

// Running pods that opt in by annotation or label are adopted when the event arrives. All pods of a labeled namespace
// share one list of the runtime's sandboxes. A pod that cannot be adopted causes no further lists, however it changes.
func TestLateOptIn(t *testing.T) {
	t.Parallel()
	const pods = 30
	for name, ask := range map[string]func(*model.Workload){
		"label":      func(w *model.Workload) { w.OptIn = annotation.Joined },
		"annotation": func(w *model.Workload) { w.Annotations = multiPort() },
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w, o, m := setupCluster(t)
				ctx, cancel := context.WithCancel(t.Context())
				ended := make(chan error, 1)
				go func() { ended <- m.Run(ctx) }()
				observeAll := func(edit func(*model.Workload)) {
					for i := range pods {
						wl := newWorkload(nil)
						wl.Name, wl.UID = fmt.Sprint("pod-", i), fmt.Sprint("uid-", i)
						wl.ObjectUID = wl.UID
						edit(&wl)
						m.Observe(ctx, o.set(wl))
						time.Sleep(adoptionBatchDelay / (2 * pods)) // fake time, as below
					}
				}
				o.sandboxes = []*cniv1.AddRequest{}
				for i := range pods {
					req := addRequest(fmt.Sprint("c", i), fmt.Sprint("pod-", i), fmt.Sprint("10.1.0.", i+2), nil)
					req.CniArgs[cniv1.ArgUID], req.Netns, req.AnnotationsKnown = fmt.Sprint("uid-", i), req.GetRuntimeNetns(), false
					o.sandboxes = append(o.sandboxes, req)
				}
				observeAll(func(*model.Workload) {})
				time.Sleep(time.Minute)
				if got := len(m.Pods()); got != 0 || o.lists != 0 {
					t.Errorf("before the event: %d attached, %d looks", got, o.lists)
				}
				observeAll(ask)
				time.Sleep(2 * adoptionBatchDelay)
				synctest.Wait()
				if got := len(m.Pods()); got != pods || o.lists != 1 {
					t.Errorf("after the event: %d of %d attached, %d looks", got, pods, o.lists)
				}

				// Envoy does not acknowledge this pod.
				w.mu.Lock()
				w.noListeners = true
				w.mu.Unlock()
				hangs := newWorkload(nil)
				hangs.Name, hangs.UID, hangs.ObjectUID = "hangs", "uid-h", "uid-h"
				ask(&hangs)
				req := addRequest("ch", "hangs", "10.1.1.2", nil)
				req.CniArgs[cniv1.ArgUID], req.Netns = "uid-h", req.GetRuntimeNetns()
				o.mu.Lock()
				o.sandboxes = append(o.sandboxes, req)
				o.mu.Unlock()
				for range 5 {
					m.Observe(ctx, o.set(hangs))
					time.Sleep(2 * adoptTimeout)
				}
				if got := len(m.Pods()); got != pods || o.lists != 2 || m.missed.count() != 1 {
					t.Errorf("with an Envoy that hangs: %d attached, %d looks, %d missed", got, o.lists, m.missed.count())
				}
				cancel()
				if err := <-ended; err != nil {
					t.Error(err)
				}
			})
		})
	}
}

// After startup, missed pods are adopted without waiting for the sweep interval, as soon as the pod list is complete
// and everything that an ADD needs is available.
func TestMissedPodsAtTheStart(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w, o, m := setupCluster(t)
		m.cfg.SweepInterval = time.Hour
		w.missing, o.unsynced = "Envoy is not connected", true
		o.set(newWorkload(multiPort()))
		req := addRequest("c1", "payments-1", "10.1.0.2", multiPort())
		req.CniArgs[cniv1.ArgUID], req.Netns = "u1", req.GetRuntimeNetns()
		o.sandboxes = []*cniv1.AddRequest{req}
		ctx, cancel := context.WithCancel(t.Context())
		ended := make(chan error, 1)
		go func() { ended <- m.Run(ctx) }()
		for _, step := range []struct {
			missing  string
			unsynced bool
			want     int
		}{
			{"Envoy is not connected", true, 0},
			{"Envoy is not connected", false, 0},
			{"", true, 0},
			{"", false, 1},
		} {
			w.mu.Lock()
			w.missing = step.missing
			w.mu.Unlock()
			o.mu.Lock()
			o.unsynced = step.unsynced
			o.mu.Unlock()
			time.Sleep(2 * startupAdoptionInterval)
			synctest.Wait()
			if got := len(m.Pods()); got != step.want {
				t.Errorf("%+v: %d attached", step, got)
			}
		}
		cancel()
		if err := <-ended; err != nil {
			t.Error(err)
		}
	})
}
