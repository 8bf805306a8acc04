package identity

import (
	"bytes"
	"cmp"
	"crypto"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rsa"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/spiffe/go-spiffe/v2/spiffeid"

	"github.com/portolan-mesh/portolan/api/pemtext"
	"github.com/portolan-mesh/portolan/registrar/internal/identity/certpath"
	"github.com/portolan-mesh/portolan/registrar/internal/identity/rotation"
)

// The keys of a kubernetes.io/tls Secret, as cert-manager writes it.
const (
	chainKey      = "tls.crt"
	privateKeyKey = "tls.key"
	rootKey       = "ca.crt"
)

const (
	minRSABits = 2048
	// maxExtraRoots keeps a bundle of public roots from being trusted by mistake. Envoy also parses the roots
	// once for each cluster and filter chain.
	maxExtraRoots = 16
)

// issuerCheck decides whether a company's CA can sign for the mesh. Its errors do not contain the current time, so
// that the status changes only with the input.
type issuerCheck struct {
	td  spiffeid.TrustDomain
	now time.Time
	// extra are the extra roots, to which a chain may lead.
	extra []*x509.Certificate
	// hosts are the names that certificates may contain besides a SPIFFE ID.
	hosts []string
}

// parseIssuer returns the CA in a Secret.
func (c issuerCheck) parseIssuer(in Input) (issuer, error) {
	if in.Err != nil {
		return issuer{}, in.Err
	}
	chain, key, err := parseKeyPair(in.Data[chainKey], in.Data[privateKeyKey])
	if err != nil {
		return issuer{}, err
	}
	if err := errors.Join(checkIsCA(chain[0]), checkValidity(chain[0], c.now)); err != nil {
		return issuer{}, fmt.Errorf("%s: %s", chainKey, strings.ReplaceAll(err.Error(), "\n", "; "))
	}
	roots, err := parseCertificates(in.Data[rootKey])
	if err != nil {
		return issuer{}, fmt.Errorf("%s: %w", rootKey, err)
	}
	if len(roots) == 0 {
		roots = slices.Concat(c.extra, slices.DeleteFunc(slices.Clone(chain), isIntermediate))
	}
	path, err := c.findPath(chain, roots)
	if err != nil {
		return issuer{}, err
	}
	last := len(path) - 1
	r := issuer{kind: rotation.Secret, intermediates: path[:last], root: path[last], key: key}
	for _, cert := range path {
		if err := c.checkAuthority(cert); err != nil {
			return issuer{}, err
		}
	}
	if _, err := ParseBundle(c.td.Name(), encodeChain(path[last:])); err != nil {
		return issuer{}, err
	}
	return r, c.trySigning(r)
}

// findPath returns the shortest path from the first certificate of chain to one of the roots.
func (c issuerCheck) findPath(chain, roots []*x509.Certificate) ([]*x509.Certificate, error) {
	if len(roots) == 0 {
		return nil, fmt.Errorf("the root of %q is unknown: add it as %s, or to the extra roots", chain[0].Subject, rootKey)
	}
	paths, err := verifyAt(chain, roots, c.now, x509.ExtKeyUsageAny)
	if err == nil {
		slices.SortStableFunc(paths, func(a, b []*x509.Certificate) int { return len(a) - len(b) })
		if i := slices.IndexFunc(paths, func(path []*x509.Certificate) bool { return certpath.CheckKeyIDs(path) == nil }); i >= 0 {
			return paths[i], nil
		}
		return nil, certpath.CheckKeyIDs(paths[0])
	}
	for _, cert := range slices.Concat(chain, roots) {
		if cause := cmp.Or(checkValidity(cert, c.now), certpath.CheckSupported(cert)); cause != nil {
			err = cause
			break
		}
	}
	if _, ok := errors.AsType[x509.UnknownAuthorityError](err); ok {
		err = fmt.Errorf("%w; %s must contain all intermediates, and %s their root", err, chainKey, rootKey)
	}
	return nil, fmt.Errorf("the chain in %s does not verify: %w", chainKey, err)
}

// verifyAt returns the paths from the first certificate of chain to one of the roots.
func verifyAt(chain, roots []*x509.Certificate, at time.Time, usage x509.ExtKeyUsage) ([][]*x509.Certificate, error) {
	return certpath.Verify(chain, roots, x509.VerifyOptions{CurrentTime: at, KeyUsages: []x509.ExtKeyUsage{usage}})
}

// checkAuthority refuses a certificate of the path that Envoy would reject, although Go accepts it.
func (c issuerCheck) checkAuthority(cert *x509.Certificate) error {
	if !isSupportedKey(cert.PublicKey) {
		return fmt.Errorf("%q has an unsupported %s key: use ECDSA with P-256, P-384 or P-521, or RSA with at least %d bits", cert.Subject, cert.PublicKeyAlgorithm, minRSABits)
	}
	covers := func(constraint string) bool { return certpath.IsHostWithin(c.td.Name(), constraint) }
	if len(cert.PermittedURIDomains) > 0 && !slices.ContainsFunc(cert.PermittedURIDomains, covers) || slices.ContainsFunc(cert.ExcludedURIDomains, covers) {
		return fmt.Errorf("the name constraints of %q exclude the trust domain: permit the URI domain %s", cert.Subject, c.td.Name())
	}
	return checkIsCA(cert)
}

// trySigning verifies certificates from r, which reveals limits on the path length, the names and the key usages.
func (c issuerCheck) trySigning(r issuer) error {
	if err := c.checkForEnvoy(r); err != nil {
		return err
	}
	leaf, err := c.signSample(r, c.hosts)
	if err != nil {
		return err
	}
	for _, usage := range leaf.ExtKeyUsage {
		if _, err := verifyAt(append([]*x509.Certificate{leaf}, r.intermediates...), []*x509.Certificate{r.root}, leaf.NotBefore, usage); err != nil {
			return fmt.Errorf("the CA's certificates would not be valid for both clients and servers of %s: %w", c.td.ID(), err)
		}
	}
	return nil
}

// checkForEnvoy returns why Envoy would reject the pods' certificates from r.
func (c issuerCheck) checkForEnvoy(r issuer) error {
	leaf, err := c.signSample(r, nil) // only the certificates of federation sessions have hosts, and Envoy never gets them
	if err != nil {
		return err
	}
	path := r.listCertificates()
	return cmp.Or(certpath.CheckForEnvoy(append([]*x509.Certificate{leaf}, path...)), certpath.CheckKeyIDs(path), certpath.CheckUnambiguous(path, c.extra))
}

// signSample returns a certificate that has no lifetime, and is never sent anywhere.
func (c issuerCheck) signSample(r issuer, hosts []string) (*x509.Certificate, error) {
	id, err := spiffeid.FromSegments(c.td, "ns", "default", "sa", "default")
	if err != nil {
		return nil, err
	}
	template := newLeaf(id, c.now, 0)
	addHosts(template, hosts)
	chain, err := r.sign(template, r.key.Public())
	if err != nil {
		return nil, fmt.Errorf("the CA cannot sign: %w", err)
	}
	return x509.ParseCertificate(chain[0])
}

// parseExtraRoots returns the certificates under all keys of the input. An expired root is harmless, so it is accepted.
func parseExtraRoots(in Input, td spiffeid.TrustDomain) ([]*x509.Certificate, error) {
	if in.Err != nil {
		return nil, in.Err
	}
	var all []*x509.Certificate
	for _, key := range slices.Sorted(maps.Keys(in.Data)) {
		roots, err := parseCertificates(in.Data[key])
		if err == nil {
			_, err = ParseBundle(td.Name(), encodeChain(roots))
		}
		for _, root := range roots {
			if err == nil {
				err = checkIsCA(root)
			}
		}
		if err != nil {
			return nil, fmt.Errorf("%s: %w", key, err)
		}
		all = append(all, roots...)
	}
	if len(all) > maxExtraRoots {
		return nil, fmt.Errorf("it has %d roots, and the limit is %d: list only the CAs that may issue the mesh's identities", len(all), maxExtraRoots)
	}
	return all, nil
}

// parseKeyPair returns a chain and the key of its first certificate. The key is in PKCS #1, SEC 1 or PKCS #8.
func parseKeyPair(chainPEM, keyPEM []byte) ([]*x509.Certificate, crypto.Signer, error) {
	chain, err := parseCertificates(chainPEM)
	switch {
	case err != nil:
		return nil, nil, fmt.Errorf("%s: %w", chainKey, err)
	case len(chain) == 0 || len(keyPEM) == 0:
		return nil, nil, fmt.Errorf("%s or %s is missing or empty", chainKey, privateKeyKey)
	}
	pair, err := tls.X509KeyPair(encodeChain(chain), pemtext.Normalize(keyPEM))
	if err != nil {
		return nil, nil, fmt.Errorf("%s is not the unencrypted key of %q, the first certificate in %s: %w", privateKeyKey, chain[0].Subject, chainKey, err)
	}
	key, ok := pair.PrivateKey.(crypto.Signer)
	if !ok {
		return nil, nil, fmt.Errorf("%s cannot sign", privateKeyKey)
	}
	return chain, key, nil
}

// parseCertificates reads PEM certificates. It allows text between them, but no damaged block, which pem.Decode skips.
func parseCertificates(data []byte) ([]*x509.Certificate, error) {
	data = pemtext.Normalize(data)
	var certs []*x509.Certificate
	for block, rest := pem.Decode(data); block != nil; block, rest = pem.Decode(rest) {
		if block.Type != pemCertificate {
			return nil, fmt.Errorf("it contains a %q block, but only certificates are allowed", block.Type)
		}
		cert, err := x509.ParseCertificate(block.Bytes)
		if err != nil {
			return nil, fmt.Errorf("certificate %d: %w", len(certs)+1, err)
		}
		certs = append(certs, cert)
	}
	if len(certs) != bytes.Count(data, []byte("-----BEGIN")) || len(certs) == 0 && len(bytes.TrimSpace(data)) > 0 {
		return nil, errors.New("it is truncated, or not PEM")
	}
	return certs, nil
}

func checkIsCA(cert *x509.Certificate) error {
	if !certpath.CanSign(cert) {
		return fmt.Errorf("%q is not a CA: it needs CA:TRUE and the key usage keyCertSign (isCA: true in cert-manager)", cert.Subject)
	}
	return nil
}

func checkValidity(cert *x509.Certificate, now time.Time) error {
	switch {
	case now.Before(cert.NotBefore):
		return fmt.Errorf("%q is not valid until %s: wait, or correct the clock", cert.Subject, formatTime(cert.NotBefore))
	case !now.Before(cert.NotAfter):
		return fmt.Errorf("%q expired at %s: renew it", cert.Subject, formatTime(cert.NotAfter))
	}
	return nil
}

// checkValidities returns the error of the first certificate that is not valid now.
func checkValidities(certs []*x509.Certificate, now time.Time) error {
	for _, cert := range certs {
		if err := checkValidity(cert, now); err != nil {
			return err
		}
	}
	return nil
}

func isIntermediate(cert *x509.Certificate) bool {
	return !bytes.Equal(cert.RawSubject, cert.RawIssuer)
}

func isSupportedKey(key crypto.PublicKey) bool {
	switch key := key.(type) {
	case *rsa.PublicKey:
		return key.N.BitLen() >= minRSABits
	case *ecdsa.PublicKey:
		return key.Curve != elliptic.P224()
	}
	return false
}
