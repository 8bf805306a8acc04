package identity

import (
	"bytes"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/sha256"
	"crypto/x509"
	"encoding/binary"
	"encoding/pem"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"time"

	"github.com/spiffe/go-spiffe/v2/bundle/x509bundle"
	"github.com/spiffe/go-spiffe/v2/spiffeid"

	"github.com/portolan-mesh/portolan/registrar/internal/identity/certpath"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// Renewals are spread over 1/jitterShare of an SVID's lifetime, so that pods
// that started together do not renew together.
const jitterShare = 20

// SVID is a workload's certificate with its key. Its slices are never changed
// after it was passed on.
type SVID struct {
	// Identity of the workload.
	Identity model.Identity
	// ChainPEM is the chain, leaf first, without the root.
	ChainPEM []byte
	// KeyPEM is the private key (PKCS #8). Never log it.
	KeyPEM []byte
	// NotAfter is when the first certificate of the chain expires.
	NotAfter time.Time
	// SlowCAs describes the CAs above it whose keys make each handshake much more expensive, such as `"CN=ca" (P-384)`.
	SlowCAs []string

	// renewAt is when to renew it. It depends only on the certificate's bytes, so
	// a restart does not change it.
	renewAt time.Time
	// notBefore is when its leaf becomes valid.
	notBefore time.Time
	// issuer is the ID of the CA that has signed it.
	issuer string
	// verifiedBy is the bundle with which it was verified when it was issued or loaded.
	verifiedBy Bundle
}

// LogValue keeps the key out of logs.
func (s SVID) LogValue() slog.Value {
	return slog.GroupValue(slog.String("identity", s.Identity.SPIFFE()), slog.Time("not_after", s.NotAfter))
}

// String keeps the key out of messages.
func (s SVID) String() string { return s.Identity.SPIFFE() }

// newSVID checks that chain and key belong together and to id, that bundle
// trusts the chain at now, and that it is valid for clients and servers.
func newSVID(id model.Identity, chain []*x509.Certificate, key *ecdsa.PrivateKey, bundle Bundle, now time.Time) (SVID, error) {
	root, err := verifyChain(id, chain, bundle, now)
	if err != nil {
		return SVID{}, err
	}
	if !key.PublicKey.Equal(chain[0].PublicKey) {
		return SVID{}, fmt.Errorf("the certificate of %s is for another key", id.SPIFFE())
	}
	keyDER, err := x509.MarshalPKCS8PrivateKey(key)
	if err != nil {
		return SVID{}, fmt.Errorf("encode the key of %s: %w", id.SPIFFE(), err)
	}
	s := SVID{
		Identity: id,
		ChainPEM: encodeChain(chain),
		KeyPEM:   pem.EncodeToMemory(&pem.Block{Type: pemPrivateKey, Bytes: keyDER}),
		NotAfter: chain[0].NotAfter,
		SlowCAs:  describeSlowCAs(slices.Concat(chain[1:], []*x509.Certificate{root})),

		notBefore:  chain[0].NotBefore,
		issuer:     computeIssuerID(chain[1:], root),
		verifiedBy: bundle,
	}
	for _, c := range chain {
		if c.NotAfter.Before(s.NotAfter) {
			s.NotAfter = c.NotAfter
		}
	}
	s.renewAt = renewAt(chain[0], s.NotAfter)
	return s, nil
}

// describeSlowCAs returns the value of SVID.SlowCAs. Both sides of a handshake verify a signature of each CA, and Envoy's TLS
// library has fast code only for P-256 and RSA.
func describeSlowCAs(authorities []*x509.Certificate) (slow []string) {
	for _, ca := range authorities {
		if key, ok := ca.PublicKey.(*ecdsa.PublicKey); ok && key.Curve != elliptic.P256() {
			slow = append(slow, fmt.Sprintf("%q (%s)", ca.Subject, key.Params().Name))
		}
	}
	return slow
}

// verifyChain checks everything about a chain except its key, and returns the root to which it leads.
func verifyChain(id model.Identity, chain []*x509.Certificate, bundle Bundle, now time.Time) (*x509.Certificate, error) {
	want, err := spiffeID(id)
	if err != nil {
		return nil, err
	}
	td, err := spiffeid.TrustDomainFromString(bundle.TrustDomain)
	if err != nil {
		return nil, fmt.Errorf("trust domain of the bundle: %w", err)
	}
	got, paths, err := certpath.VerifySVID(chain, x509bundle.FromX509Authorities(td, bundle.Roots), now)
	if err != nil {
		return nil, fmt.Errorf("the certificate of %s does not verify: %w", want, err)
	}
	if got != want {
		return nil, fmt.Errorf("the certificate of %s is for %s", want, got)
	}
	for _, use := range []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth, x509.ExtKeyUsageServerAuth} {
		if !slices.Contains(chain[0].ExtKeyUsage, use) {
			return nil, fmt.Errorf("the certificate of %s must be for both clients and servers", want)
		}
	}
	return paths[0][len(paths[0])-1], nil
}

// renewAt returns the midpoint of the certificate's lifetime, minus a jitter of up to a twentieth of the
// lifetime. The jitter is derived from the certificate's hash.
func renewAt(leaf *x509.Certificate, notAfter time.Time) time.Time {
	life := notAfter.Sub(leaf.NotBefore)
	sum := sha256.Sum256(leaf.Raw)
	early := float64(binary.BigEndian.Uint32(sum[:4])) / (1 << 32) * float64(life/jitterShare)
	return leaf.NotBefore.Add(life/2 - time.Duration(early))
}

// encode returns the stored form of an SVID: its key, then its chain.
func (s SVID) encode() []byte { return slices.Concat(s.KeyPEM, s.ChainPEM) }

// decodeSVID is the inverse of encode. It also verifies the SVID with bundle at now.
func decodeSVID(id model.Identity, data []byte, bundle Bundle, now time.Time) (SVID, error) {
	block, rest, err := nextBlock(data, pemPrivateKey)
	if err != nil {
		return SVID{}, err
	}
	key, err := parseKey(block.Bytes)
	if err != nil {
		return SVID{}, err
	}
	chain, err := decodeChain(rest)
	if err != nil {
		return SVID{}, err
	}
	return newSVID(id, chain, key, bundle, now)
}

func decodeChain(data []byte) ([]*x509.Certificate, error) {
	var chain []*x509.Certificate
	for len(bytes.TrimSpace(data)) > 0 {
		var block *pem.Block
		var err error
		if block, data, err = nextBlock(data, pemCertificate); err != nil {
			return nil, err
		}
		c, err := x509.ParseCertificate(block.Bytes)
		if err != nil {
			return nil, err
		}
		chain = append(chain, c)
	}
	if len(chain) == 0 {
		return nil, errors.New("no certificate")
	}
	return chain, nil
}
