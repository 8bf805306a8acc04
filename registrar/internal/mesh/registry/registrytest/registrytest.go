// Package registrytest tests what every registry.Backend must do, wherever it
// stores its records. Only tests import it.
package registrytest

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"reflect"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/portolan-mesh/portolan/api/port"
	"github.com/portolan-mesh/portolan/registrar/internal/mesh/registry"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// WaitTimeout is how long a test waits for an expected event; it matters only when
// the test fails.
const WaitTimeout = time.Minute

// Node is the node of every record of Endpoint.
const Node = "node1"

// Endpoint returns a valid record that uses every field. Its container ID is the
// UID without the interface.
func Endpoint(uid string, generation uint64) model.Endpoint {
	return model.Endpoint{
		UID: uid, Generation: generation, Since: time.Unix(1_700_000_000, 5).UTC(),
		Service:   model.ServiceKey{Namespace: "shop", Name: "payments"},
		Identity:  model.Identity{TrustDomain: "aether.internal", Namespace: "shop", Account: "checkout"},
		Addresses: []netip.Addr{netip.MustParseAddr("10.1.0.1"), netip.MustParseAddr("fd00::1")},
		Default:   8080,
		Ports: []model.PortStatus{
			{Number: 5432, Protocol: port.TCP, Health: model.Draining},
			{Number: 8080, Protocol: port.HTTP, Health: model.Healthy},
			{Number: 9090, Protocol: port.H2},
		},
		Weight: 7, Locality: model.Locality{Region: "eu", Zone: "eu-1"}, Metadata: map[string]string{"version": "v1"},
		PodName: "payments-1", Node: Node, ContainerID: strings.TrimSuffix(uid, "-eth0"),
	}
}

// Log records the events of a watch as short strings, and the records that its reader then has.
type Log struct {
	mu      sync.Mutex
	list    []string
	view    map[string]model.Endpoint
	changed chan struct{}
}

// Follow watches b until the test ends; read the result with Take and the Await
// methods.
func Follow(t *testing.T, b registry.Backend) *Log {
	t.Helper()
	l := &Log{view: map[string]model.Endpoint{}, changed: make(chan struct{})}
	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan struct{})
	go func() {
		defer close(done)
		_ = b.Watch(ctx, l.recordEvent)
	}()
	t.Cleanup(func() {
		cancel()
		<-done
	})
	return l
}

func (l *Log) recordEvent(ev registry.Event) {
	l.mu.Lock()
	defer l.mu.Unlock()
	text := ev.Kind.String()
	switch ev.Kind {
	case registry.Upsert:
		l.view[ev.UID] = ev.Endpoint
		text = fmt.Sprintf("%s %s %d", ev.Kind, ev.UID, ev.Generation)
	case registry.Delete:
		delete(l.view, ev.UID)
		text = fmt.Sprintf("%s %s %d", ev.Kind, ev.UID, ev.Generation)
	case registry.Complete:
	}
	l.list = append(l.list, text)
	close(l.changed)
	l.changed = make(chan struct{})
}

// Take returns the events since the last call.
func (l *Log) Take() []string {
	l.mu.Lock()
	defer l.mu.Unlock()
	list := l.list
	l.list = nil
	return list
}

// Await waits until met returns true for the reader's records and events.
func (l *Log) Await(t *testing.T, what string, met func(view map[string]model.Endpoint, events []string) bool) {
	t.Helper()
	timeout := time.After(WaitTimeout)
	for {
		l.mu.Lock()
		ok, changed := met(l.view, l.list), l.changed
		view, list := l.generationsByUID(), slices.Clone(l.list)
		l.mu.Unlock()
		if ok {
			return
		}
		select {
		case <-changed:
		case <-timeout:
			t.Fatalf("%s: not reached in time; the reader has %v after the events %v", what, view, list)
		}
	}
}

// generationsByUID returns the generations in the view; the caller holds mu.
func (l *Log) generationsByUID() map[string]uint64 {
	out := make(map[string]uint64, len(l.view))
	for uid, ep := range l.view {
		out[uid] = ep.Generation
	}
	return out
}

// AwaitComplete waits for the Complete event.
func (l *Log) AwaitComplete(t *testing.T) {
	t.Helper()
	l.Await(t, "complete", func(_ map[string]model.Endpoint, events []string) bool { return slices.Contains(events, "complete") })
}

// AwaitUIDs waits until the reader has exactly the records with these UIDs.
func (l *Log) AwaitUIDs(t *testing.T, uids ...string) {
	t.Helper()
	slices.Sort(uids)
	l.Await(t, fmt.Sprint(uids), func(view map[string]model.Endpoint, _ []string) bool {
		known := make([]string, 0, len(view))
		for uid := range view {
			known = append(known, uid)
		}
		slices.Sort(known)
		return slices.Equal(known, uids)
	})
}

// AwaitGeneration waits until the reader has the record with this generation.
func (l *Log) AwaitGeneration(t *testing.T, uid string, generation uint64) model.Endpoint {
	t.Helper()
	var got model.Endpoint
	l.Await(t, fmt.Sprintf("generation %d of %s", generation, uid), func(view map[string]model.Endpoint, _ []string) bool {
		got = view[uid]
		return got.Generation == generation
	})
	return got
}

// Conform tests a backend. open is called once for each test, returns an empty
// backend and closes it when the test ends; the records belong to Node.
func Conform(t *testing.T, open func(t *testing.T) registry.Backend) {
	t.Helper()
	t.Run("watch", func(t *testing.T) { testWatch(t, open(t)) })
	t.Run("generations", func(t *testing.T) { testGenerations(t, open(t)) })
	t.Run("retain", func(t *testing.T) { testRetain(t, open(t)) })
	t.Run("copies", func(t *testing.T) { testCopies(t, open(t)) })
	t.Run("refused", func(t *testing.T) { testInvalidRecords(t, open(t)) })
	t.Run("ends", func(t *testing.T) { testShutdown(t, open(t)) })
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// A watch delivers every record, Complete once, then every change in order. A watch that starts later gets the
// current records.
func testWatch(t *testing.T, b registry.Backend) {
	t.Helper()
	early := Follow(t, b)
	early.AwaitComplete(t)
	for i, uid := range []string{"a-eth0", "b-eth0", "c-eth0"} {
		must(t, b.Publish(t.Context(), Endpoint(uid, uint64(i)+1)))
		early.AwaitGeneration(t, uid, uint64(i)+1)
	}
	client := Endpoint("client-eth0", 3)
	client.Default, client.Ports = 0, nil
	must(t, b.Publish(t.Context(), client))
	early.AwaitGeneration(t, client.UID, 3)
	must(t, b.Publish(t.Context(), Endpoint("a-eth0", 9)))
	early.AwaitGeneration(t, "a-eth0", 9)
	must(t, b.Withdraw(t.Context(), "b-eth0", 5))
	early.AwaitUIDs(t, "a-eth0", "c-eth0", "client-eth0")
	want := []string{"complete", "upsert a-eth0 1", "upsert b-eth0 2", "upsert c-eth0 3", "upsert client-eth0 3", "upsert a-eth0 9", "delete b-eth0 5"}
	if got := early.Take(); !slices.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
	late := Follow(t, b)
	late.AwaitComplete(t)
	if got, want := late.Take(), []string{"upsert a-eth0 9", "upsert c-eth0 3", "upsert client-eth0 3", "complete"}; !slices.Equal(got, want) {
		t.Errorf("a late watch got %v, want %v", got, want)
	}
	late.Await(t, "records as they were published", func(view map[string]model.Endpoint, _ []string) bool {
		return reflect.DeepEqual(view, map[string]model.Endpoint{"a-eth0": Endpoint("a-eth0", 9), "c-eth0": Endpoint("c-eth0", 3), client.UID: client})
	})
}

// The highest generation of a UID wins, and a withdrawn record stays withdrawn.
func testGenerations(t *testing.T, b registry.Backend) {
	t.Helper()
	log := Follow(t, b)
	log.AwaitComplete(t)
	for i, step := range []struct {
		generation uint64
		withdraw   bool
		stale      bool
	}{
		{generation: 5},
		{generation: 5, stale: true},
		{generation: 4, stale: true},
		{generation: 4, withdraw: true, stale: true},
		{generation: 6},
		{generation: 6, withdraw: true},
		{generation: 6, stale: true},
		{generation: 9, withdraw: true},
		{generation: 8, stale: true},
		{generation: 10},
	} {
		var err error
		if step.withdraw {
			err = b.Withdraw(t.Context(), "a-eth0", step.generation)
		} else {
			err = b.Publish(t.Context(), Endpoint("a-eth0", step.generation))
		}
		if errors.Is(err, registry.ErrStale) != step.stale || !step.stale && err != nil {
			t.Errorf("step %d: %v", i, err)
		}
	}
	log.AwaitGeneration(t, "a-eth0", 10)
	must(t, b.Withdraw(t.Context(), "unknown", 1))
}

// Retain withdraws the records of pods that are not attached.
func testRetain(t *testing.T, b registry.Backend) {
	t.Helper()
	log := Follow(t, b)
	must(t, b.Publish(t.Context(), Endpoint("a-eth0", 1)))
	must(t, b.Retain(t.Context(), []string{"a-eth0", "late-eth0"}))
	must(t, b.Publish(t.Context(), Endpoint("late-eth0", 1)))
	log.AwaitUIDs(t, "a-eth0", "late-eth0")
}

// Changes to a record that was published or received do not reach others.
func testCopies(t *testing.T, b registry.Backend) {
	t.Helper()
	ep := Endpoint("a-eth0", 1)
	must(t, b.Publish(t.Context(), ep))
	spoil := func(ep model.Endpoint) {
		ep.Addresses[0], ep.Ports[0].Number, ep.Metadata["version"] = netip.MustParseAddr("192.0.2.1"), 1, "modified"
	}
	spoil(ep)
	ctx, cancel := context.WithTimeout(t.Context(), WaitTimeout)
	defer cancel()
	_ = b.Watch(ctx, func(ev registry.Event) {
		if ev.Kind == registry.Upsert {
			spoil(ev.Endpoint)
			cancel()
		}
	})
	if got := Follow(t, b).AwaitGeneration(t, "a-eth0", 1); !reflect.DeepEqual(got, Endpoint("a-eth0", 1)) {
		t.Errorf("a change made by another reader is visible: %+v", got)
	}
}

// An invalid record is refused with the reason, and changes nothing.
func testInvalidRecords(t *testing.T, b registry.Backend) {
	t.Helper()
	noAddress, otherIdentity := Endpoint("a-eth0", 1), Endpoint("b-eth0", 1)
	noAddress.Addresses = nil
	otherIdentity.Identity.Namespace = "other"
	for want, ep := range map[string]model.Endpoint{"it has no address": noAddress, "namespace shop": otherIdentity, "UID of 0 bytes": Endpoint("", 1)} {
		if err := b.Publish(t.Context(), ep); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want an error with %q", err, want)
		}
	}
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	for name, err := range map[string]error{"Publish": b.Publish(ctx, Endpoint("c-eth0", 1)), "Withdraw": b.Withdraw(ctx, "c-eth0", 1)} {
		if !errors.Is(err, context.Canceled) {
			t.Errorf("%s with a canceled context: %v", name, err)
		}
	}
	log := Follow(t, b)
	log.AwaitComplete(t)
	log.AwaitUIDs(t)
}

// A watch returns when its context is canceled or the backend is closed. A closed backend rejects all calls.
func testShutdown(t *testing.T, b registry.Backend) {
	t.Helper()
	closer, ok := b.(interface{ Close() error })
	if !ok {
		t.Fatalf("%T has no Close", b)
	}
	must(t, b.Publish(t.Context(), Endpoint("a-eth0", 1)))
	ctx, cancel := context.WithCancel(t.Context())
	complete := func(then func()) func(registry.Event) {
		return func(ev registry.Event) {
			if ev.Kind == registry.Complete {
				then()
			}
		}
	}
	if err := b.Watch(ctx, complete(cancel)); !errors.Is(err, context.Canceled) {
		t.Errorf("the watch with a canceled context ended with %v", err)
	}
	closed := make(chan error, 1)
	if err := b.Watch(t.Context(), complete(func() { go func() { closed <- closer.Close() }() })); !errors.Is(err, registry.ErrClosed) {
		t.Errorf("the watch of a closed registry ended with %v", err)
	}
	must(t, <-closed)
	must(t, closer.Close())
	for name, err := range map[string]error{
		"Publish":  b.Publish(t.Context(), Endpoint("b-eth0", 1)),
		"Withdraw": b.Withdraw(t.Context(), "a-eth0", 2),
		"Watch":    b.Watch(t.Context(), func(registry.Event) {}),
	} {
		if !errors.Is(err, registry.ErrClosed) {
			t.Errorf("%s after Close: %v", name, err)
		}
	}
}
