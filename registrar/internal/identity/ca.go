package identity

import (
	"context"
	"crypto/ecdsa"
	"crypto/rand"
	"crypto/x509"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"net/url"
	"slices"
	"sync"
	"time"

	"github.com/spiffe/go-spiffe/v2/spiffeid"
)

// rotationRetryDelay is the delay after the roots could not be stored.
const rotationRetryDelay = time.Minute

// CA is the built-in signer. It does not check whether the caller may have the
// identity. It is safe for concurrent use.
type CA struct {
	store RootStore
	td    spiffeid.TrustDomain
	clock Clock
	log   *slog.Logger
	// lifetime of the SVIDs.
	lifetime time.Duration

	// mu guards the rest.
	mu    sync.Mutex
	roots []root // oldest first, never empty
	// retryAt is the earliest time to retry a failed rotation.
	retryAt time.Time
	// mismatchLogged is true once it has been logged that the stored roots differ from the roots in use.
	mismatchLogged bool
	// hosts are the additional names of certificates, by SPIFFE ID.
	hosts map[string][]string
}

// OpenCA opens the CA whose roots are in a file in dir, or creates one; see NewCA.
func OpenCA(dir, trustDomain string, clock Clock, log *slog.Logger) (*CA, error) {
	store, err := openRootFile(dir, clock, log)
	if err != nil {
		return nil, err
	}
	return NewCA(store, trustDomain, clock, log)
}

// NewCA returns the CA whose roots are in store, or creates the first root. Unreadable roots are set aside
// and a new root is created, so all SVIDs are issued again. Roots of another trust domain, and roots that are
// not valid yet because of a wrong clock, are refused, because creating a new root could not be undone.
func NewCA(store RootStore, trustDomain string, clock Clock, log *slog.Logger) (*CA, error) {
	td, err := spiffeid.TrustDomainFromString(trustDomain)
	if err != nil || td.Name() != trustDomain {
		return nil, fmt.Errorf("trust domain %q is not a lower-case domain name", trustDomain)
	}
	ca := &CA{store: store, td: td, clock: clock, log: log, lifetime: MaxLifetime, hosts: map[string][]string{}}
	if ca.roots, err = ca.loadRoots(); err != nil {
		return nil, err
	}
	if err := ca.rotateRoots(clock()); err != nil {
		return nil, err
	}
	return ca, nil
}

// loadRoots returns the stored roots, or none if there are none or they were set aside.
func (ca *CA) loadRoots() ([]root, error) {
	data, err := ca.store.Load()
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, fmt.Errorf("read the roots of trust domain %s: %w", ca.td, err)
	}
	roots, err := decodeRoots(data)
	if err == nil {
		return roots, ca.validateRoots(roots)
	}
	aside, moved := ca.store.SetAside()
	if moved != nil {
		return nil, fmt.Errorf("%s is damaged (%w) and cannot be set aside: %w", ca.store.Where(), err, moved)
	}
	ca.log.Error("the trust domain's root is damaged; creating a new root",
		"hint", "every certificate is reissued; to keep the old root, stop the signer, repair and restore the copy, and start the signer again",
		"where", ca.store.Where(), "copy", aside, "cause", err)
	return nil, nil
}

// validateRoots returns an error for valid roots that belong to another trust domain
// or are not valid yet.
func (ca *CA) validateRoots(roots []root) error {
	now := ca.clock()
	for _, r := range roots {
		if got := r.cert.URIs[0].String(); got != ca.td.ID().String() {
			return fmt.Errorf("%s holds the root of %s, not of %s: restore the previous trust domain, or move it elsewhere to create a new root (every certificate is then reissued)",
				ca.store.Where(), got, ca.td.ID())
		}
	}
	if first := roots[0].cert; now.Before(first.NotBefore) {
		return fmt.Errorf("the root in %s is valid from %s, but the current time is %s: correct the clock, or move it elsewhere to create a new root",
			ca.store.Where(), first.NotBefore.UTC().Format(time.RFC3339), now.UTC().Format(time.RFC3339))
	}
	return nil
}

// rotateRoots drops roots that no valid SVID needs anymore, creates a successor when the newest root is past
// half of its lifetime, and stores the result. On error the roots are unchanged: a root that is not stored is
// never used. The caller holds mu, or there is no concurrent use yet.
func (ca *CA) rotateRoots(now time.Time) error {
	next := neededRoots(ca.roots, now)
	changed := len(next) != len(ca.roots)
	if len(next) == 0 && len(ca.roots) > 0 {
		ca.log.Error("every root of the trust domain has expired; creating a new root", "hint", "every certificate is reissued", "where", ca.store.Where())
	}
	if needsSuccessor(next, now) {
		r, err := newRoot(ca.td, now)
		if err != nil {
			return err
		}
		next, changed = append(next, r), true
		ca.log.Info("new root of the trust domain", "trust_domain", ca.td.Name(), "where", ca.store.Where(),
			"subject", r.cert.Subject.CommonName, "not_after", r.cert.NotAfter, "older_roots", len(next)-1)
	}
	if !changed {
		return nil
	}
	data, err := encodeRoots(next)
	if err != nil {
		return err
	}
	if err := ca.store.Save(data); err != nil {
		return fmt.Errorf("store the roots of trust domain %s: %w", ca.td, err)
	}
	ca.roots = next
	return nil
}

// repairStore rewrites the roots if another process removed or damaged them in the store. Otherwise the next
// start would create a new root, and peers would not trust each other until every certificate is reissued.
// Different but valid roots were put there on purpose, so they are left for the next start.
func (ca *CA) repairStore() {
	ca.mu.Lock()
	defer ca.mu.Unlock()
	what, err := ca.restoreRootsLocked()
	switch {
	case err != nil:
		ca.log.Error("cannot check the stored roots; the current roots stay in use", "where", ca.store.Where(), "error", err)
	case what != "":
		ca.log.Error("the stored roots were removed or damaged, and have been restored", "hint", "to create a new root, stop the signer first", "where", ca.store.Where(), "found", what)
	}
}

// restoreRootsLocked does the work of repairStore. It returns a description of what it found instead of the
// roots, or "" if the roots were there. The caller holds mu.
func (ca *CA) restoreRootsLocked() (what string, err error) {
	data, err := ca.store.Load()
	switch {
	case errors.Is(err, fs.ErrNotExist):
		what = "nothing"
	case err != nil:
		return "", err
	default:
		stored, err := decodeRoots(data)
		if err == nil {
			ca.checkStoredRoots(stored)
			return "", nil
		}
		aside, err := ca.store.SetAside()
		if err != nil {
			return "", err
		}
		what = "damaged, copied to " + aside
	}
	if data, err = encodeRoots(ca.roots); err != nil {
		return "", err
	}
	return what, ca.store.Save(data)
}

// checkStoredRoots logs, once, that the stored roots differ from the roots in use. The
// caller holds mu.
func (ca *CA) checkStoredRoots(stored []root) {
	same := slices.EqualFunc(stored, ca.roots, func(a, b root) bool { return a.cert.Equal(b.cert) })
	if !same && !ca.mismatchLogged {
		ca.log.Error("the stored roots differ from the roots in use",
			"hint", "the signer loads the stored roots at its next start and then reissues every certificate", "where", ca.store.Where())
	}
	ca.mismatchLogged = !same
}

// currentRoots rotates the roots if necessary and returns them. A failed rotation is only logged and retried
// later, because the current roots are valid for years.
func (ca *CA) currentRoots(now time.Time) []root {
	ca.mu.Lock()
	defer ca.mu.Unlock()
	if !now.Before(ca.retryAt) {
		if err := ca.rotateRoots(now); err != nil {
			ca.retryAt = now.Add(rotationRetryDelay)
			ca.log.Error("cannot renew the root; the current root stays in use", "error", err)
		}
	}
	return ca.roots
}

// CheckLifetime returns an error for a lifetime that SVIDs of the CA cannot have.
func CheckLifetime(d time.Duration) error {
	if d < MinLifetime || d > MaxLifetime {
		return fmt.Errorf("%s: must be a duration from %s to %s", d, MinLifetime, MaxLifetime)
	}
	return nil
}

// SetLifetime sets the lifetime of the SVIDs, which CheckLifetime must allow.
// Call it before the first Sign.
func (ca *CA) SetLifetime(d time.Duration) error {
	if err := CheckLifetime(d); err != nil {
		return fmt.Errorf("lifetime of certificates: %w", err)
	}
	ca.lifetime = d
	return nil
}

// Sign implements Signer. The SVID is valid for clients and servers. Its names are the
// SPIFFE ID and the hosts from SetHosts.
func (ca *CA) Sign(ctx context.Context, req SignRequest) ([][]byte, error) {
	if err := ctx.Err(); err != nil {
		return nil, err
	}
	id, err := spiffeID(req.Identity)
	if err != nil {
		return nil, err
	}
	if !id.MemberOf(ca.td) {
		return nil, fmt.Errorf("%w: %s is not in trust domain %s", ErrRefused, id, ca.td)
	}
	pub, err := checkCSR(req.CSR, id)
	if err != nil {
		return nil, err
	}
	der, err := ca.issueCertificate(id, pub)
	if err != nil {
		return nil, err
	}
	ca.log.Debug("signed", "node", req.Node, "identity", id.String())
	return [][]byte{der}, nil
}

func (ca *CA) issueCertificate(id spiffeid.ID, pub *ecdsa.PublicKey) ([]byte, error) {
	now := ca.clock()
	signer, ok := signingRoot(ca.currentRoots(now), now)
	if !ok {
		return nil, fmt.Errorf("no root of trust domain %s is valid at %s: check the clock", ca.td, now.UTC().Format(time.RFC3339))
	}
	notAfter := now.Add(ca.lifetime)
	if notAfter.After(signer.cert.NotAfter) {
		notAfter = signer.cert.NotAfter
	}
	template := &x509.Certificate{
		NotBefore:             now.Add(-min(backdate, ca.lifetime/backdateShare)),
		NotAfter:              notAfter,
		KeyUsage:              x509.KeyUsageDigitalSignature,
		ExtKeyUsage:           []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth},
		BasicConstraintsValid: true,
		URIs:                  []*url.URL{id.URL()},
	}
	ca.addHosts(template, id.String())
	der, err := x509.CreateCertificate(rand.Reader, template, signer.cert, pub, signer.key)
	if err != nil {
		return nil, fmt.Errorf("sign %s: %w", id, err)
	}
	return der, nil
}

// Bundle implements Signer. It is called every minute, and also checks the store.
func (ca *CA) Bundle(ctx context.Context) (Bundle, error) {
	if err := ctx.Err(); err != nil {
		return Bundle{}, err
	}
	ca.repairStore()
	roots := ca.currentRoots(ca.clock())
	certs := make([]*x509.Certificate, 0, len(roots))
	for _, r := range roots {
		certs = append(certs, r.cert)
	}
	return NewBundle(ca.td.Name(), certs), nil
}

var _ Signer = (*CA)(nil)
