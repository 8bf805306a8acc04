package federationv1alpha1

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"math/big"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/portolan-mesh/portolan/api/limit"
)

// selfSignedPEM returns a self-signed certificate as PEM.
func selfSignedPEM(tb testing.TB, isCA bool) string {
	tb.Helper()
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		tb.Fatal(err)
	}
	template := &x509.Certificate{SerialNumber: big.NewInt(1), IsCA: isCA, BasicConstraintsValid: true}
	der, err := x509.CreateCertificate(rand.Reader, template, template, key.Public(), key)
	if err != nil {
		tb.Fatal(err)
	}
	return string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der}))
}

const owner = `
ingress: [gw.mesh-a.example:15443, "203.0.113.10:15443"]
peers:
- name: mesh-b
  trustDomain: mesh-b.example
  roots: mesh-b.pem
  session: {}
  exports:
  - {service: payments.shop, ports: [8080, 9090]}
  - {service: payments.shop, ports: [5432], ingress: ["203.0.113.10:15443"]}
- name: mesh-c
  trustDomain: mesh-c.example
  roots: mesh-c.pem
  domains: [c.example]
  addresses: [198.51.100.0/24, gw.mesh-c.example, "2001:db8::1"]
  services: mesh-c.json
`

var mesh = Mesh{Domain: "mesh-a.example", TrustDomain: "mesh-a.example", Ports: map[uint16]string{15444: "sessions"}}

// A configuration is read with the files that it names, and is valid.
func TestConfig(t *testing.T) {
	t.Parallel()
	root := selfSignedPEM(t, true)
	c, err := Parse([]byte(owner))
	if err != nil {
		t.Fatal(err)
	}
	files := map[string]string{"mesh-b.pem": root, "mesh-c.pem": root, "mesh-c.json": `[{"name": "orders.shop"}]`}
	c, err = c.Resolve(func(name string) ([]byte, error) { return []byte(files[name]), nil })
	if err != nil {
		t.Fatal(err)
	}
	want := Config{Ingress: []string{"gw.mesh-a.example:15443", "203.0.113.10:15443"}, Peers: []Peer{
		{Name: "mesh-b", TrustDomain: "mesh-b.example", Roots: root, Session: &Session{}, Exports: []Export{
			{Service: "payments.shop", Ports: []uint16{8080, 9090}},
			{Service: "payments.shop", Ports: []uint16{5432}, Ingress: []string{"203.0.113.10:15443"}},
		}},
		{
			Name: "mesh-c", TrustDomain: "mesh-c.example", Roots: root, Domains: []string{"c.example"},
			Addresses: []string{"198.51.100.0/24", "gw.mesh-c.example", "2001:db8::1"}, Services: `[{"name": "orders.shop"}]`,
		},
	}}
	if diff := cmp.Diff(want, c); diff != "" {
		t.Error(diff)
	}
	if err := c.Validate(mesh); err != nil {
		t.Error(err)
	}
	if got, want := c.Peers[0].SessionIdentity(), "spiffe://mesh-b.example/ns/portolan-system/sa/portolan-federation"; got != want {
		t.Errorf("the session's identity is %s, want %s", got, want)
	}
}

// A malformed configuration is refused with the path of the field.
func TestParseRefuses(t *testing.T) {
	t.Parallel()
	for text, want := range map[string]string{
		"peers: [{name: a, trustdomain: b}]":    `unknown field "peers[0].trustdomain"`,
		"peers: [{session: {addresss: b}}]":     `unknown field "peers[0].session.addresss"`,
		"ingress: []\ningress: []":              `line 2: mapping key "ingress" already defined at line 1`,
		"peers: [{exports: [{ports: [x]}]}]":    `line 1: peers[0].exports[0].ports[0]: "x" is not a port number from 1 to 65535; list the ports to export, such as ports: [8080, 9090]`,
		"peers: [{exports: [{ports: [-1]}]}]":   `"-1" is not a port number`,
		"peers:\n- exports:\n  - ports: 80, 81": `line 3: peers[0].exports[0].ports: "80, 81" is not a port number`,
		"peers: [{session: true}]":              `line 1: peers[0].session: "true" is not a mapping; write session: {}`,
		"peers: [{name: [a]}]":                  `line 1: peers[0].name: it is a list, not a string; write your name for the other mesh, such as name: mesh-b`,
		"peers: [{cleartext: maybe}]":           `line 1: peers[0].cleartext: "maybe" is not true or false; write cleartext: true`,
		"ingress:\n- gw.example: 15443":         `line 2: ingress[0]: it is a mapping with the key "gw.example", not a string; write host:port, such as`,
		"peers:\n- trust_domain: b":             `line 2: unknown field "peers[0].trust_domain"; write trustDomain`,
		"peers:\n- ports:\n  - 80":              `line 2: unknown field "peers[0].ports"; check its spelling and indentation; the fields at this level are name, `,
		"- name: mesh-b":                        `line 1: top level: it is a list, not a mapping; list the other meshes under "peers:"`,
		"peers: &a [*a]":                        "contains itself",
		"---\ningress: []\n---\npeers: []":      `line 3: a second document begins after "---"`,
		"{":                                     "yaml: ",
	} {
		if _, err := Parse([]byte(text)); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v; want %s", text, err, want)
		}
	}
}

// Roots from concatenated files are passed on as well-formed PEM, which Envoy needs.
func TestResolveNormalizesRoots(t *testing.T) {
	t.Parallel()
	root := selfSignedPEM(t, true)
	joined := strings.Repeat("\uFEFF"+strings.TrimSpace(root), 2) + "\n"
	for _, roots := range []string{joined, "roots.pem"} {
		c, err := Config{Peers: []Peer{{Roots: roots}}}.Resolve(func(string) ([]byte, error) { return []byte(joined), nil })
		if err != nil || c.Peers[0].Roots != root+root {
			t.Errorf("%q: %+v, %v", roots, c, err)
		}
	}
}

// The error for an unreadable file names the field that refers to it.
func TestResolveNamesTheField(t *testing.T) {
	t.Parallel()
	_, err := Config{Peers: []Peer{{Roots: "missing.pem"}}}.Resolve(os.ReadFile)
	if want := "peers[0].roots: open missing.pem: no such file or directory; name a file in the configuration's directory, or write the content inline"; err == nil || err.Error() != want {
		t.Errorf("got  %v\nwant %s", err, want)
	}
}

// Each invalid field is refused with its path, its value and the fix.
func TestValidateRefuses(t *testing.T) {
	t.Parallel()
	root := selfSignedPEM(t, true)
	leaf := selfSignedPEM(t, false)
	for _, tt := range []struct {
		name   string
		change func(c *Config, p *Peer)
		want   string
	}{
		{"ingress without port", func(c *Config, _ *Peer) { c.Ingress[0] = "gw.example" }, `ingress[0]: "gw.example" has no port; write host:port, such as gw.mesh-a.example:15443`},
		{"ingress on port 0", func(c *Config, _ *Peer) { c.Ingress[0] = "gw.example:0" }, `ingress[0]: "gw.example:0": port "0": must not be 0 or start with 0; write`},
		{"ingress without host", func(c *Config, _ *Peer) { c.Ingress[0] = ":15443" }, `ingress[0]: "" is neither an IP address nor a host name; write`},
		{"ingress on loopback", func(c *Config, _ *Peer) { c.Ingress[0] = "127.0.0.1:15443" }, `ingress[0]: "127.0.0.1:15443" is a loopback address; write the address that other meshes dial`},
		{"ingress on any address", func(c *Config, _ *Peer) { c.Ingress[0] = "[::]:15443" }, `ingress[0]: "[::]:15443" is not a host address; write`},
		{"ingress twice", func(c *Config, _ *Peer) { c.Ingress = append(c.Ingress, c.Ingress[0]) }, `ingress[1]: "gw.mesh-a.example:15443" is in the list twice; remove one`},
		{"exports without ingress", func(c *Config, _ *Peer) { c.Ingress = nil }, `ingress: it is empty, but services are exported to mesh-b; write the address at which it reaches this mesh, such as`},
		{"exports by annotation without ingress", func(c *Config, p *Peer) { c.Ingress, p.Exports, p.ExportNamespaces = nil, nil, []string{"shop"} }, `ingress: it is empty, but services are exported to mesh-b;`},
		{"no namespace", func(_ *Config, p *Peer) { p.ExportNamespaces = []string{"*", "shop/web"} }, `peers[0].exportNamespaces[1]: "shop/web" is not a namespace; write its name, or "*" for all`},
		{"name with a dot", func(_ *Config, p *Peer) { p.Name = "mesh.b" }, `peers[0].name: "mesh.b" is not a DNS label; use`},
		{"trust domain with a scheme", func(_ *Config, p *Peer) { p.TrustDomain = "spiffe://mesh-b.example" }, `peers[0].trustDomain: "spiffe://mesh-b.example" is not a trust domain; write`},
		{"trust domain of this mesh", func(_ *Config, p *Peer) { p.TrustDomain = "mesh-a.example" }, `peers[0].trustDomain: "mesh-a.example" is the trust domain of this mesh too, so their identities cannot be told apart; start one of the two with a different --mesh-domain (or --trust-domain)`},
		{"trust domain that no name can have", func(_ *Config, p *Peer) { p.TrustDomain = "mesh_b" }, `peers[0].trustDomain: mesh domain "mesh_b": "mesh_b" is not a DNS label (1-63 lowercase letters, digits and inner hyphens); list the domains of the peer's names in its field domains`},
		{"no roots", func(_ *Config, p *Peer) { p.Roots = "" }, "peers[0].roots: no certificate; write what `registrar federation roots` prints in the peer's mesh"},
		{"certificate of a pod as root", func(_ *Config, p *Peer) { p.Roots = leaf }, `peers[0].roots: "" is not a CA certificate; write`},
		{"key among the roots", func(_ *Config, p *Peer) {
			p.Roots = root + string(pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY"}))
		}, `peers[0].roots: "PRIVATE KEY" among the certificates; write`},
		{"identity of another mesh", func(_ *Config, p *Peer) { p.Session.Identity = "spiffe://mesh-a.example/x" }, `peers[0].session.identity: "spiffe://mesh-a.example/x" is not a SPIFFE ID of mesh-b.example; the default is spiffe://mesh-b.example/ns/portolan-system/sa/portolan-federation`},
		{"identity with a port", func(_ *Config, p *Peer) { p.Session.Identity = "gw:1" }, `peers[0].session.identity: "gw:1" is neither a SPIFFE ID nor a DNS name; the default is`},
		{"session without port", func(_ *Config, p *Peer) { p.Session.Address = "gw.mesh-b.example" }, `peers[0].session.address: "gw.mesh-b.example" has no port; write`},
		{"context too long", func(_ *Config, p *Peer) { p.Session.Context = strings.Repeat("s", 5000) }, `peers[0].session.context: it is a secret of 5000 bytes; use UTF-8 of at most 4096`},
		{"domain that holds this mesh's", func(_ *Config, p *Peer) { p.Domains = []string{"example"} }, `peers[0].domains[0]: "example" and the domain of this mesh, "mesh-a.example", contain the same names; start`},
		{"domain in this mesh's", func(_ *Config, p *Peer) { p.Domains = []string{"b.example", "b.mesh-a.example"} }, `peers[0].domains[1]: "b.mesh-a.example" and the domain of this mesh`},
		{"address with host bits", func(_ *Config, p *Peer) { p.Addresses = []string{"203.0.113.7/24"} }, `peers[0].addresses[0]: "203.0.113.7/24" has host bits set; write 203.0.113.0/24`},
		{"address on loopback", func(_ *Config, p *Peer) { p.Addresses = []string{"::1"} }, `peers[0].addresses[0]: "::1" is a loopback address; write`},
		{"address with a port", func(_ *Config, p *Peer) { p.Addresses = []string{"gw.example:15443"} }, `peers[0].addresses[0]: "gw.example:15443" is neither a prefix, an IP address nor a host name; write`},
		{"services beside a session", func(_ *Config, p *Peer) { p.Services = "[]" }, `peers[0].services: the peer has a session, which provides its services; remove one of the two`},
		{"services that are no list", func(_ *Config, p *Peer) { p.Session, p.Services = nil, "name: a\n" }, `peers[0].services: it is not a list of services`},
		{"export without namespace", func(_ *Config, p *Peer) { p.Exports[0].Service = "payments" }, `peers[0].exports[0].service: "payments" is not service.namespace; write both, such as payments.shop`},
		{"export of a service of another mesh", func(_ *Config, p *Peer) { p.Exports[0].Service = "payments.shop.mesh-c.example" }, `peers[0].exports[0].service: "payments.shop.mesh-c.example" is not service.namespace; write both, such as payments.shop`},
		{"export of the mesh's own port", func(_ *Config, p *Peer) { p.Exports[0].Ports = []uint16{15008} }, `peers[0].exports[0].ports[0]: no pod can serve port 15008; write a port of the service`},
		{"export of no port", func(_ *Config, p *Peer) { p.Exports[0].Ports = []uint16{} }, `peers[0].exports[0].ports: the list is empty; list the ports`},
		{"export by no ingress", func(_ *Config, p *Peer) { p.Exports[0].Ingress = []string{} }, `peers[0].exports[0].ingress: the list is empty; list the ingress`},
		{"no domains", func(_ *Config, p *Peer) { p.Domains = []string{} }, `peers[0].domains: the list is empty; list the domains`},
		{"export of a port twice", func(_ *Config, p *Peer) { p.Exports[0].Ports = []uint16{1, 1} }, `peers[0].exports[0].ports[1]: 1 is in the list twice; remove one`},
		{"export of a service twice", func(_ *Config, p *Peer) {
			p.Exports = append(p.Exports, Export{Service: "payments.shop", Ports: []uint16{8080}})
		}, `peers[0].exports[1]: payments.shop is exported by exports[0] too; merge the entries, or give them different ports`},
		{"export by an unknown ingress", func(_ *Config, p *Peer) { p.Exports[0].Ingress = []string{"x:1"} }, `peers[0].exports[0].ingress[0]: "x:1" is not in the list ingress of this mesh; add it there, or write one of ["gw.mesh-a.example:15443"]`},
		{"callers by name", func(_ *Config, p *Peer) { p.Callers = []string{"gw.example"} }, `peers[0].callers[0]: "gw.example" is neither a prefix nor an IP address; write one such as 198.51.100.0/24`},
		{"callers with host bits", func(_ *Config, p *Peer) { p.Callers = []string{"198.51.100.7/24"} }, `peers[0].callers[0]: "198.51.100.7/24" has host bits set; write 198.51.100.0/24`},
		{"callers on loopback", func(_ *Config, p *Peer) { p.Callers = []string{"127.0.0.1"} }, `peers[0].callers[0]: "127.0.0.1" is a loopback address; write an address that the peer has`},
		{"cleartext for everybody", func(_ *Config, p *Peer) { p.Exports[0].Cleartext = true }, `peers[0].exports[0].cleartext: callers are not authenticated without TLS, so anyone could call payments.shop; list the source addresses of mesh-b in the peer's field callers, such as 198.51.100.0/24`},
		{"port for cleartext of an export with TLS", func(_ *Config, p *Peer) { p.Exports[0].Ports, p.Exports[0].CleartextPort = []uint16{5432}, 15432 }, `peers[0].exports[0].cleartextPort: 15432 is for calls without TLS, which this export does not allow; remove it, or set cleartext: true`},
		{"cleartext export of a Kubernetes Service", withCleartextExports(Export{Service: "db.shop.svc"}), `peers[0].exports[0].cleartext: db.shop.svc is a Kubernetes Service, which peers can call only with TLS; remove the field`},
		{"export with the cluster's domain", func(_ *Config, p *Peer) { p.Exports[0].Service = "db.shop.svc.cluster.local" }, `peers[0].exports[0].service: "db.shop.svc.cluster.local" is not service.namespace; write both, such as payments.shop, or payments.shop.svc for`},
		{"port for cleartext of all ports", withCleartextExports(Export{Service: "db.shop", CleartextPort: 15432}), `peers[0].exports[0].cleartextPort: 15432 can lead to one port of db.shop only; list this one in ports, and the others in another entry`},
		{"port for cleartext of two ports", withCleartextExports(Export{Service: "db.shop", Ports: []uint16{5432, 5433}, CleartextPort: 15432}), `peers[0].exports[0].cleartextPort: 15432 can lead to one port of db.shop only`},
		{"port for cleartext of two services", withCleartextExports(Export{Service: "db.shop", Ports: []uint16{5432}, CleartextPort: 15432}, Export{Service: "cache.shop", Ports: []uint16{5432}, CleartextPort: 15432}), `peers[0].exports[1].cleartextPort: port 15432 is for port 5432 of db.shop; write a free port`},
		{"port for cleartext that HTTP has", withCleartextExports(Export{Service: "db.shop", Ports: []uint16{5432}, CleartextPort: 15480}), `peers[0].exports[0].cleartextPort: port 15480 is for HTTP without TLS, see cleartextPort; write a free port`},
		{"port for cleartext that TLS has", withCleartextExports(Export{Service: "db.shop", Ports: []uint16{5432}, CleartextPort: 15443}), `peers[0].exports[0].cleartextPort: port 15443 is for the calls with TLS, see the list ingress; write a free port`},
		{"port for cleartext that the registrar has", withCleartextExports(Export{Service: "db.shop", Ports: []uint16{5432}, CleartextPort: 15444}), `peers[0].exports[0].cleartextPort: port 15444 is for sessions; write a free port`},
		{"port for HTTP without TLS that the registrar has", func(c *Config, _ *Peer) { c.CleartextPort = 15444 }, `cleartextPort: port 15444 is for sessions; write a free port, at which the ingress accepts HTTP without TLS`},
		{"two peers with callers in common", func(c *Config, p *Peer) {
			second := *p
			second.Name, second.TrustDomain, second.Session = "mesh-c", "c.example", nil
			p.Callers, second.Callers = []string{"192.0.2.1", "198.51.100.0/24"}, []string{"198.51.100.7"}
			c.Peers = append(c.Peers, second)
		}, `peers[1].callers[0]: "198.51.100.7" and "198.51.100.0/24" of peer mesh-b contain the same addresses; give each peer distinct callers`},
		{"two peers with one name", func(c *Config, p *Peer) { c.Peers = append(c.Peers, *p) }, `peers[1].name: "mesh-b" is the name of peers[0] too; give each peer a unique name`},
		{"two peers with one trust domain", func(c *Config, p *Peer) {
			second := *p
			second.Name = "mesh-c"
			c.Peers = append(c.Peers, second)
		}, `peers[1].trustDomain: "mesh-b.example" is the trust domain of peer mesh-b too`},
		{"two peers with names in common", func(c *Config, p *Peer) {
			second := *p
			second.Name, second.TrustDomain, second.Session = "mesh-c", "c.mesh-b.example", nil
			c.Peers = append(c.Peers, second)
		}, `peers[1].trustDomain: "c.mesh-b.example" and "mesh-b.example" of peer mesh-b contain the same names; give each peer distinct domains`},
	} {
		t.Run(tt.name, func(t *testing.T) {
			c := Config{Ingress: []string{"gw.mesh-a.example:15443"}, Peers: []Peer{{
				Name: "mesh-b", TrustDomain: "mesh-b.example", Roots: root, Session: &Session{}, Exports: []Export{{Service: "payments.shop"}},
			}}}
			if err := c.Validate(mesh); err != nil {
				t.Fatal(err)
			}
			tt.change(&c, &c.Peers[0])
			err := c.Validate(mesh)
			var field *limit.FieldError
			if !errors.As(err, &field) || !strings.HasPrefix(err.Error(), tt.want) {
				t.Errorf("got  %v\nwant %s", err, tt.want)
			}
		})
	}
}

// withCleartextExports replaces the peer's exports and allows it to call without TLS.
func withCleartextExports(exports ...Export) func(*Config, *Peer) {
	return func(_ *Config, p *Peer) {
		p.Callers, p.Exports = []string{"198.51.100.0/24"}, exports
		for i := range exports {
			exports[i].Cleartext = true
		}
	}
}

// HTTP ports share one ingress port. Each tcp port has a dedicated ingress port, which several peers may
// share.
func TestCleartext(t *testing.T) {
	t.Parallel()
	c, err := Parse([]byte(`
ingress: [gw.mesh-a.example:443]
cleartextPort: 8080
peers:
- name: mesh-b
  trustDomain: mesh-b.example
  callers: [198.51.100.0/24, "2001:db8::1"]
  exports:
  - {service: payments.shop, ports: [8080, 9090], cleartext: true}
  - {service: payments.shop, ports: [7070]}
  - {service: db.shop, ports: [5432], cleartext: true, cleartextPort: 15432}
- name: mesh-c
  trustDomain: mesh-c.example
  callers: [192.0.2.1]
  exports:
  - {service: db.shop, ports: [5432], cleartext: true, cleartextPort: 15432}
`))
	if err != nil {
		t.Fatal(err)
	}
	for i := range c.Peers {
		c.Peers[i].Roots = selfSignedPEM(t, true)
	}
	if err := c.Validate(mesh); err != nil {
		t.Error(err)
	}
	if got := fmt.Sprint(c.HTTPPort(), c.Peers[0].CallerPrefixes()); got != "8080 [198.51.100.0/24 2001:db8::1/128]" {
		t.Error(got)
	}
	if c.Peers = c.Peers[:0]; c.ExportsCleartext() || (Config{}).HTTPPort() != 15480 {
		t.Error("without cleartext")
	}
}

// FuzzConfig checks that any text is refused or gives a configuration that can be validated.
func FuzzConfig(f *testing.F) {
	f.Add(owner)
	f.Add("cleartextPort: 80\npeers: [{name: mesh-b, callers: [::/0], exports: [{service: a.b, ports: [1], cleartext: true, cleartextPort: 2}]}]")
	f.Add("peers: [{name: mesh-b, services: '[{}]', addresses: [::/0]}]")
	f.Add("\ufeff# a\n---\npeers: [&p {name: b, services: [{name: a}], exports: a.b}, {<<: *p, cleartext: 'yes'}]\n---\n")
	root := selfSignedPEM(f, true)
	f.Fuzz(func(t *testing.T, text string) {
		FindLine([]byte(text), "peers[0].exports[1].ports")
		c, err := Parse([]byte(text))
		if err != nil {
			return
		}
		c, err = c.Resolve(func(string) ([]byte, error) { return []byte(root), nil })
		if err != nil || c.Validate(mesh) != nil {
			return
		}
		for _, p := range c.Peers {
			open := slices.ContainsFunc(p.Exports, func(e Export) bool { return e.Cleartext }) && len(p.CallerPrefixes()) == 0
			if p.TrustDomain == mesh.TrustDomain || len(p.Roots) == 0 || open {
				t.Errorf("%q is accepted", text)
			}
		}
	})
}

// The suffix .svc names a Kubernetes Service only after a namespace, because svc is a valid namespace too.
func TestExportIsKubernetes(t *testing.T) {
	t.Parallel()
	for service, want := range map[string]bool{"payments.shop": false, "payments.svc": false, "payments.shop.svc": true, "svc.svc.svc": true} {
		if got := (Export{Service: service}).IsKubernetes(); got != want {
			t.Errorf("%s: got %t", service, got)
		}
	}
}
