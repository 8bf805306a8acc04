package projection

import (
	"errors"
	"net/netip"
	"slices"
	"testing"
	"time"

	"github.com/portolan-mesh/portolan/api/port"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// store is what a publisher has on disk: the entries that Changes asked to save.
type store map[string]Entry

// save saves the entries of changes.
func (s store) save(e *Engine, changes []Change) {
	for _, c := range changes {
		if !c.Entry {
			continue
		}
		if entry, ok := e.Entry(c.Service); ok {
			s[c.Service.String()] = entry
		} else {
			delete(s, c.Service.String())
		}
	}
}

func (s store) entries() []Entry {
	var out []Entry
	for _, entry := range s {
		out = append(out, entry)
	}
	return out
}

// allViews returns every View without what a restart may change: tokens, and aliases,
// for which Envoy asks again.
func allViews(e *Engine) []View {
	var out []View
	for k := range e.Services() {
		v, _ := e.View(k)
		v.Token = 0
		v.Clusters = slices.DeleteFunc(v.Clusters, func(c Cluster) bool { return e.index.lookupName(c.Name).match == alias })
		out = append(out, v)
	}
	return out
}

// After a restart in any step of any kind of change, the Views are the same and the change resumes from that step
// with the same result. Only the entries that Changes asked to save survive the restart.
func TestRestartContinuesChange(t *testing.T) {
	t.Parallel()
	pods := func(e *Engine) {
		upsertPods(t, e, newPod("b", "shop/x", "10.0.0.2", "9090*+"), newPod("s", "default/s", "10.0.0.3", "5432=tcp+ 8080*+ 9090=h2+"),
			newPod("i", "default/idle", "10.0.0.4", "5432=tcp+ 8080*+"))
	}
	change := func(e *Engine) {
		upsertPods(t, e, newPod("a", "default/x", "10.0.0.1", "8080*+ 9090+"), newPod("s", "default/s", "10.0.0.3", "5432=tcp+ 8080+ 9090=h2*+"))
		if e.records["i"] != nil {
			removePods(e, "i")
		}
	}
	for steps := range 20 {
		e, disk := newEngine(t, twoFlatConfig()), store{}
		pods(e)
		disk.save(e, e.TakeDirty())
		change(e)
		disk.save(e, e.TakeDirty())
		for i := range steps {
			if i == 10 {
				disk.save(e, e.TakeDirty())
				e.Expire(t0.Add(DefaultRetention))
			}
			for k := range e.Services() {
				if v, _ := e.Shape(k); v.Step != Settled && e.Advance(k, v.Token) {
					break
				}
			}
			disk.save(e, e.TakeDirty())
		}
		again, err := New(twoFlatConfig(), disk.entries(), t0.Add(time.Minute))
		if err != nil {
			t.Fatalf("after %d steps: %v", steps, err)
		}
		upsertPods(t, again, newPod("b", "shop/x", "10.0.0.2", "9090*+"))
		change(again)
		if len(again.TakeDirty()) != 0 {
			t.Error("there are changes before the registry is synced")
		}
		again.Synced()
		var reported []string
		for _, c := range again.TakeDirty() {
			if c.Shape && c.Clusters {
				reported = append(reported, c.Service.String())
			}
		}
		var known []string
		for k := range e.Services() {
			known = append(known, k.String())
		}
		checkEqual(t, "every service is reported", reported, known)
		checkEqual(t, "views", allViews(again), allViews(e))
		advanceAll(e)
		advanceAll(again)
		checkEqual(t, "views at rest", allViews(again), allViews(e))
		checkReferences(t, again)
		if t.Failed() {
			t.Fatalf("after %d steps", steps)
		}
	}
}

// A tcp port that no pod advertises any more stays closed, even after a restart, until a pod advertises it again,
// with any protocol.
func TestClosedTCPPorts(t *testing.T) {
	t.Parallel()
	const svc = "default/x"
	e, disk := newEngine(t, testConfig(), newPod("a", svc, "10.0.0.1", "5432=tcp+ 6379=tcp+ 8080*+ 9092=tcp+")), store{}
	disk.save(e, e.TakeDirty())
	upsertPods(t, e, newPod("a", svc, "10.0.0.1", "8080*+ 9092=tcp+"))
	disk.save(e, e.TakeDirty())
	checkEqual(t, "closed", mustView(t, e, svc).ClosedTCPPorts, []uint16{5432, 6379})
	again, err := New(testConfig(), disk.entries(), t0)
	if err != nil {
		t.Fatal(err)
	}
	upsertPods(t, again, newPod("a", svc, "10.0.0.1", "8080*+")) // 9092 was removed while no registrar was running
	again.Synced()
	checkEqual(t, "closed after a restart", mustView(t, again, svc).ClosedTCPPorts, []uint16{5432, 6379, 9092})
	upsertPods(t, again, newPod("a", svc, "10.0.0.1", "5432=tcp+ 6379+ 8080*+"))
	checkEqual(t, "closed while others are open again", mustView(t, again, svc).ClosedTCPPorts, []uint16{9092})
}

// Status can query services while their records are still arriving after a restart. Until the Engine is synced it
// gets the saved state, even if a pod's ports have changed since.
func TestShapeBeforeSynced(t *testing.T) {
	t.Parallel()
	e, disk := newEngine(t, testConfig()), store{}
	upsertPods(t, e, newPod("a", "default/x", "10.0.0.1", "8080*+"))
	disk.save(e, e.TakeDirty())
	again, err := New(testConfig(), disk.entries(), t0)
	if err != nil {
		t.Fatal(err)
	}
	upsertPods(t, again, newPod("a", "default/x", "10.0.0.1", "8080*+ 9090+"))
	v, ok := again.Shape(parseKey("default/x"))
	if want := []PortView{{Number: 8080, Protocol: port.HTTP}}; !ok || !slices.Equal(v.Ports, want) {
		t.Errorf("ports %+v, want %+v", v.Ports, want)
	}
}

// A service without endpoints stays known across a restart for the rest of its retention period. A service whose
// pods did not return starts its retention period and keeps its identities.
func TestRestartRetention(t *testing.T) {
	t.Parallel()
	e, disk := newEngine(t, testConfig()), store{}
	other := newPod("a", "default/s", "10.0.0.1", "5432=tcp+ 8080*+")
	other.Identity.Account = "old"
	upsertPods(t, e, other, newPod("b", "default/s", "10.0.0.2", "8080*+"), newPod("c", "default/lost", "10.0.0.3", "8080*+"))
	disk.save(e, e.TakeDirty())
	e.Delete("a", 1, t0.Add(time.Minute))
	e.Delete("b", 1, t0.Add(2*time.Minute))
	disk.save(e, e.TakeDirty())
	want := mustView(t, e, "default/s")

	now := t0.Add(5 * time.Minute)
	again, err := New(testConfig(), disk.entries(), now)
	if err != nil {
		t.Fatal(err)
	}
	if next := again.Expire(now.Add(time.Hour)); !next.IsZero() || mustView(t, again, "default/s").Step != Settled {
		t.Error("a service expires before the registry is synced")
	}
	again.now = now
	again.Synced()
	disk.save(again, again.TakeDirty())
	got := mustView(t, again, "default/s")
	got.Token, want.Token = 0, 0
	checkEqual(t, "view", got, want)
	checkEqual(t, "identities", got.Clusters[0].Identities, []string{"spiffe://aether.internal/ns/default/sa/old", "spiffe://aether.internal/ns/default/sa/s"})
	if next := again.Expire(now); !next.Equal(t0.Add(12 * time.Minute)) {
		t.Errorf("s expires at %s", next)
	}
	if last := disk["default/lost"].LastSeen; !last.Equal(now) {
		t.Errorf("the pods that did not come back are last seen at %s", last)
	}
}

// A service whose last pod was removed before the clock was set back is forgotten after its retention, not when the
// clock reaches that time again.
func TestRestartAfterClockWasSetBack(t *testing.T) {
	t.Parallel()
	e, disk := newEngine(t, testConfig(), newPod("a", "default/s", "10.0.0.1", "8080*+")), store{}
	disk.save(e, e.TakeDirty())
	removePods(e, "a")
	disk.save(e, e.TakeDirty())
	now := t0.Add(-8 * time.Hour)
	again, err := New(testConfig(), disk.entries(), now)
	if err != nil {
		t.Fatal(err)
	}
	again.Synced()
	if next := again.Expire(now); !next.Equal(now.Add(DefaultRetention)) {
		t.Errorf("it is forgotten at %s", next)
	}
}

// New refuses entries that it cannot have written, and names the service.
func TestNewRefusesEntries(t *testing.T) {
	t.Parallel()
	good := func() Entry {
		return Entry{
			Service: parseKey("default/s"), VIP4: netip.MustParseAddr("198.18.0.9"), VIP6: netip.MustParseAddr("fd70:6f72:746f::9"),
			Ports: []port.Port{{Number: 8080, Protocol: port.HTTP}}, Default: 8080,
			Committed: port.Port{Number: 8080, Protocol: port.HTTP}, Flat: true,
		}
	}
	for _, tt := range []struct {
		name, want string
		entries    func() []Entry
	}{
		{"good", "", func() []Entry { return []Entry{good()} }},
		{"twice", "it is saved twice, with offsets 9 and that of 198.18.0.9", func() []Entry { return []Entry{good(), good()} }},
		{"twice without address", "it is saved twice", func() []Entry {
			n := good()
			n.VIP4 = netip.Addr{}
			return []Entry{n, n}
		}},
		{"ports", "it has no ports", func() []Entry { n := good(); n.Ports = nil; return []Entry{n} }},
		{"order", "ports are not ascending from 1 at 8080", func() []Entry { n := good(); n.Ports = append(n.Ports, n.Ports...); return []Entry{n} }},
		{"default", "default port 1 is not among its ports", func() []Entry { n := good(); n.Default = 1; return []Entry{n} }},
		{"committed", "committed port 8080 is not an HTTP port", func() []Entry { n := good(); n.Committed.Protocol = port.TCP; return []Entry{n} }},
		{"step", "step 8 is unknown", func() []Entry { n := good(); n.Step = lastStep + 1; return []Entry{n} }},
		{"moving nothing", "it is moving without a committed port", func() []Entry { n := good(); n.Step, n.Committed = Moving, port.Port{}; return []Entry{n} }},
		{"sorted", "accounts, retired names or closed ports are not sorted", func() []Entry { n := good(); n.Accounts = []string{"b", "a"}; return []Entry{n} }},
		{"releasing nothing", "it is releasing without the short hostname", func() []Entry { n := good(); n.Step, n.Flat = Releasing, false; return []Entry{n} }},
		{"claiming its own", "it is claiming with the short hostname", func() []Entry { n := good(); n.Step = Claiming; return []Entry{n} }},
	} {
		t.Run(tt.name, func(t *testing.T) {
			_, err := New(testConfig(), tt.entries(), t0)
			want := "projection: saved service default/s: " + tt.want
			if tt.want == "" != (err == nil) || err != nil && err.Error() != want {
				t.Errorf("got  %v\nwant %s", err, want)
			}
		})
	}
	other := good()
	other.Service = parseKey("shop/t")
	other.Flat = false
	_, err := New(testConfig(), []Entry{good(), other}, t0)
	if err == nil || err.Error() != "projection: saved service shop/t: address 198.18.0.9 belongs to both default/s and shop/t" {
		t.Errorf("one address twice: %v", err)
	}
	other.VIP4, other.Service, other.Flat = netip.MustParseAddr("198.18.0.10"), parseKey("shop/s"), true
	_, err = New(testConfig(), []Entry{good(), other}, t0)
	if err == nil || err.Error() != "projection: saved service shop/s: its short hostname belongs to two services" {
		t.Errorf("one name twice: %v", err)
	}
	var bad *EntryError
	if !errors.As(err, &bad) || bad.Service != other.Service {
		t.Errorf("the error does not name the entry to leave out: %#v", err)
	}
}

// After a change of the address ranges every service gets an address in the new range, entries of forgotten
// services are deleted, and everything else stays.
func TestRangeChanges(t *testing.T) {
	t.Parallel()
	e, disk := newEngine(t, testConfig()), store{}
	upsertPods(t, e, newPod("a", "default/s", "10.0.0.1", "8080*+"), newPod("b", "default/old", "10.0.0.2", "8080*+"))
	disk.save(e, e.TakeDirty())
	removePods(e, "b")
	e.Expire(t0.Add(DefaultRetention))
	advanceAll(e)
	disk.save(e, e.TakeDirty())
	if entry := disk["default/old"]; !entry.ReleasedAt.Equal(t0.Add(DefaultRetention)) || !entry.VIP4.IsValid() || entry.Ports != nil {
		t.Errorf("the forgotten service's entry: %+v", entry)
	}
	cfg := testConfig()
	cfg.VIP4 = netip.MustParsePrefix("10.99.0.0/16")
	again, err := New(cfg, disk.entries(), t0)
	if err != nil {
		t.Fatal(err)
	}
	upsertPods(t, again, newPod("a", "default/s", "10.0.0.1", "8080*+"))
	again.Synced()
	disk.save(again, again.TakeDirty())
	if v := mustView(t, again, "default/s"); !cfg.VIP4.Contains(v.VIP4) || disk["default/s"].VIP4 != v.VIP4 {
		t.Errorf("address %s, saved %s", v.VIP4, disk["default/s"].VIP4)
	}
	if _, ok := disk["default/old"]; ok {
		t.Error("the forgotten service's address of another range is kept")
	}
}

// FuzzSaved passes random entries to New; the store's FuzzLoad tests reading them from bytes. The accepted
// entries are consistent: virtual hosts have unique names, pods can be added, every change completes, and the
// entries saved then are accepted again.
func FuzzSaved(f *testing.F) {
	f.Add([]byte{})
	f.Add([]byte{2, 0, 2, 2, 1, 0, 2, 0, 1, 1, 0, 1, 1, 0, 0, 0, 0, 1, 0, 1, 1, 0, 0, 0, 0, 0, 0, 0, 0, 0})
	f.Add([]byte{4, 0, 0, 1, 1, 3, 1, 0, 1, 2, 0, 3, 1, 1, 1, 0, 1, 1, 0, 0, 1, 0, 2, 5, 1, 1, 2, 0, 4, 0, 0, 1, 2, 1, 0})
	f.Add([]byte{2, 0, 2, 1, 0, 1, 0, 0, 0, 1, 0, 1, 0, 0, 0, 0, 0, 1, 0, 1, 0, 1, 0, 0, 0, 1, 0, 0, 0, 0, 0, 0, 0})                       // default/s.shop, shop/s
	for _, once := range []string{"1201181018010000100000000000", "120290000008010001020000", "12010800080100002", "120118100811800010"} { // retired names
		f.Add([]byte(once))
	}
	f.Add([]byte("8811101028!1010002111011082")) // one service owns a flat name and another claims it
	f.Add([]byte("a service in every step, with names that were another's"))
	f.Add([]byte("\x03\x00\x00\x01\x01\x01\x01\x02\x01\x00\x01\x06\x03\x00\x01\x01\x01\x01\x02\x01\x00\x00\x05"))
	f.Fuzz(func(t *testing.T, data []byte) {
		e := loadValidEntries(t, entriesFromBytes(data))
		e.Synced()
		checkReferences(t, e)
		upsertPods(t, e, newPod("s", "default/s", "10.0.0.3", "5432=tcp+ 8080*+ 9090=h2+"), newPod("x", "shop/x", "10.0.0.2", "9090*+"))
		checkReferences(t, e)
		advanceAll(e)
		checkReferences(t, e)
		again := store{}
		for k := range e.Services() {
			if entry, ok := e.Entry(k); ok {
				again[k.String()] = entry
			}
		}
		if _, err := New(twoFlatConfig(), again.entries(), t0); err != nil {
			t.Fatalf("saved entries are not accepted again: %v", err)
		}
	})
}

// entriesFromBytes builds up to five entries from random bytes.
func entriesFromBytes(data []byte) []Entry {
	choose := func(n int) int {
		if len(data) == 0 {
			return 0
		}
		b := data[0]
		data = data[1:]
		return int(b) % n
	}
	names := []string{"s", "x", "s.shop", "", "X", "shop"}
	anyPort := func() port.Port {
		return port.Port{Number: []uint16{8080, 9090, 5432, 80, 0, 65535}[choose(6)], Protocol: port.Protocol(choose(5))}
	}
	texts := func() (out []string) {
		for range choose(3) {
			out = append(out, []string{"s.aether.internal:9090", "s.aether.internal", "x.shop.aether.internal:1", ""}[choose(4)])
		}
		return out
	}
	entries := make([]Entry, choose(6))
	for i := range entries {
		n := &entries[i]
		n.Service = model.ServiceKey{Namespace: []string{"default", "shop", "ops", "", "a.b"}[choose(5)], Name: names[choose(len(names))]}
		if n.Service.Namespace == "" {
			n.Service.Peer = "mesh-a"
		}
		for range choose(4) {
			n.Ports = append(n.Ports, anyPort())
		}
		n.Default, n.Committed = anyPort().Number, anyPort()
		n.Step, n.Flat = Step(choose(int(lastStep)+2)), choose(2) == 1
		n.VIP4 = []netip.Addr{{}, netip.MustParseAddr("198.18.0.9"), netip.MustParseAddr("198.19.0.1"), netip.MustParseAddr("10.0.0.1"), netip.MustParseAddr("fd70:6f72:746f::9")}[choose(5)]
		n.ReleasedAt = []time.Time{{}, {}, {}, t0.Add(-time.Hour)}[choose(4)]
		n.LastSeen = []time.Time{{}, t0, t0.Add(time.Hour)}[choose(3)]
		n.Accounts, n.Retired = texts(), texts()
	}
	return entries
}

// loadValidEntries calls New repeatedly, dropping the entry that it rejected each time.
func loadValidEntries(t *testing.T, saved []Entry) *Engine {
	t.Helper()
	for {
		e, err := New(twoFlatConfig(), saved, t0)
		if err == nil {
			return e
		}
		unfit, ok := errors.AsType[*EntryError](err)
		if !ok {
			t.Fatal(err)
		}
		left := slices.DeleteFunc(slices.Clone(saved), func(e Entry) bool { return e.Service == unfit.Service })
		if len(left) == len(saved) {
			t.Fatalf("%v: there is no such entry", err)
		}
		saved = left
	}
}
