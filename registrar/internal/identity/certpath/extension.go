package certpath

import (
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/asn1"
)

// extension is the last number of a standard extension's OID (RFC 5280, section 4.2.1).
type extension int

const (
	keyUsage            extension = 15
	subjectAltName      extension = 17
	basicConstraints    extension = 19
	nameConstraints     extension = 30
	certificatePolicies extension = 32
	policyMappings      extension = 33
	authorityKeyID      extension = 35
	policyConstraints   extension = 36
	extendedKeyUsage    extension = 37
	inhibitAnyPolicy    extension = 54
)

func (e extension) is(id asn1.ObjectIdentifier) bool {
	return id.Equal(asn1.ObjectIdentifier{2, 5, 29, int(e)})
}

func (e extension) findIn(cert *x509.Certificate) (pkix.Extension, bool) {
	for _, found := range cert.Extensions {
		if e.is(found.Id) {
			return found, true
		}
	}
	return pkix.Extension{}, false
}
