package projection

import (
	"fmt"
	"net/netip"
	"slices"
	"testing"
	"time"

	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// When a new pod has the address of a terminated pod whose record still exists, the new pod owns it, in whatever
// order the events arrive. If the newer record is removed first, the older record gets the address back.
func TestSharedAddress(t *testing.T) {
	t.Parallel()
	dead := newPod("z-dead", "default/payments", "10.0.0.1", "8080*+")
	dead.Since = t0
	live := newPod("a-live", "shop/ledger", "10.0.0.1", "8080*+")
	live.Since = t0.Add(time.Second)
	for _, order := range [][]model.Endpoint{{dead, live}, {live, dead}} {
		e := newEngine(t, testConfig(), order...)
		got, _ := e.Cluster("ledger.shop.aether.internal")
		if len(got.Endpoints) != 1 || got.Endpoints[0].UID != "a-live" ||
			!slices.Equal(got.Identities, []string{"spiffe://aether.internal/ns/shop/sa/ledger"}) {
			t.Errorf("the new pod's cluster: %+v", got)
		}
		if got, ok := e.Cluster("payments.aether.internal"); ok && len(got.Endpoints) != 0 {
			t.Errorf("the dead pod is still in its cluster: %+v", got)
		}
		removePods(e, "a-live")
		got, _ = e.Cluster("payments.aether.internal")
		if len(got.Endpoints) != 1 || got.Endpoints[0].UID != "z-dead" {
			t.Errorf("the older record is not back: %+v", got)
		}
	}
	// The same holds within a service, and when a pod without ports takes over a draining pod's address.
	dead = newPod("z-dead", "default/payments", "10.0.0.1", "8080*~")
	dead.Since = t0
	live = newPod("a-live", "default/payments", "10.0.0.1", "8080*~")
	live.Since = t0.Add(time.Second)
	client := newPod("client", "default/cron", "10.0.0.1", "")
	client.Since = t0.Add(time.Minute)
	for _, order := range [][]model.Endpoint{{dead, live, client}, {client, live, dead}, {live, client, dead}} {
		e := newEngine(t, testConfig(), order...)
		upsertPods(t, e, newPod("other", "default/payments", "10.0.0.9", "8080*+"))
		checkEqual(t, "clusters", formatClusters(mustView(t, e, "default/payments")), []string{"payments 8080 http: other"})
		removePods(e, "client")
		checkEqual(t, "clusters", formatClusters(mustView(t, e, "default/payments")), []string{"payments 8080 http: a-live~ other"})
		if len(e.records) != 3 {
			t.Errorf("%d records", len(e.records))
		}
	}
	// Without timestamps the UID decides, in any order.
	x, y := newPod("x", "default/payments", "10.0.0.1", "8080*+"), newPod("y", "default/payments", "10.0.0.1", "8080*+")
	for _, order := range [][]model.Endpoint{{x, y}, {y, x}} {
		checkEqual(t, "by UID", formatClusters(mustView(t, newEngine(t, testConfig(), order...), "default/payments")), []string{"payments 8080 http: y"})
	}
}

// A node can write any record for its own pods, so such a record never takes an address from a pod of the reader's
// node. Elsewhere the later pod gets the address, as when an address is reused on the same node or a different
// node. This holds for any order of events. When the owner is removed, the other pod gets the address.
func TestClaimedAddress(t *testing.T) {
	t.Parallel()
	at := func(uid, node string, since time.Duration) model.Endpoint {
		p := newPod(uid, "default/s", "10.0.0.1", "8080*+")
		p.Node, p.Since = node, t0.Add(since)
		return p
	}
	const later = 1000 * time.Hour
	for _, tt := range []struct {
		name      string
		pods      []model.Endpoint
		owner     string
		contested int
		then      string // who has it after the owner was removed
	}{
		{"a remote node claims a local pod's", []model.Endpoint{at("mine", "here", 0), at("claim", "evil", later)}, "mine", 1, "claim"},
		{"two of them do", []model.Endpoint{at("mine", "here", 0), at("claim1", "evil", later), at("claim2", "worse", 2*later)}, "mine", 1, "claim2"},
		{"used again on this node", []model.Endpoint{at("old", "here", 0), at("new", "here", 1)}, "new", 0, "old"},
		{"used again here, a claim between", []model.Endpoint{at("old", "here", 0), at("claim", "evil", later), at("new", "here", 1)}, "new", 1, "old"},
		{"used again here after a remote pod", []model.Endpoint{at("old", "there", 0), at("new", "here", 1)}, "new", 1, "old"},
		{"used again on a remote node", []model.Endpoint{at("old", "there", 0), at("new", "there", 1)}, "new", 0, "old"},
		{"used again on another remote node", []model.Endpoint{at("old", "there", 0), at("new", "elsewhere", 1)}, "new", 1, "old"},
		{"no node has a name", []model.Endpoint{at("old", "", 0), at("new", "", 1)}, "new", 0, "old"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			cfg := testConfig()
			cfg.Node = "here"
			forward := slices.Clone(tt.pods)
			slices.Reverse(forward)
			for _, order := range [][]model.Endpoint{tt.pods, forward} {
				e := newEngine(t, cfg, order...)
				checkEqual(t, "clusters", formatClusters(mustView(t, e, "default/s")), []string{"s 8080 http: " + tt.owner})
				if news := e.TakeContests(); len(news) != tt.contested || e.Contested() != tt.contested || len(e.TakeContests()) != 0 {
					t.Errorf("%d contested, reported %+v, want %d", e.Contested(), news, tt.contested)
				}
				removePods(e, tt.owner)
				checkEqual(t, "clusters", formatClusters(mustView(t, e, "default/s")), []string{"s 8080 http: " + tt.then})
				for _, p := range tt.pods {
					if e.Has(p.UID) {
						removePods(e, p.UID)
					}
				}
				if len(e.TakeContests()) != 0 || e.Contested() != 0 || len(e.addrs.owner) != 0 || len(e.addrs.shadow) != 0 {
					t.Errorf("%d contested, %d owned, %d shadowed in the end", e.Contested(), len(e.addrs.owner), len(e.addrs.shadow))
				}
			}
		})
	}
	// A report names both pods. A claim that changes is reported only once, and a record
	// that moves to another node is compared again.
	cfg := testConfig()
	cfg.Node = "here"
	e := newEngine(t, cfg, at("mine", "here", 0))
	claim := at("claim", "evil", later)
	for range 3 {
		claim.Generation++
		claim.Since = claim.Since.Add(time.Hour)
		upsertPods(t, e, claim)
	}
	reported := e.TakeContests()
	claim.Since = claim.Since.Add(time.Hour)
	upsertPods(t, e, claim)
	reported = append(reported, e.TakeContests()...)
	want := []Contest{{
		Addr:  netip.MustParseAddr("10.0.0.1"),
		Owner: Claim{UID: "mine", Node: "here", Service: parseKey("default/s")},
		Other: Claim{UID: "claim", Node: "evil", Service: parseKey("default/s")},
	}}
	if !slices.Equal(reported, want) {
		t.Errorf("reported %+v, want %+v", reported, want)
	}
	moved := at("mine", "there", 0)
	moved.Generation = 2
	upsertPods(t, e, moved)
	checkEqual(t, "clusters", formatClusters(mustView(t, e, "default/s")), []string{"s 8080 http: claim"})
}

// Every node uses its own clock for the time at which a pod was added. A node with a fast clock does not keep the
// address of a terminated pod. A healthy pod on another node gets it, in any order of events, even if it becomes
// healthy only after both are known.
func TestHealthyPodHasAddress(t *testing.T) {
	t.Parallel()
	at := func(uid, node, ports string, since time.Duration) model.Endpoint {
		p := newPod(uid, "default/s", "10.0.0.1", ports)
		p.Node, p.Since = node, t0.Add(since)
		return p
	}
	cfg := testConfig()
	cfg.Node = "here"
	alive := at("alive", "node1", "8080*+ 9090-", 0)
	for _, tt := range []struct {
		name  string
		other model.Endpoint
		owner string
	}{
		{"draining, of a fast clock", at("other", "node2", "8080*~", time.Hour), "alive"},
		{"not ready, of a fast clock", at("other", "node2", "8080*-", time.Hour), "alive"},
		{"a client, of a fast clock", at("other", "node2", "", time.Hour), "alive"},
		{"healthy as well, and later", at("other", "node2", "8080*+", time.Hour), "other"},
		{"draining, but of this node", at("other", "here", "8080*~", -time.Hour), "other"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			for _, order := range [][]model.Endpoint{{alive, tt.other}, {tt.other, alive}} {
				e := newEngine(t, cfg, order...)
				if owner := e.addrs.owner[alive.Addresses[0]].uid; owner != tt.owner {
					t.Errorf("%s has the address, want %s", owner, tt.owner)
				}
			}
		})
	}

	e := newEngine(t, cfg, at("fast", "node2", "8080*+", time.Hour), at("alive", "node1", "8080*-", 0))
	want := func(what, cluster string) {
		t.Helper()
		checkEqual(t, what, formatClusters(mustView(t, e, "default/s")), []string{cluster})
	}
	want("one is healthy", "s 8080 http: fast")
	upsertPods(t, e, at("fast", "node2", "8080*~", time.Hour))
	want("none is: the later one drains", "s 8080 http: fast~")
	upsertPods(t, e, at("alive", "node1", "8080*+", 0))
	want("the other became healthy", "s 8080 http: alive")
	upsertPods(t, e, at("fast", "node2", "8080*+", time.Hour))
	want("both are healthy: the later one", "s 8080 http: fast")
	upsertPods(t, e, at("fast", "node2", "8080*~", time.Hour))
	want("the owner drains beside a healthy one", "s 8080 http: alive")
	removePods(e, "fast")
	want("the one that drained has gone", "s 8080 http: alive")
}

// An older record or deletion is ignored, whichever of the two comes first, and a deleted
// record can be created again.
func TestGenerations(t *testing.T) {
	t.Parallel()
	const svc = "default/payments"
	at := func(generation uint64, ports string) model.Endpoint {
		p := newPod("a", svc, "10.0.0.1", ports)
		p.Generation = generation
		return p
	}
	e := newEngine(t, testConfig(), newPod("b", svc, "10.0.0.2", "8080*+"))
	do := func(p model.Endpoint) {
		t.Helper()
		if err := e.Upsert(p, t0); err != nil {
			t.Fatal(err)
		}
	}
	want := func(what string, want ...string) {
		t.Helper()
		checkEqual(t, what, formatClusters(mustView(t, e, svc)), want)
	}
	do(at(5, "8080*+"))
	do(at(4, "8080*-"))
	do(at(5, "8080*-"))
	want("older and equal are ignored", "payments 8080 http: a b")
	e.Delete("a", 4, t0)
	want("older delete is ignored", "payments 8080 http: a b")
	e.Delete("a", 6, t0)
	e.Delete("unknown", 6, t0)
	want("deleted", "payments 8080 http: b")
	if e.Has("a") || !e.Has("b") {
		t.Error("Has is wrong")
	}
	do(at(7, "8080*+"))
	want("created again", "payments 8080 http: a b")
}

// An invalid record is refused with the reason, and the known record of the pod
// stays. No workload can add its identity to another namespace's service.
func TestUpsertRefuses(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		name, want string
		spoil      func(*model.Endpoint)
	}{
		{"no UID", "it has no UID", func(p *model.Endpoint) { p.UID = "" }},
		{"service", `service "shop/A_b" is not two DNS labels`, func(p *model.Endpoint) { p.Service = parseKey("shop/A_b") }},
		{"trust domain", `identity "spiffe:///ns/default/sa/payments" is incomplete`, func(p *model.Endpoint) { p.Identity.TrustDomain = "" }},
		{"account", `identity "spiffe://aether.internal/ns/default/sa/" is incomplete`, func(p *model.Endpoint) { p.Identity.Account = "" }},
		{"foreign identity", `identity "spiffe://aether.internal/ns/shop/sa/payments" is not in the service's namespace "default"`, func(p *model.Endpoint) { p.Identity.Namespace = "shop" }},
		{"no address", "it has no usable address", func(p *model.Endpoint) { p.Addresses = nil }},
		{"zone", "it has no usable address", func(p *model.Endpoint) { p.Addresses[0] = netip.MustParseAddr("fe80::1%eth0") }},
		{"weight 0", "weight 0 is not in 1-65535", func(p *model.Endpoint) { p.Weight = 0 }},
		{"weight", "weight 65536 is not in 1-65535", func(p *model.Endpoint) { p.Weight = 65536 }},
		{"port 0", "ports are not ascending from 1 at 0", func(p *model.Endpoint) { p.Ports[0].Number = 0 }},
		{"order", "ports are not ascending from 1 at 8080", func(p *model.Endpoint) { p.Ports = append(p.Ports, p.Ports[0]) }},
		{"default", "default port 9999 is not among its ports", func(p *model.Endpoint) { p.Default = 9999 }},
	} {
		t.Run(tt.name, func(t *testing.T) {
			good := newPod("a", "default/payments", "10.0.0.1", "8080*+")
			e := newEngine(t, testConfig(), good)
			bad := newPod("a", "default/payments", "10.0.0.1", "8080*+")
			bad.Generation = 2
			tt.spoil(&bad)
			err := e.Upsert(bad, t0)
			want := fmt.Sprintf("endpoint %q of %s: %s", bad.UID, bad.Service, tt.want)
			if err == nil || err.Error() != want {
				t.Errorf("got  %v\nwant %s", err, want)
			}
			checkEqual(t, "clusters", formatClusters(mustView(t, e, "default/payments")), []string{"payments 8080 http: a"})
			if c := e.TakeDirty(); len(c) != 0 {
				t.Errorf("changes: %+v", c)
			}
		})
	}
}

// Only what was removed disappears. An address is freed as soon as its pod has a different address. Removing one of
// three pods that share an address does not affect the others. A pod that changes its service leaves the previous
// service intact.
func TestOnlyRemovedDisappears(t *testing.T) {
	t.Parallel()
	e := newEngine(t, testConfig(), newPod("a", "default/s", "10.0.0.1", "8080*+"), newPod("b", "default/s", "10.0.0.2", "8080*+"),
		newPod("c", "default/s", "10.0.0.3", "8080*+"), newPod("x", "default/t", "10.0.0.9", "8080*+"))
	upsertPods(t, e, newPod("a", "default/s", "10.0.0.7", "8080*+"))
	checkEqual(t, "clusters of s", formatClusters(mustView(t, e, "default/s")), []string{"s 8080 http: b c a"})
	if r := e.addrs.owner[netip.MustParseAddr("10.0.0.1")]; r != nil || len(e.addrs.owner) != 4 || len(e.addrs.shadow) != 0 {
		t.Errorf("10.0.0.1 belongs to %v; %d addresses, %d shadowed", r, len(e.addrs.owner), len(e.addrs.shadow))
	}
	removePods(e, "b")
	checkEqual(t, "clusters of s", formatClusters(mustView(t, e, "default/s")), []string{"s 8080 http: c a"})
	upsertPods(t, e, newPod("c", "default/t", "10.0.0.3", "8080*+"))
	checkEqual(t, "clusters of s", formatClusters(mustView(t, e, "default/s")), []string{"s 8080 http: a"})
	checkEqual(t, "clusters of t", formatClusters(mustView(t, e, "default/t")), []string{"t 8080 http: c x"})
	removePods(e, "a")
	checkEqual(t, "clusters of t", formatClusters(mustView(t, e, "default/t")), []string{"t 8080 http: c x"})
}

// Thousands of pods that never become ready, each deleted after a hundred more were added, are in no load
// assignment, and leave no state behind.
func TestNeverReady(t *testing.T) {
	t.Parallel()
	e := newEngine(t, testConfig(), newPod("good", "default/s", "10.9.9.9", "8080*+"))
	const pods, alive = 20_000, 100
	for i := range pods {
		now := t0.Add(time.Duration(i) * 100 * time.Millisecond)
		p := newPod(fmt.Sprint("p", i), "default/s", "10.0.0.1", "8080*-")
		p.Addresses[0] = netip.AddrFrom4([4]byte{10, 0, byte(i >> 8), byte(i)})
		if err := e.Upsert(p, now); err != nil {
			t.Fatal(err)
		}
		if i >= alive {
			e.Delete(fmt.Sprint("p", i-alive), 1, now)
		}
		if i%1000 == 0 {
			checkEqual(t, "clusters of s", formatClusters(mustView(t, e, "default/s")), []string{"s 8080 http: good"})
		}
		e.TakeDirty()
	}
	if len(e.records) != alive+1 || len(e.addrs.owner) != alive+1 || len(e.addrs.shadow) != 0 {
		t.Errorf("%d records, %d addresses, %d shadowed; want %d, %d and 0",
			len(e.records), len(e.addrs.owner), len(e.addrs.shadow), alive+1, alive+1)
	}
}
