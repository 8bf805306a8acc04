package identity

import (
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"net/url"
	"sync"
	"time"

	"github.com/spiffe/go-spiffe/v2/spiffeid"

	"github.com/portolan-mesh/portolan/registrar/internal/identity/rotation"
)

// rotationRetryDelay is the delay after the roots could not be stored.
const rotationRetryDelay = time.Minute

// CA signs with a built-in root or a company's CA. It does not check whether the caller may have the
// identity. It is safe for concurrent use.
type CA struct {
	store RootStore
	td    spiffeid.TrustDomain
	clock Clock
	log   *slog.Logger
	// lifetime of the SVIDs.
	lifetime time.Duration

	// mu guards the rest.
	mu sync.Mutex
	// keys has no issuer only while a new mesh waits for a usable company CA.
	keys keyring
	// company is the last result of SetCompany.
	company companyState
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

// NewCA returns the CA whose roots are in store, or creates the first root; see LoadCA.
func NewCA(store RootStore, trustDomain string, clock Clock, log *slog.Logger) (*CA, error) {
	ca, err := LoadCA(store, trustDomain, clock, log)
	if err != nil {
		return nil, err
	}
	return ca, ca.SetCompany(Company{})
}

// LoadCA returns the CA whose state is in store. Call SetCompany next, which creates the first issuer. Unreadable
// state is set aside, so all SVIDs are issued again. Roots of another trust domain, and roots that are
// not valid yet because of a wrong clock, are refused, because creating a new root could not be undone.
func LoadCA(store RootStore, trustDomain string, clock Clock, log *slog.Logger) (*CA, error) {
	td, err := spiffeid.TrustDomainFromString(trustDomain)
	if err != nil || td.Name() != trustDomain {
		return nil, fmt.Errorf("trust domain %q is not a lower-case domain name", trustDomain)
	}
	ca := &CA{store: store, td: td, clock: clock, log: log, lifetime: MaxLifetime, hosts: map[string][]string{}}
	if ca.keys, err = ca.loadKeys(); err != nil {
		return nil, err
	}
	return ca, nil
}

// loadKeys returns the stored keyring, which is empty if there is none or it was set aside.
func (ca *CA) loadKeys() (keyring, error) {
	data, err := ca.store.Load()
	if errors.Is(err, fs.ErrNotExist) {
		return keyring{}, nil
	}
	if err != nil {
		return keyring{}, fmt.Errorf("read the roots of trust domain %s: %w", ca.td, err)
	}
	keys, err := decodeKeyring(data)
	if err == nil {
		return keys, ca.validateRoots(keys.filter(rotation.Builtin))
	}
	aside, moved := ca.store.SetAside()
	if moved != nil {
		return keyring{}, fmt.Errorf("%s is damaged (%w) and cannot be set aside: %w", ca.store.Where(), err, moved)
	}
	ca.log.Error("the trust domain's root is damaged; creating a new root",
		"hint", "every certificate is reissued; to keep the old root, stop the signer, repair and restore the copy, and start the signer again",
		"where", ca.store.Where(), "copy", aside, "cause", err)
	return keyring{}, nil
}

// validateRoots returns an error for valid roots that belong to another trust domain
// or are not valid yet.
func (ca *CA) validateRoots(roots []issuer) error {
	now := ca.clock()
	for _, r := range roots {
		if got := r.root.URIs[0].String(); got != ca.td.ID().String() {
			return fmt.Errorf("%s holds the root of %s, not of %s: restore the previous trust domain, or move it elsewhere to create a new root (every certificate is then reissued)",
				ca.store.Where(), got, ca.td.ID())
		}
	}
	if len(roots) > 0 && now.Before(roots[0].root.NotBefore) {
		return fmt.Errorf("the root in %s is valid from %s, but the current time is %s: correct the clock, or move it elsewhere to create a new root",
			ca.store.Where(), roots[0].root.NotBefore.UTC().Format(time.RFC3339), now.UTC().Format(time.RFC3339))
	}
	return nil
}

// rotateRoots is the automatic rotation of built-in roots. It drops roots that no valid SVID needs anymore, and
// creates a successor when the newest root is past half of its lifetime. The caller holds mu.
func (ca *CA) rotateRoots(now time.Time) error {
	roots := ca.keys.issuers
	if !ca.keys.isAutomatic() || len(roots) == 0 && ca.company.where != "" {
		return nil
	}
	next := neededRoots(roots, now)
	changed := len(next) != len(roots)
	if len(next) == 0 && len(roots) > 0 {
		ca.log.Error("every root of the trust domain has expired; creating a new root", "hint", "every certificate is reissued", "where", ca.store.Where())
	}
	if needsSuccessor(next, now) {
		r, err := newRoot(ca.td, now)
		if err != nil {
			return err
		}
		next, changed = append(next, r), true
		ca.log.Info("new root of the trust domain", "trust_domain", ca.td.Name(), "where", ca.store.Where(),
			"subject", r.root.Subject.CommonName, "not_after", r.root.NotAfter, "older_roots", len(next)-1)
	}
	if !changed {
		return nil
	}
	return ca.commit(keyring{issuers: next, extra: ca.keys.extra})
}

// commit stores keys and then uses them, because a root that is not stored must never be used. The caller holds mu.
func (ca *CA) commit(keys keyring) error {
	data, err := keys.encode()
	if err != nil {
		return err
	}
	if len(keys.issuers) > 0 {
		if err := ca.store.Save(data); err != nil {
			return fmt.Errorf("store the roots of trust domain %s: %w", ca.td, err)
		}
	}
	ca.keys = keys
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
	if len(ca.keys.issuers) == 0 {
		return "", nil
	}
	data, err := ca.store.Load()
	switch {
	case errors.Is(err, fs.ErrNotExist):
		what = "nothing"
	case err != nil:
		return "", err
	default:
		stored, err := decodeKeyring(data)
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
	return what, ca.commit(ca.keys)
}

// checkStoredRoots logs, once, that the stored roots differ from the roots in use. The
// caller holds mu.
func (ca *CA) checkStoredRoots(stored keyring) {
	same := stored.bundle(ca.td).Equal(ca.keys.bundle(ca.td))
	if !same && !ca.mismatchLogged {
		ca.log.Error("the stored roots differ from the roots in use",
			"hint", "the signer loads the stored roots at its next start and then reissues every certificate", "where", ca.store.Where())
	}
	ca.mismatchLogged = !same
}

// currentKeys rotates the roots if necessary and returns the keyring. A failed rotation is only logged and retried
// later, because the current roots are valid for years.
func (ca *CA) currentKeys(now time.Time) keyring {
	ca.mu.Lock()
	defer ca.mu.Unlock()
	if !now.Before(ca.retryAt) {
		if err := ca.rotateRoots(now); err != nil {
			ca.retryAt = now.Add(rotationRetryDelay)
			ca.log.Error("cannot renew the root; the current root stays in use", "error", err)
		}
	}
	return ca.keys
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
	now := ca.clock()
	signer, err := ca.currentKeys(now).findSigner(now)
	if err != nil {
		return nil, fmt.Errorf("no root of trust domain %s is valid at %s: %w", ca.td, formatTime(now), err)
	}
	template := newLeaf(id, now, ca.lifetime)
	ca.mu.Lock()
	addHosts(template, ca.hosts[id.String()])
	ca.mu.Unlock()
	chain, err := signer.sign(template, pub)
	if err != nil {
		return nil, fmt.Errorf("sign %s: %w", id, err)
	}
	ca.log.Debug("signed", "node", req.Node, "identity", id.String())
	return chain, nil
}

// newLeaf returns the template of an SVID.
func newLeaf(id spiffeid.ID, now time.Time, lifetime time.Duration) *x509.Certificate {
	return &x509.Certificate{
		NotBefore:             now.Add(-min(backdate, lifetime/backdateShare)),
		NotAfter:              now.Add(lifetime),
		KeyUsage:              x509.KeyUsageDigitalSignature,
		ExtKeyUsage:           []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth},
		BasicConstraintsValid: true,
		URIs:                  []*url.URL{id.URL()},
	}
}

// Bundle implements Signer. It is called every minute, and also checks the store.
func (ca *CA) Bundle(ctx context.Context) (Bundle, error) {
	if err := ctx.Err(); err != nil {
		return Bundle{}, err
	}
	ca.repairStore()
	return ca.Describe(), nil
}

// Describe is like Bundle, but does not read the store.
func (ca *CA) Describe() Bundle {
	now := ca.clock()
	keys := ca.currentKeys(now)
	b := keys.bundle(ca.td)
	b.CA = keys.describe(b, now)
	ca.mu.Lock()
	defer ca.mu.Unlock()
	b.CA.Refusals, b.CA.Pending = ca.company.refusals, ca.company.describePending(b.CA)
	b.CA.Renewal = ca.company.renewal
	return b
}

var _ Signer = (*CA)(nil)
