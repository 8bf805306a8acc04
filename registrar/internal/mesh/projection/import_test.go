package projection

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/portolan-mesh/portolan/api/port"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// importKey returns the key of "host@peer".
func importKey(text string) model.ServiceKey {
	host, peer, _ := strings.Cut(text, "@")
	return model.ServiceKey{Peer: peer, Name: host}
}

// newImport returns an import of "host@peer". Ports are a number, "=protocol" and "*" on the
// default; each is reached through all ingresses.
func newImport(service, ports string, ingresses ...string) *model.Import {
	k := importKey(service)
	imp := &model.Import{Service: k, TrustDomain: k.Peer + ".td", SANs: []string{"spiffe://" + k.Peer + ".td/ns/shop/sa/payments"}}
	for field := range strings.FieldsSeq(ports) {
		spec, isDefault := strings.CutSuffix(field, "*")
		number, protocol, _ := strings.Cut(spec, "=")
		n, err := port.ParseNumber(number)
		if err != nil {
			panic(err)
		}
		p := model.ImportPort{Number: n, SNI: number + "." + k.Name}
		p.Protocol, _ = port.ParseProtocol(protocol)
		for _, a := range ingresses {
			p.Endpoints = append(p.Endpoints, netip.MustParseAddrPort(a))
		}
		if isDefault {
			imp.Default = n
		}
		imp.Ports = append(imp.Ports, p)
	}
	return imp
}

// setImport replaces an import of "host@peer", or removes it if imp is nil.
func setImport(tb testing.TB, e *Engine, service string, imp *model.Import) {
	tb.Helper()
	if imp == nil {
		e.RemoveImport(importKey(service), e.now)
	} else if err := e.SetImport(*imp, e.now); err != nil {
		tb.Fatal(err)
	}
}

func importView(tb testing.TB, e *Engine, service string) View {
	tb.Helper()
	v, ok := e.View(importKey(service))
	if !ok {
		tb.Fatalf("%s is not known", service)
	}
	return v
}

// ingressesOf formats clusters as "name sni: endpoint endpoint".
func ingressesOf(clusters []Cluster) []string {
	var out []string
	for _, c := range clusters {
		line := c.Name + " " + c.SNI + ":"
		for _, ep := range c.Endpoints {
			line += " " + netip.AddrPortFrom(ep.Addr, ep.Port).String()
		}
		out = append(out, line)
	}
	return out
}

const (
	payments = "payments.shop.mesh-a.example@mesh-a"
	ingress  = "203.0.113.10:15443"
)

// An imported service has names, an address, virtual hosts and a cluster per port, like a local service. Its
// clusters use the settings that the other mesh chose. Two services behind the same ingress both have it as an
// endpoint.
func TestImport(t *testing.T) {
	t.Parallel()
	e := newEngine(t, testConfig(), newPod("a", "shop/payments", "10.0.0.1", "8080*+"))
	setImport(t, e, payments, newImport(payments, "5432=tcp 8080* 9090=h2", ingress, "[2001:db8::1]:443"))
	setImport(t, e, "orders.mesh-a.example@mesh-a", newImport("orders.mesh-a.example@mesh-a", "8080*", ingress))
	v := importView(t, e, payments)
	checkEqual(t, "names", v.Spellings, []string{"payments.shop.mesh-a.example"})
	checkEqual(t, "virtual hosts", formatHosts(v), []string{
		"payments.shop.mesh-a.example payments.shop.mesh-a.example:8080 -> payments.shop.mesh-a.example",
		"payments.shop.mesh-a.example:9090 -> payments.shop.mesh-a.example:9090",
		"payments.shop.mesh-a.example:* -> refuse",
	})
	const both = ": " + ingress + " [2001:db8::1]:443"
	checkEqual(t, "clusters", ingressesOf(v.Clusters), []string{
		"payments.shop.mesh-a.example 8080.payments.shop.mesh-a.example" + both,
		"payments.shop.mesh-a.example:9090 9090.payments.shop.mesh-a.example" + both,
		netip.AddrPortFrom(v.VIP4, 5432).String() + " 5432.payments.shop.mesh-a.example" + both,
		netip.AddrPortFrom(v.VIP6, 5432).String() + " 5432.payments.shop.mesh-a.example" + both,
	})
	for _, c := range v.Clusters {
		if !c.Imported || c.TrustDomain != "mesh-a.td" || !slices.Equal(c.Identities, []string{"spiffe://mesh-a.td/ns/shop/sa/payments"}) {
			t.Errorf("cluster %+v", c)
		}
	}
	checkEqual(t, "tcp ports", e.ReadyTCPPorts(v.Service), []uint16{5432})
	checkEqual(t, "ports", v.Ports[1], PortView{Number: 8080, Protocol: port.HTTP, Advertised: 2, Healthy: 2})
	checkEqual(t, "the other", ingressesOf(importView(t, e, "orders.mesh-a.example@mesh-a").Clusters), []string{
		"orders.mesh-a.example 8080.orders.mesh-a.example: " + ingress,
	})
	checkReferences(t, e)
	if own := mustView(t, e, "shop/payments"); own.Clusters[0].Imported || own.Clusters[0].TrustDomain != "" || own.Clusters[0].Endpoints[0].Port != 0 {
		t.Errorf("a service of this mesh has %+v", own.Clusters[0])
	}
	for name, want := range map[string]AnswerKind{
		"payments.shop.mesh-a.example": Real, "payments.shop.mesh-a.example:8080": Real, "payments.shop.mesh-a.example:9090": Real,
		"payments.shop.mesh-a.example:7777": Tombstone, "payments.shop.mesh-a.example:5432": Tombstone,
		"http://" + v.VIP4.String() + ":80": Real, "http://" + v.VIP4.String() + ":7777": Tombstone,
		"payments.shop.mesh-a.example:08080": Refused, "payments.shop.mesh-a.example:": Refused, "x.payments.shop.mesh-a.example": Refused,
		"mesh-a.example": Refused, "evil.com:9090": Refused,
	} {
		if got := e.Resolve(name); got.Kind != want {
			t.Errorf("%s is %s, want %s", name, got.Kind, want)
		}
	}
}

// A Change reports only what differs: nothing for an equal import, the load assignments for a different ingress,
// and the clusters for a different SNI or identity.
func TestImportChanges(t *testing.T) {
	t.Parallel()
	e := newEngine(t, testConfig())
	setImport(t, e, payments, newImport(payments, "8080* 9090", ingress))
	e.TakeDirty()
	edited := func(edit func(*model.Import)) *model.Import {
		imp := newImport(payments, "8080* 9090", ingress)
		edit(imp)
		return imp
	}
	k := importKey(payments)
	for _, tt := range []struct {
		name string
		edit func(*model.Import)
		want []Change
	}{
		{"equal", func(*model.Import) {}, nil},
		{"ingress of one port", func(i *model.Import) { i.Ports[1].Endpoints = nil }, []Change{{Service: k, Endpoints: true, Ports: []uint16{9090}}}},
		{"SNI", func(i *model.Import) { i.Ports[1].SNI = "other" }, []Change{{Service: k, Clusters: true}}},
		{"frames", func(i *model.Import) { i.Ports[1].Frames = true }, []Change{{Service: k, Clusters: true, Endpoints: true, Ports: []uint16{9090}}}},
		{"identities", func(i *model.Import) { i.SANs = []string{"gw.mesh-a.example"} }, []Change{{Service: k, Clusters: true}}},
		{"trust domain", func(i *model.Import) { i.TrustDomain = "other.td" }, []Change{{Service: k, Clusters: true}}},
		{"protocol", func(i *model.Import) { i.Ports[1].Protocol = port.H2 }, []Change{{Service: k, Shape: true, Clusters: true, Entry: true, Endpoints: true, Ports: []uint16{9090}}}},
	} {
		t.Run(tt.name, func(t *testing.T) {
			setImport(t, e, payments, edited(tt.edit))
			checkEqual(t, "changes", e.TakeDirty(), tt.want)
			setImport(t, e, payments, edited(func(*model.Import) {}))
			e.TakeDirty()
		})
	}
}

// When the other mesh withdraws a service, its names stay for the retention period and requests fail immediately,
// however many names there are. If the service returns within that period, everything is as before. Afterward its
// names are unknown to the mesh.
func TestImportWithdrawn(t *testing.T) {
	t.Parallel()
	cfg := testConfig()
	cfg.UnknownCap = 1
	e := newEngine(t, cfg)
	setImport(t, e, payments, newImport(payments, "5432=tcp 8080* 9090", ingress))
	before := importView(t, e, payments)
	e.TakeDirty()
	answers := func(want AnswerKind) {
		t.Helper()
		for _, c := range before.Clusters {
			if got := e.Resolve(c.Name); got.Kind != want || want != Refused && got.Service != before.Service {
				t.Errorf("%s is %s of %s, want %s", c.Name, got.Kind, got.Service, want)
			}
			if _, ok := e.Cluster(c.Name); ok != (want == Real) {
				t.Errorf("%s is a cluster: %v", c.Name, ok)
			}
		}
	}
	setImport(t, e, payments, nil)
	setImport(t, e, payments, nil)
	checkEqual(t, "changes", e.TakeDirty(), []Change{{Service: before.Service, Clusters: true, Endpoints: true, Ports: []uint16{5432, 8080, 9090}, Entry: true}})
	answers(Tombstone)
	checkEqual(t, "ready tcp ports", e.ReadyTCPPorts(before.Service), nil)
	checkEqual(t, "virtual hosts", formatHosts(importView(t, e, payments)), formatHosts(before))
	setImport(t, e, payments, newImport(payments, "5432=tcp 8080* 9090", ingress))
	answers(Real)
	checkEqual(t, "again", importView(t, e, payments), before)

	setImport(t, e, payments, nil)
	if next := e.Expire(t0.Add(DefaultRetention - 1)); !next.Equal(t0.Add(DefaultRetention)) {
		t.Errorf("next call at %s", next)
	}
	answers(Tombstone)
	e.Expire(t0.Add(DefaultRetention))
	advanceAll(e)
	if len(e.index.services)+len(e.index.hosts)+len(e.idle) != 0 || e.Asked() != 0 {
		t.Errorf("%d services, %d hosts, %d idle, %d names remain", len(e.index.services), len(e.index.hosts), len(e.idle), e.Asked())
	}
	before.Clusters = before.Clusters[:2] // the others are addresses, which may belong to a service again
	answers(Refused)
}

// Withdrawing the default port never produces a cleartext cluster. Requests to the bare name fail until it refers
// to the new default port.
func TestImportDefaultPortWithdrawn(t *testing.T) {
	t.Parallel()
	e := newEngine(t, testConfig())
	setImport(t, e, payments, newImport(payments, "8080* 9090", ingress))
	e.TakeDirty()
	setImport(t, e, payments, newImport(payments, "9090*", ingress))
	const name = "payments.shop.mesh-a.example"
	var got []string
	for {
		v, _ := e.Shape(importKey(payments))
		a := e.Resolve(name)
		got = append(got, fmt.Sprintf("%s %s %s", v.Step, a.Kind, a.Cluster.SNI))
		if !e.Advance(v.Service, v.Token) {
			break
		}
	}
	checkEqual(t, "steps", got, []string{"splitting tombstone ", "moving real 9090." + name, "joining real 9090." + name, "settled real 9090." + name})
}

// A peer accepts any port in the Host header. The retry of a request for the withdrawn default port would therefore be
// served by the new default port, if the hostname's cluster changed before the retries have ended.
func TestWithdrawnImportedPortAwaitsRetries(t *testing.T) {
	t.Parallel()
	for name, next := range map[string]*model.Import{
		"port withdrawn":  newImport(payments, "9090*", ingress),
		"port is now tcp": newImport(payments, "8080=tcp 9090*", ingress),
		"no ingress":      newImport(payments, "8080 9090*"),
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			e := newEngine(t, testConfig())
			setImport(t, e, payments, newImport(payments, "8080* 9090", ingress))
			e.TakeDirty()
			setImport(t, e, payments, next)
			if v, _ := e.Shape(importKey(payments)); v.Step != Splitting || !v.ServesRetries() {
				t.Errorf("got step %s with ServesRetries %t, want a split that waits for retries", v.Step, v.ServesRetries())
			}
		})
	}
}

// A restarted registrar has the same address and names before it hears from the other mesh, and refuses requests
// until then.
func TestImportSurvivesRestart(t *testing.T) {
	t.Parallel()
	e := newEngine(t, testConfig())
	setImport(t, e, payments, newImport(payments, "8080* 9090", ingress))
	want := importView(t, e, payments)
	disk := store{}
	disk.save(e, e.TakeDirty())
	for _, withImport := range []bool{true, false} {
		again, err := New(testConfig(), disk.entries(), t0)
		if err != nil {
			t.Fatal(err)
		}
		if withImport {
			setImport(t, again, payments, newImport(payments, "8080* 9090", ingress))
		}
		again.Synced()
		got := importView(t, again, payments)
		kind := again.Resolve(want.Name).Kind
		if withImport {
			want.Token = got.Token
			checkEqual(t, "view", got, want)
		}
		if got.VIP4 != want.VIP4 || (kind == Real) != withImport {
			t.Errorf("with the import %v: address %s, was %s; the name is %s", withImport, got.VIP4, want.VIP4, kind)
		}
	}
}

// A name can move to another peer, or its peer can be renamed. The new service gets the name once the old service
// has left the route table, which it does immediately if it is no longer offered. While both peers offer the name,
// the first peer keeps it.
func TestImportMovesToAnotherPeer(t *testing.T) {
	t.Parallel()
	const other = "payments.shop.mesh-a.example@renamed"
	owner := func(e *Engine) string {
		advanceAll(e)
		checkReferences(t, e)
		return e.Resolve("payments.shop.mesh-a.example").Service.String()
	}
	e := newEngine(t, testConfig())
	setImport(t, e, payments, newImport(payments, "8080*", ingress))
	e.TakeDirty()
	setImport(t, e, other, newImport(other, "9090*", ingress))
	if got := owner(e); got != payments {
		t.Errorf("offered by both: the name belongs to %s", got)
	}
	setImport(t, e, payments, nil)
	if got := owner(e); got != other {
		t.Errorf("offered by the second: the name belongs to %s", got)
	}
	setImport(t, e, other, nil)
	setImport(t, e, payments, newImport(payments, "8080*", ingress))
	if got := owner(e); got != payments {
		t.Errorf("back at the first: the name belongs to %s", got)
	}
	setImport(t, e, other, newImport(other, "9090*", ingress))
	e.TakeDirty()
	setImport(t, e, other, nil)
	setImport(t, e, payments, nil)
	if got := owner(e); got != payments {
		t.Errorf("withdrawn by both, it is kept for the retention: the name belongs to %s", got)
	}
	e.Expire(t0.Add(DefaultRetention))
	advanceAll(e)
	if len(e.index.services)+len(e.index.hosts) != 0 {
		t.Errorf("%d services and %d names remain", len(e.index.services), len(e.index.hosts))
	}
	if _, err := New(testConfig(), []Entry{
		{Service: importKey(payments), Ports: []port.Port{{Number: 80}}, Default: 80},
		{Service: importKey(other), Ports: []port.Port{{Number: 80}}, Default: 80},
	}, t0); err == nil || err.Error() != "projection: saved service "+other+": its name belongs to "+payments+" too" {
		t.Errorf("saved for both: %v", err)
	}
}

// An import that would take names of other services is refused with the reason, and the stored import stays.
func TestImportRefused(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		service, ports, want string
	}{
		{"payments.aether.internal@a", "80*", "its name is under the mesh domain aether.internal"},
		{"a.b.c.aether.internal@a", "80*", "its name is under the mesh domain aether.internal"},
		{"payments@a", "80*", "its name is not a hostname with at least two labels"},
		{"203.0.113.10@a", "80*", "its name is not a hostname with at least two labels"},
		{strings.Repeat("a123456789.", 23) + "example@a", "80*", "its name is not a hostname with at least two labels"},
		{"@a", "80*", `its name has "", which is not a lowercase DNS label`},
		{"*.example.org@a", "80*", `its name has "*", which is not a lowercase DNS label`},
		{"Payments.example.org@a", "80*", `its name has "Payments", which is not a lowercase DNS label`},
		{"example.org:80@a", "80*", `its name has "org:80", which is not a lowercase DNS label`},
		{"payments.example.org@a", "", "it has no ports"},
		{"payments.example.org@a", "80", "default port 0 is not among its ports"},
		{"payments.example.org@a", "9090 80*", "ports are not ascending from 1 at 80"},
	} {
		t.Run(tt.service, func(t *testing.T) {
			e := newEngine(t, testConfig())
			err := e.SetImport(*newImport(tt.service, tt.ports), t0.Add(time.Second))
			if err == nil || err.Error() != "import "+tt.service+": "+tt.want {
				t.Errorf("got  %v\nwant %s", err, tt.want)
			}
			if changes := e.TakeDirty(); len(changes)+len(e.index.services) != 0 {
				t.Errorf("changes %+v", changes)
			}
		})
	}
}

// changeImports adds, changes or removes what one of two other meshes offers. Both may offer the same name.
func (w *world) changeImports() {
	name := []string{"x.mesh.example@a", "x.mesh.example@b", "y.mesh.example@a"}[w.r.IntN(3)]
	k := importKey(name)
	if w.r.IntN(3) == 0 {
		w.logf("import %s is withdrawn", k)
		delete(w.imports, k)
	} else {
		profiles := []string{"8080*", "8080* 9090", "8080 9090*", "9090*", "5432=tcp* 8080", "5432=tcp 8080* 9090=h2", "5432* 8080"}
		ports := profiles[w.r.IntN(len(profiles))]
		w.logf("import %s: %s", k, ports)
		w.imports[k] = newImport(name, ports, fmt.Sprintf("203.0.113.%d:15443", 1+w.r.IntN(2)))
	}
	setImport(w.t, w.e, name, w.imports[k])
}
