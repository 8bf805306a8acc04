package publisher

import (
	"net/netip"
	"slices"
	"testing"
	"time"

	clusterv3 "github.com/envoyproxy/go-control-plane/envoy/config/cluster/v3"
	tlsv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/transport_sockets/tls/v3"
	resourcev3 "github.com/envoyproxy/go-control-plane/pkg/resource/v3"
	"github.com/google/go-cmp/cmp"
	"github.com/miekg/dns"

	"github.com/portolan-mesh/portolan/api/port"
	"github.com/portolan-mesh/portolan/registrar/internal/dns/responder"
	"github.com/portolan-mesh/portolan/registrar/internal/dns/table"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/resource"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/xdstest"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

var meshA = model.Peer{Name: "mesh-a", TrustDomain: "mesh-a.td", Roots: []byte("a")}

const (
	orders   = "orders.shop.mesh-a.example"
	instance = "p5432." + orders
)

// importOf returns an import from mesh-a with these ports, which must be ascending. The first is the default port.
func importOf(host string, ports ...port.Port) model.Import {
	imp := model.Import{
		Service: model.ServiceKey{Peer: "mesh-a", Name: host}, TrustDomain: "mesh-a.td",
		SANs: []string{"spiffe://mesh-a.td/ns/shop/sa/orders"}, Default: ports[0].Number,
	}
	for _, pt := range ports {
		imp.Ports = append(imp.Ports, model.ImportPort{
			Port: pt, SNI: pt.Protocol.String() + ".chosen-by-mesh-a",
			Endpoints: []netip.AddrPort{netip.MustParseAddrPort("203.0.113.10:15443")},
		})
	}
	return imp
}

// resolve asks mesh DNS, with the published names, for an IPv4 address.
func (n *recordedNames) resolve(t *testing.T, name string) (string, responder.Outcome) {
	t.Helper()
	n.mu.Lock()
	vips := map[string]table.VIP{}
	for name, a := range n.last {
		vips[name] = table.VIP{V4: a.V4, V6: a.V6}
	}
	n.mu.Unlock()
	names := table.New()
	_, err := names.Apply(table.Change{Full: true, Settings: &table.Settings{Domain: domain}, SetNames: vips})
	must(t, err)
	query, err := new(dns.Msg).SetQuestion(name+".", dns.TypeA).Pack()
	must(t, err)
	d := responder.New(names).Respond(responder.Query{Raw: query})
	answer := new(dns.Msg)
	if d.Reply != nil {
		must(t, answer.Unpack(d.Reply))
	}
	for _, rr := range answer.Answer {
		return rr.(*dns.A).A.String(), d.Outcome
	}
	return "", d.Outcome
}

// Pods can call what another mesh offers. Its names resolve, each port has a route and a cluster that points to the
// other mesh's ingress with that mesh's settings, and the pods send raw TCP to Envoy. When the service is
// withdrawn, calls fail immediately, and the names are removed after the retention period.
func TestImports(t *testing.T) {
	t.Parallel()
	f := startFixture(t)
	ads, odcds := f.connectEnvoy(t, nil)
	f.SetPeers([]model.Peer{meshA})
	database := port.Port{Number: 5432, Protocol: port.TCP}
	f.SetImports(nil, []model.Import{importOf(instance, database), importOf(orders, database, port.Port{Number: 8080, Protocol: port.HTTP}, port.Port{Number: 9090, Protocol: port.H2})})
	vip := f.names.waitFor(t, orders)
	other := f.names.waitFor(t, instance)
	if got, outcome := f.names.resolve(t, orders); got != vip.V4.String() || outcome != responder.Answered {
		t.Errorf("%s resolves to %q (%s), want %s", orders, got, outcome, vip.V4)
	}
	if _, outcome := f.names.resolve(t, "other.mesh-a.example"); outcome != responder.Forwarded {
		t.Errorf("a name that is not imported is %s", outcome)
	}
	waitFor(t, ads, resourcev3.RouteType, "the table", func(st *xdstest.State) bool {
		r := getRoutes(st)
		return r[orders+":8080"] == orders+":8080" && r[orders+":9090"] == orders+":9090"
	})
	byAddress := netip.AddrPortFrom(vip.V4, 5432).String()
	for name, sni := range map[string]string{orders + ":8080": "http", orders + ":9090": "h2", byAddress: "tcp"} {
		must(t, odcds.Subscribe(resourcev3.ClusterType, name))
		waitFor(t, odcds, resourcev3.ClusterType, name, hasResource(name))
		c, tls := clusterOf(t, odcds.State(resourcev3.ClusterType), name)
		validation := tls.GetCommonTlsContext().GetCombinedValidationContext()
		got := []string{
			tls.GetSni(), validation.GetValidationContextSdsSecretConfig().GetName(),
			validation.GetDefaultValidationContext().GetMatchTypedSubjectAltNames()[0].GetMatcher().GetExact(),
		}
		if d := cmp.Diff([]string{sni + ".chosen-by-mesh-a", resource.BundleSecret("mesh-a.td"), "spiffe://mesh-a.td/ns/shop/sa/orders"}, got); d != "" {
			t.Errorf("%s (-want +got):\n%s", name, d)
		}
		if name == byAddress && c.GetAltStatName() != "orders_shop_mesh-a_example_5432" {
			t.Errorf("statistics of raw TCP are called %s", c.GetAltStatName())
		}
		must(t, ads.Subscribe(resourcev3.EndpointType, name))
		waitFor(t, ads, resourcev3.EndpointType, name, hasResource(name))
		la, err := getAssignment(ads.State(resourcev3.EndpointType), name)
		must(t, err)
		address := la.GetEndpoints()[0].GetLbEndpoints()[0].GetEndpoint().GetAddress().GetSocketAddress()
		if address.GetAddress() != "203.0.113.10" || address.GetPortValue() != 15443 {
			t.Errorf("%s leads to %v", name, address)
		}
	}
	want := []model.TCPPort{}
	for _, a := range []netip.Addr{vip.V4, vip.V6, other.V4, other.V6} {
		want = append(want, model.TCPPort{AddrPort: netip.AddrPortFrom(a, 5432)})
	}
	slices.SortFunc(want, func(a, b model.TCPPort) int { return a.Compare(b.AddrPort) })
	if got := f.TCPPorts(); !slices.Equal(got, want) {
		t.Errorf("the pods have the tcp ports %v, want %v", got, want)
	}

	f.SetImports([]model.ServiceKey{{Peer: "mesh-a", Name: orders}, {Peer: "mesh-a", Name: instance}}, nil)
	for _, name := range []string{orders + ":8080", byAddress} {
		waitFor(t, odcds, resourcev3.ClusterType, "a tombstone", func(st *xdstest.State) bool { return sniOf(t, st, name) == "tombstone" })
	}
	if got := f.TCPPorts(); len(got) != 4 || !got[0].Closed {
		t.Errorf("withdrawn: the pods have the tcp ports %v", got)
	}
	f.mu.Lock()
	f.engine.Expire(time.Now().Add(time.Hour))
	f.flushChanges()
	f.mu.Unlock()
	waitFor(t, ads, resourcev3.RouteType, "no routes", func(st *xdstest.State) bool { _, ok := getRoutes(st)[orders]; return !ok })
	waitFor(t, odcds, resourcev3.ClusterType, "no cluster", func(st *xdstest.State) bool { return !hasResource(orders + ":8080")(st) })
	f.names.waitForNone(t, orders)
	if _, outcome := f.names.resolve(t, orders); outcome != responder.Forwarded {
		t.Errorf("forgotten, but %s", outcome)
	}
}

func clusterOf(t *testing.T, st *xdstest.State, name string) (*clusterv3.Cluster, *tlsv3.UpstreamTlsContext) {
	t.Helper()
	c, tls := new(clusterv3.Cluster), new(tlsv3.UpstreamTlsContext)
	must(t, st.Resources[name].Body.UnmarshalTo(c))
	must(t, c.GetTransportSocket().GetTypedConfig().UnmarshalTo(tls))
	return c, tls
}

// The names of one object are added and removed together, in the route table and in mesh DNS. An unchanged object
// causes no write and no Envoy update.
func TestImportsAreOneChange(t *testing.T) {
	t.Parallel()
	f := startFixture(t)
	f.SetPeers([]model.Peer{meshA})
	ads, _ := f.connectEnvoy(t, nil)
	waitFor(t, ads, resourcev3.RouteType, "the first table", hasResource(resource.RoutesName))
	web := port.Port{Number: 8080, Protocol: port.HTTP}
	both := func() []model.Import { return []model.Import{importOf("p8080."+orders, web), importOf(orders, web)} }
	f.SetImports(nil, both())
	f.names.waitFor(t, orders)
	waitFor(t, ads, resourcev3.RouteType, "the names", func(st *xdstest.State) bool { _, ok := getRoutes(st)[orders]; return ok })
	st := ads.State(resourcev3.RouteType)
	if _, ok := getRoutes(st)["p8080."+orders]; !ok || st.Received[resource.RoutesName] != 2 {
		t.Errorf("the table was sent %d times: %v", st.Received[resource.RoutesName], getRoutes(st))
	}
	f.saved.mu.Lock()
	saved := len(f.saved.steps)
	f.saved.mu.Unlock()
	f.SetImports(nil, both())
	f.mu.Lock()
	if len(f.pending)+len(f.dns.unsaved) != 0 || f.dns.dirty {
		t.Errorf("an equal object changes something: %v", f.pending)
	}
	f.mu.Unlock()
	if saved != 2 {
		t.Errorf("%d entries were saved, want 2", saved)
	}
}

// An import is ignored and logged if no peer's roots can verify it, or if it would be verified by this mesh's
// roots.
func TestImportOfUnknownPeer(t *testing.T) {
	t.Parallel()
	f := startFixture(t)
	f.SetPeers([]model.Peer{meshA})
	web := port.Port{Number: 8080, Protocol: port.HTTP}
	ours, unknown := importOf("a.mesh-a.example", web), importOf("b.mesh-a.example", web)
	ours.TrustDomain, ours.SANs = domain, []string{"spiffe://" + domain + "/ns/default/sa/payments"}
	unknown.Service.Peer = "mesh-c"
	f.SetImports(nil, []model.Import{ours, unknown, importOf("c."+domain, web), importOf("d.mesh-a.example", web)})
	if got := f.Services(); len(got) != 1 || got[0].Name != "d.mesh-a.example" {
		t.Errorf("services %v", got)
	}
	if a, b := f.log.linesContaining("unknown peer or trust domain"), f.log.linesContaining("its name is under the mesh domain"); len(a) != 2 || len(b) != 1 {
		t.Errorf("logged %q and %q", a, b)
	}
}

// A service that is withdrawn while its default port changes is still forgotten, because its steps do not wait for
// load assignments that tombstones do not have.
func TestImportWithdrawnDuringStep(t *testing.T) {
	t.Parallel()
	f := startFixture(t)
	f.SetPeers([]model.Peer{meshA})
	ads, odcds := f.connectEnvoy(t, nil)
	web, grpc := port.Port{Number: 8080, Protocol: port.HTTP}, port.Port{Number: 9090, Protocol: port.H2}
	f.SetImports(nil, []model.Import{importOf(orders, web, grpc)})
	f.names.waitFor(t, orders)
	must(t, odcds.Subscribe(resourcev3.ClusterType, orders))
	must(t, ads.Subscribe(resourcev3.EndpointType, orders))
	waitFor(t, odcds, resourcev3.ClusterType, "the cluster", func(st *xdstest.State) bool { return sniOf(t, st, orders) == "http.chosen-by-mesh-a" })
	moved := importOf(orders, web, grpc)
	moved.Default = 9090
	f.SetImports(nil, []model.Import{moved})
	waitFor(t, odcds, resourcev3.ClusterType, "the new default port", func(st *xdstest.State) bool { return sniOf(t, st, orders) == "h2.chosen-by-mesh-a" })
	f.SetImports([]model.ServiceKey{moved.Service}, nil)
	f.mu.Lock()
	f.engine.Expire(time.Now().Add(time.Hour))
	f.flushChanges()
	f.mu.Unlock()
	waitFor(t, odcds, resourcev3.ClusterType, "no cluster", func(st *xdstest.State) bool { return !hasResource(orders)(st) })
	f.names.waitForNone(t, orders)
}
