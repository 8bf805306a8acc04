package identity

import (
	"bytes"
	"context"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/spiffe/go-spiffe/v2/spiffeid"

	"github.com/portolan-mesh/portolan/registrar/internal/identity/rotation"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// PEM block types.
const (
	pemCertificate = "CERTIFICATE"
	pemPrivateKey  = "PRIVATE KEY"
)

// ErrRefused marks an identity or a request that the signer will never sign: a
// retry is useless. Any other error means that the signer is unavailable.
var ErrRefused = errors.New("refused")

// Clock returns the wall-clock time with which certificates are checked;
// time.Now in production.
type Clock func() time.Time

// SignRequest asks for one certificate.
type SignRequest struct {
	// Node is the node that sends the request. A signer for several nodes must
	// check that this node runs a pod of the identity.
	Node string
	// Identity determines the content of the certificate.
	Identity model.Identity
	// CSR is a PKCS #10 request in DER. Its key is certified; its names are only
	// compared with Identity.
	CSR []byte
}

// Signer signs for the workloads of one trust domain. Its methods are safe for
// concurrent use.
type Signer interface {
	// Sign returns the chain in DER, leaf first, without the root.
	Sign(ctx context.Context, req SignRequest) ([][]byte, error)
	// Bundle returns the roots that are trusted now.
	Bundle(ctx context.Context) (Bundle, error)
}

// Bundle holds the roots with which the peers of a trust domain are verified.
type Bundle struct {
	// TrustDomain without scheme.
	TrustDomain string
	// Roots, sorted by the start of their validity, so that equal sets have equal bytes.
	Roots []*x509.Certificate
	// CA is the state of the CA that has published the roots. It is zero for SPIRE and for saved roots.
	CA rotation.Status
	// Stale is why the current roots cannot be read, if these are the last known roots instead.
	Stale error
}

// NewBundle returns a Bundle with the roots sorted and without duplicates.
func NewBundle(trustDomain string, roots []*x509.Certificate) Bundle {
	sorted := slices.Clone(roots)
	slices.SortFunc(sorted, func(a, b *x509.Certificate) int {
		if c := a.NotBefore.Compare(b.NotBefore); c != 0 {
			return c
		}
		return bytes.Compare(a.Raw, b.Raw)
	})
	same := func(a, b *x509.Certificate) bool { return a.Equal(b) }
	return Bundle{TrustDomain: trustDomain, Roots: slices.CompactFunc(sorted, same)}
}

// PEM returns the roots as concatenated PEM blocks: the trusted_ca of SDS.
func (b Bundle) PEM() []byte { return encodeChain(b.Roots) }

// encodeChain returns certificates as concatenated PEM blocks.
func encodeChain(certs []*x509.Certificate) []byte {
	var out []byte
	for _, c := range certs {
		out = append(out, pem.EncodeToMemory(&pem.Block{Type: pemCertificate, Bytes: c.Raw})...)
	}
	return out
}

// Equal reports whether both have the same roots and trust domain.
func (b Bundle) Equal(o Bundle) bool {
	return b.TrustDomain == o.TrustDomain &&
		slices.EqualFunc(b.Roots, o.Roots, func(x, y *x509.Certificate) bool { return x.Equal(y) })
}

// contains reports whether b has every root of o.
func (b Bundle) contains(o Bundle) bool {
	for _, r := range o.Roots {
		if !slices.ContainsFunc(b.Roots, r.Equal) {
			return false
		}
	}
	return true
}

// supersedes reports whether the CA now signs with another issuer than the issuer of s.
func (b Bundle) supersedes(s SVID) bool {
	return b.CA.Signing.ID != "" && b.CA.Signing.ID != s.issuer
}

// spiffeID returns the SPIFFE ID of id. An identity with an empty or malformed
// part is refused: without the namespace, accounts with the same name in all
// namespaces would share an ID.
func spiffeID(id model.Identity) (spiffeid.ID, error) {
	td, err := spiffeid.TrustDomainFromString(id.TrustDomain)
	if err != nil || td.Name() != id.TrustDomain {
		return spiffeid.ID{}, fmt.Errorf("%w: trust domain %q of identity %s is not a lower-case domain name", ErrRefused, id.TrustDomain, id.SPIFFE())
	}
	out, err := spiffeid.FromSegments(td, "ns", id.Namespace, "sa", id.Account)
	if err != nil {
		return spiffeid.ID{}, fmt.Errorf("%w: identity %s: %w", ErrRefused, id.SPIFFE(), err)
	}
	return out, nil
}
