package identity

import (
	"crypto"
	"crypto/rand"
	"crypto/sha256"
	"crypto/x509"
	"encoding/hex"
	"slices"
	"time"

	"github.com/portolan-mesh/portolan/registrar/internal/identity/rotation"
)

// issuer is a CA certificate with its key. It is never changed once it is in a keyring.
type issuer struct {
	kind rotation.Kind
	role role
	// intermediates lead from the certificate of key to root. If there are none, key belongs to root.
	intermediates []*x509.Certificate
	root          *x509.Certificate
	key           crypto.Signer
}

// role is an issuer's part in a rotation. Built-in roots have none unless a command has started a rotation.
type role string

const (
	rolePrevious role = "previous"
	roleSigning  role = "signing"
	roleNext     role = "next"
)

// roleHeader is the PEM header that stores a built-in root's role.
const roleHeader = "Rotation"

func (r role) toHeaders() map[string]string {
	if r == "" {
		return nil
	}
	return map[string]string{roleHeader: string(r)}
}

func (r issuer) withRole(role role) issuer {
	r.role = role
	return r
}

// listCertificates returns the path from the certificate of the key to the root.
func (r issuer) listCertificates() []*x509.Certificate {
	return append(slices.Clip(r.intermediates), r.root)
}

// findFirstToExpire returns the certificate that limits the issuer's lifetime.
func (r issuer) findFirstToExpire() *x509.Certificate {
	return slices.MinFunc(r.listCertificates(), func(a, b *x509.Certificate) int { return a.NotAfter.Compare(b.NotAfter) })
}

func (r issuer) validAt(now time.Time) bool {
	return !slices.ContainsFunc(r.listCertificates(), func(c *x509.Certificate) bool { return checkValidity(c, now) != nil })
}

// sign returns a certificate and its intermediates in DER. The certificate does not outlive any of them.
func (r issuer) sign(template *x509.Certificate, pub crypto.PublicKey) ([][]byte, error) {
	if limit := r.findFirstToExpire().NotAfter; template.NotAfter.After(limit) {
		template.NotAfter = limit
	}
	der, err := x509.CreateCertificate(rand.Reader, template, r.listCertificates()[0], pub, r.key)
	if err != nil {
		return nil, err
	}
	chain := [][]byte{der}
	for _, c := range r.intermediates {
		chain = append(chain, c.Raw)
	}
	return chain, nil
}

func (r issuer) describe() rotation.Issuer {
	limit := r.findFirstToExpire()
	return rotation.Issuer{
		ID: computeIssuerID(r.intermediates, r.root), Kind: r.kind, Subject: r.listCertificates()[0].Subject.String(),
		Root: computeRootID(r.root), NotBefore: limit.NotBefore, NotAfter: limit.NotAfter, Ancestor: r.describeAncestor(),
	}
}

// describeAncestor returns the field Ancestor of the description.
func (r issuer) describeAncestor() (first rotation.Certificate) {
	for _, cert := range r.listCertificates()[min(1, len(r.intermediates)):] {
		c := rotation.Certificate{Subject: cert.Subject.String(), NotBefore: cert.NotBefore, NotAfter: cert.NotAfter}
		if first.NotAfter.IsZero() || c.ComputeNoticeTime().Before(first.ComputeNoticeTime()) {
			first = c
		}
	}
	return first
}

// computeRootID hashes only what Envoy uses to find and verify an issuer: the subject, the key and the key's identifier.
// A root that was renewed with these unchanged verifies the same chains, so it needs no rotation.
func computeRootID(root *x509.Certificate) string {
	return computeID(slices.Concat(root.RawSubject, root.RawSubjectPublicKeyInfo, root.SubjectKeyId))
}

// computeIssuerID returns an ID that a node can derive from a certificate's chain.
func computeIssuerID(intermediates []*x509.Certificate, root *x509.Certificate) string {
	if len(intermediates) == 0 {
		return computeRootID(root)
	}
	return computeID(encodeChain(intermediates))
}

func computeID(data []byte) string {
	sum := sha256.Sum256(data)
	return hex.EncodeToString(sum[:8])
}

func formatTime(t time.Time) string { return t.UTC().Format(time.RFC3339) }
