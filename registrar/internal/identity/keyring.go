package identity

import (
	"crypto/x509"
	"encoding/json"
	"encoding/pem"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/spiffe/go-spiffe/v2/spiffeid"

	"github.com/portolan-mesh/portolan/registrar/internal/identity/certpath"
	"github.com/portolan-mesh/portolan/registrar/internal/identity/rotation"
)

// keyring is the stored state of a CA. It is replaced as a whole, and never changed.
type keyring struct {
	// issuers is either built-in roots without roles, oldest first, or a signing issuer and at most one other issuer.
	issuers []issuer
	// extra are trusted roots that belong to no issuer.
	extra []*x509.Certificate
}

// isAutomatic reports whether the time determines the issuers' roles.
func (k keyring) isAutomatic() bool { return len(k.issuers) == 0 || k.issuers[0].role == "" }

func (k keyring) filter(kind rotation.Kind) []issuer {
	return slices.DeleteFunc(slices.Clone(k.issuers), func(r issuer) bool { return r.kind != kind })
}

// find returns the issuer that has a role at the given time.
func (k keyring) find(wanted role, now time.Time) (issuer, bool) {
	at := slices.IndexFunc(k.issuers, func(r issuer) bool { return r.role == wanted })
	if signer, ok := signingRoot(k.issuers, now); ok && k.isAutomatic() {
		at = slices.IndexFunc(k.issuers, func(r issuer) bool { return r.root == signer.root })
		at += map[role]int{rolePrevious: -1, roleNext: 1}[wanted]
	}
	if at < 0 || at >= len(k.issuers) {
		return issuer{}, false
	}
	return k.issuers[at], true
}

// findSigner returns the issuer that signs, unless it cannot sign now.
func (k keyring) findSigner(now time.Time) (issuer, error) {
	signer, ok := k.find(roleSigning, now)
	switch {
	case len(k.issuers) == 0:
		return issuer{}, errors.New("the issuer's Secret has never been usable")
	case !ok:
		return issuer{}, errors.New("check the clock")
	}
	return signer, checkValidities(signer.listCertificates(), now)
}

// withSigner returns a keyring in which no rotation is in progress.
func (k keyring) withSigner(signer issuer) keyring {
	if signer.role = roleSigning; signer.kind == rotation.Builtin {
		signer.role = ""
	}
	return keyring{issuers: []issuer{signer}, extra: k.extra}
}

// bundle returns the trusted roots. There are none without an issuer, because a registrar with roots becomes Ready.
func (k keyring) bundle(td spiffeid.TrustDomain) Bundle {
	if len(k.issuers) == 0 {
		return NewBundle(td.Name(), nil)
	}
	return NewBundle(td.Name(), k.listRoots())
}

// listRoots returns the roots of the issuers and the extra roots. An extra root that an issuer has in a renewed version
// is replaced by that version, because Envoy would keep choosing the old version after it has expired.
func (k keyring) listRoots() []*x509.Certificate {
	var roots, own []*x509.Certificate
	for _, r := range k.issuers {
		roots, own = append(roots, r.root), append(own, r.listCertificates()...)
	}
	for _, extra := range k.extra {
		for _, cert := range own {
			if cert.NotAfter.After(extra.NotAfter) && computeRootID(cert) == computeRootID(extra) {
				extra = cert
			}
		}
		roots = append(roots, extra)
	}
	return roots
}

// checkUnambiguous returns an error if Envoy could verify an issuer's certificates with the wrong root.
func (k keyring) checkUnambiguous() error {
	for _, r := range k.issuers {
		if err := certpath.CheckUnambiguous(r.listCertificates(), k.listRoots()); err != nil {
			return err
		}
	}
	return nil
}

// describe returns the keyring's part of the status. b is its bundle.
func (k keyring) describe(b Bundle, now time.Time) rotation.Status {
	s := rotation.Status{Phase: rotation.Steady}
	if r, ok := k.find(roleSigning, now); ok {
		s.Signing = r.describe()
	}
	if r, ok := k.find(roleNext, now); ok {
		s.Phase, s.Next = rotation.Trusting, r.describe()
	} else if r, ok := k.find(rolePrevious, now); ok {
		s.Phase, s.Previous = rotation.Reissuing, r.describe()
	}
	s.Automatic = s.Phase != rotation.Steady && k.isAutomatic()
	for _, c := range b.Roots {
		id := computeRootID(c)
		isExtra := slices.ContainsFunc(k.extra, func(extra *x509.Certificate) bool { return computeRootID(extra) == id })
		s.Roots = append(s.Roots, rotation.Root{ID: id, Subject: c.Subject.String(), NotAfter: c.NotAfter, Extra: isExtra})
	}
	return s
}

// storedCompany is the JSON form of Stored.Company. Certificates and keys are PEM.
type storedCompany struct {
	Issuers    []storedIssuer `json:"issuers,omitempty"`
	ExtraRoots string         `json:"extraRoots,omitempty"`
}

type storedIssuer struct {
	Role role `json:"role"`
	// Chain ends with the root.
	Chain string `json:"chain"`
	Key   string `json:"key"`
}

func (k keyring) encode() (data Stored, err error) {
	if data.Roots, err = encodeRoots(k.filter(rotation.Builtin)); err != nil {
		return Stored{}, err
	}
	company := storedCompany{ExtraRoots: string(encodeChain(k.extra))}
	for _, r := range k.filter(rotation.Secret) {
		key, err := x509.MarshalPKCS8PrivateKey(r.key)
		if err != nil {
			return Stored{}, fmt.Errorf("encode the issuer's key: %w", err)
		}
		company.Issuers = append(company.Issuers, storedIssuer{
			Role: r.role, Chain: string(encodeChain(r.listCertificates())), Key: string(pem.EncodeToMemory(&pem.Block{Type: pemPrivateKey, Bytes: key})),
		})
	}
	if len(company.Issuers)+len(k.extra) > 0 {
		data.Company, err = json.Marshal(company)
	}
	return data, err
}

// decodeKeyring is the inverse of encode.
func decodeKeyring(data Stored) (keyring, error) {
	roots, err := decodeRoots(data.Roots)
	if err != nil {
		return keyring{}, err
	}
	k, err := decodeCompany(data.Company)
	if err != nil {
		return keyring{}, fmt.Errorf("the copy of the company's CA: %w", err)
	}
	// If the stored roots have no role, the nodes trust only them, even if a company's CA is stored too.
	if len(roots) > 0 && roots[0].role == "" {
		k.issuers = nil
	}
	k.issuers = append(roots, k.issuers...)
	if len(k.issuers) == 0 {
		return keyring{}, errors.New("the file is empty")
	}
	if !k.isAutomatic() && !slices.ContainsFunc(k.issuers, func(r issuer) bool { return r.role == roleSigning }) {
		k = k.withSigner(k.issuers[0]) // the other issuer was removed by hand
	}
	return k, nil
}

func decodeCompany(data []byte) (k keyring, err error) {
	if len(data) == 0 {
		return k, nil
	}
	var company storedCompany
	if err := json.Unmarshal(data, &company); err != nil {
		return k, err
	}
	for _, stored := range company.Issuers {
		chain, key, err := parseKeyPair([]byte(stored.Chain), []byte(stored.Key))
		if err != nil {
			return k, err
		}
		if stored.Role == "" {
			return k, errors.New("an issuer has no role")
		}
		last := len(chain) - 1
		k.issuers = append(k.issuers, issuer{kind: rotation.Secret, role: stored.Role, intermediates: chain[:last], root: chain[last], key: key})
	}
	k.extra, err = parseCertificates([]byte(company.ExtraRoots))
	return k, err
}
