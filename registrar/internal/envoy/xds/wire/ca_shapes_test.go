package wire_test

import (
	"crypto/ed25519"
	"crypto/elliptic"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/asn1"
	"io"
	"io/fs"
	"log/slog"
	"net"
	"net/netip"
	"net/url"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	clusterv3 "github.com/envoyproxy/go-control-plane/envoy/config/cluster/v3"
	"google.golang.org/protobuf/proto"

	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/resource"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/resourcetest"
	"github.com/portolan-mesh/portolan/registrar/internal/identity"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
	"github.com/portolan-mesh/portolan/scripts/harness/pkitest"
)

// caShape is a company's CA.
type caShape struct {
	name string
	ca   *pkitest.CA
	// refusal is a part of the signer's reason, or "" if the signer accepts the CA.
	refusal string
	// isStricter is set if the signer refuses the CA on purpose, although Envoy accepts it.
	isStricter bool
	// root replaces the self-signed root in ca.crt, and extra is an extra root. Both may be nil.
	root, extra *pkitest.CA
}

// The signer accepts a CA exactly if Envoy completes mutual TLS with its certificates, except for the shapes that it
// refuses on purpose. Each refusal names its cause, and a node accepts the certificates of each accepted CA.
func TestWireCAShapes(t *testing.T) {
	t.Parallel()
	m := newMesh(t)
	m.edit = func(r proto.Message) {
		if c, ok := r.(*clusterv3.Cluster); ok {
			c.OutlierDetection = nil // one shape's failures must not affect the next shape
		}
	}
	// Each raw TCP connection has its own handshake, in which Envoy verifies both the server and the client.
	vip := netip.MustParseAddrPort("198.18.0.10:5432")
	client, server := m.addPod("client", "client", ""), m.addPod("server", "db", "5432=tcp")
	server.ServeTCP(t, "0.0.0.0:5432", func(c *net.TCPConn) {
		_, _ = io.WriteString(c, "hello")
		_ = c.Close()
	})
	m.lab.RedirectTCP(client.Pod, resourcetest.VIPRanges(), vip)
	m.setService(service{name: "db", ports: "5432=tcp", vip: vip.Addr()})
	m.setEndpoints(vip.String(), server)
	m.xds.Sync()

	for _, s := range slices.Concat(listKeyShapes(t), listUsageShapes(t), listConstraintShapes(t), listPathShapes(t)) {
		t.Run(s.name, func(t *testing.T) {
			roots, svids, refusal := s.issue(t, client.spec.Identity, server.spec.Identity)
			if (refusal == "") != (s.refusal == "") || !strings.Contains(refusal, s.refusal) {
				t.Errorf("the signer's refusal is %q, want %q", refusal, s.refusal)
			}
			m.xds.Set(resource.Bundle(trustDomain, roots))
			for _, svid := range svids {
				secrets := resource.SVID(svid.Identity, svid.ChainPEM, svid.KeyPEM)
				m.xds.Set(secrets[0], secrets[1], resource.CertificateCluster(svid.Identity, svid.ChainPEM))
			}
			m.xds.Sync()
			nacks := m.xds.NACKs()
			works := len(nacks) == 0 && m.forSubtest(t).readGreeting(client, vip.String()) == "hello"
			if works != (refusal == "" || s.isStricter) {
				t.Errorf("mutual TLS works: %t, but the signer's refusal is %q; Envoy's rejections: %q", works, refusal, nacks)
			}
		})
	}
}

// unsavedRoots is the store of a signer that starts for the first time.
type unsavedRoots struct{}

func (unsavedRoots) Load() (identity.Stored, error) { return identity.Stored{}, fs.ErrNotExist }
func (unsavedRoots) Save(identity.Stored) error     { return nil }
func (unsavedRoots) SetAside() (string, error)      { return "", fs.ErrNotExist }
func (unsavedRoots) Where() string                  { return "memory" }

// issue returns what a node would send to Envoy. If the signer refuses the CA, the test signs in its place.
func (s caShape) issue(t *testing.T, ids ...model.Identity) (roots []byte, svids []identity.SVID, refusal string) {
	t.Helper()
	check := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	company := identity.Company{Issuer: identity.Input{Where: "the Secret", Data: s.ca.SecretData(t)}}
	if s.root != nil {
		company.Issuer.Data["ca.crt"] = s.root.PEM()
	}
	if s.extra != nil {
		roots = s.extra.PEM()
		company.ExtraRoots = identity.Input{Where: "the ConfigMap", Data: map[string][]byte{"extra.pem": roots}}
	}
	log := slog.New(slog.DiscardHandler)
	ca, err := identity.LoadCA(unsavedRoots{}, trustDomain, time.Now, log)
	check(err)
	check(ca.SetCompany(company))
	if refusal = strings.Join(ca.Describe().CA.Refusals, "; "); refusal != "" {
		for _, id := range ids {
			data := s.ca.IssueSVID(t, id.SPIFFE()).SecretData(t)
			svids = append(svids, identity.SVID{Identity: id, ChainPEM: data["tls.crt"], KeyPEM: data["tls.key"]})
		}
		return slices.Concat(roots, company.Issuer.Data["ca.crt"]), svids, refusal
	}
	node, err := identity.NewManager(identity.ManagerConfig{Signer: ca, Log: log})
	check(err)
	var running sync.WaitGroup
	t.Cleanup(running.Wait)
	running.Go(func() { _ = node.Run(t.Context()) }) // only a pushing source makes it fail
	for _, id := range ids {
		svid, err := node.Ensure(t.Context(), id)
		check(err)
		svids = append(svids, svid)
	}
	return node.Bundle().PEM(), svids, ""
}

// issueBelow returns an intermediate with these options, below a root that has the option ofRoot unless that is nil.
func issueBelow(t *testing.T, ofRoot pkitest.Option, options ...pkitest.Option) *pkitest.CA {
	t.Helper()
	if ofRoot == nil {
		return pkitest.NewRoot(t, "root").Issue(t, "issuer", options...)
	}
	return pkitest.NewRoot(t, "root", ofRoot).Issue(t, "issuer", options...)
}

func listKeyShapes(t *testing.T) []caShape {
	t.Helper()
	signedWith := func(a x509.SignatureAlgorithm) pkitest.Option {
		return func(c *pkitest.CA) { c.Cert.SignatureAlgorithm = a }
	}
	rsa := pkitest.WithRSA(t, 2048)
	edwards := func(c *pkitest.CA) { c.Key = ed25519.NewKeyFromSeed(make([]byte, ed25519.SeedSize)) }
	return []caShape{
		{name: "self-signed", ca: pkitest.NewRoot(t, "root")},
		{name: "P-256", ca: issueBelow(t, nil)},
		{name: "P-384 below P-521", ca: issueBelow(t, pkitest.WithCurve(t, elliptic.P521()), pkitest.WithCurve(t, elliptic.P384()))},
		{name: "RSA", ca: issueBelow(t, nil, rsa)},
		{name: "RSA-PSS signature", ca: issueBelow(t, rsa, signedWith(x509.SHA384WithRSAPSS))},
		{name: "SHA-1 root", ca: pkitest.NewRoot(t, "root", rsa, signedWith(x509.SHA1WithRSA)).Issue(t, "issuer")},
		{name: "SHA-1 intermediate", ca: issueBelow(t, rsa, signedWith(x509.SHA1WithRSA)), refusal: "signed with SHA1-RSA", isStricter: true},
		{name: "RSA with 1,024 bits", ca: issueBelow(t, nil, pkitest.WithRSA(t, 1024)), refusal: "unsupported RSA key", isStricter: true},
		{name: "Ed25519", ca: issueBelow(t, nil, edwards), refusal: "unsupported Ed25519 key", isStricter: true},
		{name: "expired", ca: issueBelow(t, nil, pkitest.WithValidity(-time.Hour, -time.Minute)), refusal: "expired at"},
		{name: "expired root", ca: issueBelow(t, pkitest.WithValidity(-time.Hour, -time.Minute)), refusal: "expired at"},
	}
}

func listUsageShapes(t *testing.T) []caShape {
	t.Helper()
	const anyUsage, server, client = x509.ExtKeyUsageAny, x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth
	const badUsage = "issue it again with serverAuth and clientAuth"
	usages := pkitest.WithUsages
	unknown, null := 99, []byte{5, 0}
	crl := pkitest.EncodeSequence(pkitest.EncodeSequence(pkitest.EncodeTagged(0, pkitest.EncodeTagged(0, []byte("\x86\x0ahttp://crl")))))
	noKeyUsage := pkitest.WithExtension(15, true, []byte{3, 1, 0})
	return []caShape{
		{name: "both usages", ca: issueBelow(t, nil, usages(server, client))},
		{name: "any usage", ca: issueBelow(t, nil, usages(anyUsage)), refusal: badUsage},
		{name: "any and both usages", ca: issueBelow(t, nil, usages(anyUsage, server, client))},
		{name: "any and server usage", ca: issueBelow(t, nil, usages(anyUsage, server)), refusal: badUsage},
		{name: "client usage", ca: issueBelow(t, nil, usages(client)), refusal: badUsage},
		{name: "empty list of usages", ca: issueBelow(t, nil, pkitest.WithExtension(37, false, pkitest.EncodeSequence())), refusal: badUsage},
		{name: "any usage higher up", ca: issueBelow(t, nil, usages(anyUsage)).Issue(t, "low"), refusal: badUsage},
		{name: "any usage in the root", ca: issueBelow(t, usages(anyUsage))},
		{name: "server usage in the root", ca: issueBelow(t, usages(server)), refusal: "both clients and servers", isStricter: true},
		{name: "no key usage", ca: issueBelow(t, nil, func(c *pkitest.CA) { c.Cert.KeyUsage = 0 })},
		{name: "empty key usage", ca: issueBelow(t, nil, noKeyUsage), refusal: "keyCertSign"},
		{name: "empty key usage in the root", ca: issueBelow(t, noKeyUsage), refusal: "keyCertSign"},
		{name: "not a CA", ca: issueBelow(t, nil, func(c *pkitest.CA) { c.Cert.IsCA = false }), refusal: "CA:TRUE"},
		{name: "unknown extension", ca: issueBelow(t, nil, pkitest.WithExtension(unknown, false, null))},
		{name: "unknown critical extension", ca: issueBelow(t, nil, pkitest.WithExtension(unknown, true, null)), refusal: "critical extension 2.5.29.99"},
		{name: "unknown critical extension in the root", ca: issueBelow(t, pkitest.WithExtension(unknown, true, null)), refusal: "critical extension 2.5.29.99", isStricter: true},
		{name: "CRL address", ca: issueBelow(t, nil, pkitest.WithExtension(31, false, crl))},
		{name: "critical CRL address", ca: issueBelow(t, nil, pkitest.WithExtension(31, true, crl)), refusal: "critical extension 2.5.29.31"},
		{name: "inhibited anyPolicy", ca: issueBelow(t, nil, pkitest.WithExtension(54, true, []byte{2, 1, 0}))},
		{name: "required policy", ca: issueBelow(t, nil, pkitest.WithExtension(36, true, pkitest.EncodeSequence([]byte{0x80, 1, 0}))), refusal: "invalid policies"},
	}
}

func listConstraintShapes(t *testing.T) []caShape {
	t.Helper()
	company, upn := pkitest.EncodeDirectoryName("Example Corp"), pkitest.EncodeUPN("@example.com")
	in := func(organization string) pkitest.Option {
		return pkitest.WithSubject(pkix.Name{Organization: []string{organization}, CommonName: "issuer"})
	}
	permitURIs := func(domains ...string) pkitest.Option {
		return func(c *pkitest.CA) { c.Cert.PermittedURIDomains, c.Cert.PermittedDNSDomainsCritical = domains, true }
	}
	withName := func(name []byte) pkitest.Option {
		return pkitest.WithExtension(17, false, pkitest.EncodeSequence(name))
	}
	withEmail := func(address string) pkitest.Option {
		return pkitest.WithSubject(pkix.Name{CommonName: "issuer", ExtraNames: []pkix.AttributeTypeAndValue{{
			Type: []int{1, 2, 840, 113549, 1, 9, 1}, Value: asn1.RawValue{Tag: asn1.TagIA5String, Bytes: []byte(address)},
		}}})
	}
	permitEmail := func(c *pkitest.CA) { c.Cert.PermittedEmailAddresses = []string{"example.com"} }
	permitDNS := func(c *pkitest.CA) { c.Cert.PermittedDNSDomains = []string{"example.com"} }
	permitIPs := func(c *pkitest.CA) {
		c.Cert.PermittedIPRanges = []*net.IPNet{{IP: net.IP{10, 0, 0, 0}, Mask: net.CIDRMask(8, 32)}}
	}
	const outside = `do not permit the directoryName "CN=issuer,O=Other"`
	return []caShape{
		{name: "directoryName", ca: issueBelow(t, pkitest.WithPermitted(false, company), in("Example Corp"))},
		{name: "violated directoryName", ca: issueBelow(t, pkitest.WithPermitted(false, company), in("Other")), refusal: outside},
		{name: "critical directoryName", ca: issueBelow(t, pkitest.WithPermitted(true, company), in("Example Corp"))},
		{name: "violated critical directoryName", ca: issueBelow(t, pkitest.WithPermitted(true, company), in("Other")), refusal: outside},
		{name: "directoryName in another spelling", ca: issueBelow(t, pkitest.WithPermitted(true, company), in(" example   CORP"))},
		{name: "directoryName in the CA itself", ca: issueBelow(t, nil, pkitest.WithPermitted(true, company))},
		{name: "directoryName higher up", ca: issueBelow(t, nil, pkitest.WithPermitted(false, company)).Issue(t, "low", in("Other")), refusal: outside},
		{name: "excluded directoryName", ca: issueBelow(t, pkitest.WithExcluded(false, company), in("Example Corp")), refusal: "exclude the directoryName"},
		{name: "another excluded directoryName", ca: issueBelow(t, pkitest.WithExcluded(true, company), in("Other"))},
		{
			name: "directoryName as alternative name", refusal: `do not permit the directoryName "O=Other"`,
			ca: issueBelow(t, pkitest.WithPermitted(false, company), in("Example Corp"), withName(pkitest.EncodeDirectoryName("Other"))),
		},
		{name: "critical UPN", ca: issueBelow(t, pkitest.WithPermitted(true, upn), pkitest.WithPermitted(true, upn))},
		{name: "UPN below its constraint", ca: issueBelow(t, pkitest.WithPermitted(false, upn), withName(pkitest.EncodeUPN("ca@example.com"))), refusal: "user principal name"},
		{name: "trust domain", ca: issueBelow(t, nil, permitURIs(trustDomain))},
		{name: "parent domain with a period", ca: issueBelow(t, nil, permitURIs(".test"))},
		{name: "parent domain", ca: issueBelow(t, nil, permitURIs("test")), refusal: "exclude the trust domain"},
		{name: "URI in a subdomain", refusal: "do not permit the URI", ca: issueBelow(t, permitURIs(trustDomain), func(c *pkitest.CA) {
			c.Cert.URIs = []*url.URL{{Scheme: "spiffe", Host: "ca." + trustDomain}}
		})},
		{name: "constraint with a maximum", ca: issueBelow(t, nil, pkitest.WithPermitted(false, []byte("\x86\x07"+trustDomain+"\x81\x01\x01"))), refusal: "minimum or maximum"},
		{name: "email in the subject", ca: issueBelow(t, permitEmail, withEmail("ca@example.com"))},
		{name: "foreign email in the subject", ca: issueBelow(t, permitEmail, withEmail("ca@example.org")), refusal: "do not permit the email address"},
		{name: "DNS name", ca: issueBelow(t, permitDNS, func(c *pkitest.CA) { c.Cert.DNSNames = []string{"ca.example.com"} })},
		{name: "IP range", ca: issueBelow(t, permitIPs)},
		{name: "IP address below its range", ca: issueBelow(t, permitIPs, func(c *pkitest.CA) { c.Cert.IPAddresses = []net.IP{{10, 0, 0, 1}} }), refusal: "IP address 10.0.0.1"},
	}
}

func listPathShapes(t *testing.T) []caShape {
	t.Helper()
	root := pkitest.NewRoot(t, "root")
	division := root.Issue(t, "division", pkitest.WithUsages(x509.ExtKeyUsageAny))
	noDepth := func(c *pkitest.CA) { c.Cert.MaxPathLenZero = true }
	withAuthority := func(fields ...[]byte) pkitest.Option {
		return pkitest.WithExtension(35, false, pkitest.EncodeSequence(fields...))
	}
	keyID := func(id []byte) []byte { return append([]byte{0x80, byte(len(id))}, id...) }
	older := pkitest.WithValidity(-time.Hour, time.Hour)
	expiredCopy := pkitest.NewRoot(t, "root", pkitest.WithValidity(-time.Hour, -time.Minute), func(c *pkitest.CA) { c.Key = root.Key })
	return []caShape{
		{name: "three intermediates", ca: root.Issue(t, "high").Issue(t, "middle").Issue(t, "low", noDepth)},
		{name: "intermediate as root", ca: division.Issue(t, "issuer"), root: division},
		{name: "path length", ca: root.Issue(t, "high", noDepth).Issue(t, "low"), refusal: "path length"},
		{name: "path length of the root", ca: issueBelow(t, noDepth), refusal: "path length", isStricter: true},
		{name: "another root", ca: root.Issue(t, "issuer"), root: pkitest.NewRoot(t, "other"), refusal: "must contain all intermediates"},
		{name: "no authority key", ca: root.Issue(t, "issuer", withAuthority())},
		{name: "wrong authority key", ca: root.Issue(t, "issuer", withAuthority(keyID([]byte{1}))), refusal: "Authority Key Identifier"},
		{name: "wrong authority serial", ca: root.Issue(t, "issuer", withAuthority([]byte{0x82, 1, 7})), refusal: "serial number 7"},
		{name: "authority name", ca: root.Issue(t, "issuer", withAuthority(pkitest.EncodeTagged(1, pkitest.EncodeTagged(4, root.Cert.RawSubject))))},
		{name: "wrong authority name", ca: root.Issue(t, "issuer", withAuthority(pkitest.EncodeTagged(1, pkitest.EncodeDirectoryName("Other")))), refusal: `directoryName "O=Other"`},
		{name: "subject of the root", ca: root.Issue(t, "root"), refusal: "same name as its issuer"},
		{name: "subject of the root with key identifiers", ca: root.Issue(t, "root", withAuthority(keyID(root.Cert.SubjectKeyId)))},
		{name: "empty subject", ca: root.Issue(t, "")},
		{name: "large", ca: root.Issue(t, "issuer", pkitest.WithExtension(99, false, make([]byte, 95<<10)))},
		{name: "too large", ca: root.Issue(t, "issuer", pkitest.WithExtension(99, false, make([]byte, 100<<10))), refusal: "the limit is"},
		{name: "extra root with the same subject", ca: root.Issue(t, "issuer"), extra: pkitest.NewRoot(t, "root", older)},
		{name: "indistinguishable extra root", ca: root.Issue(t, "issuer", withAuthority()), extra: pkitest.NewRoot(t, "root", older), refusal: "two CAs have the subject"},
		{name: "expired copy of the root", ca: root.Issue(t, "issuer"), extra: expiredCopy},
	}
}
