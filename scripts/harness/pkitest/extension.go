package pkitest

import (
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/asn1"
	"slices"
)

// The tags of the GeneralNames that tests encode themselves (RFC 5280, section 4.2.1.6).
const (
	tagOtherName     = 0
	tagDirectoryName = 4
)

// WithSubject replaces the subject.
func WithSubject(subject pkix.Name) Option {
	return func(ca *CA) { ca.Cert.Subject = subject }
}

// WithUsages sets the extended key usages.
func WithUsages(usages ...x509.ExtKeyUsage) Option {
	return func(ca *CA) { ca.Cert.ExtKeyUsage = usages }
}

// WithExtension adds or replaces the standard extension 2.5.29.number.
func WithExtension(number int, isCritical bool, value []byte) Option {
	return func(ca *CA) {
		ca.Cert.ExtraExtensions = append(ca.Cert.ExtraExtensions, pkix.Extension{Id: []int{2, 5, 29, number}, Critical: isCritical, Value: value})
	}
}

// WithPermitted adds name constraints that permit one encoded name, of a form that crypto/x509 cannot write.
func WithPermitted(isCritical bool, name []byte) Option {
	return WithExtension(30, isCritical, EncodeSequence(EncodeTagged(0, EncodeSequence(name))))
}

// WithExcluded is like WithPermitted, but excludes the name.
func WithExcluded(isCritical bool, name []byte) Option {
	return WithExtension(30, isCritical, EncodeSequence(EncodeTagged(1, EncodeSequence(name))))
}

// EncodeDirectoryName returns the GeneralName of an organization.
func EncodeDirectoryName(organization string) []byte {
	return EncodeTagged(tagDirectoryName, encode(pkix.Name{Organization: []string{organization}}.ToRDNSequence()))
}

// EncodeUPN returns the GeneralName of a Microsoft user principal name.
func EncodeUPN(name string) []byte {
	return EncodeTagged(tagOtherName, encode(asn1.ObjectIdentifier{1, 3, 6, 1, 4, 1, 311, 20, 2, 3}),
		EncodeTagged(0, encode(asn1.RawValue{Tag: asn1.TagUTF8String, Bytes: []byte(name)})))
}

// EncodeSequence returns the SEQUENCE of encoded values.
func EncodeSequence(values ...[]byte) []byte {
	return encode(asn1.RawValue{Tag: asn1.TagSequence, IsCompound: true, Bytes: slices.Concat(values...)})
}

// EncodeTagged is like EncodeSequence, with a context-specific tag.
func EncodeTagged(tag int, values ...[]byte) []byte {
	return encode(asn1.RawValue{Class: asn1.ClassContextSpecific, Tag: tag, IsCompound: true, Bytes: slices.Concat(values...)})
}

func encode[T asn1.RawValue | asn1.ObjectIdentifier | pkix.RDNSequence](value T) []byte {
	der, err := asn1.Marshal(value)
	if err != nil {
		panic(err) // these types always have an encoding
	}
	return der
}
