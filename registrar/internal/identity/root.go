package identity

import (
	"bytes"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/hex"
	"encoding/pem"
	"errors"
	"fmt"
	"net/url"
	"time"

	"github.com/spiffe/go-spiffe/v2/spiffeid"

	"github.com/portolan-mesh/portolan/registrar/internal/identity/rotation"
)

const (
	// rootLifetime is the lifetime of a root; its successor is created at half of it.
	rootLifetime = 10 * 365 * 24 * time.Hour
	// MaxLifetime is the maximum and default lifetime of a workload's certificate.
	MaxLifetime = 24 * time.Hour
	// MinLifetime is the minimum lifetime. Renewing a certificate and sending it to Envoy must fit into the
	// second half of the lifetime.
	MinLifetime = 5 * time.Second
	// backdate is how far in the past a certificate's validity begins, for peers whose clock is behind. It
	// matches the backdating of Kubernetes' own certificates, so clocks that are good enough for a cluster
	// are good enough for the mesh. For short-lived certificates it is 1/backdateShare of the lifetime,
	// because they are renewed at half of the whole period.
	backdate      = 5 * time.Minute
	backdateShare = 10
	// activationDelay is how long a new root is only published before it signs, so that
	// every peer trusts it by then.
	activationDelay = 24 * time.Hour
	// retirementDelay is how long a root stays published after its successor began to
	// sign. By then the last SVID that it signed has expired, with an hour to spare.
	retirementDelay = MaxLifetime + time.Hour
)

// isActive reports whether r may sign although an older root exists.
func (r issuer) isActive(now time.Time) bool {
	return !now.Before(r.activeAt())
}

func (r issuer) activeAt() time.Time { return r.root.NotBefore.Add(backdate + activationDelay) }

// newRoot creates a root for td. Its subject is unique, so that verifiers which
// find issuers by name never have to choose between two roots of one domain.
func newRoot(td spiffeid.TrustDomain, now time.Time) (issuer, error) {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return issuer{}, fmt.Errorf("create the root key of %s: %w", td, err)
	}
	var tag [8]byte
	if _, err := rand.Read(tag[:]); err != nil {
		return issuer{}, fmt.Errorf("create the root name of %s: %w", td, err)
	}
	tmpl := &x509.Certificate{
		Subject:               pkix.Name{Organization: []string{"Portolan"}, CommonName: "root " + hex.EncodeToString(tag[:])},
		NotBefore:             now.Add(-backdate),
		NotAfter:              now.Add(rootLifetime),
		KeyUsage:              x509.KeyUsageCertSign | x509.KeyUsageCRLSign,
		BasicConstraintsValid: true,
		IsCA:                  true,
		URIs:                  []*url.URL{td.ID().URL()},
	}
	der, err := x509.CreateCertificate(rand.Reader, tmpl, tmpl, key.Public(), key)
	if err != nil {
		return issuer{}, fmt.Errorf("sign the root of %s: %w", td, err)
	}
	cert, err := x509.ParseCertificate(der)
	if err != nil {
		return issuer{}, fmt.Errorf("parse the root of %s: %w", td, err)
	}
	return issuer{kind: rotation.Builtin, root: cert, key: key}, nil
}

// signingRoot returns the root that signs at now: the newest active root or, if there is none, the oldest
// valid root.
func signingRoot(roots []issuer, now time.Time) (issuer, bool) {
	var best issuer
	found := false
	for _, r := range roots {
		if r.validAt(now) && (!found || r.isActive(now)) {
			best, found = r, true
		}
	}
	return best, found
}

// neededRoots returns the roots that may have signed an SVID that is still valid.
func neededRoots(roots []issuer, now time.Time) []issuer {
	var out []issuer
	for i, r := range roots {
		superseded := false
		for _, next := range roots[i+1:] {
			if !now.Before(next.activeAt().Add(retirementDelay)) && next.validAt(now) {
				superseded = true
			}
		}
		if !superseded && now.Before(r.root.NotAfter) {
			out = append(out, r)
		}
	}
	return out
}

// needsSuccessor reports whether the newest root is past half of its lifetime.
func needsSuccessor(roots []issuer, now time.Time) bool {
	if len(roots) == 0 {
		return true
	}
	c := roots[len(roots)-1].root
	return !now.Before(c.NotBefore.Add(c.NotAfter.Sub(c.NotBefore) / 2))
}

// encodeRoots writes each root as a certificate block followed by its key block.
// Key and certificate share one file, so that one rename replaces both; with two
// files, a crash could leave one new and one old. For the same reason, a root's role
// is a header of its key block.
func encodeRoots(roots []issuer) ([]byte, error) {
	var buf bytes.Buffer
	for _, r := range roots {
		key, err := x509.MarshalPKCS8PrivateKey(r.key)
		if err != nil {
			return nil, fmt.Errorf("encode root key: %w", err)
		}
		for _, b := range []*pem.Block{{Type: pemCertificate, Bytes: r.root.Raw}, {Type: pemPrivateKey, Headers: r.role.toHeaders(), Bytes: key}} {
			if err := pem.Encode(&buf, b); err != nil {
				return nil, fmt.Errorf("encode root: %w", err)
			}
		}
	}
	return buf.Bytes(), nil
}

// decodeRoots is the inverse of encodeRoots; anything else in data is an error.
func decodeRoots(data []byte) ([]issuer, error) {
	var out []issuer
	for len(bytes.TrimSpace(data)) > 0 {
		var cert, key *pem.Block
		var err error
		if cert, data, err = nextBlock(data, pemCertificate); err != nil {
			return nil, err
		}
		if key, data, err = nextBlock(data, pemPrivateKey); err != nil {
			return nil, err
		}
		r, err := parseRoot(cert.Bytes, key.Bytes)
		if err != nil {
			return nil, err
		}
		r.role = role(key.Headers[roleHeader])
		out = append(out, r)
	}
	return out, nil
}

// nextBlock decodes the PEM block of the wanted type at the start of data.
func nextBlock(data []byte, want string) (b *pem.Block, rest []byte, err error) {
	if !bytes.HasPrefix(bytes.TrimLeft(data, "\r\n"), []byte("-----BEGIN "+want+"-----")) {
		return nil, nil, fmt.Errorf("the %s block is missing", want)
	}
	b, rest = pem.Decode(data)
	if b == nil || b.Type != want {
		return nil, nil, fmt.Errorf("the %s block is damaged", want)
	}
	return b, rest, nil
}

// parseRoot checks that certDER is the root of a trust domain, signed with
// the key in keyDER.
func parseRoot(certDER, keyDER []byte) (issuer, error) {
	cert, err := x509.ParseCertificate(certDER)
	if err != nil {
		return issuer{}, fmt.Errorf("root certificate: %w", err)
	}
	if !cert.IsCA || cert.KeyUsage&x509.KeyUsageCertSign == 0 || len(cert.URIs) != 1 {
		return issuer{}, errors.New("the certificate is not the root of a trust domain")
	}
	if err := cert.CheckSignatureFrom(cert); err != nil {
		return issuer{}, fmt.Errorf("root certificate: %w", err)
	}
	key, err := parseKey(keyDER)
	if err != nil {
		return issuer{}, fmt.Errorf("root key: %w", err)
	}
	if !key.PublicKey.Equal(cert.PublicKey) {
		return issuer{}, errors.New("the key does not match the certificate")
	}
	return issuer{kind: rotation.Builtin, root: cert, key: key}, nil
}

// parseKey reads a PKCS #8 P-256 key.
func parseKey(der []byte) (*ecdsa.PrivateKey, error) {
	k, err := x509.ParsePKCS8PrivateKey(der)
	if err != nil {
		return nil, err
	}
	key, ok := k.(*ecdsa.PrivateKey)
	if !ok || key.Curve != elliptic.P256() {
		return nil, errors.New("not an ECDSA P-256 key")
	}
	return key, nil
}
