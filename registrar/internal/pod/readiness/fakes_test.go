package readiness_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/netip"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/portolan-mesh/portolan/registrar/internal/host/listen"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
	"github.com/portolan-mesh/portolan/registrar/internal/pod/readiness"
)

var errBroken = errors.New("table is broken")

// fakeTables are the listen tables of fake namespaces, by path.
type fakeTables struct {
	mu     sync.Mutex
	addrs  map[string][]netip.AddrPort
	broken map[string]bool
	torn   bool          // Read misses everything
	gate   chan struct{} // when set, Open waits until it is closed
	cost   time.Duration // the duration of one read
	reads  map[string][]time.Time
	dumps  int
	// lookups counts the addresses that were looked up.
	lookups int
	opens   map[string]int
	open    map[string]int // the number of open tables
}

func newFakeTables() *fakeTables {
	return &fakeTables{
		addrs: map[string][]netip.AddrPort{}, broken: map[string]bool{},
		reads: map[string][]time.Time{}, opens: map[string]int{}, open: map[string]int{},
	}
}

func (f *fakeTables) set(path string, addrs ...string) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.addrs[path] = parseAddrs(addrs)
}

func parseAddrs(addrs []string) []netip.AddrPort {
	var out []netip.AddrPort
	for _, a := range addrs {
		out = append(out, netip.MustParseAddrPort(a))
	}
	return out
}

func (f *fakeTables) withLock(change func()) {
	f.mu.Lock()
	defer f.mu.Unlock()
	change()
}

func (f *fakeTables) readCount(path string) int {
	f.mu.Lock()
	defer f.mu.Unlock()
	return len(f.reads[path])
}

// Open, like listen.Open, returns a nil pointer with an error, which is not a nil Table.
func (f *fakeTables) Open(path, _ string) (readiness.Table, error) {
	f.mu.Lock()
	gate := f.gate
	f.mu.Unlock()
	if gate != nil {
		<-gate
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.broken[path] {
		return (*fakeTable)(nil), fmt.Errorf("open %s: %w", path, errBroken)
	}
	f.opens[path]++
	f.open[path]++
	return &fakeTable{tables: f, path: path}, nil
}

type fakeTable struct {
	tables *fakeTables
	path   string
	closed bool
}

// Lookup behaves like the kernel. It prefers a listener on the exact address to a wildcard listener.
func (t *fakeTable) Lookup(targets []netip.AddrPort) (listen.Snapshot, error) {
	addrs, err := t.readListeners()
	t.tables.withLock(func() { t.tables.lookups += len(targets) })
	var out []netip.AddrPort
	for _, to := range targets {
		best := netip.AddrPort{}
		for _, a := range addrs {
			everywhere := a.Addr().IsUnspecified() && (a.Addr().Is6() || to.Addr().Is4())
			if a.Port() == to.Port() && (everywhere && !best.IsValid() || a == to) {
				best = a
			}
		}
		if best.IsValid() {
			out = append(out, best)
		}
	}
	return listen.NewSnapshot(out...), err
}

func (t *fakeTable) Read() (listen.Snapshot, error) {
	addrs, err := t.readListeners()
	t.tables.withLock(func() {
		t.tables.dumps++
		if t.tables.torn {
			addrs = nil
		}
	})
	return listen.NewSnapshot(addrs...), err
}

func (t *fakeTable) readListeners() ([]netip.AddrPort, error) {
	f := t.tables
	if f.cost > 0 {
		time.Sleep(f.cost)
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	f.reads[t.path] = append(f.reads[t.path], time.Now())
	switch {
	case t.closed:
		return nil, errors.New("read after close")
	case f.broken[t.path]:
		return nil, errBroken
	}
	return f.addrs[t.path], nil
}

func (t *fakeTable) Close() error {
	t.tables.mu.Lock()
	defer t.tables.mu.Unlock()
	if t.closed {
		return errors.New("closed twice")
	}
	t.closed = true
	t.tables.open[t.path]--
	return nil
}

// notice is a reported state with its time.
type notice struct {
	at    time.Duration // since the start of the test
	state readiness.State
}

// recorder records the states that one pod's callback gets.
type recorder struct {
	begin   time.Time
	mu      sync.Mutex
	notices []notice
}

func newRecorder() *recorder { return &recorder{begin: time.Now()} }

func (r *recorder) record(s readiness.State) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.notices = append(r.notices, notice{time.Since(r.begin), s})
}

func (r *recorder) take() []notice {
	r.mu.Lock()
	defer r.mu.Unlock()
	out := r.notices
	r.notices = nil
	return out
}

func (r *recorder) last(t *testing.T) readiness.State {
	t.Helper()
	r.mu.Lock()
	defer r.mu.Unlock()
	if len(r.notices) == 0 {
		t.Fatal("nothing was reported")
	}
	return r.notices[len(r.notices)-1].state
}

func keyOf(name string) model.AttachmentKey {
	return model.AttachmentKey{ContainerID: name, IfName: "eth0"}
}

func discardLog() *slog.Logger { return slog.New(slog.DiscardHandler) }

// startWatcher runs a watcher over the tables until the test ends, or stop is called.
func startWatcher(tb testing.TB, tables *fakeTables, change func(*readiness.Config)) (w *readiness.Watcher, stop func()) {
	tb.Helper()
	cfg := readiness.Config{Open: tables.Open, Log: discardLog()}
	if change != nil {
		change(&cfg)
	}
	w, err := readiness.New(cfg)
	if err != nil {
		tb.Fatal(err)
	}
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan error, 1)
	go func() { done <- w.Run(ctx) }()
	var once sync.Once
	stop = func() {
		once.Do(func() {
			cancel()
			if err := <-done; err != nil {
				tb.Error(err)
			}
		})
	}
	tb.Cleanup(stop)
	return w, stop
}

// watchPod watches pod name, at path name, and returns its recorder.
func watchPod(tb testing.TB, w *readiness.Watcher, name string, ports ...uint16) *recorder {
	tb.Helper()
	r := newRecorder()
	if err := w.Watch(keyOf(name), newSpec(name, ports...), r.record); err != nil {
		tb.Fatal(err)
	}
	return r
}

// newSpec returns the Spec of a new pod that is always Ready, with an address in each IP family.
func newSpec(name string, ports ...uint16) readiness.Spec {
	return readiness.Spec{
		Netns: name, Interface: "eth0", Addresses: []netip.Addr{netip.MustParseAddr("10.77.0.2"), netip.MustParseAddr("fd00:77::2")},
		Hops: map[uint16]model.Hop{}, Ports: ports, Inbound: true,
	}
}

var meshListeners = []string{"[::]:15008", "127.0.0.1:15001", "127.0.0.1:15002"}

func withMesh(addrs ...string) []string { return slices.Concat(meshListeners, addrs) }
