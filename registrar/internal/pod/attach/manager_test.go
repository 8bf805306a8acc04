package attach

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/netip"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"
	bolt "go.etcd.io/bbolt"

	cniv1 "github.com/portolan-mesh/portolan/api/cni/v1"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
	"github.com/portolan-mesh/portolan/registrar/internal/pod/admission"
)

// An ADD obtains the certificate, adds listeners and DNS, waits for the three confirmations, and then publishes the
// endpoint. Its ports are UNHEALTHY until they listen.
func TestAddConfirmsBeforePublishingHealthy(t *testing.T) {
	t.Parallel()
	w, m := setupStandalone(t)
	decided := -1
	err := m.Add(t.Context(), addRequest("c1", "payments-1", "10.1.0.2", multiPort()), func(d admission.Decision) error {
		if !d.Meshed {
			t.Errorf("not meshed: %s", d.Reason)
		}
		decided = len(w.listEvents())
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	want := []string{
		"ensure payments", "mesh add c1-eth0", "dns add c1-eth0",
		"await listeners c1-eth0", "await secrets c1-eth0", "await dns c1-eth0",
		"publish c1-eth0 8080=unhealthy,9090=unhealthy",
	}
	if d := cmp.Diff(want, w.listEvents()); d != "" {
		t.Errorf("events (-want +got):\n%s", d)
	}
	if decided != 3 {
		t.Errorf("decision was sent after %d events, want 3: before the proof is awaited", decided)
	}
	w.watchers[keyOf("c1")](PortState{Inbound: true, OutboundHTTP: true, OutboundTCP: true, Listening: []uint16{8080}})
	if got := describeEndpoint(w.listEndpoints()["c1-eth0"]); got != "c1-eth0 8080=healthy,9090=unhealthy" {
		t.Errorf("after 8080 listens: %s", got)
	}
}

// A port that listens is not published as HEALTHY while 15008 does not listen.
func TestNoHealthyPortWithoutInbound(t *testing.T) {
	t.Parallel()
	w, m := setupStandalone(t)
	mustAdd(t, m, addRequest("c1", "payments-1", "10.1.0.2", multiPort()))
	w.watchers[keyOf("c1")](PortState{OutboundHTTP: true, OutboundTCP: true, Listening: []uint16{8080, 9090}})
	if got := describeEndpoint(w.listEndpoints()["c1-eth0"]); got != "c1-eth0 8080=unhealthy,9090=unhealthy" {
		t.Errorf("without 15008: %s", got)
	}
}

// Each missing confirmation fails the ADD with a kind that means "try again", names what is missing, and leaves nothing
// behind.
func TestAddFailsAndUndoes(t *testing.T) {
	t.Parallel()
	tests := []struct {
		name string
		set  func(*world)
		want string
	}{
		{"no Envoy", func(w *world) { w.missing = "Envoy is not connected" }, "Envoy is not connected"},
		{"no certificate", func(w *world) { w.signErr = errors.New("signer is unavailable") }, "signer is unavailable"},
		{"listeners not accepted", func(w *world) { w.noListeners = true }, "the node's Envoy has not accepted the pod's listeners"},
		{"not listening", func(w *world) { w.neverListens = true }, "acknowledged but not listening yet (15008, 15002)"},
		{"secrets not accepted", func(w *world) { w.noSecrets = true }, "the node's Envoy has not accepted the pod's certificates"},
		{"no dns", func(w *world) { w.dnsErr = errors.New("not connected") }, "the pod's mesh DNS is not ready: not connected"},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) { // no time passes while the disk is busy
				w, m := setupStandalone(t)
				tt.set(w)
				ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
				defer cancel()
				err := m.Add(ctx, addRequest("c1", "payments-1", "10.1.0.2", multiPort()), func(admission.Decision) error { return nil })
				if err == nil || !strings.Contains(err.Error(), tt.want) || KindOf(err) != NotReady {
					t.Fatalf("error %v (kind %d), want NotReady with %q", err, KindOf(err), tt.want)
				}
				if len(w.listEndpoints()) != 0 || len(m.Pods()) != 0 || len(w.watchers) != 0 {
					t.Errorf("left behind: %v, %v, %d watchers", w.listEndpoints(), m.Pods(), len(w.watchers))
				}
				stored, err := m.store.load()
				if err != nil || len(stored) != 0 {
					t.Errorf("stored %v, %v", stored, err)
				}
			})
		})
	}
}

// ADD reads its pod's listen table itself, because the poller is late on a full, busy node.
func TestAddDoesNotWaitForPoller(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w, m := setupStandalone(t)
		w.pollerLate = true
		ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
		defer cancel()
		if err := m.Add(ctx, addRequest("c1", "payments-1", "10.1.0.2", multiPort()), func(admission.Decision) error { return nil }); err != nil {
			t.Error(err)
		}
	})
}

// If Envoy exits during an ADD, the ADD fails only if no other Envoy connects in time.
func TestAddWaitsForNextEnvoy(t *testing.T) {
	t.Parallel()
	w, m := setupStandalone(t)
	w.envoyExits = true
	w.onReady = func() {
		w.mu.Lock()
		defer w.mu.Unlock()
		w.missing = "" // it connects
	}
	mustAdd(t, m, addRequest("c1", "payments-1", "10.1.0.2", multiPort()))
	w.envoyExits, w.onReady = true, nil
	if err := m.Add(t.Context(), addRequest("c2", "payments-2", "10.1.0.3", multiPort()), func(admission.Decision) error { return nil }); err == nil || !strings.Contains(err.Error(), "no Envoy is connected any more") {
		t.Errorf("without another Envoy: %v", err)
	}
	w.missing, w.envoyExits, w.envoyReturns = "", true, true
	mustAdd(t, m, addRequest("c3", "payments-3", "10.1.0.4", multiPort()))
}

// The log says if the start of a pod waited for the disk.
func TestSlowDisk(t *testing.T) {
	t.Parallel()
	_, m := setupStandalone(t)
	var log bytes.Buffer
	m.cfg.Log = slog.New(slog.NewTextHandler(&log, nil))
	var clock, step atomic.Int64 // seconds
	m.cfg.Now = func() time.Time { return time.Unix(clock.Add(step.Load()), 0) }
	applyConfig(m)
	mustAdd(t, m, addRequest("c1", "payments-1", "10.1.0.2", multiPort()))
	if strings.Contains(log.String(), "disk") {
		t.Errorf("with a fast disk the log says:\n%s", log.String())
	}
	step.Store(1) // time passes between any two clock reads
	mustAdd(t, m, addRequest("c2", "payments-2", "10.1.0.3", multiPort()))
	if !strings.Contains(log.String(), "slow state write") || !strings.Contains(log.String(), "attachment=c2-eth0") {
		t.Errorf("with a slow disk the log says:\n%s", log.String())
	}
}

// If the kernel lacks a feature, no pod joins until its module is loaded.
func TestKernelModuleIsLoadedLater(t *testing.T) {
	t.Parallel()
	_, m := setupStandalone(t)
	lacks := errors.New("kernel lacks nft redirect: load or build its module")
	m.cfg.Probe = func() error { return lacks }
	m, err := New(m.cfg)
	if err != nil {
		t.Fatal(err)
	}
	req := addRequest("c1", "payments-1", "10.1.0.2", multiPort())
	if err := m.Add(t.Context(), req, func(admission.Decision) error { return nil }); !errors.Is(err, lacks) || m.Missing() != lacks.Error() {
		t.Errorf("ADD: %v; missing: %q", err, m.Missing())
	}
	lacks = nil
	m.Sweep(t.Context())
	mustAdd(t, m, req)
}

// A pod with bad annotations is rejected with a message that names the key. A pod that stays out is not registered
// anywhere.
func TestAddDecisions(t *testing.T) {
	t.Parallel()
	tests := []struct {
		name   string
		mutate func(*cniv1.AddRequest)
		meshed bool
		bad    string
	}{
		{"meshed", func(*cniv1.AddRequest) {}, true, ""},
		{"no annotation", func(r *cniv1.AddRequest) { r.Annotations = map[string]string{"app": "x"} }, false, ""},
		{"annotations unknown", func(r *cniv1.AddRequest) { r.AnnotationsKnown = false }, false, ""},
		{"managed false", func(r *cniv1.AddRequest) { r.Annotations["aether.io/managed"] = "false" }, false, ""},
		{"bad weight of a pod that does not join", func(r *cniv1.AddRequest) { r.Annotations = map[string]string{"endpoint.aether.io/weight": "x"} }, false, ""},
		{"bad port", func(r *cniv1.AddRequest) { r.Annotations["endpoint.aether.io/ports"] = "8080,99999" }, false, "endpoint.aether.io/ports"},
		{"no service name", func(r *cniv1.AddRequest) {
			r.CniArgs[cniv1.ArgName] = "Bad_Name"
			delete(r.GetAnnotations(), "endpoint.aether.io/service")
		}, false, `the pod's name "Bad_Name" cannot name its service, as it is not a DNS label: give the pod the annotation endpoint.aether.io/service, `},
		{"bad namespace", func(r *cniv1.AddRequest) { r.CniArgs[cniv1.ArgNamespace] = "Bad_NS" }, false, "K8S_POD_NAMESPACE"},
		{"bad address", func(r *cniv1.AddRequest) { r.Addresses = []string{"10.1.2"} }, false, "10.1.2"},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			w, m := setupStandalone(t)
			req := addRequest("c1", "payments-1", "10.1.0.2", multiPort())
			tt.mutate(req)
			var got admission.Decision
			err := m.Add(t.Context(), req, func(d admission.Decision) error { got = d; return nil })
			if tt.bad != "" {
				if err == nil || !strings.Contains(err.Error(), tt.bad) || KindOf(err) != BadInput {
					t.Fatalf("error %v, want BadInput naming %s", err, tt.bad)
				}
			} else if err != nil {
				t.Fatal(err)
			}
			if got.Meshed != tt.meshed {
				t.Errorf("meshed %v (%s), want %v", got.Meshed, got.Reason, tt.meshed)
			}
			if !tt.meshed && len(w.listEvents()) != 0 {
				t.Errorf("a pod that stays out led to %v", w.listEvents())
			}
		})
	}
}

// A late DEL of an old sandbox of the same pod touches only the old one.
func TestStaleDelLeavesTheNewSandbox(t *testing.T) {
	t.Parallel()
	w, m := setupStandalone(t)
	mustAdd(t, m, addRequest("c1", "web-0", "10.1.0.2", multiPort()))
	mustAdd(t, m, addRequest("c2", "web-0", "10.1.0.3", multiPort()))
	if _, err := m.Del(t.Context(), keyOf("c1")); err != nil {
		t.Fatal(err)
	}
	if _, ok := w.listEndpoints()["c2-eth0"]; !ok || len(w.listEndpoints()) != 1 {
		t.Errorf("published %v, want exactly c2", w.listEndpoints())
	}
	if slices.Contains(w.listEvents(), "withdraw c2-eth0") || slices.Contains(w.listEvents(), "mesh remove c2-eth0") {
		t.Error("the new sandbox was touched")
	}
}

// DEL of an unknown attachment succeeds, five times, and unregisters nothing. DEL withdraws the
// endpoint before it removes the listeners.
func TestDel(t *testing.T) {
	t.Parallel()
	w, m := setupStandalone(t)
	for range 5 {
		if uncaptured, err := m.Del(t.Context(), keyOf("never")); err != nil || uncaptured {
			t.Fatalf("uncaptured %v, %v", uncaptured, err)
		}
	}
	if len(w.listEvents()) != 0 {
		t.Errorf("events of unknown DELs: %v", w.listEvents())
	}
	mustAdd(t, m, addRequest("c1", "web-0", "10.1.0.2", multiPort()))
	before := len(w.listEvents())
	if uncaptured, err := m.Del(t.Context(), keyOf("c1")); err != nil || !uncaptured {
		t.Fatalf("uncaptured %v, %v", uncaptured, err)
	}
	want := []string{"withdraw c1-eth0", "await withdrawn c1-eth0", "await idle c1-eth0", "uncapture c1-eth0", "dns remove c1-eth0", "mesh remove c1-eth0", "release payments"}
	if d := cmp.Diff(want, w.listEvents()[before:]); d != "" {
		t.Errorf("DEL (-want +got):\n%s", d)
	}
	if !slices.Equal(w.refused, []model.AttachmentKey{keyOf("c1")}) {
		t.Errorf("new callers are refused by %v, want c1", w.refused)
	}
}

// A pod's interfaces share one network namespace, so the capture stays until the last interface is deleted. Each DEL
// refuses and resets only the callers of the deleted interface.
func TestDelOfOneInterface(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w, m := setupStandalone(t)
		mustAdd(t, m, addRequest("c1", "web-0", "10.1.0.2", multiPort()))
		second := addRequest("c1", "web-0", "10.2.0.2", multiPort())
		second.Attachment.Ifname, second.Netns = "net1", "/run/portolan/netns/c1-net1"
		mustAdd(t, m, second)
		w.connected = 1 << 20
		for _, tt := range []struct {
			key  model.AttachmentKey
			last bool
		}{{model.KeyOf(second.GetAttachment()), false}, {keyOf("c1"), true}} {
			before := len(w.listEvents())
			if uncaptured, err := m.Del(t.Context(), tt.key); err != nil || !uncaptured {
				t.Errorf("%s: the plugin is to remove the capture: %v, %v", tt.key, !uncaptured, err)
			}
			events := w.listEvents()[before:]
			for event, want := range map[string]bool{"uncapture " + tt.key.String(): tt.last, "disconnect " + tt.key.String(): true} {
				if slices.Contains(events, event) != want {
					t.Errorf("%s: %q is in %q: %v", tt.key, event, events, !want)
				}
			}
			if !slices.Contains(w.refused, tt.key) {
				t.Errorf("%s: new callers are not refused", tt.key)
			}
		}
	})
}

// Right after startup no Envoy is connected yet. The DEL of a pod with callers waits for Envoy, because only Envoy can
// close their connections cleanly.
func TestDelWaitsForEnvoy(t *testing.T) {
	t.Parallel()
	w, m := setupStandalone(t)
	mustAdd(t, m, addRequest("c1", "web-0", "10.1.0.2", multiPort()))
	w.missing, w.connected = "no Envoy is connected", 1
	w.onReady = func() {
		w.recordEvent("envoy connects")
		w.mu.Lock()
		defer w.mu.Unlock()
		w.missing = ""
	}
	before := len(w.listEvents())
	if _, err := m.Del(t.Context(), keyOf("c1")); err != nil {
		t.Fatal(err)
	}
	want := []string{"withdraw c1-eth0", "connected c1-eth0", "envoy connects", "await withdrawn c1-eth0"}
	if d := cmp.Diff(want, w.listEvents()[before:][:len(want)]); d != "" {
		t.Errorf("DEL (-want +got):\n%s", d)
	}
}

// A registrar that stops while a pod still has callers leaves the attachment unchanged for the next registrar.
func TestDelIsLeftToNextRegistrar(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w, m := setupStandalone(t)
		mustAdd(t, m, addRequest("c1", "web-0", "10.1.0.2", multiPort()))
		ctx, end := context.WithCancel(t.Context())
		var group sync.WaitGroup
		group.Go(func() { _ = m.Run(ctx) })
		defer group.Wait()
		w.connected = 1 << 20
		failed := make(chan error, 1)
		go func() {
			_, err := m.Del(t.Context(), keyOf("c1"))
			failed <- err
		}()
		time.Sleep(m.cfg.DrainWait / 2)
		end()
		if err := <-failed; KindOf(err) != NotReady {
			t.Errorf("DEL: %v, want one of kind NotReady", err)
		}
		if events := w.listEvents(); slices.Contains(events, "disconnect c1-eth0") || slices.Contains(events, "uncapture c1-eth0") {
			t.Errorf("events %v, want nothing torn down", events)
		}
		if stored, err := m.store.load(); err != nil || len(stored) != 1 || !slices.Equal(attachedIDs(m), []string{"c1"}) {
			t.Errorf("stored %v, %v, attached %v, want c1", stored, err, attachedIDs(m))
		}
	})
}

// Requests in flight finish before the pod's listeners and connections are removed, unless they
// take longer than DEL may wait.
func TestDelWaitsForRequestsInFlight(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w, m := setupStandalone(t)
		m.cfg.DB.MaxBatchDelay = 0 // so that nothing else waits on the clock
		mustAdd(t, m, addRequest("c1", "web-0", "10.1.0.2", multiPort()))
		mustAdd(t, m, addRequest("c2", "web-1", "10.1.0.3", multiPort()))
		for _, tt := range []struct {
			id    string
			polls int // that find a connection
			took  time.Duration
			reset bool
		}{
			{"c1", 10, 10 * time.Millisecond, false},
			{"c2", 1 << 20, m.cfg.DrainWait, true},
		} {
			w.connected = tt.polls
			begin := time.Now()
			if _, err := m.Del(t.Context(), keyOf(tt.id)); err != nil {
				t.Fatal(err)
			}
			// Allow one extra poll, which may coincide with the deadline.
			if took := time.Since(begin); took < tt.took || took > tt.took+time.Millisecond {
				t.Errorf("%s: DEL took %v, want %v", tt.id, took, tt.took)
			}
			if got := slices.Contains(w.listEvents(), "disconnect "+tt.id+"-eth0"); got != tt.reset {
				t.Errorf("%s: callers are reset: %v", tt.id, got)
			}
		}
	})
}

// A capture that cannot be removed is left to the plugin, and the pod is still detached.
func TestDelLeavesCapture(t *testing.T) {
	t.Parallel()
	w, m := setupStandalone(t)
	mustAdd(t, m, addRequest("c1", "web-0", "10.1.0.2", multiPort()))
	w.removeErr = errors.New("no nftables")
	if uncaptured, err := m.Del(t.Context(), keyOf("c1")); err != nil || uncaptured {
		t.Errorf("uncaptured %v, %v", uncaptured, err)
	}
	if len(m.Pods()) != 0 || len(w.listEndpoints()) != 0 {
		t.Errorf("left %v, published %v", m.Pods(), w.listEndpoints())
	}
}

// A pod of a bypassed namespace stays out whatever it asks for, and is not looked up anywhere.
func TestBypass(t *testing.T) {
	t.Parallel()
	w, m := setupStandalone(t)
	m.cfg.Bypass = []string{"shop", "default"}
	applyConfig(m)
	var got admission.Decision
	if err := m.Add(t.Context(), addRequest("c1", "web-0", "10.1.0.2", map[string]string{"endpoint.aether.io/ports": "bad"}), func(d admission.Decision) error {
		got = d
		return nil
	}); err != nil || got.Meshed || got.Reason.String() != "namespace default is bypassed" {
		t.Errorf("decision %+v, %v", got, err)
	}
	if events := w.listEvents(); len(events) > 0 {
		t.Errorf("events %v", events)
	}
}

// A pod's capture is programmed with the TCP ports at the time of the decision. They are set again only if they change
// before the ADD completes.
func TestTCPPortsChangeDuringAdd(t *testing.T) {
	t.Parallel()
	for _, changes := range []bool{false, true} {
		w, m := setupStandalone(t)
		want := []model.TCPPort{{AddrPort: netip.MustParseAddrPort("198.18.0.9:5432")}, {AddrPort: netip.MustParseAddrPort("198.18.0.9:6379"), Closed: true}}
		err := m.Add(t.Context(), addRequest("c1", "web-0", "10.1.0.2", multiPort()), func(admission.Decision) error {
			if changes {
				w.mu.Lock()
				defer w.mu.Unlock()
				w.tcpPorts = want
			}
			return nil
		})
		if err != nil {
			t.Fatal(err)
		}
		if got, set := w.tcp[keyOf("c1")]; set != changes || changes && !slices.Equal(got, want) {
			t.Errorf("changes %v: set %v to %v", changes, set, got)
		}
	}
}

// If a repair closes a port before SyncTCPPorts has applied the closing, and the port then reopens, it is opened in the
// pod.
func TestTCPPortsAfterRepair(t *testing.T) {
	t.Parallel()
	w, m := setupStandalone(t)
	mustAdd(t, m, addRequest("c1", "web-0", "10.1.0.2", multiPort()))
	set := func(closed bool) []model.TCPPort {
		w.mu.Lock()
		defer w.mu.Unlock()
		w.tcpPorts = []model.TCPPort{{AddrPort: netip.MustParseAddrPort("198.18.0.9:5432"), Closed: closed}}
		return w.tcpPorts
	}
	set(false)
	m.SyncTCPPorts()
	set(true)
	w.flushed = true
	m.captures.sweep(t.Context())
	want := set(false)
	m.SyncTCPPorts()
	if got := w.tcp[keyOf("c1")]; !slices.Equal(got, want) {
		t.Errorf("the pod has %v, want %v", got, want)
	}
}

// A pod gets a new TCP port before the publisher's next round if CHECK asks. Without a change nothing is set.
func TestApplyPendingPorts(t *testing.T) {
	t.Parallel()
	w, m := setupStandalone(t)
	mustAdd(t, m, addRequest("c1", "web-0", "10.1.0.2", multiPort()))
	for _, want := range [][]model.TCPPort{nil, {{AddrPort: netip.MustParseAddrPort("198.18.0.9:5432")}}} {
		w.mu.Lock()
		w.tcpPorts = want
		w.mu.Unlock()
		m.ApplyPendingPorts(t.Context(), keyOf("unknown"), true)
		m.ApplyPendingPorts(t.Context(), keyOf("c1"), true)
		if got, set := w.tcp[keyOf("c1")]; set != (want != nil) || !slices.Equal(got, want) {
			t.Errorf("the pod has %v, want %v", got, want)
		}
	}
}

// A reused address belongs only to the newer attachment.
func TestAddressReuse(t *testing.T) {
	t.Parallel()
	w, m := setupStandalone(t)
	mustAdd(t, m, addRequest("old", "job-1", "10.1.0.2", multiPort()))
	mustAdd(t, m, addRequest("new", "web-0", "10.1.0.2", multiPort()))
	if got := w.listEndpoints(); len(got) != 1 || got["new-eth0"].PodName != "web-0" || got["new-eth0"].Since.IsZero() {
		t.Errorf("published %v, want only the new owner, with the time of its ADD", got)
	}
}

// Pods may have the same link-local addresses.
func TestLinkLocalAddress(t *testing.T) {
	t.Parallel()
	w, m := setupStandalone(t)
	for id, ip := range map[string]string{"c1": "10.1.0.2", "c2": "10.1.0.3"} {
		req := addRequest(id, "web-"+id, ip, multiPort())
		req.Addresses = append(req.Addresses, "169.254.1.2", "fe80::2")
		mustAdd(t, m, req)
	}
	if got := w.listEndpoints(); len(got) != 2 {
		t.Errorf("published %v, want both", got)
	}
}

// The newer attachment also owns the address if the clock was stepped back across a restart.
func TestAddressReuseAfterClockWentBack(t *testing.T) {
	t.Parallel()
	w, m := setupStandalone(t)
	m.cfg.Now = func() time.Time { return time.Now().Add(time.Hour) }
	applyConfig(m)
	mustAdd(t, m, addRequest("old", "job-1", "10.1.0.2", multiPort()))
	next := newManager(t, w, m.cfg.DB)
	if err := next.Restore(t.Context()); err != nil {
		t.Fatal(err)
	}
	mustAdd(t, next, addRequest("new", "web-0", "10.1.0.2", multiPort()))
	if got := attachedIDs(next); !slices.Equal(got, []string{"new"}) {
		t.Errorf("attached: %v", got)
	}
}

// An ADD that loses its address to a later one while it runs leaves no watch, which would keep the
// network namespace.
func TestEvictedBeforeTheWatch(t *testing.T) {
	t.Parallel()
	w, m := setupStandalone(t)
	w.dnsErr = errors.New("removed meanwhile")
	w.onWatch = func() {
		if err := m.evictAddresses(t.Context(), mustDecide(t, addRequest("new", "web-0", "10.1.0.2", multiPort()))); err != nil {
			t.Error(err)
		}
	}
	err := m.Add(t.Context(), addRequest("old", "job-1", "10.1.0.2", multiPort()), func(admission.Decision) error { return nil })
	if err == nil || len(w.watchers) != 0 {
		t.Errorf("%v, watched %d", err, len(w.watchers))
	}
}

// A late listen-table state of a detached pod publishes nothing.
func TestLateStateAfterDel(t *testing.T) {
	t.Parallel()
	w, m := setupStandalone(t)
	mustAdd(t, m, addRequest("c1", "web-0", "10.1.0.2", multiPort()))
	late := w.watchers[keyOf("c1")]
	if _, err := m.Del(t.Context(), keyOf("c1")); err != nil {
		t.Fatal(err)
	}
	late(PortState{Inbound: true, Listening: []uint16{8080}})
	if len(w.listEndpoints()) != 0 {
		t.Errorf("published: %v", w.listEndpoints())
	}
}

// GC removes attachments by the runtime's list and by their network namespace.
func TestGC(t *testing.T) {
	t.Parallel()
	tests := []struct {
		name  string
		valid []model.AttachmentKey
		want  []model.AttachmentKey
	}{
		{"empty list: only what has no netns", nil, []model.AttachmentKey{keyOf("c2")}},
		{"live one listed", []model.AttachmentKey{keyOf("c1")}, []model.AttachmentKey{keyOf("c2")}},
		{"both listed", []model.AttachmentKey{keyOf("c1"), keyOf("c2")}, []model.AttachmentKey{}},
		{"list without the live one", []model.AttachmentKey{keyOf("other")}, []model.AttachmentKey{keyOf("c1"), keyOf("c2")}},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			w, m := setupStandalone(t)
			mustAdd(t, m, addRequest("c1", "a", "10.1.0.2", multiPort()))
			mustAdd(t, m, addRequest("c2", "b", "10.1.0.3", multiPort()))
			other := addRequest("c3", "c", "10.1.0.4", multiPort())
			other.Network = "othernet"
			mustAdd(t, m, other)
			w.gone[keyOf("c2")], w.gone[keyOf("c3")] = true, true
			got, err := m.GC(t.Context(), "podnet", tt.valid)
			if err != nil {
				t.Fatal(err)
			}
			if d := cmp.Diff(tt.want, got); d != "" {
				t.Errorf("removed (-want +got):\n%s", d)
			}
			if _, ok := w.listEndpoints()["c3-eth0"]; !ok {
				t.Error("an attachment of another network was removed")
			}
		})
	}
}

// An orphan is removed after three passes, unless there are too many orphans.
func TestOrphans(t *testing.T) {
	t.Parallel()
	w, m := setupStandalone(t)
	for i := range 10 {
		mustAdd(t, m, addRequest(fmt.Sprintf("c%d", i), "web", fmt.Sprintf("10.1.0.%d", i+2), multiPort()))
	}
	w.gone[keyOf("c0")] = true
	for pass := range orphanPasses {
		if len(m.Pods()) != 10 {
			t.Fatalf("an orphan was removed before pass %d", pass)
		}
		m.Sweep(t.Context())
	}
	if len(m.Pods()) != 9 || !slices.Contains(w.listEvents(), "remove note c0-eth0") {
		t.Errorf("%d pods left, want 9 and the note removed", len(m.Pods()))
	}
	for i := 1; i < 6; i++ {
		w.gone[keyOf(fmt.Sprintf("c%d", i))] = true
	}
	for range orphanPasses + 2 {
		m.Sweep(t.Context())
	}
	if len(m.Pods()) != 9 {
		t.Errorf("%d pods left after many simultaneous orphans, want 9: the breaker", len(m.Pods()))
	}
	if _, err := m.GC(t.Context(), "podnet", nil); err == nil || !strings.Contains(err.Error(), "refused") {
		t.Errorf("GC of many attachments by their network namespace alone: %v, want a refusal", err)
	}
}

// Pods that are gone are removed concurrently, because each takes a moment if it has open connections and a node can
// have many such pods.
func TestGoneAreRemovedTogether(t *testing.T) {
	t.Parallel()
	const pods, gone = 40, 12
	for name, remove := range map[string]func(*testing.T, *world, *Manager){
		"orphans": func(t *testing.T, _ *world, m *Manager) {
			t.Helper()
			for range orphanPasses {
				m.Sweep(t.Context())
			}
		},
		"GC": func(t *testing.T, _ *world, m *Manager) {
			t.Helper()
			if _, err := m.GC(t.Context(), "podnet", nil); err != nil {
				t.Error(err)
			}
		},
		"spooled DELs": func(t *testing.T, w *world, m *Manager) {
			t.Helper()
			for k := range w.gone {
				leaveNote(t, m.cfg.SpoolDir, deletedNote(k.ContainerID, time.Now()))
			}
			m.Sweep(t.Context())
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w, m := setupStandalone(t)
				w.resetting = time.Second
				for i := range pods {
					id := fmt.Sprint("c", i)
					mustAdd(t, m, addRequest(id, "web", fmt.Sprint("10.1.0.", i), multiPort()))
					if i < gone {
						w.gone[keyOf(id)] = true
					}
				}
				began := time.Now()
				remove(t, w, m)
				if took := time.Since(began); took >= 2*w.resetting || len(m.Pods()) != pods-gone {
					t.Errorf("%d pods are left after %v, want %d after %v", len(m.Pods()), took, pods-gone, w.resetting)
				}
			})
		})
	}
}

// A network namespace that goes missing and comes back is not an orphan. Only consecutive passes count.
func TestOrphanReturns(t *testing.T) {
	t.Parallel()
	w, m := setupStandalone(t)
	mustAdd(t, m, addRequest("c1", "web", "10.1.0.2", multiPort()))
	for pass := range 3 * orphanPasses {
		w.gone[keyOf("c1")] = pass%orphanPasses != 0
		m.Sweep(t.Context())
	}
	if len(m.Pods()) != 1 {
		t.Error("a pod was removed that was there at every third pass")
	}
}

// Every sweep verifies the captures of running pods, and of no others.
func TestSweepVerifiesCaptures(t *testing.T) {
	t.Parallel()
	db := emptyDB(t)
	w, m := restoredWithoutC2(t, db)
	for range 2 {
		m.Sweep(t.Context())
	}
	if n, other := w.countEvents("ensure capture c1-eth0"), w.countEvents("ensure capture c2-eth0"); n != 2 || other != 0 {
		t.Errorf("verified a running pod %d times and one that is not there %d times, want 2 and 0", n, other)
	}
}

// On a drained node, any number of orphans is removed if their pods are also finished in the Kubernetes API. Other
// orphans stay.
func TestOrphansOfEndedPods(t *testing.T) {
	t.Parallel()
	w, o, m := setupCluster(t)
	for i := range 10 {
		req := addRequest(fmt.Sprintf("c%d", i), fmt.Sprintf("web-%d", i), fmt.Sprintf("10.1.0.%d", i+2), multiPort())
		wl := newWorkload(multiPort())
		wl.Name, wl.UID = req.GetCniArgs()[cniv1.ArgName], fmt.Sprintf("u%d", i)
		wl.ObjectUID = wl.UID
		o.set(wl)
		mustAdd(t, m, req)
		w.gone[keyOf(req.GetAttachment().GetContainerId())] = true
	}
	o.mu.Lock()
	for i := range 5 {
		delete(o.pods, fmt.Sprintf("u%d", i))
	}
	o.mu.Unlock()
	for range orphanPasses {
		m.Sweep(t.Context())
	}
	if d := cmp.Diff([]string{"c5", "c6", "c7", "c8", "c9"}, attachedIDs(m)); d != "" {
		t.Errorf("attached (-want +got):\n%s", d)
	}
}

// A restart loads what was attached, registers it again, and keeps what the registry has
// until the listen table is read.
func TestRestart(t *testing.T) {
	t.Parallel()
	path := filepath.Join(t.TempDir(), "state.db")
	db, err := bolt.Open(path, 0o600, nil)
	if err != nil {
		t.Fatal(err)
	}
	w := newWorld()
	m := newManager(t, w, db)
	mustAdd(t, m, addRequest("c1", "web-0", "10.1.0.2", multiPort()))
	want := m.Pods()
	if err := db.Close(); err != nil {
		t.Fatal(err)
	}
	w2 := newWorld()
	m2 := newManager(t, w2, openDB(t, path))
	if d := cmp.Diff(want, m2.Pods(), cmp.Comparer(func(a, b netip.Addr) bool { return a == b }), cmp.Comparer(time.Time.Equal)); d != "" {
		t.Errorf("after restart (-before +after):\n%s", d)
	}
}

// A stored record that cannot be read is set aside under its key; the others load.
func TestUnreadableRecord(t *testing.T) {
	t.Parallel()
	w, m := setupStandalone(t)
	mustAdd(t, m, addRequest("c1", "web-0", "10.1.0.2", multiPort()))
	db := m.cfg.DB
	if err := db.Update(func(tx *bolt.Tx) error {
		return tx.Bucket([]byte(bucketAttachments)).Put([]byte("c9/eth0"), []byte("{broken"))
	}); err != nil {
		t.Fatal(err)
	}
	m2 := newManager(t, w, db)
	if len(m2.Pods()) != 1 {
		t.Errorf("loaded %v", m2.Pods())
	}
	if err := db.View(func(tx *bolt.Tx) error {
		if v := tx.Bucket([]byte(bucketAttachments + ".unreadable")).Get([]byte("c9/eth0")); string(v) != "{broken" {
			return fmt.Errorf("set aside: %q", v)
		}
		return nil
	}); err != nil {
		t.Error(err)
	}
}

// A second ADD without a DEL changes nothing that exists.
func TestAddTwice(t *testing.T) {
	t.Parallel()
	w, m := setupStandalone(t)
	mustAdd(t, m, addRequest("c1", "web-0", "10.1.0.2", multiPort()))
	since := m.Pods()[0].Since
	mustAdd(t, m, addRequest("c1", "web-0", "10.1.0.2", multiPort()))
	if len(m.Pods()) != 1 || !m.Pods()[0].Since.Equal(since) || len(w.listEndpoints()) != 1 {
		t.Errorf("after the second ADD: %v", m.Pods())
	}
}

// If a second ADD of the same attachment fails or has no ports, the first ADD's record is removed.
func TestSecondAddTakesOverTheRecord(t *testing.T) {
	t.Parallel()
	w, m := setupStandalone(t)
	mustAdd(t, m, addRequest("c1", "a", "10.1.0.2", multiPort()))
	w.signErr = errors.New("the signer is unavailable")
	other := multiPort()
	other["endpoint.aether.io/service"] = "orders" // and so another identity
	if err := m.Add(t.Context(), addRequest("c1", "a", "10.1.0.2", other), func(admission.Decision) error { return nil }); err == nil {
		t.Fatal("ADD without a certificate succeeded")
	}
	if got := w.listEndpoints(); len(got) != 0 || len(m.Pods()) != 0 {
		t.Errorf("a second ADD failed and %v are published", got)
	}
	w.signErr = nil
	mustAdd(t, m, addRequest("c2", "b", "10.1.0.3", multiPort()))
	mustAdd(t, m, addRequest("c2", "b", "10.1.0.3", map[string]string{"endpoint.aether.io/ports": "none"}))
	if got := w.listEndpoints(); len(got) != 0 {
		t.Errorf("a pod that serves nothing any more publishes %v", got)
	}
}

// If two ADDs with the same address wait concurrently, the later ADD owns the address, whichever continues first.
func TestLaterAddOwnsTheAddress(t *testing.T) {
	t.Parallel()
	_, m := setupStandalone(t)
	came := time.Now() // c1, which then waited
	mustAdd(t, m, addRequest("c2", "b", "10.1.0.2", multiPort()))
	m.cfg.Now = func() time.Time {
		defer func() { came = time.Now() }()
		return came
	}
	m.admitter.now = m.cfg.Now
	err := m.Add(t.Context(), addRequest("c1", "a", "10.1.0.2", multiPort()), func(admission.Decision) error { return nil })
	if err == nil || !strings.Contains(err.Error(), "c2-eth0") {
		t.Errorf("the earlier ADD: %v, want an error that names the later", err)
	}
	if _, err := m.Check(keyOf("c2")); err != nil {
		t.Errorf("the later attachment is gone: %v", err)
	}
}

// A pod that cannot call mesh hostnames keeps no address reserved.
func TestOldestOmitsUnnamedPods(t *testing.T) {
	t.Parallel()
	now := time.Now()
	m := &Manager{table: &table{pods: map[model.AttachmentKey]*attachment{}}}
	for i, p := range []model.Pod{{Since: now.Add(-time.Hour), Unnamed: true}, {Since: now}} {
		p.Key.ContainerID = fmt.Sprint("c", i)
		m.table.pods[p.Key] = &attachment{pod: p}
	}
	if got, ok := m.Oldest(); !ok || !got.Equal(now) {
		t.Errorf("got %v, %t, want %v", got, ok, now)
	}
}
