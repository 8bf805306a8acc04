package projection

import (
	"fmt"
	"net/netip"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"

	"github.com/portolan-mesh/portolan/api/port"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// Covers every kind of service: one port, several ports, tcp, mixed ports, h2, an unknown protocol, and flat and
// non-flat namespaces.
func TestViewShapes(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		name, service, ports string
		hosts, clusters      []string
		tcp                  []uint16
	}{
		{
			name: "single port", service: "default/payments", ports: "8080*+",
			hosts:    []string{"payments payments:8080 payments.default payments.default:8080 -> payments", "payments:* payments.default:* -> refuse"},
			clusters: []string{"payments 8080 http: a"},
		},
		{
			name: "namespaced", service: "shop/payments", ports: "8080*+ 9090+",
			hosts: []string{
				"payments.shop payments.shop:8080 -> payments.shop",
				"payments.shop:9090 -> payments.shop:9090",
				"payments.shop:* -> refuse",
			},
			clusters: []string{"payments.shop 8080 http: a", "payments.shop:9090 9090 http: a"},
		},
		{
			name: "mixed", service: "default/payments", ports: "5432=tcp+ 8080*+ 9090=grpc+ 9100-",
			hosts: []string{
				"payments payments:8080 payments.default payments.default:8080 -> payments",
				"payments:9090 payments.default:9090 -> payments:9090",
				"payments:9100 payments.default:9100 -> payments:9100",
				"payments:* payments.default:* -> refuse",
			},
			clusters: []string{
				"payments 8080 http: a", "payments:9090 9090 h2: a", "payments:9100 9100 http:",
				"198.19.19.167:5432 5432.payments.default tcp: a",
				"[fd70:6f72:746f::1:13a7]:5432 5432.payments.default tcp: a",
			},
			tcp: []uint16{5432},
		},
		{
			name: "tcp default", service: "default/payments", ports: "5432=tcp*+ 9090+",
			hosts: []string{
				"payments payments.default -> refuse",
				"payments:9090 payments.default:9090 -> payments:9090",
				"payments:* payments.default:* -> refuse",
			},
			clusters: []string{
				"payments:9090 9090 http: a",
				"198.19.19.167:5432 5432.payments.default tcp: a",
				"[fd70:6f72:746f::1:13a7]:5432 5432.payments.default tcp: a",
			},
			tcp: []uint16{5432},
		},
		{
			name: "unknown protocol is unroutable, never HTTP", service: "default/payments", ports: "7000=quic+ 8080*+",
			hosts:    []string{"payments payments:8080 payments.default payments.default:8080 -> payments", "payments:* payments.default:* -> refuse"},
			clusters: []string{"payments 8080 http: a"},
		},
		{
			name: "unknown protocol on the default port", service: "default/payments", ports: "7000=quic*+",
			hosts: []string{"payments payments.default -> refuse", "payments:* payments.default:* -> refuse"},
		},
	} {
		t.Run(tt.name, func(t *testing.T) {
			e := newEngine(t, testConfig(), newPod("a", tt.service, "10.0.0.1", tt.ports))
			v := mustView(t, e, tt.service)
			checkEqual(t, "virtual hosts", formatHosts(v), tt.hosts)
			checkEqual(t, "clusters", formatClusters(v), tt.clusters)
			checkEqual(t, "tcp ports", v.TCPPorts, tt.tcp)
			if v.Step != Settled || len(v.Await) != 0 || len(v.Retired) != 0 {
				t.Errorf("a new service awaits something: %s %v %v", v.Step, v.Await, v.Retired)
			}
			checkReferences(t, e)
		})
	}
}

// checkReferences checks all services: every cluster that a virtual host names is in
// the same View and is returned by Cluster and Resolve, or is a tombstone if another mesh has
// withdrawn it, and no domain, virtual host, cluster or EDS name exists twice.
func checkReferences(tb testing.TB, e *Engine) {
	tb.Helper()
	seen := map[string]bool{}
	once := func(what, name string) {
		if seen[what+name] {
			tb.Fatalf("%s %q exists twice", what, name)
		}
		seen[what+name] = true
	}
	for k := range e.Services() {
		v, _ := e.View(k)
		for _, c := range v.Clusters {
			once("cluster", c.Name)
			once("EDS name", c.EDSName)
			if c.Imported && len(c.Identities) == 0 {
				if a := e.Resolve(c.Name); a.Kind != Tombstone {
					tb.Fatalf("withdrawn cluster %q is %s", c.Name, a.Kind)
				}
				continue
			}
			got, ok := e.Cluster(c.Name)
			if !ok || !cmp.Equal(got, c, cmpopts.EquateComparable(netip.Addr{}, netip.AddrPort{})) {
				tb.Fatalf("Cluster(%q) = %+v, %v; the View has %+v", c.Name, got, ok, c)
			}
			if got.EDSName != got.Name {
				tb.Fatalf("cluster %q has EDS name %q", got.Name, got.EDSName)
			}
		}
		for _, h := range v.VirtualHosts {
			once("virtual host", h.Name)
			for _, d := range h.Domains {
				once("domain", d)
			}
			if h.Cluster == "" {
				continue
			}
			if !slices.ContainsFunc(v.Clusters, func(c Cluster) bool { return c.Name == h.Cluster }) {
				tb.Fatalf("virtual host %q leads to cluster %q, which is not in the View", h.Name, h.Cluster)
			}
		}
	}
}

// A cluster contains an explicit SNI equal to the port, the identities of the service, and each pod's primary
// address with weight, locality and metadata.
func TestClusterContent(t *testing.T) {
	t.Parallel()
	a := newPod("a", "default/payments", "10.0.0.2", "8080*+ 9090~")
	a.Weight, a.Locality, a.Metadata = 7, model.Locality{Region: "r", Zone: "z"}, map[string]string{"version": "v1"}
	a.Addresses = append(a.Addresses, netip.MustParseAddr("fd00::2"))
	b := newPod("b", "default/payments", "10.0.0.1", "8080*+ 9090+")
	b.Identity.Account = "payments-v2"
	e := newEngine(t, testConfig(), a, b)
	got, ok := e.Cluster("payments.aether.internal:9090")
	if !ok {
		t.Fatal("no cluster")
	}
	checkEqual(t, "cluster", got, Cluster{
		ID:       ClusterID{Service: parseKey("default/payments"), Port: 9090},
		Name:     "payments.aether.internal:9090",
		EDSName:  "payments.aether.internal:9090",
		SNI:      "9090",
		Protocol: port.HTTP,
		Identities: []string{
			"spiffe://aether.internal/ns/default/sa/payments",
			"spiffe://aether.internal/ns/default/sa/payments-v2",
		},
		Endpoints: []ClusterEndpoint{
			{Addr: b.Addresses[0], Weight: 1, Health: model.Healthy, UID: "b"},
			{Addr: a.Addresses[0], Other: netip.AddrPortFrom(a.Addresses[1], 0), Weight: 7, Health: model.Draining, UID: "a", Locality: a.Locality, Metadata: a.Metadata},
		},
	})
}

// The endpoints of a port are exactly the pods that list it and on which it is healthy or draining. After the last
// pod is removed, the load assignment is empty.
func TestPortSets(t *testing.T) {
	t.Parallel()
	e := newEngine(t, testConfig(),
		newPod("a", "default/payments", "10.0.0.1", "8080*+"),
		newPod("b", "default/payments", "10.0.0.2", "8080*+ 9090+"),
		newPod("c", "default/payments", "10.0.0.3", "8080*~ 9090-"),
		newPod("d", "default/payments", "10.0.0.4", "8080*- 9090~"))
	checkEqual(t, "clusters", formatClusters(mustView(t, e, "default/payments")), []string{"payments 8080 http: a b c~", "payments:9090 9090 http: b d~"})

	upsertPods(t, e, newPod("b", "default/payments", "10.0.0.2", "8080*+ 9090-"))
	removePods(e, "d")
	checkEqual(t, "after", formatClusters(mustView(t, e, "default/payments")), []string{"payments 8080 http: a b c~", "payments:9090 9090 http:"})
}

// A port that a new version adds is refused until the first pod lists it, and then has
// exactly the pods that do. The same is true in reverse when a port is removed, and
// other ports never change.
func TestPortRollout(t *testing.T) {
	t.Parallel()
	const svc, v1, v2 = "default/payments", "8080*+", "8080*+ 9090+"
	e := newEngine(t, testConfig(), newPod("a", svc, "10.0.0.1", v1), newPod("b", svc, "10.0.0.2", v1))
	if a := e.Resolve("payments.aether.internal:9090"); a.Kind != Tombstone {
		t.Errorf("before: %s", a.Kind)
	}
	upsertPods(t, e, newPod("a", svc, "10.0.0.1", v2))
	changes := e.TakeDirty()
	if len(changes) != 1 || !changes[0].Shape || !slices.Equal(changes[0].Ports, []uint16{9090}) ||
		!slices.Equal(changes[0].Resolvable, []string{"payments.aether.internal:9090"}) {
		t.Errorf("changes: %+v", changes)
	}
	checkEqual(t, "one of two", formatClusters(mustView(t, e, svc)), []string{"payments 8080 http: a b", "payments:9090 9090 http: a"})
	upsertPods(t, e, newPod("b", svc, "10.0.0.2", v2))
	if changes := e.TakeDirty(); len(changes) != 1 || changes[0].Shape || changes[0].Clusters || !changes[0].Endpoints {
		t.Errorf("the second pod changes more than endpoints: %+v", changes)
	}
	checkEqual(t, "both", formatClusters(mustView(t, e, svc)), []string{"payments 8080 http: a b", "payments:9090 9090 http: a b"})
	upsertPods(t, e, newPod("a", svc, "10.0.0.1", v1))
	checkEqual(t, "one left", formatClusters(mustView(t, e, svc)), []string{"payments 8080 http: a b", "payments:9090 9090 http: b"})
	upsertPods(t, e, newPod("b", svc, "10.0.0.2", v1))
	checkEqual(t, "none left", formatClusters(mustView(t, e, svc)), []string{"payments 8080 http: a b"})
	if a := e.Resolve("payments.aether.internal:9090"); a.Kind != Tombstone || a.Service != parseKey(svc) {
		t.Errorf("after: %+v", a)
	}
}

// routeAuthority returns where the route table sends a mesh authority: a cluster, "refuse", or "on demand" for a
// name that is not in the table.
func routeAuthority(e *Engine, authority string) string {
	envoy := newSimEnvoy()
	for k := range e.Services() {
		v, _ := e.Shape(k)
		for _, h := range v.VirtualHosts {
			for _, d := range h.Domains {
				envoy.routes[d] = h.Cluster
			}
		}
	}
	cluster, ok := envoy.route(authority)
	switch {
	case !ok:
		return "refuse"
	case envoy.routes[authority] == "":
		return "on demand"
	}
	return cluster
}

// Routes of a service with 8080 (default), 9090 and 5432=tcp. Ports that it does not serve are refused by the route
// table itself, so Envoy never asks the registrar for them.
func TestAddressing(t *testing.T) {
	t.Parallel()
	e := newEngine(t, testConfig(), newPod("a", "default/payments", "10.0.0.1", "5432=tcp+ 8080*+ 9090=h2+"), newPod("b", "shop/ledger", "10.0.0.2", "8080*+"))
	for _, tt := range []struct{ authority, want string }{
		{"payments", "payments"},
		{"payments:8080", "payments"},
		{"payments.default", "payments"},
		{"payments.default:8080", "payments"},
		{"payments:9090", "payments:9090"},
		{"payments.default:9090", "payments:9090"},
		{"payments:5432", "refuse"},
		{"payments.default:5432", "refuse"},
		{"payments:7777", "refuse"},
		{"payments.default:7777", "refuse"},
		{"ledger.shop", "ledger.shop"},
		{"ledger.shop:8080", "ledger.shop"},
		{"ledger.shop:9090", "refuse"},
		{"ledger", "on demand"},
		{"unknown", "on demand"},
		{"unknown:9090", "on demand"},
		{"payments.shop", "on demand"},
	} {
		host, number, hasPort := strings.Cut(tt.authority, ":")
		host += "." + domain
		if hasPort {
			host += ":" + number
		}
		if got := strings.ReplaceAll(routeAuthority(e, host), "."+domain, ""); got != tt.want {
			t.Errorf("%s leads to %q, want %q", tt.authority, got, tt.want)
		}
	}
}

// A single-port service is the same whether or not others have several ports, and its
// pods' clusters contain nothing of other services.
func TestSinglePortIsUntouched(t *testing.T) {
	t.Parallel()
	single := newPod("a", "default/single", "10.0.0.1", "8080*+")
	alone := newEngine(t, testConfig(), single)
	among := newEngine(t, testConfig(), single, newPod("b", "default/multi", "10.0.0.2", "5432=tcp+ 8080*+ 9090=h2+"), newPod("c", "shop/single", "10.0.0.3", "9090*+ 9100+"))
	upsertPods(t, among, newPod("b", "default/multi", "10.0.0.2", "5432=tcp+ 8080+ 9090=h2*+"))
	checkEqual(t, "view", mustView(t, among, "default/single"), mustView(t, alone, "default/single"))
}

// Adding and removing pods, and changes of their health or weight, do not change the
// bytes of any cluster. The only exception is the first pod with a new account, whose
// identity then stays.
func TestPodsChangeNoCluster(t *testing.T) {
	t.Parallel()
	const svc = "default/s"
	e := newEngine(t, testConfig(), newPod("a", svc, "10.0.0.1", "5432=tcp+ 8080*+ 9090+"))
	want, _ := e.Shape(parseKey(svc))
	same := func(what string) {
		t.Helper()
		for _, c := range e.TakeDirty() {
			if c.Shape || c.Clusters {
				t.Errorf("%s: %+v", what, c)
			}
		}
		got, _ := e.Shape(parseKey(svc))
		checkEqual(t, what, got.Clusters, want.Clusters)
		checkEqual(t, what, got.VirtualHosts, want.VirtualHosts)
	}
	upsertPods(t, e, newPod("b", svc, "10.0.0.2", "5432=tcp+ 8080*+ 9090+"))
	same("one pod more")
	weighted := newPod("b", svc, "10.0.0.2", "5432=tcp- 8080*~ 9090+")
	weighted.Weight = 100
	upsertPods(t, e, weighted)
	same("health and weight")
	removePods(e, "b")
	same("one pod less")
	other := newPod("c", svc, "10.0.0.3", "5432=tcp+ 8080*+ 9090+")
	other.Identity.Account = "other"
	upsertPods(t, e, other)
	if c := e.TakeDirty(); len(c) != 1 || !c[0].Clusters || c[0].Shape || !c[0].Entry {
		t.Errorf("a new account: %+v", c)
	}
	want, _ = e.Shape(parseKey(svc))
	checkEqual(t, "identities", want.Clusters[0].Identities, []string{"spiffe://aether.internal/ns/default/sa/other", "spiffe://aether.internal/ns/default/sa/s"})
	removePods(e, "c", "a")
	same("the last pods")
}

// 256 reads of the same state are equal, whatever the iteration order of maps.
func TestViewsAreStable(t *testing.T) {
	t.Parallel()
	e := newEngine(t, testConfig())
	for i := range 20 {
		p := newPod(strconv.Itoa(i), "default/s", fmt.Sprintf("10.0.0.%d", 20-i), []string{"8080*+ 9090+", "5432=tcp+ 8080*~", "7000*+ 9090=h2+"}[i%3])
		p.Identity.Account = fmt.Sprint("account", i%5)
		upsertPods(t, e, p)
	}
	for _, name := range []string{"s.aether.internal:8080", "S.aether.internal:9090", "s.default.aether.internal"} {
		e.Resolve(name)
	}
	want := mustView(t, e, "default/s")
	for range 256 {
		checkEqual(t, "view", mustView(t, e, "default/s"), want)
	}
}

// Others counts the other pods of a port: not the pod itself, nor pods that serve another
// class of protocol there, nor pods without the port.
func TestOthers(t *testing.T) {
	t.Parallel()
	e := newEngine(t, testConfig(),
		newPod("a", "default/s", "10.0.0.1", "8080*+ 9090+"), newPod("b", "default/s", "10.0.0.2", "8080*+ 9090+"),
		newPod("c", "default/s", "10.0.0.3", "8080*+ 9090~"), newPod("d", "default/s", "10.0.0.4", "8080*+ 9090-"),
		newPod("e", "default/s", "10.0.0.5", "8080*+ 9090=tcp+"))
	for _, tt := range []struct {
		uid               string
		port              uint16
		healthy, draining int
	}{
		{"a", 9090, 1, 1},
		{"c", 9090, 2, 0},
		{"d", 9090, 2, 1},
		{"unknown", 8080, 5, 0},
		{"a", 7000, 0, 0},
	} {
		if healthy, draining := e.Others(tt.uid, parseKey("default/s"), tt.port); healthy != tt.healthy || draining != tt.draining {
			t.Errorf("besides %s on %d: %d healthy, %d draining, want %d and %d", tt.uid, tt.port, healthy, draining, tt.healthy, tt.draining)
		}
	}
	if healthy, draining := e.Others("a", parseKey("default/none"), 8080); healthy+draining != 0 {
		t.Errorf("%d serve a service that does not exist", healthy+draining)
	}
}
