package readiness_test

import (
	"fmt"
	"net/netip"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/portolan-mesh/portolan/registrar/internal/model"
	"github.com/portolan-mesh/portolan/registrar/internal/pod/readiness"
)

// A state is reported once at the start and then only when it changes. Each mesh listener counts only on its own
// address, and each port only if it listens where Envoy reaches it.
func TestState(t *testing.T) {
	t.Parallel()
	tests := []struct {
		name  string
		addrs []string
		want  readiness.State
	}{
		{"nothing", nil, readiness.State{}},
		{"the mesh's listeners", meshListeners, readiness.State{Inbound: true, OutboundHTTP: true, OutboundTCP: true}},
		{"inbound at the pod's addresses", []string{"10.77.0.2:15008", "[fd00:77::2]:15008"}, readiness.State{Inbound: true}},
		{"inbound as release 1 opened it", []string{"[::]:15008"}, readiness.State{Inbound: true}},
		{"inbound in one family of two", []string{"10.77.0.2:15008"}, readiness.State{}},
		{"inbound on loopback only", []string{"127.0.0.1:15008"}, readiness.State{}},
		{"outbound on 0.0.0.0 is an app's", []string{"0.0.0.0:15001", "0.0.0.0:15002"}, readiness.State{Listeners: "15001, 15002"}},
		{"outbound on ::1 only", []string{"[::1]:15001", "[::1]:15002"}, readiness.State{}},
		{"outbound HTTP", []string{"127.0.0.1:15001", "[::1]:15001"}, readiness.State{OutboundHTTP: true}},
		{"outbound TCP", []string{"127.0.0.1:15002"}, readiness.State{OutboundTCP: true}},
		{"one port of two", []string{"0.0.0.0:8080"}, readiness.State{Listening: []uint16{8080}, Hops: ownHops(8080), Listeners: "8080"}},
		{"both ports, ascending", []string{"[::]:9090", "0.0.0.0:8080"}, readiness.State{Listening: []uint16{8080, 9090}, Hops: ownHops(8080, 9090)}},
		{"at the pod's addresses", []string{"10.77.0.2:8080", "[fd00:77::2]:9090"}, readiness.State{Listening: []uint16{8080, 9090}, Hops: ownHops(8080, 9090)}},
		{"a port that is not served", []string{"0.0.0.0:7777", "127.0.0.1:6060"}, readiness.State{Listeners: "6060 (only on 127.0.0.1), 7777"}},
		{
			"a port at another address",
			[]string{"10.78.0.2:9090", "0.0.0.0:8080"},
			readiness.State{Listening: []uint16{8080}, Hops: ownHops(8080), Listeners: "8080, 9090 (only on 10.78.0.2)", Misbound: []readiness.Misbound{{Port: 9090, Addrs: []netip.Addr{netip.MustParseAddr("10.78.0.2")}}}},
		},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				tables := newFakeTables()
				tables.set("a", tt.addrs...)
				w, _ := startWatcher(t, tables, nil)
				r := watchPod(t, w, "a", 9090, 8080, 9090)
				synctest.Wait()
				if len(tt.want.Listening) < 2 && tt.want.Listeners == "" {
					tt.want.Listeners = "no TCP port"
				}
				if got := r.take(); len(got) != 1 || !got[0].state.Equal(tt.want) || got[0].at != 0 {
					t.Fatalf("reported %+v, want %+v once and immediately", got, tt.want)
				}
				time.Sleep(time.Minute)
				synctest.Wait()
				if got := r.take(); got != nil {
					t.Errorf("reported again without a change: %+v", got)
				}
			})
		})
	}
}

// ownHops returns the hops of ports that have listened on the pod's own address.
func ownHops(ports ...uint16) map[uint16]model.Hop {
	out := map[uint16]model.Hop{}
	for _, p := range ports {
		out[p] = model.HopOwn
	}
	return out
}

// Ports and mesh listeners that come or go together are reported together: a pod is
// never half promoted.
func TestStateIsWhole(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		tables := newFakeTables()
		w, _ := startWatcher(t, tables, nil)
		r := watchPod(t, w, "a", 8080, 9090)
		time.Sleep(time.Minute)
		r.take()
		tables.set("a", withMesh("0.0.0.0:8080", "0.0.0.0:9090")...)
		time.Sleep(time.Minute)
		tables.set("a")
		time.Sleep(time.Minute)
		synctest.Wait()
		got := r.take()
		all := readiness.State{Inbound: true, OutboundHTTP: true, OutboundTCP: true, Listening: []uint16{8080, 9090}, Hops: ownHops(8080, 9090)}
		if len(got) != 2 || !got[0].state.Equal(all) || !got[1].state.Equal(readiness.State{Hops: all.Hops, Listeners: "no TCP port"}) {
			t.Errorf("reported %+v", got)
		}
	})
}

// A misbound port is formatted with its addresses.
func TestMisboundString(t *testing.T) {
	t.Parallel()
	m := readiness.Misbound{Port: 9090, Addrs: []netip.Addr{netip.MustParseAddr("10.77.0.2"), netip.MustParseAddr("::1")}}
	if got, want := m.String(), "9090 (only on 10.77.0.2, ::1)"; got != want {
		t.Errorf("%q, want %q", got, want)
	}
}

// If a table cannot be read, the previous state is reported with the error. The table is reopened, and its current
// state is reported.
func TestReadError(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		tables := newFakeTables()
		tables.set("a", withMesh("0.0.0.0:9090")...)
		w, _ := startWatcher(t, tables, nil)
		r := watchPod(t, w, "a", 9090)
		time.Sleep(time.Minute)
		good := r.last(t)
		tables.withLock(func() { tables.broken["a"] = true })
		time.Sleep(time.Minute)
		synctest.Wait()
		got := r.take()
		if len(got) < 2 || len(got) > 3 {
			t.Fatalf("reported %+v, want the first state and the error", got)
		}
		for _, n := range got[1:] {
			if n.state.Err == nil || !slices.Equal(n.state.Listening, good.Listening) || !n.state.Inbound {
				t.Errorf("reported %+v", n.state)
			}
		}
		tables.withLock(func() { tables.broken["a"] = false })
		tables.set("a", meshListeners...)
		time.Sleep(time.Second)
		synctest.Wait()
		if last := r.last(t); last.Err != nil || last.Listening != nil || !last.Inbound {
			t.Errorf("reported %+v", last)
		}
		if tables.open["a"] != 1 || tables.opens["a"] != 2 {
			t.Errorf("%d tables open, opened %d times", tables.open["a"], tables.opens["a"])
		}
	})
}

// Dumping all listening sockets gets more expensive as the machine has more listeners. The watcher therefore does so
// only while an expected listener is missing, and then once a second.
func TestDumpsOnlyWhatIsMissing(t *testing.T) {
	t.Parallel()
	tests := []struct {
		name    string
		addrs   []string
		inbound bool
		want    int // in the first minute, at most
	}{
		{"all there", withMesh("0.0.0.0:9090"), true, 0},
		{"a client", []string{"127.0.0.1:15001", "127.0.0.1:15002", "0.0.0.0:9090"}, false, 0},
		{"a port is missing", meshListeners, true, 61},
		{"the inbound listener is missing", []string{"127.0.0.1:15001", "127.0.0.1:15002", "0.0.0.0:9090"}, true, 61},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				tables := newFakeTables()
				tables.set("a", tt.addrs...)
				w, _ := startWatcher(t, tables, nil)
				watched := newSpec("a", 9090)
				watched.Inbound = tt.inbound
				if err := w.Watch(keyOf("a"), watched, func(readiness.State) {}); err != nil {
					t.Fatal(err)
				}
				time.Sleep(time.Minute)
				synctest.Wait()
				if tables.dumps > tt.want || tables.dumps < tt.want-3 {
					t.Errorf("%d dumps in a minute, want %d", tables.dumps, tt.want)
				}
			})
		})
	}
}

// A socket that a dump misses because the table changed is not reported as lost.
func TestTornDump(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		tables := newFakeTables()
		tables.set("a", withMesh("0.0.0.0:8080")...)
		w, _ := startWatcher(t, tables, nil)
		r := watchPod(t, w, "a", 8080, 9090)
		time.Sleep(time.Minute)
		r.take()
		tables.withLock(func() { tables.torn = true })
		time.Sleep(time.Minute)
		synctest.Wait()
		if got := r.take(); got != nil {
			t.Errorf("reported %+v", got)
		}
	})
}

// An application's listener on 127.0.0.1:15008 neither counts as the mesh's inbound listener nor hides it.
func TestHiddenInbound(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		tables := newFakeTables()
		tables.set("a", withMesh("127.0.0.1:15008", "0.0.0.0:9090")...)
		w, _ := startWatcher(t, tables, nil)
		r := watchPod(t, w, "a", 9090)
		time.Sleep(time.Minute)
		synctest.Wait()
		if got := r.take(); len(got) != 1 || !got[0].state.Inbound {
			t.Errorf("reported %+v, want the inbound listener once", got)
		}
		tables.set("a", "127.0.0.1:15001", "127.0.0.1:15002", "127.0.0.1:15008", "0.0.0.0:9090")
		time.Sleep(time.Second)
		synctest.Wait()
		if r.last(t).Inbound {
			t.Error("the app's listener counts as the mesh's")
		}
	})
}

// With 200 new pods, the poller works at most a quarter of the time, and every pod is still reported quickly.
func TestCostOfManyPods(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		tables := newFakeTables()
		tables.cost = 50 * time.Microsecond
		w, _ := startWatcher(t, tables, nil)
		var all []*recorder
		for i := range 200 {
			tables.set(fmt.Sprint(i), withMesh("0.0.0.0:9090")...)
			all = append(all, watchPod(t, w, fmt.Sprint(i), 9090))
		}
		time.Sleep(2 * time.Second)
		synctest.Wait()
		reads := 0
		for i, r := range all {
			reads += tables.readCount(fmt.Sprint(i))
			if got := r.take(); len(got) != 1 || got[0].at > 100*time.Millisecond {
				t.Fatalf("pod %d was reported %+v", i, got)
			}
		}
		if share := time.Duration(reads) * tables.cost; share > 2*time.Second/4+10*time.Millisecond {
			t.Errorf("%v of 2s were spent in reading", share)
		}
	})
}

// A pod whose listening sockets are expensive to read is polled less often.
func TestCostOfOnePod(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		tables := newFakeTables()
		tables.cost = 50 * time.Millisecond
		tables.set("big", withMesh("0.0.0.0:9090")...)
		w, _ := startWatcher(t, tables, nil)
		watchPod(t, w, "big", 9090)
		time.Sleep(time.Minute)
		if got := tables.readCount("big"); got < 55 || got > 62 {
			t.Errorf("%d reads of 50ms in a minute, want one a second", got)
		}
	})
}
