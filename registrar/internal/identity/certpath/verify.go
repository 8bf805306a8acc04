// Package certpath closes the gaps between Go's certificate verifier and BoringSSL's, which Envoy uses. A path lists
// certificates from the lowest to the trusted root. TestWireCAShapes compares the results with Envoy's handshakes.
package certpath

import (
	"crypto/x509"
	"errors"
	"slices"
	"time"

	"github.com/spiffe/go-spiffe/v2/bundle/x509bundle"
	"github.com/spiffe/go-spiffe/v2/spiffeid"
	"github.com/spiffe/go-spiffe/v2/svid/x509svid"
)

// Verify is like x509.Certificate.Verify for the first certificate of chain, and sets the pools in options. It enforces
// the critical name constraints for which Go rejects a CA outright: those on directory names, user principal names and
// other forms that Go does not know.
func Verify(chain, roots []*x509.Certificate, options x509.VerifyOptions) ([][]*x509.Certificate, error) {
	return verifyWith(chain, roots, func(chain, roots []*x509.Certificate) ([][]*x509.Certificate, error) {
		options.Roots, options.Intermediates = newPool(roots), newPool(chain[1:])
		return chain[0].Verify(options)
	})
}

// VerifySVID is like x509svid.Verify, and enforces the same constraints as Verify.
func VerifySVID(chain []*x509.Certificate, bundle *x509bundle.Bundle, at time.Time) (id spiffeid.ID, paths [][]*x509.Certificate, err error) {
	paths, err = verifyWith(chain, bundle.X509Authorities(), func(chain, roots []*x509.Certificate) (paths [][]*x509.Certificate, err error) {
		id, paths, err = x509svid.Verify(chain, x509bundle.FromX509Authorities(bundle.TrustDomain(), roots), x509svid.WithTime(at))
		return paths, err
	})
	return id, paths, err
}

func verifyWith(chain, roots []*x509.Certificate, verify func(chain, roots []*x509.Certificate) ([][]*x509.Certificate, error)) ([][]*x509.Certificate, error) {
	if len(chain) == 0 {
		return nil, errors.New("empty certificates chain")
	}
	paths, err := verify(markConstraintsHandled(chain), markConstraintsHandled(roots))
	if err != nil {
		return nil, err
	}
	paths = slices.DeleteFunc(paths, func(path []*x509.Certificate) bool {
		violation := checkConstraints(path, func(s subtree) bool { return s.isCritical && !s.base.form.isKnownToGo() })
		if violation != nil {
			err = violation
		}
		return violation != nil
	})
	if len(paths) == 0 {
		return nil, err
	}
	return paths, nil
}

// markConstraintsHandled copies the certificates that it changes, because other goroutines share them.
func markConstraintsHandled(certs []*x509.Certificate) []*x509.Certificate {
	certs = slices.Clone(certs)
	for i, cert := range certs {
		if slices.ContainsFunc(cert.UnhandledCriticalExtensions, nameConstraints.is) {
			handled := *cert
			handled.UnhandledCriticalExtensions = slices.DeleteFunc(slices.Clone(cert.UnhandledCriticalExtensions), nameConstraints.is)
			certs[i] = &handled
		}
	}
	return certs
}

func newPool(certs []*x509.Certificate) *x509.CertPool {
	pool := x509.NewCertPool()
	for _, cert := range certs {
		pool.AddCert(cert)
	}
	return pool
}
