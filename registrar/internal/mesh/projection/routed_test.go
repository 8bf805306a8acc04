package projection

import (
	"fmt"
	"strings"
	"testing"

	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

func nameTestBackend(service string, number uint16, selected map[string]string) string {
	return NameBackend(domain, model.BackendRef{Target: model.RouteTarget{Service: parseKey(service)}, Port: number}, selected)
}

// A backend's cluster has exactly the selected pods of its port and an SNI with the service, even if applications have used up
// the limits for names and subsets.
func TestBackendCluster(t *testing.T) {
	t.Parallel()
	cfg := testConfig()
	cfg.UnknownCap = 1
	a, b := newPod("a", "shop/pay", "10.0.0.1", "5432=tcp+ 8080*+"), newPod("b", "shop/pay", "10.0.0.2", "8080*+")
	b.Metadata = map[string]string{"version": "v 2"}
	e := newEngine(t, cfg, a, b)
	for i := range 5 {
		e.Resolve(fmt.Sprintf("x%d.%s", i, domain))
		e.Resolve(fmt.Sprintf("pay.shop.%s?pod=%d", domain, i))
	}
	for version, want := range map[string]int{"": 2, "v 2": 1, "v3": 0} {
		selected := map[string]string{"version": version}
		if version == "" {
			selected = nil
		}
		got := e.Resolve(nameTestBackend("shop/pay", 8080, selected))
		if c := got.Cluster; got.Kind != Real || !c.Backend || c.SNI != "http.8080.pay.shop" || len(c.Endpoints) != want {
			t.Errorf("version %q: got %+v, want %d endpoints", version, got, want)
		}
	}
	later := nameTestBackend("shop/later", 8080, nil)
	for _, name := range []string{nameTestBackend("shop/pay", 5432, nil), nameTestBackend("shop/pay", 9090, nil), later} {
		checkEqual(t, name, e.Resolve(name).Kind, Tombstone)
	}
	upsertPods(t, e, newPod("c", "shop/later", "10.0.0.3", "8080*+"))
	checkEqual(t, "resolvable", e.TakeDirty()[0].Resolvable, []string{later})
}

// A route that names a port keeps its service, which expires after the route is deleted.
func TestRouteKeepsService(t *testing.T) {
	t.Parallel()
	e := newEngine(t, testConfig(), newPod("a", "shop/pay", "10.0.0.1", "8080+ 9090*+"))
	e.SetRouted(parseKey("shop/pay"), []uint16{7070, 8080}, t0)
	v := mustView(t, e, "shop/pay")
	checkEqual(t, "advertised", []int{v.Ports[0].Advertised, v.Ports[1].Advertised, v.Ports[2].Advertised}, []int{0, 1, 1})
	removePods(e, "a")
	checkEqual(t, "ports for other meshes", len(e.Served(v.Service).Ports), 2)
	later := t0.Add(10 * DefaultRetention)
	e.Expire(later)
	checkEqual(t, "hosts without pods", formatHosts(mustView(t, e, "shop/pay")), formatHosts(v))
	e.SetRouted(parseKey("shop/pay"), nil, later)
	checkEqual(t, "expiry", e.Expire(later), later.Add(DefaultRetention))
	e.Expire(later.Add(DefaultRetention))
	checkEqual(t, "step", mustView(t, e, "shop/pay").Step, Leaving)
}

// A service that is known only from routes guesses no default port among several, even after a restart, until it has a pod.
func TestServiceWithoutPods(t *testing.T) {
	t.Parallel()
	e := newEngine(t, testConfig())
	e.SetRouted(parseKey("shop/one"), []uint16{8080}, t0)
	e.SetRouted(parseKey("shop/two"), []uint16{8080, 9090}, t0)
	checkEqual(t, "committed", []uint16{mustView(t, e, "shop/one").Committed, mustView(t, e, "shop/two").Committed}, []uint16{8080, 0})
	checkEqual(t, "own cluster", e.Resolve("one.shop."+domain).Kind, Tombstone)
	checkEqual(t, "served", e.Served(parseKey("shop/one")).Ports, nil)

	e.SetRouted(parseKey("shop/one"), []uint16{8081}, t0)
	advanceAll(e)
	checkEqual(t, "committed after the route's port has changed", mustView(t, e, "shop/one").Committed, 8081)

	entry, _ := e.Entry(parseKey("shop/two"))
	e, err := New(testConfig(), []Entry{entry}, t0)
	if err != nil {
		t.Fatal(err)
	}
	e.Synced()
	e.SetRouted(parseKey("shop/two"), []uint16{8080, 9090}, t0)
	checkEqual(t, "committed after a restart", mustView(t, e, "shop/two").Committed, 0)
	upsertPods(t, e, newPod("a", "shop/two", "10.0.0.1", "8080*+ 9090+"))
	advanceAll(e)
	checkEqual(t, "committed with a pod", mustView(t, e, "shop/two").Committed, 8080)
	checkEqual(t, "own cluster with a pod", e.Resolve("two.shop."+domain).Kind, Real)
}

// While the default port changes, no request of a service with routes uses the bare cluster, whose port is uncertain.
func TestRoutedHostsAvoidChangingCluster(t *testing.T) {
	t.Parallel()
	e := newEngine(t, testConfig(), newPod("a", "shop/pay", "10.0.0.1", "8080*+ 9090+"))
	upsertPods(t, e, newPod("a", "shop/pay", "10.0.0.1", "8080+ 9090*+"))
	var got []string
	for range 3 {
		v := mustView(t, e, "shop/pay")
		dialed := map[string]bool{}
		for i, h := range v.VirtualHosts[:len(v.VirtualHosts)-1] {
			r := e.Routing(v.Service).ReplaceHost(h)
			for _, d := range r.ByAddress.Domains {
				dialed[d] = true
			}
			if i == 0 {
				got = append(got, fmt.Sprint(v.Step, " ", r.Port, " ", strings.TrimPrefix(r.ByName.Cluster, "pay.shop."), " ", strings.Replace(r.ByAddress.Cluster, v.VIP4.String(), "VIP", 1)))
			}
		}
		checkEqual(t, "addresses of ports 80, 8080 and 9090", len(dialed), 6)
		advanceStep(t, e, "shop/pay")
	}
	checkEqual(t, "requests without a port", got, []string{
		"splitting 9090 aether.internal:9090 http://VIP:9090", "moving 9090 aether.internal:9090 http://VIP:9090", "joining 9090 aether.internal http://VIP:9090",
	})
}

// While the default port moves to a tcp port, port 80 of the VIP still leads to the old port, and needs its rules.
func TestRefusedHostKeepsRulesByAddress(t *testing.T) {
	t.Parallel()
	e := newEngine(t, testConfig(), newPod("a", "shop/pay", "10.0.0.1", "5432=tcp+ 8080*+"))
	upsertPods(t, e, newPod("a", "shop/pay", "10.0.0.1", "5432=tcp*+ 8080+"))
	v := mustView(t, e, "shop/pay")
	if r := e.Routing(v.Service).ReplaceHost(v.VirtualHosts[0]); v.VirtualHosts[0].Cluster != "" || r.Port != 8080 || len(r.ByAddress.Domains) != 2 {
		t.Errorf("%+v is replaced by %+v", v.VirtualHosts[0], r)
	}
}
