package spiretest

import (
	"cmp"
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"net"
	"net/url"
	"path/filepath"
	"slices"
	"sync"
	"testing"
	"time"

	delegatedidentityv1 "github.com/spiffe/spire-api-sdk/proto/spire/api/agent/delegatedidentity/v1"
	"github.com/spiffe/spire-api-sdk/proto/spire/api/types"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"
)

// syncInterval is how often a stream of the fake checks for changes.
const syncInterval = 50 * time.Millisecond

// fake implements SPIRE in the test's process.
type fake struct {
	delegatedidentityv1.UnimplementedDelegatedIdentityServer

	socket, trustDomain string
	server              *grpc.Server

	mu           sync.Mutex // guards the fields below
	roots        []keyPair  // the first one signs
	entries      []*fakeEntry
	streams      map[string]int // by selector value
	unauthorized bool
}

type fakeEntry struct {
	Entry

	entryID string
	svid    *delegatedidentityv1.X509SVIDWithKey
	renewAt time.Time
}

func startFake(tb testing.TB, dir, trustDomain string) *fake {
	tb.Helper()
	f := &fake{socket: filepath.Join(dir, "admin.sock"), trustDomain: trustDomain, streams: map[string]int{}}
	f.PrepareRoot(tb)
	f.StartAgent(tb)
	return f
}

func (f *fake) AdminSocket() string { return f.socket }

func (f *fake) StartAgent(tb testing.TB) {
	tb.Helper()
	listener, err := net.ListenUnix("unix", &net.UnixAddr{Name: f.socket})
	if err != nil {
		tb.Fatal(err)
	}
	server := grpc.NewServer(grpc.WaitForHandlers(true))
	delegatedidentityv1.RegisterDelegatedIdentityServer(server, f)
	go func() { _ = server.Serve(listener) }()
	tb.Cleanup(server.Stop)
	f.server = server
}

func (f *fake) StopAgent(testing.TB) {
	f.server.Stop()
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, e := range f.entries {
		e.renewAt = time.Time{}
	}
}

func (f *fake) Register(_ testing.TB, e Entry) string {
	f.mu.Lock()
	defer f.mu.Unlock()
	entry := &fakeEntry{Entry: e, entryID: rand.Text()}
	// The newest entry comes first, so that a client cannot rely on the order of registration.
	f.entries = slices.Insert(f.entries, 0, entry)
	return entry.entryID
}

func (f *fake) Unregister(_ testing.TB, entryID string) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.entries = slices.DeleteFunc(f.entries, func(e *fakeEntry) bool { return e.entryID == entryID })
}

func (f *fake) UnregisterDelegate(testing.TB) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.unauthorized = true
}

func (f *fake) PrepareRoot(tb testing.TB) {
	tb.Helper()
	root, err := issueCertificate("spiffe://"+f.trustDomain, 24*time.Hour, nil)
	if err != nil {
		tb.Fatal(err)
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	f.roots = append(f.roots, root)
}

func (f *fake) CountStreams(_ testing.TB, value string) int {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.streams[value]
}

func (f *fake) SubscribeToX509Bundles(_ *delegatedidentityv1.SubscribeToX509BundlesRequest, stream delegatedidentityv1.DelegatedIdentity_SubscribeToX509BundlesServer) error {
	return f.sendChanges(stream.Context(), stream, func() (proto.Message, error) {
		var der []byte
		for _, root := range f.roots {
			der = append(der, root.certificate.Raw...)
		}
		return &delegatedidentityv1.SubscribeToX509BundlesResponse{CaCertificates: map[string][]byte{"spiffe://" + f.trustDomain: der}}, nil
	})
}

func (f *fake) SubscribeToX509SVIDs(req *delegatedidentityv1.SubscribeToX509SVIDsRequest, stream delegatedidentityv1.DelegatedIdentity_SubscribeToX509SVIDsServer) error {
	requested := map[string]bool{}
	f.mu.Lock()
	for _, s := range req.GetSelectors() {
		requested[s.GetType()+":"+s.GetValue()] = true
		f.streams[s.GetValue()]++
	}
	f.mu.Unlock()
	return f.sendChanges(stream.Context(), stream, func() (proto.Message, error) {
		var svids []*delegatedidentityv1.X509SVIDWithKey
		for _, e := range f.entries {
			if slices.ContainsFunc(e.Selectors, func(s string) bool { return !requested[s] }) {
				continue
			}
			if err := e.renewIfDue(f.roots[0]); err != nil {
				return nil, err
			}
			svids = append(svids, e.svid)
		}
		return &delegatedidentityv1.SubscribeToX509SVIDsResponse{X509Svids: svids}, nil
	})
}

// sendChanges sends the first response, and each one that differs from the last. It calls buildLocked with mu held.
func (f *fake) sendChanges(ctx context.Context, stream grpc.ServerStream, buildLocked func() (proto.Message, error)) error {
	ticker := time.NewTicker(syncInterval)
	defer ticker.Stop()
	var sent proto.Message
	for {
		f.mu.Lock()
		response, err := buildLocked()
		if f.unauthorized {
			err = status.Error(codes.PermissionDenied, "the caller has no registration entry")
		}
		f.mu.Unlock()
		if err == nil && !proto.Equal(response, sent) {
			sent, err = response, stream.SendMsg(response)
		}
		if err != nil {
			return err
		}
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-ticker.C:
		}
	}
}

// renewIfDue renews after a tenth of the lifetime, where SPIRE takes about half, so that tests wait less.
func (e *fakeEntry) renewIfDue(root keyPair) error {
	if time.Now().Before(e.renewAt) {
		return nil
	}
	lifetime := cmp.Or(e.Lifetime, time.Hour)
	leaf, err := issueCertificate(e.ID, lifetime, &root)
	if err != nil {
		return err
	}
	key, err := x509.MarshalPKCS8PrivateKey(leaf.key)
	if err != nil {
		return err
	}
	id := leaf.certificate.URIs[0]
	e.renewAt = time.Now().Add(lifetime / 10)
	e.svid = &delegatedidentityv1.X509SVIDWithKey{X509SvidKey: key, X509Svid: &types.X509SVID{
		Id: &types.SPIFFEID{TrustDomain: id.Host, Path: id.Path}, CertChain: [][]byte{leaf.certificate.Raw}, ExpiresAt: leaf.certificate.NotAfter.Unix(),
	}}
	return nil
}

type keyPair struct {
	certificate *x509.Certificate
	key         *ecdsa.PrivateKey
}

// issueCertificate returns a leaf certificate with a new key, or a root if issuer is nil.
func issueCertificate(id string, lifetime time.Duration, issuer *keyPair) (keyPair, error) {
	uri, err := url.Parse(id)
	if err != nil {
		return keyPair{}, err
	}
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return keyPair{}, err
	}
	template := &x509.Certificate{
		Subject: pkix.Name{SerialNumber: rand.Text()}, URIs: []*url.URL{uri}, BasicConstraintsValid: true,
		NotBefore: time.Now().Add(-10 * time.Second), NotAfter: time.Now().Add(lifetime),
		KeyUsage: x509.KeyUsageDigitalSignature, ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth},
	}
	if issuer == nil {
		template.IsCA, template.KeyUsage, template.ExtKeyUsage = true, x509.KeyUsageCertSign, nil
		issuer = &keyPair{template, key}
	}
	der, err := x509.CreateCertificate(rand.Reader, template, issuer.certificate, key.Public(), issuer.key)
	if err != nil {
		return keyPair{}, err
	}
	certificate, err := x509.ParseCertificate(der)
	return keyPair{certificate, key}, err
}
