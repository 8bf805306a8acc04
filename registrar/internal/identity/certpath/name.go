package certpath

import (
	"bytes"
	"crypto/x509/pkix"
	"encoding/asn1"
	"errors"
	"fmt"
	"net/netip"
	"net/url"
	"slices"
	"strings"
)

// form is the tag of a GeneralName (RFC 5280, section 4.2.1.6).
type form int

const (
	otherName     form = 0
	emailAddress  form = 1
	dnsName       form = 2
	directoryName form = 4
	uri           form = 6
	ipAddress     form = 7
)

func (f form) isKnownToGo() bool {
	return f == emailAddress || f == dnsName || f == uri || f == ipAddress
}

// name is a GeneralName.
type name struct {
	form  form
	value []byte
}

func newName(v asn1.RawValue) name { return name{form(v.Tag), v.Bytes} }

func (n name) String() string {
	switch n.form {
	case otherName:
		return "otherName (such as a user principal name)"
	case emailAddress:
		return fmt.Sprintf("email address %q", n.value)
	case dnsName:
		return fmt.Sprintf("DNS name %q", n.value)
	case uri:
		return fmt.Sprintf("URI %q", n.value)
	case directoryName:
		var parts pkix.RDNSequence
		_, _ = asn1.Unmarshal(n.value, &parts) // a malformed name is printed as empty
		return fmt.Sprintf("directoryName %q", parts)
	case ipAddress:
		address, _ := netip.AddrFromSlice(n.value)
		return "IP address " + address.String()
	}
	return fmt.Sprintf("name with the tag %d", n.form)
}

// isWithin reports whether a constraint of the same form covers n.
func (n name) isWithin(base name) (bool, error) {
	text, constraint := strings.ToLower(string(n.value)), strings.ToLower(string(base.value))
	switch n.form {
	case directoryName:
		parts, err := canonicalize(n.value)
		prefix, baseErr := canonicalize(base.value)
		if err != nil || baseErr != nil {
			return false, errors.New("a directory name has an unsupported encoding")
		}
		return len(prefix) <= len(parts) && slices.Equal(prefix, parts[:len(prefix)]), nil
	case dnsName:
		return constraint == "" || IsHostWithin(text, constraint) || strings.HasSuffix(text, "."+constraint), nil
	case emailAddress:
		_, host, _ := strings.Cut(text, "@")
		return text == constraint || IsHostWithin(host, strings.TrimPrefix(constraint, "@")), nil
	case uri:
		u, err := url.Parse(text)
		if err != nil || u.Hostname() == "" {
			return false, errors.New("it has no host")
		}
		return IsHostWithin(u.Hostname(), constraint), nil
	default:
		return false, errors.New("constraints on such names are not supported")
	}
}

// IsHostWithin reports whether the constraint on URIs or email addresses covers a lowercase host. Only a constraint
// with a leading period covers subdomains. Go is more lenient.
func IsHostWithin(host, constraint string) bool {
	constraint = strings.ToLower(constraint)
	return host == constraint || strings.HasPrefix(constraint, ".") && strings.HasSuffix(host, constraint)
}

// isSameName compares two directory names in DER as Envoy does.
func isSameName(a, b []byte) bool {
	first, err := canonicalize(a)
	second, secondErr := canonicalize(b)
	return bytes.Equal(a, b) || err == nil && secondErr == nil && slices.Equal(first, second)
}

// attributeSET is one part of a directory name. The suffix makes encoding/asn1 expect a SET.
type attributeSET []struct {
	Type  asn1.ObjectIdentifier
	Value asn1.RawValue
}

// canonicalize returns the parts of a directory name, without the differences in string types, ASCII case and white space.
func canonicalize(der []byte) (parts []string, err error) {
	var sets []attributeSET
	if _, err := asn1.Unmarshal(der, &sets); err != nil {
		return nil, err
	}
	for _, set := range sets {
		var attributes []string
		for _, a := range set {
			var text string
			if _, err := asn1.Unmarshal(a.Value.FullBytes, &text); err != nil {
				return nil, err
			}
			attributes = append(attributes, fmt.Sprintf("%s=%q", a.Type, foldASCII(text)))
		}
		slices.Sort(attributes)
		parts = append(parts, strings.Join(attributes, "+"))
	}
	return parts, nil
}

func foldASCII(text string) string {
	words := strings.FieldsFunc(text, func(r rune) bool { return strings.ContainsRune(" \t\n\v\f\r", r) })
	return strings.Map(func(r rune) rune {
		if 'A' <= r && r <= 'Z' {
			return r - 'A' + 'a'
		}
		return r
	}, strings.Join(words, " "))
}
