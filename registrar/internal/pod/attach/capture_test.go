package attach

import (
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"testing"

	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// setTCPPorts gives the mesh count ports, and forgets the calls so far.
func (w *world) setTCPPorts(count int, portMapReady bool) []model.TCPPort {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.tcpPorts, w.portMapReady, w.log = make([]model.TCPPort, count), portMapReady, nil
	for i := range w.tcpPorts {
		w.tcpPorts[i].AddrPort = netip.AddrPortFrom(netip.MustParseAddr("198.18.0.9"), uint16(i+1))
	}
	clear(w.ensured)
	return w.tcpPorts
}

// addPods attaches the pods c0, c1 and so on.
func addPods(t *testing.T, m *Manager, count int, portMapUsable bool) {
	t.Helper()
	for i := range count {
		req := addRequest(fmt.Sprint("c", i), fmt.Sprint("web-", i), fmt.Sprint("10.1.0.", i+2), multiPort())
		req.PortMapUsable = portMapUsable
		mustAdd(t, m, req)
	}
}

// A pod that uses the port map gets no list, and a new port does not touch it. If the map fails, the pod gets sets.
func TestPortMapTouchesNoPod(t *testing.T) {
	t.Parallel()
	w, m := setupStandalone(t)
	w.setTCPPorts(1, true)
	addPods(t, m, 1, true)
	if got := m.TCPCapture(keyOf("c0")); !got.Mapped || got.Ports != nil {
		t.Errorf("the plugin gets %+v, want the port map", got)
	}
	w.setTCPPorts(2, true)
	m.SyncTCPPorts()
	m.ApplyPendingPorts(t.Context(), keyOf("c0"), true)
	if events := w.listEvents(); len(events) > 0 {
		t.Errorf("a new port caused %q", events)
	}
	want := w.setTCPPorts(3, false)
	m.SyncTCPPorts()
	if got := w.ensured[keyOf("c0")]; len(got) != 1 || got[0].Mapped || !slices.Equal(w.tcp[keyOf("c0")], want) {
		t.Errorf("after the map failed, the pod got the rules %+v and the ports %v", got, w.tcp[keyOf("c0")])
	}
}

// A plugin that cannot use the port map gets the list, and its pod keeps getting the changes. CHECK moves the pod to the
// form that its plugin can verify.
func TestPluginWithoutPortMap(t *testing.T) {
	t.Parallel()
	w, m := setupStandalone(t)
	key, want := keyOf("c0"), w.setTCPPorts(1, true)
	addPods(t, m, 1, false)
	if got := m.TCPCapture(key); got.Mapped || !slices.Equal(got.Ports, want) {
		t.Errorf("the plugin gets %+v, want %v", got, want)
	}
	if got := m.captures.countPodsWithSets(); got != 1 {
		t.Errorf("%d pods have sets, want 1", got)
	}
	want = w.setTCPPorts(2, true)
	m.SyncTCPPorts()
	if !slices.Equal(w.tcp[key], want) || len(w.ensured[key]) > 0 {
		t.Errorf("the pod got the rules %+v and the ports %v, want only %v", w.ensured[key], w.tcp[key], want)
	}
	for i, usable := range []bool{true, false} {
		m.ApplyPendingPorts(t.Context(), key, usable)
		if got, rules := m.TCPCapture(key), w.ensured[key]; got.Mapped != usable || len(rules) != i+1 || rules[i].Mapped != usable {
			t.Errorf("CHECK with portMapUsable=%v gets %+v, and the pod got the rules %+v", usable, got, rules)
		}
		if got := m.captures.countPodsWithSets(); got != i {
			t.Errorf("after CHECK with portMapUsable=%v, %d pods have sets, want %d", usable, got, i)
		}
	}
}

// The next registrar moves each running pod to the port map once, without setting any elements.
func TestRestoredPodsUsePortMap(t *testing.T) {
	t.Parallel()
	w, m := setupStandalone(t)
	addPods(t, m, 2, false)
	m = newManager(t, w, m.cfg.DB)
	if err := m.Restore(t.Context()); err != nil {
		t.Fatal(err)
	}
	w.setTCPPorts(2, true)
	m.SyncTCPPorts()
	m.SyncTCPPorts()
	for _, p := range m.Pods() {
		if got := w.ensured[p.Key]; len(got) != 1 || !got[0].Mapped || got[0].SkipSets || w.tcp[p.Key] != nil {
			t.Errorf("%s got the rules %+v and the ports %v", p.Key, got, w.tcp[p.Key])
		}
	}
}

// Without the port map, a change is computed once for all pods.
func TestSetsShareOneDifference(t *testing.T) {
	t.Parallel()
	w, m := setupStandalone(t)
	w.setTCPPorts(1, false)
	addPods(t, m, 3, true)
	want := w.setTCPPorts(2, false)
	m.SyncTCPPorts()
	if events := w.listEvents(); !slices.Equal(events, []string{"plan ports"}) {
		t.Errorf("a new port caused %q, want one plan", events)
	}
	for _, p := range m.Pods() {
		if !slices.Equal(w.tcp[p.Key], want) {
			t.Errorf("%s has %v, want %v", p.Key, w.tcp[p.Key], want)
		}
	}
}

// Every sweep verifies every pod's rules. It reads small sets each time, and large sets once in setReadPasses passes.
func TestSweepReadsLargeSetsInTurns(t *testing.T) {
	t.Parallel()
	const pods = 4
	w, m := setupStandalone(t)
	addPods(t, m, pods, true)
	for ports, want := range map[int]int{maxSweptElements / pods: setReadPasses, maxSweptElements/pods + 1: 1} {
		w.setTCPPorts(ports, false)
		for range setReadPasses {
			m.captures.sweep(t.Context())
		}
		for _, p := range m.Pods() {
			passes := len(w.ensured[p.Key])
			reads := len(slices.DeleteFunc(w.ensured[p.Key], func(c model.TCPCapture) bool { return c.SkipSets }))
			if passes != setReadPasses || reads != want {
				t.Errorf("with %d ports, %s was verified %d times and read %d times, want %d and %d", ports, p.Key, passes, reads, setReadPasses, want)
			}
		}
	}
}

// A pod that missed a change of its sets gets it in the next sweep, even if that sweep does not read its sets.
func TestSweepAppliesMissedPorts(t *testing.T) {
	t.Parallel()
	w, m := setupStandalone(t)
	addPods(t, m, 3, true)
	want := w.setTCPPorts(maxSweptElements, false)
	m.captures.sweep(t.Context())
	for _, p := range m.Pods() {
		if !slices.Equal(w.tcp[p.Key], want) {
			t.Errorf("%s has %d ports, want %d", p.Key, len(w.tcp[p.Key]), len(want))
		}
	}
}

// A pod that is busy when it is its turn has its sets read in the first sweep in which it is not.
func TestBusyPodKeepsItsTurn(t *testing.T) {
	t.Parallel()
	w, m := setupStandalone(t)
	addPods(t, m, 3, true)
	w.setTCPPorts(maxSweptElements, false)
	for _, p := range m.Pods() {
		unlock := m.keys.lockUncancelable(p.Key)
		for range setReadPasses {
			m.captures.sweep(t.Context())
		}
		unlock()
		clear(w.ensured)
		m.captures.sweep(t.Context())
		if got := w.ensured[p.Key]; len(got) != 1 || got[0].SkipSets {
			t.Errorf("the sets of %s were not read", p.Key)
		}
	}
}

// If the port map fails while a sweep moves a pod to it, the update of the pod's sets fails, so that it is retried.
func TestPortMapFailsDuringMove(t *testing.T) {
	t.Parallel()
	w, m := setupStandalone(t)
	w.setTCPPorts(1, true)
	addPods(t, m, 1, true)
	w.setTCPPorts(1, false)
	if err := m.captures.updateSets(m.Pods()[0]); !errors.Is(err, errPortMapLost) {
		t.Errorf("got %v, want %v", err, errPortMapLost)
	}
}
