package readiness_test

import (
	"fmt"
	"net"
	"net/netip"
	"os"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/goleak"
	"golang.org/x/sys/unix"

	"github.com/portolan-mesh/portolan/registrar/internal/host/listen"
	"github.com/portolan-mesh/portolan/registrar/internal/pod/readiness"
	"github.com/portolan-mesh/portolan/scripts/harness/netnstest"
)

// TestMain fails without root, because some of these tests create network namespaces and a skipped test would prove
// nothing.
func TestMain(m *testing.M) {
	if os.Geteuid() != 0 {
		fmt.Fprintln(os.Stderr, "the tests of readiness make network namespaces: run them as root")
		os.Exit(1)
	}
	goleak.VerifyTestMain(m)
}

// realTables opens the kernel's tables.
func realTables(c *readiness.Config) {
	c.Open = func(netns, ifname string) (readiness.Table, error) { return listen.Open(netns, ifname) }
}

func listenIn(tb testing.TB, n *netnstest.Namespace, addr string) net.Listener {
	tb.Helper()
	return n.Listen(tb, net.ListenConfig{}, "tcp", addr)
}

// awaitState waits for a wanted state, and returns the states that were reported before it. It fails after a generous
// timeout.
func awaitState(t *testing.T, reported <-chan readiness.State, wanted func(readiness.State) bool) (before []readiness.State) {
	t.Helper()
	timeout := time.After(time.Minute)
	for {
		select {
		case s := <-reported:
			if wanted(s) {
				return before
			}
			before = append(before, s)
		case <-timeout:
			t.Fatalf("not reported; reported before: %+v", before)
		}
	}
}

// In a real namespace, the mesh's listeners are confirmed when all three listen. A server that starts listening on 9090
// later is reported at that time, a server on the wrong address is reported as misbound, and a server that closes is
// reported as closed.
func TestRealNamespace(t *testing.T) {
	t.Parallel()
	pod := netnstest.New(t)
	netnstest.Connect(t, "eth0", netnstest.End{In: pod, Addrs: []string{"10.77.0.2/24", "fd00:77::2/64"}}, netnstest.End{In: netnstest.New(t), Addrs: []string{"10.77.0.1/24", "fd00:77::1/64"}})
	w, _ := startWatcher(t, newFakeTables(), realTables)
	reported := make(chan readiness.State, 64)
	listenIn(t, pod, "0.0.0.0:8080")
	if err := w.Watch(keyOf("a"), newSpec(pod.Path, 8080, 9090), func(s readiness.State) { reported <- s }); err != nil {
		t.Fatal(err)
	}
	only8080 := func(s readiness.State) bool { return slices.Equal(s.Listening, []uint16{8080}) }
	if before := awaitState(t, reported, only8080); before != nil {
		t.Errorf("reported before: %+v", before)
	}

	for _, addr := range meshListeners {
		listenIn(t, pod, addr)
	}
	proven := func(s readiness.State) bool { return s.Inbound && s.OutboundHTTP && s.OutboundTCP }
	for _, s := range awaitState(t, reported, proven) {
		if !only8080(s) {
			t.Errorf("reported before 9090 listened: %+v", s)
		}
	}

	wrong := listenIn(t, pod, "127.0.0.2:9090")
	awaitState(t, reported, func(s readiness.State) bool { return len(s.Misbound) == 1 && only8080(s) })
	if err := wrong.Close(); err != nil {
		t.Fatal(err)
	}
	l := listenIn(t, pod, "[fd00:77::2]:9090")
	both := func(s readiness.State) bool {
		return slices.Equal(s.Listening, []uint16{8080, 9090}) && s.Misbound == nil
	}
	awaitState(t, reported, both)
	if err := l.Close(); err != nil {
		t.Fatal(err)
	}
	awaitState(t, reported, func(s readiness.State) bool { return only8080(s) && proven(s) })

	pod.Unmount(t) // the path disappears first, as when a runtime is killed during teardown
	w.Forget(keyOf("a"))
	if err := w.Watch(keyOf("a"), readiness.Spec{Netns: pod.Path}, func(readiness.State) {}); err == nil {
		t.Error("a namespace that is gone was watched")
	}
}

// In a real namespace, the next poll of a settled pod reports a closed port, and the loss of Envoy's listeners.
func TestRealSettledPod(t *testing.T) {
	t.Parallel()
	pod := netnstest.New(t)
	netnstest.Connect(t, "eth0", netnstest.End{In: pod, Addrs: []string{"10.77.0.2/24", "fd00:77::2/64"}},
		netnstest.End{In: netnstest.New(t), Addrs: []string{"10.77.0.1/24", "fd00:77::1/64"}})
	application := listenIn(t, pod, "[::]:80")
	var envoy []net.Listener
	for _, addr := range serviceListeners {
		envoy = append(envoy, listenIn(t, pod, addr))
	}
	synctest.Test(t, func(t *testing.T) {
		w, _ := startWatcher(t, newFakeTables(), realTables)
		r := newRecorder()
		if err := w.Watch(keyOf("a"), newUnnamedSpec(pod.Path, func() []uint16 { return []uint16{80} }), r.record); err != nil {
			t.Fatal(err)
		}
		closeWhenSettled := func(listeners ...net.Listener) readiness.State {
			pass(time.Minute + time.Second) // not just before a full poll
			for _, l := range listeners {
				if err := l.Close(); err != nil {
					t.Fatal(err)
				}
			}
			pass(slowInterval)
			return r.last(t)
		}
		if s := closeWhenSettled(application); len(s.Closed) != 2 || len(s.ServiceListeners) != len(envoy) {
			t.Errorf("after the application's exit, reported %+v", s)
		}
		if s := closeWhenSettled(envoy...); s.ServiceListeners != nil {
			t.Errorf("after Envoy's exit, reported %+v", s)
		}
	})
}

// BenchmarkPoll200 polls 200 real pods once. It measures lookups in either IP family, as for idle pods; loopback ports,
// which are first looked up on the pod's addresses; and dumps, as while a port is missing. An idle pod is polled twice
// a second.
func BenchmarkPoll200(b *testing.B) {
	var tables []*listen.Table
	for range 200 {
		pod := netnstest.New(b)
		for _, addr := range append([]string{"[::]:8080", "[::]:9090", "[::1]:15001", "[::1]:15002"}, meshListeners...) {
			listenIn(b, pod, addr)
		}
		t, err := listen.Open(pod.Path, "lo")
		if err != nil {
			b.Fatal(err)
		}
		b.Cleanup(func() { _ = t.Close() })
		tables = append(tables, t)
	}
	mesh := parseAddrs([]string{"127.0.0.1:15001", "127.0.0.1:15002", "127.0.0.1:15008"})
	lookup := func(rounds ...[]netip.AddrPort) func(*listen.Table) (listen.Snapshot, error) {
		return func(t *listen.Table) (s listen.Snapshot, err error) {
			for _, targets := range rounds {
				if s, err = t.Lookup(targets); err != nil {
					return s, err
				}
			}
			return s, nil
		}
	}
	ports4 := append(slices.Clone(mesh), parseAddrs([]string{"10.77.0.2:8080", "10.77.0.2:9090"})...)
	ports6 := append(slices.Clone(mesh), parseAddrs([]string{"[fd00:77::2]:8080", "[fd00:77::2]:9090"})...)
	others := parseAddrs([]string{"127.0.0.1:8080", "[fd00:77::2]:8080", "[::1]:8080", "127.0.0.1:9090", "[fd00:77::2]:9090", "[::1]:9090"})
	for _, bench := range []struct {
		name string
		ask  func(*listen.Table) (listen.Snapshot, error)
	}{
		{"IPv4", lookup(ports4)},
		{"IPv6", lookup(ports6)},
		{"Loopback", lookup(ports4, others)},
		{"Read", (*listen.Table).Read},
	} {
		b.Run(bench.name, func(b *testing.B) {
			b.ReportAllocs()
			before := cpuTime(b)
			for b.Loop() {
				for _, t := range tables {
					if s, err := bench.ask(t); err != nil || s.Addrs(8080) == nil || s.Addrs(9090) == nil {
						b.Fatal(err)
					}
				}
			}
			b.ReportMetric(float64(cpuTime(b)-before)/float64(b.N), "cpu-ns/op")
		})
	}
}

// cpuTime returns this process's CPU time in nanoseconds, which other load on the machine does not distort.
func cpuTime(b *testing.B) int64 {
	b.Helper()
	var u unix.Rusage
	if err := unix.Getrusage(unix.RUSAGE_SELF, &u); err != nil {
		b.Fatal(err)
	}
	return u.Utime.Nano() + u.Stime.Nano()
}
