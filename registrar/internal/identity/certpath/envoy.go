package certpath

import (
	"bytes"
	"crypto/x509"
	"encoding/asn1"
	"fmt"
	"math/big"
	"slices"
)

// maxIntermediateBytes leaves room for the pod's certificate in the 100 KiB that Envoy accepts from a peer.
const maxIntermediateBytes = 96 << 10

// CheckForEnvoy returns why Envoy would reject a path from a pod's certificate, although Go has verified it.
func CheckForEnvoy(path []*x509.Certificate) error {
	size := 0
	// Envoy applies only the name constraints and the key usage of a trusted root.
	for _, cert := range path[1 : len(path)-1] {
		if err := checkIntermediate(cert); err != nil {
			return err
		}
		size += len(cert.Raw)
	}
	if size > maxIntermediateBytes {
		return fmt.Errorf("the intermediates have %d bytes, and the limit is %d: issue them again with fewer extensions", size, maxIntermediateBytes)
	}
	return checkConstraints(path, func(subtree) bool { return true })
}

func checkIntermediate(cert *x509.Certificate) error {
	_, isLimited := extendedKeyUsage.findIn(cert)
	if isLimited && (!slices.Contains(cert.ExtKeyUsage, x509.ExtKeyUsageServerAuth) || !slices.Contains(cert.ExtKeyUsage, x509.ExtKeyUsageClientAuth)) {
		return fmt.Errorf("the extended key usage of %q is not valid for both clients and servers, for which Envoy ignores anyExtendedKeyUsage: "+
			"issue it again with serverAuth and clientAuth, or without an extended key usage", cert.Subject)
	}
	supported := []extension{
		keyUsage, subjectAltName, basicConstraints, nameConstraints, certificatePolicies, policyMappings, policyConstraints, extendedKeyUsage, inhibitAnyPolicy,
	}
	for _, e := range cert.Extensions {
		if e.Critical && !slices.ContainsFunc(supported, func(s extension) bool { return s.is(e.Id) }) {
			return describeCritical(cert, e.Id)
		}
	}
	if isSameName(cert.RawSubject, cert.RawIssuer) && !areDistinctIDs(cert.AuthorityKeyId, cert.SubjectKeyId) {
		return fmt.Errorf("%q has the same name as its issuer, so Envoy takes it for a self-signed certificate: issue it again with another subject", cert.Subject)
	}
	return nil
}

// CheckSupported returns why Go rejects every path through cert, which its own errors do not say.
func CheckSupported(cert *x509.Certificate) error {
	for _, id := range cert.UnhandledCriticalExtensions {
		if !nameConstraints.is(id) {
			return describeCritical(cert, id)
		}
	}
	isWeak := slices.Contains([]x509.SignatureAlgorithm{x509.MD5WithRSA, x509.SHA1WithRSA, x509.ECDSAWithSHA1}, cert.SignatureAlgorithm)
	if isWeak && !bytes.Equal(cert.RawSubject, cert.RawIssuer) {
		return fmt.Errorf("%q is signed with %s, which is insecure: issue it again with SHA-256", cert.Subject, cert.SignatureAlgorithm)
	}
	return nil
}

func describeCritical(cert *x509.Certificate, id asn1.ObjectIdentifier) error {
	return fmt.Errorf("%q has the unsupported critical extension %s: issue it again without marking that extension as critical", cert.Subject, id)
}

// CanSign reports whether cert is a CA for both verifiers. Go takes an empty key usage for an absent one.
func CanSign(cert *x509.Certificate) bool {
	_, isLimited := keyUsage.findIn(cert)
	return cert.IsCA && (!isLimited || cert.KeyUsage&x509.KeyUsageCertSign != 0)
}

// CheckKeyIDs refuses a path in which a certificate's Authority Key Identifier (RFC 5280, section 4.2.1.1) does not
// describe its issuer. Go accepts such a path, but Envoy does not.
func CheckKeyIDs(path []*x509.Certificate) error {
	for i, parent := range path[1:] {
		cert := path[i]
		var id struct {
			Key     []byte          `asn1:"optional,tag:0"`
			Issuers []asn1.RawValue `asn1:"optional,tag:1"`
			Serial  *big.Int        `asn1:"optional,tag:2"`
		}
		e, _ := authorityKeyID.findIn(cert)
		_, _ = asn1.Unmarshal(e.Value, &id) // the fields stay empty
		at := slices.IndexFunc(id.Issuers, func(v asn1.RawValue) bool { return form(v.Tag) == directoryName })
		switch {
		case areDistinctIDs(cert.AuthorityKeyId, parent.SubjectKeyId):
			return fmt.Errorf("the Authority Key Identifier of %q is %x, but the Subject Key Identifier of %q is %x: issue %[1]q again", cert.Subject, cert.AuthorityKeyId, parent.Subject, parent.SubjectKeyId)
		case id.Serial != nil && id.Serial.Cmp(parent.SerialNumber) != 0:
			return fmt.Errorf("the Authority Key Identifier of %q has the serial number %x, but %q has %x: issue %[1]q again", cert.Subject, id.Serial, parent.Subject, parent.SerialNumber)
		case at >= 0 && !isSameName(id.Issuers[at].Bytes, parent.RawIssuer):
			return fmt.Errorf("the Authority Key Identifier of %q has the %s, but %q is from %q: issue %[1]q again", cert.Subject, newName(id.Issuers[at]), parent.Subject, parent.Issuer)
		}
	}
	return nil
}

// CheckUnambiguous refuses roots that Envoy could mistake for a CA of the path, which starts with the CA that signs.
// Unlike Go, Envoy tries only the first root whose subject and key identifier fit.
func CheckUnambiguous(path, roots []*x509.Certificate) error {
	for i, ca := range path {
		wanted := ca.SubjectKeyId
		if i > 0 {
			wanted = path[i-1].AuthorityKeyId
		}
		for _, root := range roots {
			if !bytes.Equal(root.RawSubjectPublicKeyInfo, ca.RawSubjectPublicKeyInfo) && !areDistinctIDs(wanted, root.SubjectKeyId) && isSameName(root.RawSubject, ca.RawSubject) {
				return fmt.Errorf("two CAs have the subject %q, and no key identifiers by which Envoy could tell them apart: give one of them another subject", ca.Subject)
			}
		}
	}
	return nil
}

// areDistinctIDs reports whether both key identifiers are present and differ.
func areDistinctIDs(a, b []byte) bool { return len(a) > 0 && len(b) > 0 && !bytes.Equal(a, b) }
