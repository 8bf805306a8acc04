package projection

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"testing"
)

// Every kind of answer is the same for the first and for every later request, a refused
// name is not remembered, and Envoy's internal cluster names are not mesh names.
func TestResolve(t *testing.T) {
	t.Parallel()
	const svc = "default/payments"
	e := newEngine(t, testConfig(), newPod("a", svc, "10.0.0.1", "5432=tcp+ 8080*+ 9090=h2+"), newPod("b", "shop/ledger", "10.0.0.2", "8080*+"))
	v := mustView(t, e, svc)
	for _, tt := range []struct {
		name, want, service string
		asked               int // how many remembered names this request adds
	}{
		{"payments.aether.internal", "real", svc, 0},
		{"payments.aether.internal:9090", "real", svc, 0},
		{"ledger.shop.aether.internal", "real", "shop/ledger", 0},
		{v.VIP4.String() + ":5432", "real", svc, 0},
		{"[" + v.VIP6.String() + "]:5432", "real", svc, 0},
		// Other spellings of a served port.
		{"payments.aether.internal:8080", "real", svc, 1},
		{"payments.default.aether.internal", "real", svc, 1},
		{"payments.default.aether.internal:8080", "real", svc, 1},
		{"payments.default.aether.internal:9090", "real", svc, 1},
		{"PAYMENTS.aether.internal:9090", "real", svc, 1},
		{"payments.aether.internal.", "real", svc, 1},
		{"ledger.shop.aether.internal:8080", "real", "shop/ledger", 1},
		// Known service, unserved port; a tcp port is not served to HTTP.
		{"payments.aether.internal:7777", "tombstone", svc, 1},
		{"payments.aether.internal:5432", "tombstone", svc, 1},
		{v.VIP4.String() + ":8080", "tombstone", svc, 1},
		{"[" + v.VIP6.String() + "]:1", "tombstone", svc, 1},
		// Unknown services and addresses.
		{"unknown.aether.internal", "tombstone", "/", 1},
		{"unknown.aether.internal:9090", "tombstone", "/", 1},
		{"ledger.aether.internal", "tombstone", "/", 1}, // shop is not flat
		{"payments.shop.aether.internal", "tombstone", "/", 1},
		{"pod-0.payments.default.aether.internal", "tombstone", "/", 1}, // Envoy asks only for a subset of it
		{"198.18.0.1:5432", "tombstone", "/", 1},
		{"[fd70:6f72:746f::2]:5432", "tombstone", "/", 1},
		// What an application dialed for an HTTP request that names no service.
		{"http://" + v.VIP4.String() + ":8080", "real", svc, 0},
		{"http://" + v.VIP4.String() + ":9090", "real", svc, 0},
		{"http://" + v.VIP4.String() + ":80", "real", svc, 0},
		{"http://[" + v.VIP6.String() + "]:9090", "real", svc, 0},
		{"http://" + v.VIP4.String() + ":5432", "tombstone", svc, 1},
		{"http://" + v.VIP4.String() + ":7777", "tombstone", svc, 1},
		{"http://198.18.0.1:8080", "tombstone", "/", 1},
		{"http://127.0.0.1:15001", "tombstone", "/", 1},
		{"http://" + v.VIP4.String(), "refused", "/", 0},
		{"http://" + v.VIP4.String() + ":0", "refused", "/", 0},
		{"http://" + v.VIP4.String() + ":08080", "refused", "/", 0},
		{"http://payments.aether.internal", "refused", "/", 0},
		{"http://", "refused", "/", 0},
		// Nothing of ours.
		{"evil.com", "refused", "/", 0},
		{"xds_cluster", "refused", "/", 0},
		{"health_pod", "refused", "/", 0},
		{"", "refused", "/", 0},
		{"payments.aether.internal:0", "refused", "/", 0},
		{"payments.aether.internal:08080", "refused", "/", 0},
		{"payments.aether.internal:65536", "refused", "/", 0},
		{"payments.aether.internal:*", "refused", "/", 0},
		{"a.pod-0.payments.default.aether.internal", "refused", "/", 0},
		{"10.0.0.1:15008", "refused", "/", 0},
		{"198.18.0.1:0", "refused", "/", 0},
		{"198.18.0.1", "refused", "/", 0},
		{"198.18.0.1:05432", "refused", "/", 0},
		{"[::ffff:198.18.0.1]:5432", "refused", "/", 0},
		{"[fd70:6f72:746f:0::2]:5432", "refused", "/", 0},
		{"[fd70:6f72:746f::2%lo]:5432", "refused", "/", 0},
		{"[fd70:6f72:746f::ffff:0:2]:5432", "tombstone", "/", 1}, // in the range, but never allocated
	} {
		for turn := range 2 {
			before := e.Asked()
			a := e.Resolve(tt.name)
			if a.Kind.String() != tt.want || a.Service.String() != tt.service {
				t.Errorf("%q, turn %d: %s of %s, want %s of %s", tt.name, turn, a.Kind, a.Service, tt.want, tt.service)
			}
			if got := e.Asked() - before; got != tt.asked*(1-turn) {
				t.Errorf("%q, turn %d: %d names remembered more", tt.name, turn, got)
			}
			if a.Kind != Real {
				continue
			}
			// The cluster has exactly the name that was asked for, and its own EDS name.
			if a.Cluster.Name != tt.name || a.Cluster.EDSName != tt.name || len(a.Cluster.Endpoints) != 1 {
				t.Errorf("%q: cluster %+v", tt.name, a.Cluster)
			}
		}
	}
	checkReferences(t, e)
}

// An alias leads to the port in its spelling: the default port's alias has the default
// port's SNI. From then on it is part of the Views and follows changes of the service.
// It has to be requested again only if no Envoy has it.
func TestAliases(t *testing.T) {
	t.Parallel()
	const svc, alias8080, long = "default/s", "s.aether.internal:8080", "s.default.aether.internal"
	e := changeDefault(t)
	e2 := newEngine(t, testConfig(), newPod("a", svc, "10.0.0.1", "8080*+"))
	if _, ok := e2.Cluster(alias8080); ok {
		t.Error("an alias is a cluster although Envoy never asked for it")
	}
	e2.Resolve(alias8080)
	e2.Resolve(long)
	checkEqual(t, "clusters", formatClusters(mustView(t, e2, svc)), []string{"s 8080 http: a", "s:8080 8080 http: a", "s.default 8080 http: a"})
	upsertPods(t, e2, newPod("b", svc, "10.0.0.2", "8080*+"))
	checkEqual(t, "clusters", formatClusters(mustView(t, e2, svc)), []string{"s 8080 http: a b", "s:8080 8080 http: a b", "s.default 8080 http: a b"})
	e2.Forget(alias8080)
	checkEqual(t, "clusters", formatClusters(mustView(t, e2, svc)), []string{"s 8080 http: a b", "s.default 8080 http: a b"})

	// In a change of the default port the portless alias changes with F, the alias of the old default port becomes
	// the name of a cluster, and the alias of the new default port is retired.
	e.Resolve(long)
	advanceAll(e)
	checkEqual(t, "clusters", formatClusters(mustView(t, e, svc)), []string{"s 9090 http: a b c", "s:8080 8080 http: a b c", "s.default 9090 http: a b c"})
}

// Clusters named after an HTTP request's dialed address present an SNI that contains the port and the service. Port
// 80 stands for the current default port, because clients dial it for a name without a port.
func TestHTTPDestinations(t *testing.T) {
	t.Parallel()
	const svc = "default/s"
	e := changeDefault(t)
	address := "http://" + mustView(t, e, svc).VIP4.String()
	for _, want := range []string{"9090", "8080"} {
		a := e.Resolve(address + ":" + want)
		if a.Kind != Real || !a.Cluster.ByAddress || a.Cluster.SNI != "http."+want+".s.default" || a.Cluster.ID.Port == 0 {
			t.Errorf("port %s: %+v", want, a)
		}
	}
	e.Resolve(address + ":80")
	sni := func() string {
		c, _ := e.Cluster(address + ":80")
		return c.SNI
	}
	checkEqual(t, "port 80 during the change", sni(), "http.9090.s.default")
	advanceAll(e)
	checkEqual(t, "port 80 after the change", sni(), "http.9090.s.default")
}

// An HTTP port is found by its VIP. Port 80 stands for the default port.
func TestFindHTTPPort(t *testing.T) {
	t.Parallel()
	e := changeDefault(t)
	vip := mustView(t, e, "default/s").VIP4
	for dialed, want := range map[uint16]uint16{9090: 9090, 80: 9090, 443: 0} {
		key, found, ok := e.FindHTTPPort(netip.AddrPortFrom(vip, dialed))
		if found.Number != want || ok != (want != 0) || ok && key.String() != "default/s" {
			t.Errorf("port %d: got %v, %v, %t, want port %d", dialed, key, found, ok, want)
		}
	}
	if key, _, ok := e.FindHTTPPort(netip.AddrPort{}); ok {
		t.Errorf("the zero address belongs to %v", key)
	}
}

// A reverse proxy can call every port of every service by its address, however many there are and
// whatever names applications invent. Only addresses without an HTTP port are limited.
func TestDestinationCap(t *testing.T) {
	t.Parallel()
	cfg := testConfig()
	cfg.UnknownCap = 10
	e := newEngine(t, cfg)
	for i := range 20 {
		upsertPods(t, e, newPod(fmt.Sprint(i), fmt.Sprintf("default/s%d", i), fmt.Sprintf("10.0.0.%d", i+1), "8080*+"))
		e.Resolve(fmt.Sprintf("unknown%d.aether.internal", i))
	}
	address := func(i int) string { return "http://" + mustView(t, e, fmt.Sprintf("default/s%d", i)).VIP4.String() }
	for i := range 20 {
		if a := e.Resolve(address(i) + ":8080"); a.Kind != Real {
			t.Fatalf("service %d: %s", i, a.Kind)
		}
	}
	if e.DestinationsAtCap() {
		t.Error("the addresses of ports count as wrong ones")
	}
	for i := range 20 {
		want := Tombstone
		if i >= 10 {
			want = Refused
		}
		if a := e.Resolve(address(i) + ":7777"); a.Kind != want {
			t.Errorf("wrong port %d: %s", i, a.Kind)
		}
	}
	if !e.DestinationsAtCap() {
		t.Error("wrong addresses are not limited")
	}
	// An address that gains a served port makes room for another address.
	upsertPods(t, e, newPod("new", "default/s0", "10.0.1.1", "7777+ 8080*+"))
	e.TakeDirty()
	if e.DestinationsAtCap() {
		t.Error("still at the limit")
	}
	for i := range 20 {
		e.Forget(address(i) + ":8080")
		e.Forget(address(i) + ":7777")
		e.Forget(fmt.Sprintf("unknown%d.aether.internal", i))
	}
	checkEqual(t, "remembered", e.asked.counts, [numAskedKinds]int{})
}

// A reverse proxy keeps calling new services for as long as it runs, so the addresses of removed services do not
// count as wrong destinations, even after a restart. Envoy gets clusters for them only up to the limit, and gets a
// cluster again when its service returns.
func TestFormerDestinations(t *testing.T) {
	t.Parallel()
	cfg := testConfig()
	cfg.UnknownCap = 3
	e := newEngine(t, cfg)
	var addresses []string
	var saved []Entry
	answers := []AnswerKind{Tombstone, Tombstone, Tombstone, Refused, Refused}
	for i, want := range answers {
		s := fmt.Sprintf("default/s%d", i)
		upsertPods(t, e, newPod(s, s, "10.0.0.1", "8080*+"))
		addresses = append(addresses, "http://"+mustView(t, e, s).VIP4.String())
		checkEqual(t, s, e.Resolve(addresses[i]+":8080").Kind, Real)
		removePods(e, s)
		e.Expire(e.now.Add(DefaultRetention))
		advanceAll(e)
		e.TakeDirty()
		checkEqual(t, s+" is gone", e.Resolve(addresses[i]+":8080").Kind, want)
		entry, _ := e.Entry(parseKey(s))
		saved = append(saved, entry)
	}
	restarted, err := New(cfg, saved, e.now)
	if err != nil {
		t.Fatal(err)
	}
	restarted.Synced()
	for i, want := range answers {
		checkEqual(t, "after a restart", restarted.Resolve(addresses[i]+":8080").Kind, want)
	}
	for _, e := range []*Engine{e, restarted} {
		if e.DestinationsAtCap() {
			t.Error("the proxy can call no new service")
		}
		upsertPods(t, e, newPod("back", "default/s4", "10.0.0.1", "8080*+"))
		if !slices.ContainsFunc(mustView(t, e, "default/s4").Clusters, func(c Cluster) bool { return c.Name == addresses[4]+":8080" }) {
			t.Error("the cluster does not come back with its service")
		}
		e.TakeDirty()
		checkEqual(t, "remembered", e.asked.counts, [numAskedKinds]int{destination: 1, formerDestination: 4})
		// Arbitrary ports on such an address are limited.
		for i := range 100 {
			e.Resolve(fmt.Sprintf("%s:%d", addresses[0], 1000+i))
		}
		checkEqual(t, "remembered", e.asked.counts, [numAskedKinds]int{destination: 1, formerDestination: 3 + maxFormer, wrongDestination: 3})
	}
}

// A remembered name is reported once by the Change of the service to which it now
// belongs, whatever its spelling; after the service is forgotten it is a
// tombstone again.
func TestResolvable(t *testing.T) {
	t.Parallel()
	e := newEngine(t, testConfig())
	names := []string{"s.aether.internal", "s.aether.internal:8080", "S.aether.internal:9090", "s.aether.internal:9090", "s.default.aether.internal:8080"}
	for _, n := range names {
		if a := e.Resolve(n); a.Kind != Tombstone {
			t.Fatalf("%s: %s", n, a.Kind)
		}
	}
	e.Resolve("other.aether.internal")
	unserved := "s.aether.internal:7777"
	e.Resolve(unserved)
	upsertPods(t, e, newPod("a", "default/s", "10.0.0.1", "5432=tcp+ 8080*+ 9090+"))
	tcp := mustView(t, e, "default/s").VIP4.String() + ":5432"
	changes := e.TakeDirty()
	if len(changes) != 1 {
		t.Fatalf("changes: %+v", changes)
	}
	checkEqual(t, "resolvable", changes[0].Resolvable, slices.Sorted(slices.Values(append(names, unserved))))
	// Names of real clusters are forgotten; aliases stay remembered.
	checkEqual(t, "asked", e.Asked(), 5)
	for _, n := range names {
		if _, ok := e.Cluster(n); !ok {
			t.Errorf("%s is no cluster", n)
		}
	}
	upsertPods(t, e, newPod("b", "default/s", "10.0.0.2", "5432=tcp+ 8080*+ 9090+"))
	if c := e.TakeDirty(); len(c) != 1 || len(c[0].Resolvable) != 0 {
		t.Errorf("reported twice: %+v", c)
	}
	removePods(e, "a", "b")
	e.Expire(t0.Add(DefaultRetention))
	advanceAll(e)
	e.TakeDirty()
	for _, n := range append(names, tcp) {
		if a := e.Resolve(n); a.Kind != Tombstone {
			t.Errorf("%s after the service was forgotten: %s", n, a.Kind)
		}
	}
	upsertPods(t, e, newPod("a", "default/s", "10.0.0.1", "5432=tcp+ 8080*+ 9090+"))
	changes = e.TakeDirty()
	checkEqual(t, "resolvable again", changes[0].Resolvable, slices.Sorted(slices.Values(append(names, unserved, tcp))))
}

// Unknown names are remembered up to the limit, and further names use no memory. Served names are still answered,
// and a new Envoy starts with an empty list.
func TestUnknownCap(t *testing.T) {
	t.Parallel()
	cfg := testConfig()
	cfg.UnknownCap = 10
	e := newEngine(t, cfg, newPod("a", "default/s", "10.0.0.1", "8080*+ 9090+"))
	for i := range 1000 {
		want := Tombstone
		if i >= 10 {
			want = Refused
		}
		if a := e.Resolve(fmt.Sprintf("unknown%d.aether.internal", i)); a.Kind != want {
			t.Fatalf("name %d: %s", i, a.Kind)
		}
		if e.AtCap() != (i >= 9) {
			t.Fatalf("after name %d: AtCap is %v", i, e.AtCap())
		}
	}
	if e.Asked() != 10 || len(e.asked.byBase) != 10 {
		t.Errorf("%d names, %d bases", e.Asked(), len(e.asked.byBase))
	}
	// Uppercase spellings also count toward the limit.
	if a := e.Resolve("S.aether.internal"); a.Kind != Refused {
		t.Errorf("alias at the cap: %s", a.Kind)
	}
	for _, n := range []string{"s.aether.internal", "s.aether.internal:9090"} {
		if a := e.Resolve(n); a.Kind != Real {
			t.Errorf("%s at the cap: %s", n, a.Kind)
		}
	}
	if a := e.Resolve("unknown3.aether.internal"); a.Kind != Tombstone {
		t.Errorf("a remembered name at the cap: %s", a.Kind)
	}
	// A remembered name that gets a real cluster makes room for another.
	upsertPods(t, e, newPod("g", "default/unknown3", "10.0.0.3", "8080*+"))
	e.TakeDirty()
	if e.AtCap() {
		t.Error("still at the limit")
	}
	for i := range 10 {
		e.Forget(fmt.Sprintf("unknown%d.aether.internal", i))
	}
	if e.Asked() != 0 || len(e.asked.byBase) != 0 {
		t.Error("names are remembered that no Envoy has")
	}
}

// DNS resolves both names of a known service in any case, with or without a trailing dot, even while it has no
// endpoints, and nothing else. AAAA has the same host part.
func TestLookup(t *testing.T) {
	t.Parallel()
	e := newEngine(t, testConfig(), newPod("a", "default/payments", "10.0.0.1", "8080*+"), newPod("b", "shop/ledger", "10.0.0.2", "5432=tcp*+"))
	for _, tt := range []struct{ name, service string }{
		{"payments.aether.internal", "default/payments"},
		{"Payments.Aether.internal.", "default/payments"},
		{"payments.default.aether.internal", "default/payments"},
		{"ledger.shop.aether.internal", "shop/ledger"},
		{"ledger.aether.internal", ""},
		{"unknown.aether.internal", ""},
		{"payments.aether.internal:8080", ""},
		{"a.payments.default.aether.internal", ""},
		{"aether.internal", ""},
		{"evil.com", ""},
		{"", ""},
	} {
		v4, v6, ok := e.Lookup(tt.name)
		if ok != (tt.service != "") {
			t.Errorf("%q: %v", tt.name, ok)
			continue
		}
		if ok {
			v := mustView(t, e, tt.service)
			if v4 != v.VIP4 || v6 != v.VIP6 {
				t.Errorf("%q: %s %s", tt.name, v4, v6)
			}
		}
	}
	removePods(e, "a")
	if _, _, ok := e.Lookup("payments.aether.internal"); !ok {
		t.Error("a retained service does not resolve")
	}
	e.Expire(t0.Add(DefaultRetention))
	if _, _, ok := e.Lookup("payments.aether.internal"); ok {
		t.Error("a service that leaves resolves")
	}
}

// An entry of config.aether.io/upstreams stands for the HTTP clusters of that service. If the short name has no
// flat owner, it means the service in the pod's own namespace. Clusters of tcp ports are not included.
func TestUpstreamClusters(t *testing.T) {
	t.Parallel()
	e := newEngine(t, testConfig(),
		newPod("a", "default/payments", "10.0.0.1", "5432=tcp+ 8080*+ 9090+"),
		newPod("b", "shop/payments", "10.0.0.2", "8080*+"),
		newPod("c", "shop/ledger", "10.0.0.3", "8080*+"),
		newPod("d", "shop/db", "10.0.0.4", "5432=tcp*+"))
	for _, tt := range []struct {
		ref, from string
		want      []string
	}{
		{"payments", "shop", []string{"payments.aether.internal", "payments.aether.internal:9090"}},
		{"payments.shop", "default", []string{"payments.shop.aether.internal"}},
		{"ledger", "shop", []string{"ledger.shop.aether.internal"}},
		{"ledger", "default", nil},
		{"db", "shop", nil},
		{"unknown", "shop", nil},
		{"a.b.c", "shop", nil},
		{"", "shop", nil},
		{"payments:9090", "shop", nil},
	} {
		checkEqual(t, tt.ref+" from "+tt.from, e.UpstreamClusters(tt.ref, tt.from), tt.want)
	}
	// During a change of the default port, requests also use the cluster of its explicit name.
	upsertPods(t, e, newPod("a", "default/payments", "10.0.0.1", "5432=tcp+ 8080+ 9090*+"))
	checkEqual(t, "splitting", e.UpstreamClusters("payments", "shop"), []string{"payments.aether.internal", "payments.aether.internal:8080", "payments.aether.internal:9090"})
	advanceAll(e)
	checkEqual(t, "changed", e.UpstreamClusters("payments", "shop"), []string{"payments.aether.internal", "payments.aether.internal:8080"})
}

// For any name that an application can send, Resolve does not panic, remembers no more names than the limit, gives
// the same answer twice, and never returns a cluster for a port other than the requested port.
func FuzzResolve(f *testing.F) {
	for _, s := range []string{
		"s.aether.internal", "s.aether.internal:9090", "S.DEFAULT.aether.internal.:8080", "198.19.3.4:5432",
		"[fd70:6f72:746f::1]:5432", "s.mesh.example", "s.mesh.example:9090", "s.mesh.example:", "evil.com", "s.aether.internal:*", ":", "", "\xff.aether.internal", "a.b.c.aether.internal:1",
		"s.aether.internal?version=v2", "s.aether.internal:9090?pod=a&version=v2", "s.mesh.example?:",
	} {
		f.Add(s)
	}
	cfg := testConfig()
	cfg.UnknownCap = 16
	e := newEngine(f, cfg, newPod("a", "default/s", "10.0.0.1", "5432=tcp+ 8080*+ 9090+"), newPod("b", "shop/t", "10.0.0.2", "8080*+"))
	setImport(f, e, "s.mesh.example@mesh", newImport("s.mesh.example@mesh", "8080* 9090", ingress))
	f.Fuzz(func(t *testing.T, name string) {
		a := e.Resolve(name)
		if b := e.Resolve(name); b.Kind != a.Kind || b.Service != a.Service {
			t.Errorf("%q: %v, then %v", name, a, b)
		}
		if max(e.asked.counts[plainName], e.asked.counts[wrongDestination]) > cfg.UnknownCap || e.Subsets() > 2*maxSubsetClusters(cfg.UnknownCap) {
			t.Errorf("%d names are remembered", e.Asked())
		}
		if a.Kind != Real {
			return
		}
		if a.Cluster.Name != name || a.Cluster.EDSName != name {
			t.Errorf("%q: cluster %q", name, a.Cluster.Name)
		}
		whole, _, _ := strings.Cut(name, "?") // the rest selects pods of the port
		i := strings.LastIndexByte(whole, ':')
		sni, _, _ := strings.Cut(a.Cluster.SNI, ".")
		if i < 0 && sni != "8080" {
			t.Errorf("%q: SNI %q", name, a.Cluster.SNI)
		}
		if i >= 0 && whole[i+1:] != sni {
			t.Errorf("%q: SNI %q", name, a.Cluster.SNI)
		}
	})
}
