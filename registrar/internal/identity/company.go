package identity

import (
	"crypto/x509"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/portolan-mesh/portolan/registrar/internal/identity/rotation"
)

const (
	// renewalDelay is how long a renewed intermediate must have been valid before it signs. cert-manager does not
	// backdate certificates, so a node whose clock is behind would reject the chain. The delay counts from the
	// certificates' own start, so a restarted signer or a new leader needs no state to continue it.
	renewalDelay = backdate
	// replacementNotice is how long before the old intermediate's expiry the delay is cut short. The nodes read the
	// CA's state once a minute, and must then replace their certificates.
	replacementNotice = 2 * time.Minute
)

// Company is what a company's own PKI provides. The zero value means that the mesh uses only built-in roots.
type Company struct {
	// Issuer has the keys of a kubernetes.io/tls Secret: tls.crt, tls.key and optionally ca.crt.
	Issuer Input
	// ExtraRoots has PEM certificates under any keys.
	ExtraRoots Input
}

// Input is the content of a Secret or ConfigMap.
type Input struct {
	// Where names the object for messages. It is empty if none is configured.
	Where string
	Data  map[string][]byte
	// Err is why the object cannot be read.
	Err error
}

// companyState is a Company after validation.
type companyState struct {
	// where is Company.Issuer.Where. If it is set, either issuer or err is set too.
	where    string
	issuer   issuer
	err      error
	refusals []string
	// renewal is zero unless issuer waits for renewalDelay.
	renewal rotation.Renewal
}

// SetCompany applies the extra roots, and a renewal of the company's CA under the same root. A CA under another root
// waits for a rotation, unless the mesh has no CA yet. An invalid input is reported in the status, and its last good
// version stays in use. SetCompany fails only if the result cannot be stored.
func (ca *CA) SetCompany(c Company) error {
	ca.mu.Lock()
	defer ca.mu.Unlock()
	now, keys := ca.clock(), ca.keys
	state := companyState{where: c.Issuer.Where}
	extra, err := parseExtraRoots(c.ExtraRoots, ca.td)
	if len(extra) > 0 {
		err = keyring{issuers: keys.issuers, extra: extra}.checkUnambiguous()
	}
	if err != nil {
		state.refusals = append(state.refusals, fmt.Sprintf("%s is refused, and the extra roots stay as they were: %v", c.ExtraRoots.Where, err))
	} else {
		keys.extra = extra
	}
	if state.where != "" {
		check := issuerCheck{td: ca.td, now: now, extra: keys.extra, hosts: slices.Concat(slices.Collect(maps.Values(ca.hosts))...)}
		if state.issuer, state.err = check.parseIssuer(c.Issuer); state.err != nil {
			state.err = fmt.Errorf("%s is refused: %w", state.where, state.err)
			state.refusals = append(state.refusals, state.err.Error()+describeFallback(keys, check))
		} else {
			keys, state.renewal = keys.withRenewal(state.issuer, check)
		}
	}
	for _, text := range state.refusals {
		if !slices.Contains(ca.company.refusals, text) {
			ca.log.Error("an input of the company's CA is refused", "error", text)
		}
	}
	ca.company = state
	if !keys.hasSameCertificates(ca.keys) {
		if err := ca.commit(keys); err != nil {
			return err
		}
		ca.log.Info("loaded the company's certificates", "issuer", keys.describe(Bundle{}, now).Signing.ID, "extra_roots", len(keys.extra))
	}
	return ca.rotateRoots(now)
}

// describeFallback says what signs while the Secret is refused.
func describeFallback(keys keyring, check issuerCheck) string {
	signer, ok := keys.find(roleSigning, check.now)
	switch {
	case !ok:
		return "; no certificate is signed until this is fixed"
	case check.checkForEnvoy(signer) != nil: // it was stored before this check existed
		return "; Envoy rejects the CA in use too, so new connections fail until this is fixed"
	}
	return fmt.Sprintf("; the last good CA stays in use, and is valid until %s", formatTime(signer.findFirstToExpire().NotAfter))
}

// withRenewal returns a keyring in which renewed replaces the company's issuer with the same root. If it is too early
// for that, it describes the renewal instead.
func (k keyring) withRenewal(renewed issuer, check issuerCheck) (_ keyring, waiting rotation.Renewal) {
	if len(k.issuers) == 0 {
		return k.withSigner(renewed), waiting
	}
	k.issuers = slices.Clone(k.issuers)
	for i, old := range k.issuers {
		if old.kind != rotation.Secret || !haveSameRoot(old, renewed) {
			continue
		}
		if at := computeRenewalTime(old, renewed); check.now.Before(at) && old.validAt(check.now) && check.checkForEnvoy(old) == nil {
			waiting = rotation.Renewal{Issuer: renewed.describe(), At: at}
		} else {
			k.issuers[i] = renewed.withRole(old.role)
		}
	}
	return k, waiting
}

// computeRenewalTime returns when renewed replaces old. It is zero if renewed has no new certificate.
func computeRenewalTime(old, renewed issuer) (at time.Time) {
	for _, cert := range renewed.listCertificates() {
		if settled := cert.NotBefore.Add(renewalDelay); settled.After(at) && !slices.ContainsFunc(old.listCertificates(), cert.Equal) {
			at = settled
		}
	}
	if latest := old.findFirstToExpire().NotAfter.Add(-replacementNotice); latest.Before(at) {
		return latest
	}
	return at
}

func (k keyring) hasSameCertificates(o keyring) bool {
	same := func(a, b []*x509.Certificate) bool { return slices.EqualFunc(a, b, (*x509.Certificate).Equal) }
	return same(k.extra, o.extra) &&
		slices.EqualFunc(k.issuers, o.issuers, func(a, b issuer) bool { return same(a.listCertificates(), b.listCertificates()) })
}

// describePending returns the field Pending of the status.
func (c companyState) describePending(s rotation.Status) string {
	switch {
	case s.Phase != rotation.Steady || c.err != nil:
		return ""
	case c.where == "" && s.Signing.Kind == rotation.Secret:
		return "no Secret is configured, but a copy of the company's CA still signs and is not renewed: `ca rotate --to=builtin` moves to the built-in CA"
	case c.where != "" && s.Signing.Kind == rotation.Builtin:
		return fmt.Sprintf("the CA in %s is not in use: `ca rotate --to=secret` moves to it; if you have left it, for example because a key has leaked, remove the value signer.issuerSecret instead", c.where)
	case c.where != "" && computeRootID(c.issuer.root) != s.Signing.Root:
		return fmt.Sprintf("the CA in %s is not in use, because its root %s is new: `ca rotate` moves to it", c.where, computeRootID(c.issuer.root))
	}
	return ""
}
