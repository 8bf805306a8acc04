package readiness_test

import (
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/portolan-mesh/portolan/registrar/internal/model"
	"github.com/portolan-mesh/portolan/registrar/internal/pod/readiness"
)

// fullPollInterval is the longest time between two polls that look up all the mesh's listeners.
const fullPollInterval = 10 * time.Second

var serviceListeners = []string{"127.0.0.1:15003", "127.0.0.1:15004", "127.0.0.1:15005", "[::]:15007", "[::]:15009"}

// settledPod is a watched pod with one address, in which nothing has changed for a minute.
type settledPod struct {
	*recorder
	tables  *fakeTables
	watcher *readiness.Watcher
	metrics *prometheus.Registry
}

// settlePod returns right after a poll, which is the worst time for a change.
func settlePod(t *testing.T, spec readiness.Spec, listeners []string) settledPod {
	t.Helper()
	p := settledPod{recorder: newRecorder(), tables: newFakeTables(), metrics: prometheus.NewRegistry()}
	p.tables.set("a", listeners...)
	p.watcher, _ = startWatcher(t, p.tables, func(c *readiness.Config) { c.Metrics = p.metrics })
	spec.Addresses = spec.Addresses[:1]
	if err := p.watcher.Watch(keyOf("a"), spec, p.record); err != nil {
		t.Fatal(err)
	}
	pass(time.Minute)
	return p
}

// pass lets fake time pass, and waits for the polls that are due.
func pass(d time.Duration) {
	time.Sleep(d)
	synctest.Wait()
}

func (p settledPod) countWork(t *testing.T) (polls, lookups int) {
	t.Helper()
	families, err := p.metrics.Gather()
	if err != nil {
		t.Fatal(err)
	}
	for _, f := range families {
		if f.GetName() == "portolan_readiness_polls_total" {
			polls = int(f.GetMetric()[0].GetCounter().GetValue())
		}
	}
	p.tables.withLock(func() { lookups = p.tables.lookups })
	return polls, lookups
}

// newLabeledSpec returns the Spec of a pod that declares ports, and has no mesh hostname.
func newLabeledSpec(ports ...uint16) readiness.Spec {
	return newUnnamedSpec("a", func() []uint16 { return ports })
}

// newDualSpec returns the Spec of a labeled pod that also has a mesh hostname.
func newDualSpec(ports ...uint16) readiness.Spec {
	spec := newSpec("a", ports...)
	spec.ServicePorts = func() []uint16 { return ports }
	return spec
}

func withServices(addrs ...string) []string { return slices.Concat(serviceListeners, addrs) }

func without(addrs []string, addr string) []string {
	return slices.DeleteFunc(slices.Clone(addrs), func(a string) bool { return a == addr })
}

// Most polls of a settled pod look up its application's ports and one of the mesh's listeners. They count as polls.
func TestSettledPodLookups(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		name        string
		spec        readiness.Spec
		listeners   []string
		short, full int
	}{
		{"label", newLabeledSpec(80), withServices("[::]:80"), 2, 9},
		{"label, with a closed port", newLabeledSpec(80, 90), withServices("[::]:80"), 3, 10},
		{"label, without port 15007", newLabeledSpec(80), without(withServices("[::]:80"), "[::]:15007"), 3, 9},
		{"hostname", newSpec("a", 80), withMesh("[::]:80"), 2, 4},
		{"hostname, on loopback", newSpec("a", 80), withMesh("127.0.0.1:80"), 4, 6},
		{"both", newDualSpec(80), withMesh(withServices("[::]:80")...), 2, 10},
	} {
		t.Run(tt.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				p := settlePod(t, tt.spec, tt.listeners)
				pollsBefore, lookupsBefore := p.countWork(t)
				pass(fullPollInterval)
				polls, lookups := p.countWork(t)
				if want := 19*tt.short + tt.full; polls-pollsBefore != 20 || lookups-lookupsBefore != want {
					t.Errorf("%d polls with %d lookups, want 20 with %d", polls-pollsBefore, lookups-lookupsBefore, want)
				}
			})
		})
	}
}

// The next poll of a settled pod reports a change of an application's port, and Envoy's exit, whenever they happen.
func TestSettledPodChanges(t *testing.T) {
	t.Parallel()
	labeled, named, dual := withServices("[::]:80"), withMesh("[::]:80"), withMesh(withServices("[::]:80")...)
	client := newSpec("a")
	client.Inbound = false
	hasClosed := func(s readiness.State) bool { return len(s.Closed) == 1 }
	isUnreached := func(s readiness.State) bool { return s.Listening == nil }
	lacksEnvoy := func(s readiness.State) bool {
		return !s.Inbound && !s.OutboundHTTP && !s.OutboundTCP && s.ServiceListeners == nil
	}
	for _, tt := range []struct {
		name          string
		spec          readiness.Spec
		before, after []string
		isReported    func(readiness.State) bool
	}{
		{"a declared port closes", newLabeledSpec(80), labeled, serviceListeners, hasClosed},
		{"a declared port opens", newLabeledSpec(80, 90), serviceListeners, labeled, hasClosed},
		{"a hostname's port closes", newSpec("a", 80), named, meshListeners, isUnreached},
		{"a hostname's port has a number of the mesh", newSpec("a", 15003), withMesh("[::]:15003"), meshListeners, isUnreached},
		{"a port on loopback closes", newSpec("a", 80), withMesh("127.0.0.1:80"), meshListeners, isUnreached},
		{"a port moves from loopback", newSpec("a", 80), withMesh("127.0.0.1:80"), named, func(s readiness.State) bool { return s.Hops[80] == model.HopOwn }},
		{"port 15007 is taken", newLabeledSpec(80), without(labeled, "[::]:15007"), labeled, func(s readiness.State) bool { return s.MarkedPortUsed }},
		{"the inbound listener closes", newDualSpec(80), dual, without(dual, "[::]:15008"), func(s readiness.State) bool { return !s.Inbound }},
		{"Envoy exits, with the label", newLabeledSpec(80), labeled, []string{"[::]:80"}, lacksEnvoy},
		{"Envoy exits, with a hostname", newSpec("a", 80), named, []string{"[::]:80"}, lacksEnvoy},
		{"Envoy exits, with both", newDualSpec(80), dual, []string{"[::]:80"}, lacksEnvoy},
		{"Envoy exits, in a client", client, meshListeners[1:], nil, lacksEnvoy},
		{"Envoy's last listener opens", newLabeledSpec(80), without(labeled, "127.0.0.1:15005"), labeled, func(s readiness.State) bool { return len(s.ServiceListeners) == 5 }},
	} {
		t.Run(tt.name, func(t *testing.T) {
			for delay := time.Duration(0); delay < fullPollInterval; delay += slowInterval {
				synctest.Test(t, func(t *testing.T) {
					p := settlePod(t, tt.spec, tt.before)
					pass(delay)
					if s := p.last(t); tt.isReported(s) {
						t.Fatalf("reported before the change: %+v", s)
					}
					p.tables.set("a", tt.after...)
					pass(slowInterval)
					if s := p.last(t); !tt.isReported(s) {
						t.Errorf("after a change at %v, reported %+v", delay, s)
					}
				})
			}
		})
	}
}

// A settled pod's other listeners of the mesh are looked up every 10 seconds, and by Kick.
func TestSettledPodLosesOneListener(t *testing.T) {
	t.Parallel()
	for name, await := range map[string]func(settledPod){
		"time": func(settledPod) { pass(fullPollInterval) },
		"kick": func(p settledPod) { p.watcher.Kick(keyOf("a")); pass(0) },
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				p := settlePod(t, newLabeledSpec(), serviceListeners)
				p.tables.set("a", without(serviceListeners, "127.0.0.1:15005")...)
				await(p)
				if s := p.last(t); len(s.ServiceListeners) != 4 {
					t.Errorf("reported %+v", s)
				}
			})
		})
	}
}

// The next poll of a settled pod notices a new target port, and an error.
func TestSettledPodNewTargetAndError(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var target atomic.Uint32
		target.Store(80)
		p := settlePod(t, newUnnamedSpec("a", func() []uint16 { return []uint16{uint16(target.Load())} }), withServices("[::]:80"))
		target.Store(90)
		pass(slowInterval)
		if s := p.last(t); len(s.Closed) != 1 {
			t.Errorf("with a new target port, reported %+v", s)
		}
		pass(time.Minute)
		p.tables.withLock(func() { p.tables.broken["a"] = true })
		pass(slowInterval)
		if s := p.last(t); s.Err == nil {
			t.Errorf("with a broken table, reported %+v", s)
		}
		p.tables.withLock(func() { p.tables.broken["a"] = false })
		pass(time.Second)
		if s := p.last(t); s.Err != nil {
			t.Errorf("with a repaired table, reported %+v", s)
		}
	})
}

// A port that has flapped for minutes without a report counts as closed 30 seconds after its last loss.
func TestSettledPodStopsFlapping(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		spec := newLabeledSpec(80)
		spec.Since = time.Now() // so that Kick keeps the slow interval
		p := settlePod(t, spec, withServices("[::]:80"))
		for range 60 {
			p.tables.set("a", withServices("[::]:80")...)
			pass(time.Second)
			p.tables.set("a", serviceListeners...)
			pass(time.Second)
		}
		pass(3 * time.Second)
		p.watcher.Kick(keyOf("a")) // shifts the full polls
		pass(26*time.Second + slowInterval)
		if s := p.last(t); len(s.Closed) != 1 || s.AssumesOpen {
			t.Errorf("reported %+v", s)
		}
	})
}
