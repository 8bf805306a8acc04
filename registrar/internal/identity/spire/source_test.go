package spire_test

import (
	"bytes"
	"context"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"log/slog"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/portolan-mesh/portolan/registrar/internal/identity"
	"github.com/portolan-mesh/portolan/registrar/internal/identity/spire"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
	"github.com/portolan-mesh/portolan/scripts/harness/spiretest"
	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

const trustDomain = "mesh.example"

// waitTimeout limits the wait for an expected event; it matters only when the test fails.
const waitTimeout = time.Minute

func testIdentity(name string) model.Identity {
	return model.Identity{TrustDomain: trustDomain, Namespace: "shop", Account: name}
}

// registrationEntry returns the registration entry that an operator creates for an identity.
func registrationEntry(id model.Identity) spiretest.Entry {
	return spiretest.Entry{ID: id.SPIFFE(), Selectors: []string{"k8s:ns:" + id.Namespace, "k8s:sa:" + id.Account}}
}

// node is a manager with a source, as in `registrar run`. The channels deliver the
// calls of its callbacks, in order.
type node struct {
	*identity.Manager
	log     *logBuffer
	bundles chan identity.Bundle
	svids   chan identity.SVID
	stop    func()
}

// logBuffer is a log buffer that is safe for concurrent use.
type logBuffer struct {
	mu sync.Mutex
	bytes.Buffer
}

func (b *logBuffer) Write(p []byte) (int, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.Buffer.Write(p)
}

func (b *logBuffer) String() string {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.Buffer.String()
}

// startNode runs a node with its state in dir, and the default timeout for a missing entry.
func startNode(t *testing.T, s spiretest.SPIRE, dir, selectors string) *node {
	t.Helper()
	return startWithTimeout(t, s, dir, selectors, 0)
}

// startWithTimeout runs a node that refuses an identity whose entry is missing for entryTimeout.
func startWithTimeout(t *testing.T, s spiretest.SPIRE, dir, selectors string, entryTimeout time.Duration) *node {
	t.Helper()
	n := &node{log: &logBuffer{}, bundles: make(chan identity.Bundle, 1000), svids: make(chan identity.SVID, 1000)}
	log := slog.New(slog.NewTextHandler(n.log, nil))
	store, err := identity.OpenFileStore(filepath.Join(dir, "svids"), time.Now, log)
	if err != nil {
		t.Fatal(err)
	}
	parsed, err := spire.ParseSelectors(selectors)
	if err != nil {
		t.Fatal(err)
	}
	source, err := spire.New(spire.Config{
		Socket: s.AdminSocket(), TrustDomain: trustDomain, Selectors: parsed, EntryTimeout: entryTimeout,
		Saved: identity.NewBundleFile(dir), Log: log,
	})
	if err != nil {
		t.Fatal(err)
	}
	n.Manager, err = identity.NewManager(identity.ManagerConfig{
		Source: source, Store: store, Log: log,
		OnBundle: func(b identity.Bundle) { n.bundles <- b },
		OnUpdate: func(s identity.SVID) { n.svids <- s },
	})
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan error, 1)
	go func() { done <- n.Run(ctx) }()
	n.stop = sync.OnceFunc(func() {
		cancel()
		if err := <-done; err != nil {
			t.Error(err)
		}
	})
	t.Cleanup(func() {
		n.stop()
		if t.Failed() {
			t.Logf("the node's log:\n%s", n.log)
		}
	})
	return n
}

func (n *node) ensure(t *testing.T, id model.Identity) (identity.SVID, error) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), waitTimeout)
	defer cancel()
	return n.Ensure(ctx, id)
}

func (n *node) mustEnsure(t *testing.T, id model.Identity) identity.SVID {
	t.Helper()
	s, err := n.ensure(t, id)
	if err != nil {
		t.Fatal(err)
	}
	return s
}

// awaitCertificate retries the request for a new entry's certificate: on a busy machine the agent may receive
// the entry after the node's default timeout.
func (n *node) awaitCertificate(t *testing.T, id model.Identity) (svid identity.SVID) {
	t.Helper()
	wait.Until(t, "a certificate for "+id.SPIFFE(), func() bool {
		var err error
		if svid, err = n.ensure(t, id); err != nil && !errors.Is(err, identity.ErrRefused) {
			t.Fatal(err)
		}
		if err != nil {
			wait.NoteRepeat(t, err.Error())
		}
		return err == nil
	})
	return svid
}

// receiveNext returns the next value from a channel.
func receiveNext[T any](t *testing.T, c <-chan T, what string) T {
	t.Helper()
	select {
	case v := <-c:
		return v
	case <-time.After(waitTimeout):
		t.Fatalf("no %s within %s", what, waitTimeout)
		panic("unreachable")
	}
}

// checkSVID verifies a certificate as a peer does.
func checkSVID(t *testing.T, s identity.SVID, roots identity.Bundle) *x509.Certificate {
	t.Helper()
	leafBlock, rest := pem.Decode(s.ChainPEM)
	leaf, err := x509.ParseCertificate(leafBlock.Bytes)
	if err != nil {
		t.Fatal(err)
	}
	pool, between := x509.NewCertPool(), x509.NewCertPool()
	between.AppendCertsFromPEM(rest)
	for _, r := range roots.Roots {
		pool.AddCert(r)
	}
	if _, err := leaf.Verify(x509.VerifyOptions{Roots: pool, Intermediates: between, KeyUsages: []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth}}); err != nil {
		t.Fatal(err)
	}
	if len(leaf.URIs) != 1 || leaf.URIs[0].String() != s.Identity.SPIFFE() {
		t.Fatalf("the certificate of %s names %v", s.Identity.SPIFFE(), leaf.URIs)
	}
	return leaf
}

// Two accounts get their own certificates from the agent. An account whose entry is created only after the
// request gets its certificate too. If several entries match, the account's own entry is used.
func TestCertificates(t *testing.T) {
	t.Parallel()
	s := spiretest.Start(t, trustDomain)
	n := startWithTimeout(t, s, t.TempDir(), spire.DefaultSelectors, waitTimeout)
	web, db, late := testIdentity("web"), testIdentity("db"), testIdentity("late")
	s.Register(t, registrationEntry(web))
	s.Register(t, registrationEntry(db))
	s.Register(t, spiretest.Entry{ID: "spiffe://" + trustDomain + "/everything-of-shop", Selectors: []string{"k8s:ns:shop"}})
	for _, id := range []model.Identity{web, db} {
		checkSVID(t, n.mustEnsure(t, id), n.Bundle())
	}

	got := make(chan identity.SVID, 1)
	go func() {
		if s, err := n.Ensure(t.Context(), late); err != nil {
			t.Error(err)
		} else {
			got <- s
		}
	}()
	wait.Until(t, "the agent is asked for it", func() bool { return s.CountStreams(t, "sa:late") == 1 })
	s.Register(t, registrationEntry(late))
	checkSVID(t, receiveNext(t, got, "certificate of a late entry"), n.Bundle())
}

// An account without an entry with exactly its SPIFFE ID is refused, and the error contains the command that
// creates the entry. It works once the entry exists.
func TestUnknownAccount(t *testing.T) {
	t.Parallel()
	s := spiretest.Start(t, trustDomain)
	n := startNode(t, s, t.TempDir(), "portolan:ns:{namespace},portolan:sa:{account}")
	const other = "spiffe://" + trustDomain + "/ns/other/sa/web"
	s.Register(t, spiretest.Entry{ID: other, Selectors: []string{"portolan:ns:shop", "portolan:sa:web"}})
	id := testIdentity("web")

	var err error
	wait.Until(t, "the refusal names the other entry", func() bool { // once the agent has received it
		if _, err = n.ensure(t, id); !errors.Is(err, identity.ErrRefused) {
			t.Fatalf("got %v, want it refused", err)
		}
		return strings.Contains(err.Error(), other)
	})
	for _, want := range []string{other, "spire-server entry create", "-spiffeID " + id.SPIFFE() + " -selector portolan:ns:shop -selector portolan:sa:web"} {
		if !strings.Contains(err.Error(), want) {
			t.Errorf("%v\ndoes not contain %s", err, want)
		}
	}
	if len(n.svids) > 0 {
		t.Errorf("another identity's certificate was delivered: %v", <-n.svids)
	}

	s.Register(t, spiretest.Entry{ID: id.SPIFFE(), Selectors: []string{"portolan:ns:shop", "portolan:sa:web"}})
	checkSVID(t, n.awaitCertificate(t, id), n.Bundle())
}

// The agent renews short-lived certificates, and each new one is delivered
// before the previous one expires. After its entry was deleted, an account keeps
// its last certificate.
func TestRotation(t *testing.T) {
	t.Parallel()
	s := spiretest.Start(t, trustDomain)
	n := startNode(t, s, t.TempDir(), spire.DefaultSelectors)
	id := testIdentity("web")
	e := registrationEntry(id)
	e.Lifetime = 20 * time.Second
	made := s.Register(t, e)
	n.awaitCertificate(t, id)
	last := checkSVID(t, receiveNext(t, n.svids, "first certificate"), n.Bundle())
	for range 3 {
		svid := receiveNext(t, n.svids, "renewed certificate")
		leaf := checkSVID(t, svid, n.Bundle())
		if !leaf.NotBefore.After(last.NotBefore) || bytes.Equal(leaf.RawSubjectPublicKeyInfo, last.RawSubjectPublicKeyInfo) {
			t.Fatalf("not renewed: from %s, then from %s", last.NotBefore, leaf.NotBefore)
		}
		if leaf.NotBefore.After(last.NotAfter) {
			t.Fatalf("a gap from %s to %s", last.NotAfter, leaf.NotBefore)
		}
		last = leaf
	}

	s.Unregister(t, made)
	wait.Until(t, "the log reports the missing entry", func() bool { return strings.Contains(n.log.String(), "spire-server entry create") })
	if got := n.mustEnsure(t, id); len(got.ChainPEM) == 0 {
		t.Error("the last certificate was removed with its entry")
	}
}

// While the agent is unavailable every account keeps its certificate, even across a restart of the registrar,
// and a new account gets an error with the reason. When the agent is back, everything continues by itself.
func TestAgentAway(t *testing.T) {
	t.Parallel()
	s := spiretest.Start(t, trustDomain)
	dir := t.TempDir()
	n := startNode(t, s, dir, spire.DefaultSelectors)
	web, db := testIdentity("web"), testIdentity("db")
	s.Register(t, registrationEntry(web))
	s.Register(t, registrationEntry(db))
	first := n.awaitCertificate(t, web)

	s.StopAgent(t)
	wait.Until(t, "the log reports the unavailable agent", func() bool { return strings.Contains(n.log.String(), "no certificates from the SPIRE agent") })
	if got := n.mustEnsure(t, web); !bytes.Equal(got.ChainPEM, first.ChainPEM) {
		t.Error("the certificate in use changed")
	}
	n.stop()

	n = startNode(t, s, dir, spire.DefaultSelectors)
	got := n.mustEnsure(t, web)
	if !bytes.Equal(got.ChainPEM, first.ChainPEM) || !bytes.Equal(got.KeyPEM, first.KeyPEM) {
		t.Error("after the restart the certificate is another")
	}
	checkSVID(t, got, receiveNext(t, n.bundles, "saved roots"))
	if receiveNext(t, n.svids, "stored certificate"); len(n.svids) > 0 {
		t.Error("delivered twice")
	}
	_, err := n.ensure(t, db)
	if err == nil || errors.Is(err, identity.ErrRefused) || !strings.Contains(err.Error(), s.AdminSocket()) {
		t.Errorf("got %v, want an error that names the agent at %s", err, s.AdminSocket())
	}

	s.StartAgent(t) // it has lost the keys of workloads
	renewed := receiveNext(t, n.svids, "certificate of the agent that is back")
	if checkSVID(t, renewed, n.Bundle()); renewed.Identity != web || bytes.Equal(renewed.KeyPEM, first.KeyPEM) {
		t.Errorf("got %s with the same key", renewed.Identity.SPIFFE())
	}
	checkSVID(t, n.mustEnsure(t, db), n.Bundle())
	// The roots stream logs this, and may reconnect later than a certificate's stream.
	wait.Until(t, "the log reports that the agent answers again", func() bool { return strings.Contains(n.log.String(), "reconnected to the SPIRE agent") })
	if lines := strings.Count(n.log.String(), "no certificates from the SPIRE agent"); lines != 1 {
		t.Errorf("%d log lines that the agent is unavailable, want one", lines)
	}
}

// A new root of the trust domain is delivered before certificates that it signed.
func TestRootChange(t *testing.T) {
	t.Parallel()
	s := spiretest.Start(t, trustDomain)
	n := startWithTimeout(t, s, t.TempDir(), spire.DefaultSelectors, waitTimeout)
	s.Register(t, registrationEntry(testIdentity("web")))
	svid := n.mustEnsure(t, testIdentity("web"))
	if got := receiveNext(t, n.bundles, "roots"); len(got.Roots) != 1 {
		t.Fatalf("%d roots, want 1", len(got.Roots))
	}
	s.PrepareRoot(t)
	got := receiveNext(t, n.bundles, "changed roots")
	if len(got.Roots) != 2 || got.TrustDomain != trustDomain {
		t.Errorf("%d roots of %s, want 2", len(got.Roots), got.TrustDomain)
	}
	checkSVID(t, svid, got)
}

// If the registrar is not an authorized delegate, the error names the fix.
func TestNoDelegate(t *testing.T) {
	t.Parallel()
	s := spiretest.Start(t, trustDomain)
	n := startNode(t, s, t.TempDir(), spire.DefaultSelectors)
	s.Register(t, registrationEntry(testIdentity("web")))
	n.awaitCertificate(t, testIdentity("web"))
	s.UnregisterDelegate(t)
	wait.Until(t, "the error for a new account names authorized_delegates", func() bool {
		_, err := n.ensure(t, testIdentity("db"))
		return err != nil && !errors.Is(err, identity.ErrRefused) && strings.Contains(err.Error(), "authorized_delegates")
	})
	n.mustEnsure(t, testIdentity("web"))
}

// An identity has one stream, however many pods use it.
func TestOneStreamForEachIdentity(t *testing.T) {
	t.Parallel()
	s := spiretest.Start(t, trustDomain)
	n := startWithTimeout(t, s, t.TempDir(), spire.DefaultSelectors, waitTimeout)
	for _, name := range []string{"web", "db"} {
		s.Register(t, registrationEntry(testIdentity(name)))
		for range 20 {
			n.mustEnsure(t, testIdentity(name))
		}
		if got := s.CountStreams(t, "sa:"+name); got != 1 {
			t.Errorf("%d streams of %s, want 1", got, name)
		}
	}
}

func TestParseSelectors(t *testing.T) {
	t.Parallel()
	for _, bad := range []string{"", "k8s", "k8s:", ":ns:{namespace}", "k8s:ns:{namespace}", "k8s:sa:{account}", "k8s:ns:{namespace},k8s:sa:{account},", "{namespace}:{account}"} {
		if _, err := spire.ParseSelectors(bad); err == nil {
			t.Errorf("%q is accepted", bad)
		}
	}
}
