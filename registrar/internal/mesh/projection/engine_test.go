package projection

import (
	"fmt"
	"net/netip"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"

	"github.com/portolan-mesh/portolan/api/port"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

const domain = "aether.internal"

// t0 is the time at which every test begins.
var t0 = time.Unix(1_800_000_000, 0)

// testConfig returns the default configuration.
func testConfig() Config {
	return Config{
		Domain:         domain,
		FlatNamespaces: []string{"default"},
		VIP4:           netip.MustParsePrefix("198.18.0.0/15"),
		VIP6:           netip.MustParsePrefix("fd70:6f72:746f::/64"),
		UnknownCap:     DefaultUnknownCap,
		Retention:      DefaultRetention,
	}
}

// newEngine returns a synced engine with the given pods.
func newEngine(tb testing.TB, cfg Config, pods ...model.Endpoint) *Engine {
	tb.Helper()
	e, err := New(cfg, nil, t0)
	if err != nil {
		tb.Fatal(err)
	}
	e.Synced()
	upsertPods(tb, e, pods...)
	e.TakeDirty()
	return e
}

// upsertPods adds or updates pods, each with a higher generation.
func upsertPods(tb testing.TB, e *Engine, pods ...model.Endpoint) {
	tb.Helper()
	for _, p := range pods {
		if r := e.records[p.UID]; r != nil && p.Generation <= r.generation {
			p.Generation = r.generation + 1
		}
		if err := e.Upsert(p, e.now); err != nil {
			tb.Fatal(err)
		}
	}
}

// removePods deletes pods at their current generation.
func removePods(e *Engine, uids ...string) {
	for _, uid := range uids {
		e.Delete(uid, e.records[uid].generation, e.now)
	}
}

// newPod returns a record. service is "namespace/name". ports is a space-separated list. Each entry has a number,
// an optional "=protocol", "*" for the default port, and its health: "+" healthy, "-" unhealthy or "~" draining.
func newPod(uid, service, addr, ports string) model.Endpoint {
	ep := model.Endpoint{
		UID: uid, Generation: 1, Service: parseKey(service), Weight: 1,
		Addresses: []netip.Addr{netip.MustParseAddr(addr)},
	}
	ep.Identity = model.Identity{TrustDomain: domain, Namespace: ep.Service.Namespace, Account: ep.Service.Name}
	for field := range strings.FieldsSeq(ports) {
		var p model.PortStatus
		switch field[len(field)-1] {
		case '+':
			p.Health = model.Healthy
		case '~':
			p.Health = model.Draining
		}
		field = strings.TrimRight(field, "+-~")
		spec, isDefault := strings.CutSuffix(field, "*")
		number, protocol, _ := strings.Cut(spec, "=")
		n, err := port.ParseNumber(number)
		if err != nil {
			panic(err)
		}
		p.Number = n
		p.Protocol, _ = port.ParseProtocol(protocol)
		if isDefault {
			ep.Default = n
		}
		ep.Ports = append(ep.Ports, p)
	}
	return ep
}

func parseKey(service string) model.ServiceKey {
	ns, name, _ := strings.Cut(service, "/")
	return model.ServiceKey{Namespace: ns, Name: name}
}

// mustView returns a View that must exist.
func mustView(tb testing.TB, e *Engine, service string) View {
	tb.Helper()
	v, ok := e.View(parseKey(service))
	if !ok {
		tb.Fatalf("service %s is not known", service)
	}
	return v
}

// formatHosts formats virtual hosts as "domain domain -> cluster".
func formatHosts(v View) []string {
	var out []string
	for _, h := range v.VirtualHosts {
		line := strings.ReplaceAll(strings.Join(h.Domains, " "), "."+domain, "") + " -> "
		if h.Cluster == "" {
			line += "refuse"
		} else {
			line += strings.ReplaceAll(h.Cluster, "."+domain, "")
		}
		out = append(out, line)
	}
	return out
}

// formatClusters formats clusters as "name sni protocol: uid uid~".
func formatClusters(v View) []string {
	var out []string
	for _, c := range v.Clusters {
		line := fmt.Sprintf("%s %s %s:", strings.ReplaceAll(c.Name, "."+domain, ""), c.SNI, c.Protocol)
		for _, ep := range c.Endpoints {
			line += " " + ep.UID
			if ep.Health == model.Draining {
				line += "~"
			}
		}
		out = append(out, line)
	}
	return out
}

// checkEqual compares two values and reports a difference as what.
func checkEqual[T any](tb testing.TB, what string, got, want T) {
	tb.Helper()
	if reflect.DeepEqual(got, want) {
		return // cmp is slow
	}
	if diff := cmp.Diff(want, got, cmpopts.EquateEmpty(), cmpopts.EquateComparable(netip.Addr{}, netip.AddrPort{})); diff != "" {
		tb.Errorf("%s (-want +got):\n%s", what, diff)
	}
}

// advanceStep acknowledges the service's current step.
func advanceStep(tb testing.TB, e *Engine, service string) {
	tb.Helper()
	if v := mustView(tb, e, service); !e.Advance(parseKey(service), v.Token) {
		tb.Fatalf("%s does not advance from %s", service, v.Step)
	}
}

// advanceAll advances every service until nothing is awaited, as without an Envoy.
func advanceAll(e *Engine) {
	for range 100 {
		moved := false
		for k := range e.Services() {
			v, _ := e.Shape(k)
			if v.Step != Settled {
				moved = e.Advance(k, v.Token) || moved
				break
			}
		}
		if !moved {
			return
		}
	}
	panic("the engine does not come to rest")
}

// A pod without ports is not a service, so it has no name, address or routes. If the last server of a service
// becomes such a pod, the service has no endpoints left.
func TestPureClient(t *testing.T) {
	t.Parallel()
	e := newEngine(t, testConfig(), newPod("cron", "default/cron", "10.0.0.1", ""))
	if _, ok := e.View(parseKey("default/cron")); ok {
		t.Error("a client is a service")
	}
	if _, _, ok := e.Lookup("cron.aether.internal"); ok {
		t.Error("a client resolves")
	}
	upsertPods(t, e, newPod("cron", "default/cron", "10.0.0.1", "8080*+"))
	checkEqual(t, "as a server", formatClusters(mustView(t, e, "default/cron")), []string{"cron 8080 http: cron"})
	upsertPods(t, e, newPod("cron", "default/cron", "10.0.0.1", ""))
	checkEqual(t, "as a client again", formatClusters(mustView(t, e, "default/cron")), []string{"cron 8080 http:"})
	removePods(e, "cron")
	e.Expire(t0.Add(time.Hour))
	advanceAll(e)
	e.Expire(t0.Add(3 * time.Hour))
	if len(e.index.services) != 0 || len(e.records) != 0 || len(e.addrs.owner) != 0 || len(e.idle) != 0 {
		t.Errorf("not everything was deleted: %d services, %d records", len(e.index.services), len(e.records))
	}
}

// A pod that moves to another service or another address is no longer in its
// former cluster.
func TestPodMoves(t *testing.T) {
	t.Parallel()
	e := newEngine(t, testConfig(), newPod("a", "default/payments", "10.0.0.1", "8080*+"), newPod("b", "shop/ledger", "10.0.0.2", "8080*+"))
	upsertPods(t, e, newPod("a", "shop/ledger", "10.0.0.1", "8080*+"))
	checkEqual(t, "left", formatClusters(mustView(t, e, "default/payments")), []string{"payments 8080 http:"})
	checkEqual(t, "joined", formatClusters(mustView(t, e, "shop/ledger")), []string{"ledger.shop 8080 http: a b"})
	upsertPods(t, e, newPod("a", "shop/ledger", "10.0.0.3", "8080*+"))
	c, _ := e.Cluster("ledger.shop.aether.internal")
	if len(c.Endpoints) != 2 || c.Endpoints[1].Addr != netip.MustParseAddr("10.0.0.3") {
		t.Errorf("moved: %+v", c.Endpoints)
	}
	if len(e.addrs.owner) != 2 {
		t.Errorf("%d addresses", len(e.addrs.owner))
	}
}

// A changed record reaches the clusters of all the pod's ports atomically.
func TestPromotionIsAtomic(t *testing.T) {
	t.Parallel()
	e := newEngine(t, testConfig(), newPod("a", "default/payments", "10.0.0.1", "5432=tcp- 8080*- 9090-"))
	upsertPods(t, e, newPod("a", "default/payments", "10.0.0.1", "5432=tcp+ 8080*+ 9090+"))
	changes := e.TakeDirty()
	if len(changes) != 1 || !slices.Equal(changes[0].Ports, []uint16{5432, 8080, 9090}) || changes[0].Shape || changes[0].Clusters {
		t.Errorf("changes: %+v", changes)
	}
	for _, c := range mustView(t, e, "default/payments").Clusters {
		if len(c.Endpoints) != 1 {
			t.Errorf("cluster %s has %d endpoints", c.Name, len(c.Endpoints))
		}
	}
}
