package session

import (
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"log/slog"
	"maps"
	"math/big"
	"net"
	"net/url"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/grpc/test/bufconn"
)

// authority is the CA of a mesh.
type authority struct {
	cert *x509.Certificate
	key  *ecdsa.PrivateKey
}

func newAuthority(t *testing.T, trustDomain string) authority {
	t.Helper()
	template := &x509.Certificate{
		Subject: pkix.Name{CommonName: trustDomain}, IsCA: true, BasicConstraintsValid: true, KeyUsage: x509.KeyUsageCertSign,
		URIs: []*url.URL{{Scheme: "spiffe", Host: trustDomain}},
	}
	return signCertificate(t, template, authority{cert: template})
}

// issueSVID returns a certificate for a SPIFFE ID.
func (a authority) issueSVID(t *testing.T, id string) tls.Certificate {
	t.Helper()
	uri, err := url.Parse(id)
	if err != nil {
		t.Fatal(err)
	}
	leaf := signCertificate(t, &x509.Certificate{URIs: []*url.URL{uri}, DNSNames: []string{"federation." + uri.Host}, KeyUsage: x509.KeyUsageDigitalSignature}, a)
	return tls.Certificate{Certificate: [][]byte{leaf.cert.Raw}, PrivateKey: leaf.key, Leaf: leaf.cert}
}

// signCertificate creates a certificate, which is self-signed if the parent has no key.
func signCertificate(t *testing.T, template *x509.Certificate, parent authority) authority {
	t.Helper()
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	signer := parent.key
	if signer == nil {
		signer = key
	}
	template.SerialNumber = big.NewInt(1)
	validity := time.Hour
	if template.IsCA {
		validity = 24 * time.Hour
	}
	template.NotBefore, template.NotAfter = time.Now().Add(-time.Minute), time.Now().Add(validity)
	der, err := x509.CreateCertificate(rand.Reader, template, parent.cert, key.Public(), signer)
	if err != nil {
		t.Fatal(err)
	}
	cert, err := x509.ParseCertificate(der)
	if err != nil {
		t.Fatal(err)
	}
	return authority{cert: cert, key: key}
}

func identityOf(trustDomain string) string {
	return "spiffe://" + trustDomain + "/ns/portolan-system/sa/portolan-federation"
}

// mesh is one side of a session, with the objects that it has received.
type mesh struct {
	trustDomain string
	ca          authority
	catalog     *Catalog
	*Sessions
	*store
	listener net.Listener
	stop     context.CancelFunc
	ended    sync.WaitGroup
}

// newMesh starts a mesh that others reach by l. Its network is the rig's if it has one.
func newMesh(t *testing.T, trustDomain string, l net.Listener, dial func(context.Context, string) (net.Conn, error)) *mesh {
	t.Helper()
	m := &mesh{trustDomain: trustDomain, ca: newAuthority(t, trustDomain), catalog: NewCatalog(), store: newStore(), listener: l}
	m.start(t, m.ca.issueSVID(t, identityOf(trustDomain)), dial)
	return m
}

// start starts the mesh's sessions, with what it has stored.
func (m *mesh) start(t *testing.T, cert tls.Certificate, dial func(context.Context, string) (net.Conn, error)) {
	t.Helper()
	m.Sessions = New(Config{
		TrustDomain: m.trustDomain, Certificate: fixedCertificate(cert), Receiver: m.store, Log: slog.New(slog.DiscardHandler),
	})
	m.dial = dial
	ctx, stop := context.WithCancel(t.Context())
	m.stop = func() {
		stop()
		m.ended.Wait()
	}
	m.ended.Go(func() { m.Run(ctx) })
	m.ended.Go(func() {
		if err := m.Serve(ctx, m.listener); err != nil {
			t.Error(err)
		}
	})
	t.Cleanup(m.stop)
}

// asPeer returns the configuration with which another mesh peers with this mesh.
func (m *mesh) asPeer(catalog *Catalog, address string) Peer {
	return Peer{
		Name: m.trustDomain, TrustDomain: m.trustDomain, Identity: identityOf(m.trustDomain), Roots: []*x509.Certificate{m.ca.cert},
		Address: address, Catalog: catalog,
	}
}

// network connects meshes in memory, so that a test can use synctest.
type network struct{ listeners sync.Map }

func (n *network) listen(address string) net.Listener {
	l := bufconn.Listen(1 << 16)
	n.listeners.Store(address, l)
	return l
}

func (n *network) dial(ctx context.Context, address string) (net.Conn, error) {
	l, _ := n.listeners.Load(address)
	return l.(*bufconn.Listener).DialContext(ctx)
}

// startPair starts two meshes, a and b, on an in-memory network.
func startPair(t *testing.T) (n *network, a, b *mesh) {
	t.Helper()
	n = &network{}
	return n, newMesh(t, "a.example", n.listen("a.example:15444"), n.dial), newMesh(t, "b.example", n.listen("b.example:15444"), n.dial)
}

// peerStatus returns the status of the only peer.
func (m *mesh) peerStatus(t *testing.T) Status {
	t.Helper()
	synctest.Wait()
	all := m.Status()
	if len(all) != 1 {
		t.Fatalf("%d peers", len(all))
	}
	return all[0]
}

// store is an in-memory Receiver.
type store struct {
	mu      sync.Mutex
	objects map[string]string
	applied int
	refuse  map[string]error
	changed chan struct{}
}

func newStore() *store {
	return &store{objects: map[string]string{}, refuse: map[string]error{}, changed: make(chan struct{}, 1000)}
}

// Apply implements Receiver.
func (s *store) Apply(_ context.Context, _ string, changes []Change) []error {
	s.mu.Lock()
	defer s.mu.Unlock()
	errs := make([]error, len(changes))
	for i, c := range changes {
		s.applied++
		if errs[i] = s.refuse[c.ID]; errs[i] != nil {
			continue
		}
		if c.Object == nil {
			delete(s.objects, c.ID)
		} else {
			s.objects[c.ID] = string(c.Object)
		}
	}
	select {
	case s.changed <- struct{}{}:
	default:
	}
	return errs
}

// IDs implements Receiver.
func (s *store) IDs(string) []string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Collect(maps.Keys(s.objects))
}

func (s *store) setRefusal(id string, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.refuse[id] = err
}

func (s *store) count() int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.applied
}

// formatObjects returns the objects as "id=value ...".
func (s *store) formatObjects() string {
	s.mu.Lock()
	defer s.mu.Unlock()
	out := ""
	for _, id := range slices.Sorted(maps.Keys(s.objects)) {
		out += id + "=" + s.objects[id] + " "
	}
	return out
}

var errRefused = status.Error(codes.PermissionDenied, "fqdn: not yours")

func fixedCertificate(cert tls.Certificate) func() (*tls.Certificate, error) {
	return func() (*tls.Certificate, error) { return &cert, nil }
}
