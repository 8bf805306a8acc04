package attach

import (
	"bytes"
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"
	bolt "go.etcd.io/bbolt"

	"github.com/portolan-mesh/portolan/api/annotation"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// listeningWithHops returns the state of a pod that listens on ports, with the given hops.
func listeningWithHops(hops map[uint16]model.Hop, ports ...uint16) PortState {
	s := listeningOn(ports...)
	s.Hops = hops
	return s
}

// hopOf returns where the mesh dials a port of c1.
func (w *world) hopOf(port uint16) model.Hop {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.meshed[keyOf("c1")].Hops[port]
}

// expectRecord fails the test unless the record of c1 has these ports.
func expectRecord(t *testing.T, w *world, when, want string) {
	t.Helper()
	time.Sleep(time.Second) // longer than a write to the store takes
	synctest.Wait()
	if got := w.describeRecord("c1-eth0"); got != want {
		t.Errorf("%s: %s, want %s", when, got, want)
	}
}

// A port that switches to loopback is published as HEALTHY only once Envoy dials it there. A port that switches back to
// the pod's address stays HEALTHY.
func TestHopIsConfirmed(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w, _, m := setupServingPod(t, 8080)
		startManager(t, m)
		w.stopAckingListeners()
		w.reportPorts(keyOf("c1"), listeningWithHops(map[uint16]model.Hop{8080: model.HopOwn, 9090: model.HopLoopback}, 8080, 9090))
		if got := w.hopOf(9090); got != model.HopLoopback {
			t.Errorf("the mesh dials 9090 at %q", got)
		}
		time.Sleep(time.Minute) // the confirmation times out
		expectRecord(t, w, "before Envoy dials there", "8080=healthy,9090=unhealthy")
		w.mu.Lock()
		w.noListeners = false
		w.mu.Unlock()
		m.Sweep(t.Context())
		expectRecord(t, w, "once it does", "8080=healthy,9090=healthy")

		w.stopAckingListeners()
		added := w.countEvents("mesh add c1-eth0")
		w.reportPorts(keyOf("c1"), listeningWithHops(map[uint16]model.Hop{8080: model.HopOwn, 9090: model.HopOwn}, 8080, 9090))
		expectRecord(t, w, "with a guard", "8080=healthy,9090=healthy")
		if got := w.hopOf(9090); got != model.HopOwn || w.countEvents("mesh add c1-eth0") != added+1 {
			t.Errorf("the mesh dials 9090 at %q after %d updates", got, w.countEvents("mesh add c1-eth0")-added)
		}
		w.reportPorts(keyOf("c1"), listeningWithHops(map[uint16]model.Hop{8080: model.HopOwn, 9090: model.HopOwn}, 8080))
		expectRecord(t, w, "while the guard does not listen", "8080=healthy,9090=unhealthy")
		if got := w.countEvents("mesh add c1-eth0"); got != added+1 {
			t.Errorf("the mesh got %d updates without a change", got-added-1)
		}
	})
}

// While a port's switch to loopback is being passed to the publisher, another pod's change does not confirm it, because
// Envoy has acknowledged only the old address.
func TestHopIsConfirmedAfterMeshUpdate(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w, _, m := setupServingPod(t, 8080)
		startManager(t, m)
		w.onRegister = func() {
			m.listeners.hopsChanged <- struct{}{} // by the other pod
			expectRecord(t, w, "meanwhile", "8080=healthy,9090=unhealthy")
		}
		w.reportPorts(keyOf("c1"), listeningWithHops(map[uint16]model.Hop{8080: model.HopOwn, 9090: model.HopLoopback}, 8080, 9090))
		expectRecord(t, w, "afterwards", "8080=healthy,9090=healthy")
	})
}

// Hops are stored, including the fact that a port has had a listener on the pod's address. The next registrar must not
// bypass an authenticating proxy that is restarting.
func TestHopsAreStored(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w, o, m := setupServingPod(t)
		ctx, stop := context.WithCancel(t.Context())
		ended := make(chan error, 1)
		go func() { ended <- m.Run(ctx) }()
		want := map[uint16]model.Hop{8080: model.HopOwn, 9090: model.HopLoopback}
		w.reportPorts(keyOf("c1"), listeningWithHops(want, 8080, 9090))
		expectRecord(t, w, "before", "8080=healthy,9090=healthy")
		// The hops survive a change of ports and a second ADD.
		wl := newWorkload(map[string]string{annotation.KeyPorts: "8080,9090=h2,7000", annotation.KeyService: "payments"})
		m.Observe(t.Context(), o.set(wl))
		time.Sleep(time.Second)
		mustAdd(t, m, addRequest("c1", "payments-1", "10.1.0.2", nil))
		stop()
		if err := <-ended; err != nil {
			t.Fatal(err)
		}
		_, again := restartManager(t, w, m)
		if diff := cmp.Diff(want, again.Pods()[0].Hops); diff != "" {
			t.Errorf("after a restart (-want +got):\n%s", diff)
		}
	})
}

// A pod that was stored without hops is served as before. Ports that the first poll finds on loopback are configured
// before the registrar responds to Envoy, and get requests without confirmation.
func TestHopsOfOlderVersion(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w, m := setupStandalone(t)
		mustAdd(t, m, addRequest("c1", "payments-1", "10.1.0.2", multiPort()))
		const field = `,"Hops":{}`
		err := m.cfg.DB.Update(func(tx *bolt.Tx) error {
			b := tx.Bucket([]byte(bucketAttachments))
			record := b.Get([]byte("c1/eth0"))
			if !bytes.Contains(record, []byte(field)) {
				t.Errorf("%s is not in %s", field, record)
			}
			return b.Put([]byte("c1/eth0"), bytes.Replace(record, []byte(field), nil, 1))
		})
		if err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Second)
		w.stopAckingListeners()
		next := newManager(t, w, m.cfg.DB)
		if hops := next.Pods()[0].Hops; hops != nil {
			t.Fatalf("the record says %v", hops)
		}
		w.first = listeningWithHops(map[uint16]model.Hop{8080: model.HopLoopback, 9090: model.HopOwn}, 8080, 9090)
		if err := next.Restore(t.Context()); err != nil {
			t.Fatal(err)
		}
		if got := w.hopOf(8080); got != model.HopLoopback {
			t.Errorf("the mesh dials 8080 at %q", got)
		}
		expectRecord(t, w, "after the first look", "8080=healthy,9090=healthy")
	})
}

// The listen table watch is told how long ago the pod last became Ready. A terminating pod is not Ready. In standalone
// mode every pod is always Ready.
func TestReadyFor(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w, o, m := setupServingPod(t, 8080)
		wl := newWorkload(multiPort())
		for i, step := range []struct {
			ready  bool
			ending model.Ending
			want   time.Duration
		}{
			{false, model.Living, 0},
			{true, model.Living, time.Second},
			{true, model.Living, 2 * time.Second},
			{false, model.Living, 0},
			{true, model.Living, time.Second},
			{true, model.Terminating, 0},
		} {
			wl.Ready, wl.Ending = step.ready, step.ending
			m.Observe(t.Context(), o.set(wl))
			time.Sleep(time.Second)
			if got := w.readyFor(); got != step.want {
				t.Errorf("step %d: Ready for %v, want %v", i, got, step.want)
			}
		}
	})
	w, m := setupStandalone(t)
	mustAdd(t, m, addRequest("c1", "payments-1", "10.1.0.2", multiPort()))
	if w.readyFor != nil {
		t.Error("readyFor is set in standalone mode")
	}
}
