package readiness_test

import (
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/portolan-mesh/portolan/api/annotation"
	"github.com/portolan-mesh/portolan/api/port"
	"github.com/portolan-mesh/portolan/registrar/internal/pod/readiness"
	"github.com/portolan-mesh/portolan/scripts/harness/netnstest"
)

// newUnnamedSpec returns the Spec of a pod that only uses the mesh for Kubernetes Services.
func newUnnamedSpec(name string, ports func() []uint16) readiness.Spec {
	spec := newSpec(name)
	spec.Inbound, spec.Unnamed, spec.ServicePorts = false, true, ports
	return spec
}

// In a real namespace, a port is closed at each address where nothing listens, even if it listens on loopback. Port
// 15009 counts once it listens at all addresses, but one address suffices to occupy port 15007.
func TestServicePorts(t *testing.T) {
	t.Parallel()
	pod := netnstest.New(t)
	netnstest.Connect(t, "eth0", netnstest.End{In: pod, Addrs: []string{"10.77.0.2/24", "fd00:77::2/64"}},
		netnstest.End{In: netnstest.New(t), Addrs: []string{"10.77.0.1/24", "fd00:77::1/64"}})
	for _, addr := range []string{"[::]:80", "10.77.0.2:81", "127.0.0.1:82", "127.0.0.1:15003", "127.0.0.1:15004", "127.0.0.1:15005", "10.77.0.2:15009"} {
		listenIn(t, pod, addr)
	}
	w, _ := startWatcher(t, newFakeTables(), realTables)
	reported := make(chan readiness.State, 64)
	spec := newUnnamedSpec(pod.Path, func() []uint16 { return []uint16{82, 80, 81, 82} })
	if err := w.Watch(keyOf("a"), spec, func(s readiness.State) { reported <- s }); err != nil {
		t.Fatal(err)
	}
	closed := parseAddrs([]string{"[fd00:77::2]:81", "10.77.0.2:82", "[fd00:77::2]:82"})
	if s := <-reported; !slices.Equal(s.Closed, closed) || !slices.Equal(s.ServiceListeners, port.Services()[:3]) {
		t.Errorf("reported %+v", s)
	}
	listenIn(t, pod, "[fd00:77::2]:15009")
	listenIn(t, pod, "[fd00:77::2]:81")
	awaitState(t, reported, func(s readiness.State) bool {
		return slices.Equal(s.Closed, closed[1:]) && slices.Equal(s.ServiceListeners, port.Services()) && !s.MarkedPortUsed
	})
	listenIn(t, pod, "10.77.0.2:15007")
	w.Kick(keyOf("a"))
	awaitState(t, reported, func(s readiness.State) bool {
		return s.MarkedPortUsed && slices.Equal(s.ServiceListeners, port.Services())
	})
}

// Annotated ports, and five or more consecutive ports, are never closed.
func TestOnDemandPorts(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w, _ := startWatcher(t, newFakeTables(), nil)
		spec := newUnnamedSpec("a", func() []uint16 {
			return []uint16{1, 2, 3, 4, 5, 7, 8, 9, 10, 10, 20, 21, 22, 65535, 65534, 65533, 65532, 65531, 65530}
		})
		spec.Addresses, spec.OnDemandPorts = spec.Addresses[:1], []annotation.PortRange{{First: 20, Last: 21}}
		r := newRecorder()
		if err := w.Watch(keyOf("a"), spec, r.record); err != nil {
			t.Fatal(err)
		}
		synctest.Wait()
		var closed []uint16
		for _, at := range r.last(t).Closed {
			closed = append(closed, at.Port())
		}
		if !slices.Equal(closed, []uint16{7, 8, 9, 10, 22}) || !r.last(t).AssumesOpen {
			t.Errorf("reported %+v", r.last(t))
		}
	})
}

// The watched ports may change at any time. A flapping port counts as open until it is stable, and a closed port causes
// no dump of the table.
func TestClosedPortsOverTime(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		tables, r := newFakeTables(), newRecorder()
		w, _ := startWatcher(t, tables, nil)
		var watched atomic.Uint32
		watched.Store(80)
		if err := w.Watch(keyOf("a"), newUnnamedSpec("a", func() []uint16 { return []uint16{uint16(watched.Load())} }), r.record); err != nil {
			t.Fatal(err)
		}
		expect := func(after time.Duration, listening string, closed int) {
			t.Helper()
			tables.set("a", listening)
			time.Sleep(after) // fake time
			synctest.Wait()
			if got := r.last(t).Closed; len(got) != closed {
				t.Errorf("%v after listening on %s, closed are %v", after, listening, got)
			}
		}
		const moment = 200 * time.Millisecond
		expect(moment, "[::]:80", 0)
		expect(moment, "[::]:81", 2)
		for range 5 {
			expect(moment, "[::]:80", 0)
			expect(moment, "[::]:81", 0)
		}
		if !r.last(t).AssumesOpen {
			t.Error("a flapping port is reported as if it were known to listen")
		}
		expect(31*time.Second, "[::]:81", 2)
		expect(time.Minute, "[::]:81", 2)
		expect(500*time.Millisecond, "[::]:80", 0)
		watched.Store(81)
		expect(moment, "[::]:80", 2)
		tables.withLock(func() {
			if tables.dumps > 0 {
				t.Errorf("%d dumps", tables.dumps)
			}
		})
	})
}
