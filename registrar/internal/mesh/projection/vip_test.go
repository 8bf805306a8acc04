package projection

import (
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// tinyRangeConfig returns a configuration with six virtual addresses.
func tinyRangeConfig() Config {
	cfg := testConfig()
	cfg.VIP4, cfg.VIP6 = netip.MustParsePrefix("198.18.0.8/29"), netip.MustParsePrefix("fd00::40/122")
	return cfg
}

// Every service has one address per family, with the same host part. It is never the first or last address in the
// range and is never shared. It is a hash of the key, so it is the same without saved state and in any order.
func TestVIPs(t *testing.T) {
	t.Parallel()
	const n = 2000
	a, b := newEngine(t, testConfig()), newEngine(t, testConfig())
	name := func(i int) string { return fmt.Sprintf("ns/s%d", i) }
	addr := func(i int) string { return fmt.Sprintf("10.0.%d.%d", i/250, i%250) }
	for i := range n {
		upsertPods(t, a, newPod(name(i), name(i), addr(i), "8080*+"))
		j := n - 1 - i
		upsertPods(t, b, newPod(name(j), name(j), addr(j), "8080*+"))
	}
	seen := map[netip.Addr]bool{}
	for i := range n {
		va, vb := mustView(t, a, name(i)), mustView(t, b, name(i))
		if va.VIP4 != vb.VIP4 || va.VIP6 != vb.VIP6 {
			t.Fatalf("%s: %s in one order, %s in the other", name(i), va.VIP4, vb.VIP4)
		}
		if !a.cfg.VIP4.Contains(va.VIP4) || !a.cfg.VIP6.Contains(va.VIP6) || seen[va.VIP4] || seen[va.VIP6] {
			t.Fatalf("%s: %s %s", name(i), va.VIP4, va.VIP6)
		}
		seen[va.VIP4], seen[va.VIP6] = true, true
		o4, _ := a.index.vips.offsetOf(va.VIP4)
		o6, _ := a.index.vips.offsetOf(va.VIP6)
		if o4 != o6 || o4 < 1 || o4 > 1<<17-2 {
			t.Fatalf("%s: host parts %d and %d", name(i), o4, o6)
		}
	}
	// A change of the hash would give every service another address after an upgrade.
	if got := mustView(t, a, "ns/s7").VIP4.String(); got != "198.18.185.46" {
		t.Errorf("the address of ns/s7 is %s now", got)
	}
}

// A small range is allocated to its last address. The next service has none, reports that, and gets an address as
// soon as possible. Addresses of forgotten services stay reserved, and are given to others only if no unused
// address is left and no running pod can have resolved them.
func TestVIPReuse(t *testing.T) {
	t.Parallel()
	e := newEngine(t, tinyRangeConfig())
	have := map[netip.Addr]string{}
	for i := range 6 {
		s := fmt.Sprintf("ns/s%d", i)
		upsertPods(t, e, newPod(s, s, fmt.Sprintf("10.0.0.%d", i+1), "5432=tcp+ 8080*+"))
		v := mustView(t, e, s)
		if other := have[v.VIP4]; other != "" || !v.VIP4.IsValid() {
			t.Fatalf("%s has the address of %q: %s", s, other, v.VIP4)
		}
		have[v.VIP4] = s
	}
	for _, a := range []string{"198.18.0.8", "198.18.0.15"} {
		if have[netip.MustParseAddr(a)] != "" {
			t.Errorf("%s was allocated", a)
		}
	}
	forget := func(at time.Time, uid string) {
		t.Helper()
		e.Delete(uid, 1, at)
		e.Expire(at.Add(DefaultRetention))
		advanceAll(e)
	}
	was := mustView(t, e, "ns/s2").VIP4
	t1 := t0.Add(time.Hour)
	forget(t1, "ns/s2")
	released := t1.Add(DefaultRetention)

	upsertPods(t, e, newPod("new", "ns/new", "10.0.1.1", "5432=tcp+ 8080*+"))
	v := mustView(t, e, "ns/new")
	checkEqual(t, "conflicts", model.ListMessages(v.Conflicts), []string{"no virtual address is left in 198.18.0.8/29, so the service gets only HTTP requests that name it: recreate the pods that have run longest on this node, for which it keeps the addresses of former services, or use a larger range"})
	checkEqual(t, "HTTP works without", formatHosts(v)[0], "new.ns new.ns:8080 -> new.ns")
	if len(v.Clusters) != 1 {
		t.Errorf("clusters of a service without address: %v", formatClusters(v))
	}
	e.Reusable(released) // a running pod started when the address was released, and may have resolved it
	if v := mustView(t, e, "ns/new"); v.VIP4 == was {
		t.Errorf("%s was reused while a pod that may have resolved it is running", v.VIP4)
	}
	e.TakeDirty()
	checkEqual(t, "free addresses", e.FreeAddresses(), 0)
	e.Reusable(released.Add(time.Nanosecond))
	checkEqual(t, "free addresses once the pod is gone", e.FreeAddresses(), 1)
	changes := e.TakeDirty()
	if len(changes) != 2 || !changes[0].Shape || changes[1].Service != parseKey("ns/s2") || !changes[1].Entry {
		t.Errorf("changes: %+v", changes)
	}
	checkEqual(t, "address", mustView(t, e, "ns/new").VIP4, was)
	if _, ok := e.Entry(parseKey("ns/s2")); ok {
		t.Error("the forgotten service still has an entry")
	}

	// A service gets its previous address again if that is still free. Other services prefer an unused address.
	was = mustView(t, e, "ns/s3").VIP4
	forget(t1.Add(time.Hour), "ns/s3")
	forget(t1.Add(2*time.Hour), "ns/s4")
	e.Reusable(t1.Add(24 * time.Hour))
	upsertPods(t, e, newPod("x", "ns/s3", "10.0.1.2", "8080*+"))
	checkEqual(t, "own address", mustView(t, e, "ns/s3").VIP4, was)
	delete(e.index.vips.slots, e.index.vips.byKey[parseKey("ns/s5")]) // as if it had never been allocated
	fresh, _ := e.index.vips.addrsOf(parseKey("ns/s5"))
	upsertPods(t, e, newPod("y", "ns/y", "10.0.1.3", "8080*+"))
	checkEqual(t, "fresh address", mustView(t, e, "ns/y").VIP4, fresh)
}

// When the range is exhausted, services share an unallocated address, which works because HTTP requests name their
// service. Raw TCP does not, so a service with only tcp ports gets no address, and the shared address itself
// resolves to no service.
func TestSharedVIP(t *testing.T) {
	t.Parallel()
	e := newEngine(t, tinyRangeConfig())
	for i := range 6 {
		s := fmt.Sprintf("ns/s%d", i)
		upsertPods(t, e, newPod(s, s, fmt.Sprintf("10.0.0.%d", i+1), "8080*+"))
	}
	e.TakeDirty()
	upsertPods(t, e, newPod("a", "ns/a", "10.0.1.1", "8080*+"), newPod("b", "ns/b", "10.0.1.2", "5432=tcp+ 8080*+"), newPod("c", "ns/c", "10.0.1.3", "5432=tcp*+ 8080+"))
	upsertPods(t, e, newPod("b", "ns/b", "10.0.1.2", "8080*+")) // its tcp port is closed now
	for _, name := range []string{"a", "b"} {
		v4, v6, _ := e.Lookup(name + ".ns.aether.internal")
		checkEqual(t, "addresses of "+name, fmt.Sprint(v4, v6), "198.18.0.15 fd00::47")
		v := mustView(t, e, "ns/"+name)
		checkEqual(t, "tcp ports of "+name, len(v.TCPPorts)+len(v.ClosedTCPPorts), 0)
		checkEqual(t, "routes of "+name, formatHosts(v)[0], name+".ns "+name+".ns:8080 -> "+name+".ns")
	}
	if v4, _, ok := e.Lookup("c.ns.aether.internal"); ok {
		t.Errorf("a service with a tcp port as default has the address %s", v4)
	}
	if got := fmt.Sprint(mustView(t, e, "ns/c").Conflicts); !strings.Contains(got, "so the service's name does not exist here: ") {
		t.Errorf("its conflicts are %s", got)
	}
	for _, name := range []string{"198.18.0.15:5432", "http://198.18.0.15:8080", "http://[fd00::47]:80"} {
		if a := e.Resolve(name); a.Kind != Tombstone || a.Service != (model.ServiceKey{}) {
			t.Errorf("%s: %+v", name, a)
		}
	}
}

// After a service is forgotten, its names and addresses do not resolve any more.
func TestForgotten(t *testing.T) {
	t.Parallel()
	e := newEngine(t, testConfig(), newPod("a", "default/s", "10.0.0.1", "5432=tcp+ 8080*+"))
	v := mustView(t, e, "default/s")
	removePods(e, "a")
	if next := e.Expire(t0); !next.Equal(t0.Add(DefaultRetention)) {
		t.Errorf("next is %s", next)
	}
	changes := e.TakeDirty()
	if len(changes) != 1 || changes[0].Shape || changes[0].Clusters || !changes[0].Entry || !changes[0].Endpoints {
		t.Errorf("the last endpoint changes more than endpoints: %+v", changes)
	}
	kept := mustView(t, e, "default/s")
	checkEqual(t, "routes stay", formatHosts(kept), formatHosts(v))
	checkEqual(t, "clusters are empty", len(kept.Clusters[0].Endpoints), 0)

	e.Expire(t0.Add(DefaultRetention))
	leaving := mustView(t, e, "default/s")
	checkEqual(t, "step", leaving.Step, Leaving)
	checkEqual(t, "await", leaving.Await, []Await{
		{Kind: AwaitRoutes},
		{Kind: AwaitClusters, Name: "s.aether.internal"},
		{Kind: AwaitClusters, Name: "s.default.aether.internal"},
	})
	if len(leaving.VirtualHosts) != 0 || len(leaving.Clusters) != 0 || len(leaving.Spellings) != 0 {
		t.Errorf("leaving: %+v", leaving)
	}
	if a := e.Resolve("s.aether.internal"); a.Kind != Tombstone || a.Service != parseKey("default/s") {
		t.Errorf("leaving: %+v; its later Changes must concern the name", a)
	}
	if c := e.TakeDirty(); len(c) != 1 || !c[0].Shape || c[0].Gone {
		t.Errorf("changes: %+v", c)
	}
	advanceStep(t, e, "default/s")
	if c := e.TakeDirty(); len(c) != 1 || !c[0].Gone || !c[0].Shape || !c[0].Entry {
		t.Errorf("changes: %+v", c)
	}
	for _, name := range []string{"s.aether.internal", v.VIP4.String() + ":5432"} {
		if a := e.Resolve(name); a.Kind != Tombstone || a.Service != (model.ServiceKey{}) {
			t.Errorf("%s: %+v", name, a)
		}
	}
	if len(e.index.services) != 0 || len(e.index.flats) != 0 || len(e.idle) != 0 {
		t.Errorf("%d services, %d flat names, %d idle", len(e.index.services), len(e.index.flats), len(e.idle))
	}
}

// A service that gets endpoints again while Leaving continues with its former clusters, so a new default port goes
// through all steps and does not conflict with old routes.
func TestBackWhileLeaving(t *testing.T) {
	t.Parallel()
	e := newEngine(t, testConfig(), newPod("a", "default/s", "10.0.0.1", "8080*+"))
	removePods(e, "a")
	e.Expire(t0.Add(DefaultRetention))
	token := mustView(t, e, "default/s").Token
	upsertPods(t, e, newPod("b", "default/s", "10.0.0.2", "8080+ 9090*+"))
	if e.Advance(parseKey("default/s"), token) {
		t.Error("it is forgotten although it has endpoints again")
	}
	v := mustView(t, e, "default/s")
	checkEqual(t, "step", v.Step, Splitting)
	checkEqual(t, "committed", v.Committed, 8080)
}

// The address of a forgotten service leaves memory and disk once no running pod can have resolved it, unless Envoy still
// holds a name with that address.
func TestReservationsEnd(t *testing.T) {
	t.Parallel()
	e, disk := newEngine(t, testConfig()), store{}
	addAndForget := func(name string, isDialed bool) {
		upsertPods(t, e, newPod(name, name, "10.0.0.1", "8080*+"))
		if isDialed {
			e.Resolve(model.HTTPDestination + mustView(t, e, name).VIP4.String() + ":8080")
		}
		disk.save(e, e.TakeDirty())
		removePods(e, name)
		e.Expire(e.now.Add(DefaultRetention))
		advanceAll(e)
		disk.save(e, e.TakeDirty())
	}
	expireAndCheck := func(after time.Duration, want ...string) {
		t.Helper()
		e.Expire(e.now.Add(after))
		disk.save(e, e.TakeDirty())
		checkEqual(t, "saved", slices.Sorted(maps.Keys(disk)), want)
		checkEqual(t, "addresses in memory", len(e.index.vips.slots)+len(e.index.vips.byKey), 2*len(want))
	}
	addAndForget("ns/early", false)
	addAndForget("ns/dialed", true)
	addAndForget("ns/late", false)
	e.Reusable(e.now)
	expireAndCheck(DefaultRetention, "ns/dialed", "ns/late")

	// After a restart, Envoy needs time to ask for its names again.
	e, err := New(testConfig(), disk.entries(), e.now.Add(time.Hour))
	if err != nil {
		t.Fatal(err)
	}
	e.Synced()
	e.Reusable(e.now)
	expireAndCheck(time.Second, "ns/dialed", "ns/late")
	expireAndCheck(DefaultRetention)
}
