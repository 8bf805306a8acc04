package registry

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/netip"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"
	"go.uber.org/goleak"

	"github.com/portolan-mesh/portolan/api/port"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// newEndpoint returns a valid record.
func newEndpoint(uid string, generation uint64) model.Endpoint {
	return model.Endpoint{
		UID: uid, Generation: generation,
		Service:   model.ServiceKey{Namespace: "shop", Name: "payments"},
		Identity:  model.Identity{TrustDomain: "aether.internal", Namespace: "shop", Account: "payments"},
		Addresses: []netip.Addr{netip.MustParseAddr("10.1.0.1"), netip.MustParseAddr("fd00::1")},
		Default:   8080,
		Ports: []model.PortStatus{
			{Number: 8080, Protocol: port.HTTP, Health: model.Healthy},
			{Number: 9090, Protocol: port.H2},
		},
		Weight:   1,
		Metadata: map[string]string{"version": "v1"},
	}
}

// diffValues compares values deeply, IP addresses by value.
func diffValues(want, got any) string {
	return cmp.Diff(want, got, cmp.Comparer(func(a, b netip.Addr) bool { return a == b }))
}

// The highest generation wins in whatever order calls arrive: a late update of a
// withdrawn record does not bring it back, and a late withdrawal does not remove
// a newer record.
func TestTableGenerations(t *testing.T) {
	t.Parallel()
	type step struct {
		generation uint64
		delete     bool
		want       error
	}
	for _, tt := range []struct {
		name  string
		steps []step
		want  uint64 // generation of the record at the end; 0: none
	}{
		{"first", []step{{generation: 1}}, 1},
		{"generation 0", []step{{generation: 0}, {generation: 0, want: ErrStale}}, 0},
		{"newer", []step{{generation: 1}, {generation: 5}}, 5},
		{"same again", []step{{generation: 5}, {generation: 5, want: ErrStale}}, 5},
		{"older", []step{{generation: 5}, {generation: 4, want: ErrStale}}, 5},
		{"withdrawn", []step{{generation: 5}, {generation: 6, delete: true}}, 0},
		{"withdrawn at the same generation", []step{{generation: 5}, {generation: 5, delete: true}}, 0},
		{"late update after withdrawal", []step{{generation: 5}, {generation: 7, delete: true}, {generation: 6, want: ErrStale}, {generation: 7, want: ErrStale}}, 0},
		{"added again after withdrawal", []step{{generation: 5}, {generation: 7, delete: true}, {generation: 8}}, 8},
		{"stale withdrawal", []step{{generation: 5}, {generation: 4, delete: true, want: ErrStale}}, 5},
		{"stale withdrawal covers nothing newer", []step{{generation: 5}, {generation: 4, delete: true, want: ErrStale}, {generation: 6}}, 6},
		{"withdrawal first", []step{{generation: 5, delete: true}, {generation: 4, want: ErrStale}, {generation: 5, want: ErrStale}, {generation: 6}}, 6},
		{"withdrawn twice", []step{{generation: 5}, {generation: 6, delete: true}, {generation: 6, delete: true}, {generation: 3, delete: true}, {generation: 5, want: ErrStale}}, 0},
		{"withdrawn twice, later", []step{{generation: 6, delete: true}, {generation: 9, delete: true}, {generation: 8, want: ErrStale}, {generation: 10}}, 10},
		{"withdrawn, back, withdrawn", []step{{generation: 1}, {generation: 2, delete: true}, {generation: 3}, {generation: 4, delete: true}, {generation: 4, want: ErrStale}}, 0},
	} {
		t.Run(tt.name, func(t *testing.T) {
			table := NewTable()
			for i, s := range tt.steps {
				err := table.Upsert
				var got error
				if s.delete {
					got = table.Delete("a", s.generation)
				} else {
					got = err(newEndpoint("a", s.generation))
				}
				if !errors.Is(got, s.want) {
					t.Errorf("step %d: %v, want %v", i, got, s.want)
				}
			}
			var got uint64
			for _, ep := range table.Snapshot() {
				got = ep.Generation
			}
			if got != tt.want {
				t.Errorf("the record has generation %d, want %d", got, tt.want)
			}
		})
	}
}

// Only the generations of the most recently withdrawn records are remembered, up to a limit.
func TestWithdrawnIsBounded(t *testing.T) {
	t.Parallel()
	table := NewTable()
	const n = 3*maxWithdrawn + 7
	for i := range n {
		if err := table.Delete(fmt.Sprint(i), 5); err != nil {
			t.Fatal(err)
		}
	}
	if got := len(table.withdrawn.generation); got != maxWithdrawn {
		t.Errorf("%d withdrawals are remembered, want %d", got, maxWithdrawn)
	}
	if got := len(table.withdrawn.order); got > 2*maxWithdrawn+1 {
		t.Errorf("the order has %d entries", got)
	}
	for i := n - maxWithdrawn; i < n; i++ {
		if err := table.Upsert(newEndpoint(fmt.Sprint(i), 5)); !errors.Is(err, ErrStale) {
			t.Fatalf("%d of %d is not remembered: %v", i, n, err)
		}
	}
	if err := table.Upsert(newEndpoint("0", 5)); err != nil {
		t.Errorf("the first one is still remembered: %v", err)
	}
}

// log records events as short strings.
type log struct {
	mu   sync.Mutex
	list []string
}

func (l *log) sink(ev Event) {
	l.mu.Lock()
	defer l.mu.Unlock()
	text := ev.Kind.String()
	if ev.Kind != Complete {
		text = fmt.Sprintf("%s %s %d", ev.Kind, ev.UID, ev.Generation)
	}
	l.list = append(l.list, text)
}

// take returns what was recorded since the last call.
func (l *log) take() []string {
	l.mu.Lock()
	defer l.mu.Unlock()
	list := l.list
	l.list = nil
	return list
}

// must fails the test on an error.
func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// A watch delivers all records ordered by UID, then Complete once, then every
// change in order.
func TestWatch(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		table := NewTable()
		for _, uid := range []string{"c", "a", "b"} {
			must(t, table.Upsert(newEndpoint(uid, 1)))
		}
		var got log
		go func() { _ = table.Watch(t.Context(), got.sink) }()
		synctest.Wait()
		if d := diffValues([]string{"upsert a 1", "upsert b 1", "upsert c 1", "complete"}, got.take()); d != "" {
			t.Errorf("replay (-want +got):\n%s", d)
		}
		must(t, table.Upsert(newEndpoint("b", 2)))
		synctest.Wait()
		must(t, table.Delete("a", 7))
		must(t, table.Upsert(newEndpoint("d", 1)))
		must(t, table.Delete("unknown", 1))
		if err := table.Upsert(newEndpoint("b", 2)); !errors.Is(err, ErrStale) {
			t.Errorf("stale: %v", err)
		}
		synctest.Wait()
		must(t, table.Delete("d", 2))
		must(t, table.Upsert(newEndpoint("a", 8)))
		synctest.Wait()
		if d := diffValues([]string{"upsert b 2", "delete a 7", "upsert d 1", "delete d 2", "upsert a 8"}, got.take()); d != "" {
			t.Errorf("changes (-want +got):\n%s", d)
		}
	})
}

// The watch of an empty table delivers Complete immediately.
func TestWatchEmpty(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		table := NewTable()
		var got log
		go func() { _ = table.Watch(t.Context(), got.sink) }()
		synctest.Wait()
		must(t, table.Upsert(newEndpoint("a", 1)))
		synctest.Wait()
		if d := diffValues([]string{"complete", "upsert a 1"}, got.take()); d != "" {
			t.Errorf("-want +got:\n%s", d)
		}
	})
}

// A watch returns when its context is canceled, even if there is more to deliver, and leaves nothing behind in the
// table.
func TestWatchStopsOnCancel(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		table := NewTable()
		for i := range 100 {
			must(t, table.Upsert(newEndpoint(fmt.Sprint(i), 1)))
		}
		ctx, cancel := context.WithCancel(t.Context())
		calls := 0
		err := table.Watch(ctx, func(Event) {
			if calls++; calls == 10 {
				cancel()
			}
		})
		if !errors.Is(err, context.Canceled) || calls != 10 {
			t.Errorf("ended with %v after %d events", err, calls)
		}
		ended := make(chan error)
		ctx, cancel = context.WithCancel(t.Context())
		go func() { ended <- table.Watch(ctx, func(Event) {}) }()
		synctest.Wait()
		cancel()
		if err := <-ended; !errors.Is(err, context.Canceled) {
			t.Errorf("an idle watch ended with %v", err)
		}
		if n := len(table.watchers); n != 0 {
			t.Errorf("%d watchers are left", n)
		}
	})
}

// A sink that blocks delays neither publishers nor another watcher. When it
// continues it gets the latest state of everything: no deletion is lost, and
// nothing outdated is delivered.
func TestWatchSlowSink(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		table := NewTable()
		must(t, table.Upsert(newEndpoint("a", 1)))
		must(t, table.Upsert(newEndpoint("b", 1)))
		must(t, table.Upsert(newEndpoint("e", 1)))
		var slow, fast log
		gate := make(chan struct{})
		go func() {
			_ = table.Watch(t.Context(), func(ev Event) {
				if ev.Kind == Complete {
					<-gate
				}
				slow.sink(ev)
			})
		}()
		go func() { _ = table.Watch(t.Context(), fast.sink) }()
		synctest.Wait()
		fast.take()
		for g := range uint64(1000) {
			must(t, table.Upsert(newEndpoint("a", g+2)))
		}
		must(t, table.Delete("b", 3))
		must(t, table.Upsert(newEndpoint("c", 1)))
		must(t, table.Upsert(newEndpoint("d", 1)))
		must(t, table.Delete("c", 2)) // the slow sink never received c
		must(t, table.Delete("e", 4))
		must(t, table.Upsert(newEndpoint("e", 5))) // deleted and published again: the newer record is enough
		synctest.Wait()
		events := fast.take()
		if len(events) == 0 || events[len(events)-1] != "upsert e 5" {
			t.Errorf("the fast watcher waits for the slow one: %v", events)
		}
		close(gate)
		synctest.Wait()
		want := []string{"upsert a 1", "upsert b 1", "upsert e 1", "complete", "upsert a 1001", "delete b 3", "upsert d 1", "upsert e 5"}
		if d := diffValues(want, slow.take()); d != "" {
			t.Errorf("-want +got:\n%s", d)
		}
	})
}

// The queue of a blocked sink is bounded by the number of records, however many
// are published and withdrawn meanwhile.
func TestWatchQueueIsBounded(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		table := NewTable()
		for i := range 100 {
			must(t, table.Upsert(newEndpoint(fmt.Sprint(i), 1)))
		}
		gate := make(chan struct{})
		go func() {
			_ = table.Watch(t.Context(), func(ev Event) {
				if ev.Kind == Complete {
					<-gate
				}
			})
		}()
		synctest.Wait()
		for i := range 20_000 {
			must(t, table.Upsert(newEndpoint(fmt.Sprintf("short-%d", i), 1)))
			must(t, table.Delete(fmt.Sprintf("short-%d", i), 2))
		}
		for i := range 100 {
			must(t, table.Delete(fmt.Sprint(i), 2))
		}
		table.mu.Lock()
		for w := range table.watchers {
			if n := w.queue.Len(); n != 100 || len(w.waiting) != n || len(w.known) != 100 {
				t.Errorf("%d changes in the queue, %d in waiting, %d known; want 100 of each", n, len(w.waiting), len(w.known))
			}
		}
		table.mu.Unlock()
		close(gate)
		synctest.Wait()
		table.mu.Lock()
		defer table.mu.Unlock()
		for w := range table.watchers {
			if w.queue.Len() != 0 || len(w.waiting) != 0 || len(w.known) != 0 {
				t.Errorf("left over: %d, %d, %d", w.queue.Len(), len(w.waiting), len(w.known))
			}
		}
	})
}

// Neither the publisher nor a watcher can change the record that others see.
func TestTableCopies(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		table := NewTable()
		spoil := func(ep model.Endpoint) {
			ep.Addresses[0] = netip.MustParseAddr("192.0.2.1")
			ep.Ports[0].Health = model.Draining
			ep.Metadata["version"] = "modified"
		}
		mine := newEndpoint("a", 1)
		must(t, table.Upsert(mine))
		spoil(mine)
		for range 2 {
			go func() {
				_ = table.Watch(t.Context(), func(ev Event) {
					if ev.Kind == Upsert {
						spoil(ev.Endpoint)
					}
				})
			}()
		}
		synctest.Wait()
		spoil(table.Snapshot()[0])
		if d := diffValues([]model.Endpoint{newEndpoint("a", 1)}, table.Snapshot()); d != "" {
			t.Errorf("-want +got:\n%s", d)
		}
	})
}

// view is what one watcher has received; it checks the rules of a watch for every event.
type view struct {
	t        *testing.T
	records  map[string]model.Endpoint
	last     map[string]uint64 // highest generation received, of a record or a withdrawal
	complete int
}

func (v *view) sink(ev Event) {
	switch ev.Kind {
	case Upsert:
		if last, ok := v.last[ev.UID]; ok && ev.Generation <= last || ev.Endpoint.UID != ev.UID || ev.Endpoint.Generation != ev.Generation {
			v.t.Errorf("upsert of %s generation %d after %d", ev.UID, ev.Generation, last)
		}
		v.records[ev.UID] = ev.Endpoint
		v.last[ev.UID] = ev.Generation
	case Delete:
		if _, ok := v.records[ev.UID]; !ok || ev.Generation < v.last[ev.UID] {
			v.t.Errorf("delete of %s generation %d after %d, known %v", ev.UID, ev.Generation, v.last[ev.UID], ok)
		}
		delete(v.records, ev.UID)
		v.last[ev.UID] = ev.Generation
	case Complete:
		v.complete++
	}
}

// Publishers race for the same records while fast and slow watchers start and stop. Every view eventually equals
// the table, and for every UID the table holds the state set by its highest generation.
func TestInterleavings(t *testing.T) {
	t.Parallel()
	for seed := range uint64(40) {
		synctest.Test(t, func(t *testing.T) { runInterleaving(t, seed) })
		if t.Failed() {
			t.Fatalf("seed %d", seed)
		}
	}
}

func runInterleaving(t *testing.T, seed uint64) {
	t.Helper()
	const uids, publishers, watchers, steps = 12, 4, 6, 150
	table := NewTable()
	var generations [uids]atomic.Uint64
	// truth is, for each UID, its highest generation and whether that was a withdrawal.
	type state struct {
		generation uint64
		withdrawn  bool
	}
	var mu sync.Mutex
	var truth [uids]state
	var writing sync.WaitGroup
	for p := range uint64(publishers) {
		writing.Go(func() {
			random := rand.New(rand.NewPCG(seed, p))
			for range steps {
				i := random.IntN(uids)
				w := state{generations[i].Add(1), random.IntN(3) == 0}
				mu.Lock()
				if truth[i].generation < w.generation {
					truth[i] = w
				}
				mu.Unlock()
				// The call may be made long after its generation was chosen.
				time.Sleep(time.Duration(random.IntN(4)) * time.Millisecond)
				var err error
				if w.withdrawn {
					err = table.Delete(fmt.Sprint(i), w.generation)
				} else {
					err = table.Upsert(newEndpoint(fmt.Sprint(i), w.generation))
				}
				if err != nil && !errors.Is(err, ErrStale) {
					t.Error(err)
				}
			}
		})
	}
	var views []*view
	for n := range uint64(watchers) {
		v := &view{t: t, records: map[string]model.Endpoint{}, last: map[string]uint64{}}
		views = append(views, v)
		go func() {
			random := rand.New(rand.NewPCG(seed, 100+n))
			time.Sleep(time.Duration(random.IntN(100)) * time.Millisecond)
			_ = table.Watch(t.Context(), func(ev Event) {
				time.Sleep(time.Duration(n) * time.Millisecond) // the first is fast, the last slow
				v.sink(ev)
			})
		}()
		go func() { // a watcher that ends early
			ctx, cancel := context.WithTimeout(t.Context(), time.Duration(n*20)*time.Millisecond)
			defer cancel()
			_ = table.Watch(ctx, func(Event) { time.Sleep(time.Millisecond) })
		}()
	}
	writing.Wait()
	time.Sleep(time.Minute)
	synctest.Wait()

	want := map[string]model.Endpoint{}
	for i, w := range truth {
		if w.generation > 0 && !w.withdrawn {
			want[fmt.Sprint(i)] = newEndpoint(fmt.Sprint(i), w.generation)
		}
	}
	stored := map[string]model.Endpoint{}
	for _, ep := range table.Snapshot() {
		stored[ep.UID] = ep
	}
	if d := diffValues(want, stored); d != "" {
		t.Errorf("the table (-want +got):\n%s", d)
	}
	for n, v := range views {
		if d := diffValues(want, v.records); d != "" || v.complete != 1 {
			t.Errorf("watcher %d: %d times complete (-want +got):\n%s", n, v.complete, d)
		}
	}
}

func BenchmarkUpsert(b *testing.B) {
	for _, watchers := range []int{0, 1, 10} {
		b.Run(fmt.Sprintf("watchers=%d", watchers), func(b *testing.B) {
			table := NewTable()
			ctx, cancel := context.WithCancel(b.Context())
			var running sync.WaitGroup
			for range watchers {
				running.Go(func() { _ = table.Watch(ctx, func(Event) {}) })
			}
			ep := newEndpoint("a", 0)
			b.ReportAllocs()
			for b.Loop() {
				ep.Generation++
				if err := table.Upsert(ep); err != nil {
					b.Fatal(err)
				}
			}
			cancel()
			running.Wait()
		})
	}
}

// BenchmarkReplay measures a new watcher with many records.
func BenchmarkReplay(b *testing.B) {
	table := NewTable()
	const n = 10_000
	for i := range n {
		if err := table.Upsert(newEndpoint(fmt.Sprint(i), 1)); err != nil {
			b.Fatal(err)
		}
	}
	b.ReportAllocs()
	for b.Loop() {
		ctx, cancel := context.WithCancel(b.Context())
		_ = table.Watch(ctx, func(ev Event) {
			if ev.Kind == Complete {
				cancel()
			}
		})
		cancel()
	}
}

// Consecutive records with equal metadata share one map, which no caller can change.
func TestTableSharesMetadata(t *testing.T) {
	t.Parallel()
	table := NewTable()
	want := []model.Endpoint{newEndpoint("a", 1), newEndpoint("b", 1), newEndpoint("c", 1)}
	want[2].Metadata["version"] = "v2"
	for _, ep := range want {
		given := ep.Clone()
		if err := table.Upsert(given); err != nil {
			t.Fatal(err)
		}
		clear(given.Metadata)
	}
	clear(table.Snapshot()[0].Metadata)
	if diff := diffValues(want, table.Snapshot()); diff != "" {
		t.Errorf("records (-want +got):\n%s", diff)
	}
	if a, b := table.records["a"].Metadata, table.records["b"].Metadata; fmt.Sprintf("%p", a) != fmt.Sprintf("%p", b) {
		t.Error("equal metadata is stored twice")
	}
}
