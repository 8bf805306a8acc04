package identity

import (
	"bytes"
	"crypto/x509"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/portolan-mesh/portolan/registrar/internal/identity/rotation"
)

// Apply takes a step of a rotation, and stores the result. The requester has checked that the nodes are ready for it.
// From Start to Retire, the automatic rotation is suspended, so the passing of time never takes a step.
func (ca *CA) Apply(r rotation.Request) error {
	ca.mu.Lock()
	defer ca.mu.Unlock()
	now := ca.clock()
	before := ca.keys.describe(Bundle{}, now)
	if r.Revision != before.Revision() {
		return errors.New("the CA's state has changed in the meantime: run the command again")
	}
	keys, err := ca.planStep(r, before.Phase, now)
	if err == nil {
		err = ca.commit(keys)
	}
	if err != nil {
		return err
	}
	after := keys.describe(Bundle{}, now)
	ca.log.Info("rotation step", "step", r.Step, "phase", after.Phase, "signing_root", after.Signing.Root, "where", ca.store.Where())
	return nil
}

// planStep returns the keyring after a step. The caller holds mu.
func (ca *CA) planStep(r rotation.Request, phase rotation.Phase, now time.Time) (keyring, error) {
	keys := ca.keys
	signer, ok := keys.find(roleSigning, now)
	if !ok {
		_, err := keys.findSigner(now)
		return keys, fmt.Errorf("the mesh has no CA to replace: %w", err)
	}
	next, _ := keys.find(roleNext, now)
	switch {
	case r.Step == rotation.Replace:
		target, err := ca.chooseTarget(r.To, signer.kind, now)
		if err == nil {
			err = keys.checkReplacement(target)
		}
		return keys.withSigner(target), err
	case r.Step == rotation.Start && phase == rotation.Steady:
		target, err := ca.chooseTarget(r.To, signer.kind, now)
		if err == nil && !haveSameRoot(target, signer) {
			keys.issuers = []issuer{signer.withRole(roleSigning), target.withRole(roleNext)}
			err = keys.checkUnambiguous()
		}
		return keys, err
	case r.Step == rotation.Switch && phase == rotation.Trusting:
		keys.issuers = []issuer{signer.withRole(rolePrevious), next.withRole(roleSigning)}
		return keys, checkValidities(next.listCertificates(), now)
	case r.Step == rotation.Abort && phase == rotation.Trusting && keys.isAutomatic():
		return keys, errors.New("an automatic rotation cannot be undone, because the root is past half of its lifetime: let it run, or finish it now with `ca rotate`")
	case r.Step == rotation.Retire && phase == rotation.Reissuing, r.Step == rotation.Abort && phase == rotation.Trusting:
		return keys.withSigner(signer), nil
	case r.Step == rotation.Abort && phase == rotation.Reissuing:
		return keys, errors.New("the new CA already signs: finish the rotation, and then start another")
	case r.Step == rotation.Abort:
		return keys, errors.New("no rotation is in progress")
	}
	return keys, fmt.Errorf("the step %q is not possible in the phase %s", r.Step, phase)
}

// chooseTarget returns the issuer to which a rotation leads. It changes the kind of CA only on request, because a
// Secret that is still configured may hold a leaked key. The caller holds mu.
func (ca *CA) chooseTarget(kind, current rotation.Kind, now time.Time) (issuer, error) {
	switch {
	case kind == "" && current == rotation.Builtin && ca.company.where != "":
		return issuer{}, fmt.Errorf("the mesh signs with the built-in CA, but %s is configured: pass --to=builtin, or --to=secret unless a key under that CA's root has leaked", ca.company.where)
	case kind == "" && current == rotation.Secret && ca.company.where == "":
		return issuer{}, errors.New("the mesh signs with a company's CA, but no Secret is configured: pass --to=builtin, or set the value signer.issuerSecret")
	case kind == rotation.Builtin, kind == "" && current == rotation.Builtin:
		return newRoot(ca.td, now)
	case kind != rotation.Secret && kind != "":
		return issuer{}, fmt.Errorf("unknown kind of CA %q", kind)
	case ca.company.where == "":
		return issuer{}, errors.New("no Secret with a CA is configured: set the value signer.issuerSecret, and wait for the signers' rollout")
	}
	return ca.company.issuer, ca.company.err
}

// checkReplacement returns an error if the key of any issuer would stay trusted after a move to target. The CA cannot
// know which of them has leaked.
func (k keyring) checkReplacement(target issuer) error {
	for _, old := range k.issuers {
		subject := old.listCertificates()[0].Subject
		if slices.ContainsFunc(target.listCertificates(), old.isCertifiedBy) {
			return fmt.Errorf("the CA in the Secret shares a key or a root with %q, so a leaked key would stay trusted: use a CA with a new key under an unrelated root, or pass --to=builtin", subject)
		}
		if i := slices.IndexFunc(k.extra, old.isCertifiedBy); i >= 0 {
			return fmt.Errorf("the extra root %q certifies %q, so a leaked key would stay trusted: remove it from the extra roots first", k.extra[i].Subject, subject)
		}
	}
	return nil
}

// isCertifiedBy reports whether cert contains r's key, or has signed a certificate of r's path. It ignores names and
// validity, because the holder of a key can present any certificate that was ever issued for it.
func (r issuer) isCertifiedBy(cert *x509.Certificate) bool {
	path := r.listCertificates()
	return bytes.Equal(cert.RawSubjectPublicKeyInfo, path[0].RawSubjectPublicKeyInfo) ||
		slices.ContainsFunc(path, func(c *x509.Certificate) bool {
			return cert.CheckSignature(c.SignatureAlgorithm, c.RawTBSCertificate, c.Signature) == nil
		})
}

func haveSameRoot(a, b issuer) bool { return computeRootID(a.root) == computeRootID(b.root) }
