// Package pkitest creates a company's CAs, and their Secrets in the format of cert-manager's CA issuer.
package pkitest

import (
	"crypto"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/rsa"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"net/url"
	"slices"
	"testing"
	"time"
)

// CA is a certificate with its key.
type CA struct {
	Cert   *x509.Certificate
	Key    crypto.Signer
	parent *CA
}

// Option changes a CA before it is signed. Cert is the template, and Key is an ECDSA key unless it is replaced.
type Option func(*CA)

// NewRoot returns a self-signed CA.
func NewRoot(tb testing.TB, name string, options ...Option) *CA {
	tb.Helper()
	return (*CA)(nil).Issue(tb, name, options...)
}

// Issue returns an intermediate that is valid from a minute ago for 90 days.
func (c *CA) Issue(tb testing.TB, name string, options ...Option) *CA {
	tb.Helper()
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		tb.Fatal(err)
	}
	ca := &CA{Key: key, parent: c, Cert: &x509.Certificate{
		Subject: pkix.Name{CommonName: name}, NotBefore: time.Now().Add(-time.Minute), NotAfter: time.Now().Add(90 * 24 * time.Hour),
		IsCA: true, BasicConstraintsValid: true, KeyUsage: x509.KeyUsageDigitalSignature | x509.KeyUsageKeyEncipherment | x509.KeyUsageCertSign,
	}}
	for _, option := range options {
		option(ca)
	}
	signer := c
	if signer == nil {
		signer = ca
	}
	der, err := x509.CreateCertificate(rand.Reader, ca.Cert, signer.Cert, ca.Key.Public(), signer.Key)
	if err == nil {
		ca.Cert, err = x509.ParseCertificate(der)
	}
	if err != nil {
		tb.Fatal(err)
	}
	return ca
}

// IssueSVID returns a pod's certificate in the signer's format.
func (c *CA) IssueSVID(tb testing.TB, spiffeID string, options ...Option) *CA {
	tb.Helper()
	id, err := url.Parse(spiffeID)
	if err != nil {
		tb.Fatal(err)
	}
	return c.Issue(tb, "", append([]Option{WithUsages(x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth), func(leaf *CA) {
		leaf.Cert.IsCA, leaf.Cert.KeyUsage, leaf.Cert.URIs = false, x509.KeyUsageDigitalSignature, []*url.URL{id}
	}}, options...)...)
}

// WithRSA gives the CA an RSA key, which is cert-manager's default.
func WithRSA(tb testing.TB, bits int) Option {
	tb.Helper()
	key, err := rsa.GenerateKey(rand.Reader, bits)
	if err != nil {
		tb.Fatal(err)
	}
	return func(ca *CA) { ca.Key = key }
}

// WithCurve gives the CA an ECDSA key on another curve than P-256.
func WithCurve(tb testing.TB, curve elliptic.Curve) Option {
	tb.Helper()
	key, err := ecdsa.GenerateKey(curve, rand.Reader)
	if err != nil {
		tb.Fatal(err)
	}
	return func(ca *CA) { ca.Key = key }
}

// WithValidity sets the validity, relative to now.
func WithValidity(from, until time.Duration) Option {
	return func(ca *CA) { ca.Cert.NotBefore, ca.Cert.NotAfter = time.Now().Add(from), time.Now().Add(until) }
}

// PEM returns the certificate.
func (c *CA) PEM() []byte {
	return pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: c.Cert.Raw})
}

// SecretData returns tls.crt with the intermediates, ca.crt with the root, and tls.key in PKCS #1 or SEC 1 if possible.
func (c *CA) SecretData(tb testing.TB) map[string][]byte {
	tb.Helper()
	chain, root := c.PEM(), c
	for root.parent != nil {
		if root = root.parent; root.parent != nil {
			chain = slices.Concat(chain, root.PEM())
		}
	}
	var block pem.Block
	var err error
	switch key := c.Key.(type) {
	case *rsa.PrivateKey:
		block.Type, block.Bytes = "RSA PRIVATE KEY", x509.MarshalPKCS1PrivateKey(key)
	case *ecdsa.PrivateKey:
		block.Type = "EC PRIVATE KEY"
		block.Bytes, err = x509.MarshalECPrivateKey(key)
	default:
		block.Type = "PRIVATE KEY"
		block.Bytes, err = x509.MarshalPKCS8PrivateKey(key)
	}
	if err != nil {
		tb.Fatal(err)
	}
	return map[string][]byte{"tls.crt": chain, "ca.crt": root.PEM(), "tls.key": pem.EncodeToMemory(&block)}
}
