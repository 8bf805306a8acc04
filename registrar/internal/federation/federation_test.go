package federation

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"go.etcd.io/bbolt"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	federationv1alpha1 "github.com/portolan-mesh/portolan/api/federation/v1alpha1"
	hamlettypes "github.com/portolan-mesh/portolan/api/hamlet/types/v1alpha2"
	"github.com/portolan-mesh/portolan/registrar/internal/federation/owner"
	"github.com/portolan-mesh/portolan/registrar/internal/federation/session"
	"github.com/portolan-mesh/portolan/registrar/internal/mesh/projection"
)

const (
	parent = "payments.shop.mesh-a.example:8080,9090@[203.0.113.10:15443]"
	web    = "p8080.payments.shop.mesh-a.example:8080@[203.0.113.10:15443]"
	admin  = "p9090.payments.shop.mesh-a.example:9090@[203.0.113.10:15443]"
)

// startPair starts an owner and a consumer that dials it. export configures the owner.
func startPair(t *testing.T) (a, b *mesh, export func(ingress string, services ...string)) {
	t.Helper()
	a, b = newMesh(t, "mesh-a.example"), newMesh(t, "mesh-b.example")
	export = func(ingress string, services ...string) {
		t.Helper()
		a.setConfig(federationv1alpha1.Config{Ingress: []string{ingress}, Peers: []federationv1alpha1.Peer{b.asPeer(func(p *federationv1alpha1.Peer) {
			for _, name := range services {
				p.Exports = append(p.Exports, federationv1alpha1.Export{Service: name})
			}
		})}})
	}
	export("203.0.113.10:15443", "payments.shop")
	b.setConfig(federationv1alpha1.Config{Peers: []federationv1alpha1.Peer{a.asPeer(func(p *federationv1alpha1.Peer) {
		p.Session.Address, p.Addresses = a.address, []string{"203.0.113.0/24"}
	})}})
	return a, b, export
}

// An exported service appears in the other mesh with all its names in one change. Updates and withdrawals
// follow, and do not affect its other names.
func TestExportReachesThePeer(t *testing.T) {
	t.Parallel()
	a, b, export := startPair(t)
	a.ExportsChanged(nil)
	a.ExportsChanged([]projection.Served{a.servedService("payments", 8080, 9090)})
	b.awaitImports(t, web+" "+admin+" "+parent)
	if calls := b.takeCalls(); !strings.HasSuffix(calls, "peers [mesh-a]; 0 imports gone, 3 set") {
		t.Errorf("%s", calls)
	}
	a.ExportsChanged([]projection.Served{a.servedService("payments", 8080)})
	b.awaitImports(t, web+" "+strings.Replace(parent, ",9090", "", 1))
	export("203.0.113.11:15443", "payments.shop") // the publisher reports nothing then
	b.awaitImports(t, strings.ReplaceAll(web+" "+strings.Replace(parent, ",9090", "", 1), "113.10:", "113.11:"))
	export("203.0.113.11:15443")
	b.awaitImports(t, "")
}

// Services with the same name in two namespaces are distinct, so withdrawing one leaves the other.
func TestTwoNamespaces(t *testing.T) {
	t.Parallel()
	a, b, export := startPair(t)
	export("203.0.113.10:15443", "payments.shop", "payments.web")
	shop, other := a.servedService("payments", 1), a.servedService("payments", 2)
	other.Key.Namespace = "web"
	a.ExportsChanged([]projection.Served{shop, other})
	const at = "@[203.0.113.10:15443] "
	b.awaitImports(t, "p1.payments.shop.mesh-a.example:1"+at+"p2.payments.web.mesh-a.example:2"+at+"payments.shop.mesh-a.example:1"+at+"payments.web.mesh-a.example:2"+strings.TrimSpace(at))
	a.ExportsChanged([]projection.Served{a.servedService("payments")})
	b.awaitImports(t, "p2.payments.web.mesh-a.example:2"+at+"payments.web.mesh-a.example:2"+strings.TrimSpace(at))
}

// After a restart, the imports are restored before the peer reconnects. When the peer resends its catalog, the
// services that it withdrew meanwhile are deleted with one write and one Envoy update. Unchanged services
// cause neither.
func TestRestart(t *testing.T) {
	t.Parallel()
	a, b, export := startPair(t)
	export("203.0.113.10:15443", "payments.shop", "orders.shop")
	a.ExportsChanged([]projection.Served{a.servedService("payments", 8080, 9090), a.servedService("orders", 1)})
	stays := web + " " + admin + " " + parent
	all := "orders.shop.mesh-a.example:1@[203.0.113.10:15443] p1.orders.shop.mesh-a.example:1@[203.0.113.10:15443] " + stays
	b.awaitImports(t, all)
	writes := countTransactions(t, b.db)
	b.stop()
	a.setConfig(federationv1alpha1.Config{}) // take it offline
	b.start()
	if got := b.formatImports(); got != all {
		t.Fatalf("%s", got)
	}
	b.stop()
	export("203.0.113.10:15443", "payments.shop", "orders.shop")
	a.ExportsChanged([]projection.Served{a.servedService("payments", 8080, 9090), a.servedService("orders")})
	b.start()
	b.awaitImports(t, stays)
	if got := b.takeCalls(); got != "0 exports; peers [mesh-a]; 0 imports gone, 5 set; 2 imports gone, 0 set" {
		t.Errorf("%s", got)
	}
	if n := countTransactions(t, b.db) - writes; n != 1 {
		t.Errorf("%d writes", n)
	}
}

// A process that does not know whether a service has just lost its last pod withdraws it only when it is
// certain, or when the service is not exported any more.
func TestUncertainService(t *testing.T) {
	t.Parallel()
	for name, end := range map[string]func(a *mesh, export func(ingress string, services ...string)){
		"certain": func(a *mesh, _ func(string, ...string)) {
			a.ExportsChanged([]projection.Served{a.servedService("payments")})
		},
		"not exported": func(_ *mesh, export func(string, ...string)) { export("203.0.113.10:15443", "orders.shop") },
	} {
		t.Run(name, func(t *testing.T) {
			a, b, export := startPair(t)
			export("203.0.113.10:15443", "payments.shop", "orders.shop")
			a.ExportsChanged([]projection.Served{a.servedService("payments", 8080, 9090), a.servedService("orders", 1)})
			stays := web + " " + admin + " " + parent
			b.awaitImports(t, "orders.shop.mesh-a.example:1@[203.0.113.10:15443] p1.orders.shop.mesh-a.example:1@[203.0.113.10:15443] "+stays)
			a.stop()
			a.start()
			b.setConfig(federationv1alpha1.Config{Peers: []federationv1alpha1.Peer{a.asPeer(func(p *federationv1alpha1.Peer) {
				p.Session.Address, p.Addresses = a.address, []string{"203.0.113.0/24"}
			})}})
			uncertain := a.servedService("payments")
			uncertain.Uncertain = true
			a.ExportsChanged([]projection.Served{uncertain, a.servedService("orders")})
			b.awaitImports(t, stays)
			end(a, export)
			b.awaitImports(t, "")
		})
	}
}

func countTransactions(t *testing.T, db *bbolt.DB) (n int) {
	t.Helper()
	if err := db.View(func(tx *bbolt.Tx) error {
		n = tx.ID()
		return nil
	}); err != nil {
		t.Fatal(err)
	}
	return n
}

// A refused service is imported once the configuration allows it or its ingress resolves to an allowed
// address, although its owner sends it only once per stream.
func TestServiceThatIsAllowedLater(t *testing.T) {
	t.Parallel()
	a, b, export := startPair(t)
	allow := func(addresses ...string) {
		t.Helper()
		b.setConfig(federationv1alpha1.Config{Peers: []federationv1alpha1.Peer{a.asPeer(func(p *federationv1alpha1.Peer) {
			p.Session.Address, p.Addresses = a.address, addresses
		})}})
	}
	until := func(met func() bool) {
		t.Helper()
		again := time.NewTicker(10 * time.Millisecond) // a refusal changes nothing, so there is no event
		defer again.Stop()
		for !met() {
			select {
			case <-t.Context().Done():
				t.Fatal(context.Cause(t.Context()))
			case <-again.C:
			}
		}
	}
	refused := func(text string) func() bool {
		return func() bool {
			imports := b.Status().Peers[0].Imports
			return len(imports) == 1 && strings.Contains(imports[0].Refusal, text)
		}
	}
	allow("192.0.2.0/24")
	a.ExportsChanged([]projection.Served{a.servedService("payments", 8080, 9090)})
	until(refused("is not in the addresses"))
	allow("203.0.113.0/24")
	b.awaitImports(t, web+" "+admin+" "+parent)

	answer := atomic.Pointer[netip.Addr]{}
	answer.Store(new(netip.MustParseAddr("127.0.0.1")))
	b.resolve = func(string) ([]netip.Addr, error) { return []netip.Addr{*answer.Load()}, nil }
	allow("gw.mesh-a.example")
	until(func() bool {
		b.Federation.mu.Lock()
		defer b.Federation.mu.Unlock()
		return len(b.saved.Addresses) > 0
	})
	export("gw.mesh-a.example:15443", "payments.shop")
	until(refused("a loopback address"))
	answer.Store(new(netip.MustParseAddr("203.0.113.10")))
	b.hostsChanged <- struct{}{}
	b.awaitImports(t, web+" "+admin+" "+parent)
}

// A removed peer's services are withdrawn before the peer, and nothing of it stays stored. If it is added
// again, even immediately, it resends them.
func TestRemovedPeer(t *testing.T) {
	t.Parallel()
	a, b, _ := startPair(t)
	a.ExportsChanged([]projection.Served{a.servedService("payments", 8080, 9090)})
	b.awaitImports(t, web+" "+admin+" "+parent)
	b.takeCalls()
	with := b.InForce()
	b.setConfig(federationv1alpha1.Config{})
	if got := b.takeCalls(); got != "3 imports gone, 0 set; 0 exports; peers []" {
		t.Errorf("%s", got)
	}
	if ids := b.imports.IDs("mesh-a"); len(ids) != 0 {
		t.Errorf("%q", ids)
	}
	for range 2 {
		b.setConfig(federationv1alpha1.Config{})
		b.setConfig(with)
		b.awaitImports(t, web+" "+admin+" "+parent)
	}
}

// A mesh without sessions gets the services from a list, which is what the owner prints. What the
// configuration does not allow is refused, and the status says why.
func TestListedServices(t *testing.T) {
	t.Parallel()
	a, b := newMesh(t, "mesh-a.example"), newMesh(t, "mesh-b.example")
	a.setConfig(federationv1alpha1.Config{Ingress: []string{"203.0.113.10:15443"}, Peers: []federationv1alpha1.Peer{b.asPeer(func(p *federationv1alpha1.Peer) {
		p.Session, p.Exports = nil, []federationv1alpha1.Export{{Service: "payments.shop"}}
	})}})
	a.ExportsChanged([]projection.Served{a.servedService("payments", 8080, 9090)})
	list, err := hamlettypes.FormatServices(a.Offers("mesh-b"))
	if err != nil {
		t.Fatal(err)
	}
	configure := func(services string, addresses ...string) {
		t.Helper()
		b.setConfig(federationv1alpha1.Config{Peers: []federationv1alpha1.Peer{a.asPeer(func(p *federationv1alpha1.Peer) {
			p.Session, p.Services, p.Addresses = nil, services, addresses
		})}})
	}
	configure(string(list), "203.0.113.0/24")
	if got := b.formatImports(); got != web+" "+admin+" "+parent {
		t.Errorf("%s", got)
	}
	configure(string(list))
	got := b.Status().Peers[0].Imports
	if b.formatImports() != "" || len(got) != 1 || got[0].ID != "payments.shop" || got[0].Refusal != "endpoints[0].address: 203.0.113.10 is not in the addresses of peer mesh-a" {
		t.Errorf("%s, %+v", b.formatImports(), got)
	}
	configure("", "203.0.113.0/24")
	if got := b.Status().Peers[0].Imports; b.formatImports() != "" || len(got) != 0 {
		t.Errorf("%s, %+v", b.formatImports(), got)
	}
}

// buildOffer returns a service as its owner sends it.
func (m *mesh) buildOffer(name string, ports ...uint16) session.Change {
	m.t.Helper()
	s, err := owner.Offer(owner.Mesh{Domain: m.domain, Ingress: []string{"203.0.113.10:15443"}},
		federationv1alpha1.Peer{Name: "mesh-b", Exports: []federationv1alpha1.Export{{Service: name + ".shop"}}}, m.servedService(name, ports...))
	if err != nil {
		m.t.Fatal(err)
	}
	object, err := proto.Marshal(s)
	if err != nil {
		m.t.Fatal(err)
	}
	return session.Change{ID: s.GetName(), Object: object}
}

// An object with a new hostname replaces the previous version in one change. An unreadable object leaves the
// previous version in place.
func TestRenamedService(t *testing.T) {
	t.Parallel()
	a, b, _ := startPair(t)
	apply := func(object []byte) error {
		return b.imports.Apply(t.Context(), "mesh-a", []session.Change{{ID: "1", Object: object}})[0]
	}
	if err := apply(a.buildOffer("payments", 8080).Object); err != nil {
		t.Fatal(err)
	}
	b.takeCalls()
	if err := apply(a.buildOffer("billing", 8080).Object); err != nil {
		t.Fatal(err)
	}
	want := "billing.shop.mesh-a.example:8080@[203.0.113.10:15443] p8080.billing.shop.mesh-a.example:8080@[203.0.113.10:15443]"
	if got := b.takeCalls(); b.formatImports() != want || got != "2 imports gone, 2 set" {
		t.Errorf("%s; %s", b.formatImports(), got)
	}
	if err := apply([]byte("x")); status.Code(err) != codes.InvalidArgument || err.Error() != "resource: it is not a FederatedService" || b.formatImports() != want {
		t.Errorf("%v; %s", err, b.formatImports())
	}
}

// A refused service disappears from the status when its owner withdraws it, either immediately or after the
// peer's next catalog.
func TestRefusedServiceIsDeleted(t *testing.T) {
	t.Parallel()
	a, b := newMesh(t, "mesh-a.example"), newMesh(t, "mesh-b.example")
	configure := func(services string) {
		t.Helper()
		b.setConfig(federationv1alpha1.Config{Peers: []federationv1alpha1.Peer{a.asPeer(func(p *federationv1alpha1.Peer) {
			p.Session, p.Services = nil, services
		})}})
	}
	configure(`[{name: payments}]`)
	if ids := b.imports.IDs("mesh-a"); len(ids) != 1 || len(b.Status().Peers[0].Imports) != 1 {
		t.Errorf("%q, %+v", ids, b.Status())
	}
	configure(`[]`)
	if got := b.Status().Peers[0].Imports; len(got) != 0 {
		t.Errorf("%+v", got)
	}
}

// Imported services with many ports cannot use up the VIPs that this mesh's services need.
func TestManyNames(t *testing.T) {
	t.Parallel()
	a, b, _ := startPair(t)
	ports := make([]uint16, 1000)
	for i := range ports {
		ports[i] = uint16(1000 + i)
	}
	changes := make([]session.Change, 33)
	for i := range changes {
		changes[i] = a.buildOffer(fmt.Sprintf("s%d", i), ports...)
	}
	errs := b.imports.Apply(t.Context(), "mesh-a", changes)
	if err := errors.Join(errs[:32]...); err != nil || status.Code(errs[32]) != codes.ResourceExhausted {
		t.Errorf("%v; %v", err, errs[32])
	}
	if err := errors.Join(b.imports.Apply(t.Context(), "mesh-a", []session.Change{changes[32], {ID: changes[0].ID}})...); err != nil {
		t.Errorf("in place of another one: %v", err)
	}
}

// An ingress hostname leads to its resolved addresses, which are available immediately after a restart.
func TestIngressByName(t *testing.T) {
	t.Parallel()
	b := newMesh(t, "mesh-b.example")
	a := newMesh(t, "mesh-a.example")
	b.resolve = func(string) ([]netip.Addr, error) { return []netip.Addr{netip.MustParseAddr("203.0.113.10")}, nil }
	b.setConfig(federationv1alpha1.Config{Peers: []federationv1alpha1.Peer{a.asPeer(func(p *federationv1alpha1.Peer) {
		p.Session, p.Addresses = nil, []string{"gw.mesh-a.example"}
		p.Services = `[{name: payments, fqdn: payments.mesh-a.example, sans: ["spiffe://mesh-a.example/x"],
			endpoints: [{address: gw.mesh-a.example, port: 15443}], instances: [{id: a, protocol: TLS, metadata: {SNI: a}}]}]`
	})}})
	want := "a.payments.mesh-a.example:443@[203.0.113.10:15443] payments.mesh-a.example:443,55273@[203.0.113.10:15443]"
	b.awaitImports(t, want)
	b.stop()
	b.start()
	if got := b.formatImports(); got != want {
		t.Errorf("after a restart: %s", got)
	}
}

// An invalid file changes nothing, even after a restart, and the status says what to fix.
func TestFile(t *testing.T) {
	t.Parallel()
	b, a := newMesh(t, "mesh-b.example"), newMesh(t, "mesh-a.example")
	dir := t.TempDir()
	write := func(name, text string) {
		t.Helper()
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	good := "peers: [{name: mesh-a, trustDomain: mesh-a.example, roots: a.pem}]"
	write("a.pem", a.roots)
	write("federation.yaml", good)
	file := NewFile(filepath.Join(dir, "federation.yaml"), b.Federation)
	b.takeCalls()
	file.Read()
	file.Read()
	if got := b.takeCalls(); got != "0 exports; peers [mesh-a]" {
		t.Errorf("%s", got)
	}
	for text, want := range map[string]string{
		strings.Replace(good, "roots", "root", 1):                    `federation.yaml: read the federation's configuration: line 1: unknown field "peers[0].root"`,
		strings.Replace(good, "a.pem", "b.pem", 1):                   "b.pem: no such file or directory; name a file in the configuration's directory, or write the content inline",
		strings.Replace(good, "mesh-a.example", "mesh-b.example", 1): `peers[0].trustDomain: "mesh-b.example" is the trust domain of this mesh too`,
	} {
		write("federation.yaml", text)
		file.Read()
		if got := b.Status(); b.takeCalls() != "" || !strings.Contains(got.Problem, want) || len(got.Peers) != 1 {
			t.Errorf("%+v\nwant %s", got, want)
		}
	}
	b.stop()
	b.start()
	if got := b.takeCalls(); got != "0 exports; peers [mesh-a]" {
		t.Errorf("after a restart: %s", got)
	}
	write("federation.yaml", good)
	NewFile(filepath.Join(dir, "federation.yaml"), b.Federation).Read()
	if got := b.Status(); got.Problem != "" {
		t.Errorf("%+v", got)
	}
}
