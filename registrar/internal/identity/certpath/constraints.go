package certpath

import (
	"crypto/x509"
	"encoding/asn1"
	"fmt"
	"slices"
)

// maxComparisons limits the names of a certificate times the constraints of a CA, because a federated mesh chooses both.
const maxComparisons = 1 << 14

// subtree is one entry of a CA's name constraints (RFC 5280, section 4.2.1.10).
type subtree struct {
	base                   name
	isExcluded, isCritical bool
	// hasDistance is set if the entry has a minimum or a maximum, which the RFC forbids.
	hasDistance bool
}

// checkConstraints applies the selected name constraints of each CA to the certificates below it.
func checkConstraints(path []*x509.Certificate, isSelected func(subtree) bool) error {
	for i, ca := range path {
		subtrees, err := parseSubtrees(ca)
		if err != nil {
			return fmt.Errorf("the name constraints of %q are malformed: %w; issue it again", ca.Subject, err)
		}
		if subtrees = slices.DeleteFunc(subtrees, func(s subtree) bool { return !isSelected(s) }); len(subtrees) == 0 {
			continue
		}
		for depth, cert := range path[:i] {
			if depth > 0 && isSameName(cert.RawSubject, cert.RawIssuer) { // the RFC exempts self-issued intermediates
				continue
			}
			if err := checkNames(cert, subtrees); err != nil {
				return fmt.Errorf("the name constraints of %q %w", ca.Subject, err)
			}
		}
	}
	return nil
}

// checkNames returns the end of a sentence about the constraints.
func checkNames(cert *x509.Certificate, subtrees []subtree) error {
	names, err := listNames(cert)
	if err != nil {
		return fmt.Errorf("cannot be applied to the malformed names of %q: %w; issue it again", cert.Subject, err)
	}
	if count := len(names) * len(subtrees); count > maxComparisons {
		return fmt.Errorf("need %d comparisons for %q, and the limit is %d: issue it again with fewer names", count, cert.Subject, maxComparisons)
	}
	for _, n := range names {
		var permitted []name
		isPermitted := false
		for _, s := range subtrees {
			if s.base.form != n.form {
				continue
			}
			isWithin, err := n.isWithin(s.base)
			switch {
			case s.hasDistance:
				return fmt.Errorf("have a minimum or maximum for the %s, which Envoy does not support: issue that CA again without it", s.base)
			case err != nil:
				return fmt.Errorf("cannot be applied to the %s, because %w: issue %q again without that name", n, err, cert.Subject)
			case s.isExcluded && isWithin:
				return fmt.Errorf("exclude the %s: use a CA whose names are outside the %s", n, s.base)
			case !s.isExcluded:
				permitted, isPermitted = append(permitted, s.base), isPermitted || isWithin
			}
		}
		if len(permitted) > 0 && !isPermitted {
			return fmt.Errorf("do not permit the %s: use a CA whose names are within the %s", n, permitted[0])
		}
	}
	return nil
}

func parseSubtrees(ca *x509.Certificate) (subtrees []subtree, err error) {
	e, ok := nameConstraints.findIn(ca)
	if !ok {
		return nil, nil
	}
	// Each entry is a name, followed by the optional distances.
	var lists struct {
		Permitted [][]asn1.RawValue `asn1:"optional,tag:0"`
		Excluded  [][]asn1.RawValue `asn1:"optional,tag:1"`
	}
	if _, err := asn1.Unmarshal(e.Value, &lists); err != nil {
		return nil, err
	}
	for i, entry := range slices.Concat(lists.Permitted, lists.Excluded) {
		if len(entry) == 0 || entry[0].Class != asn1.ClassContextSpecific {
			return nil, fmt.Errorf("entry %d has no name", i+1)
		}
		base := newName(entry[0])
		// Go would skip this entry as being of an unknown form.
		if base.form.isKnownToGo() && entry[0].IsCompound {
			return nil, fmt.Errorf("entry %d is not in DER", i+1)
		}
		subtrees = append(subtrees, subtree{base: base, isExcluded: i >= len(lists.Permitted), isCritical: e.Critical, hasDistance: len(entry) > 1})
	}
	return subtrees, nil
}

// listNames returns the names to which constraints apply. A pod's certificate has no subject, so it satisfies every
// constraint on directory names.
func listNames(cert *x509.Certificate) (names []name, err error) {
	if len(cert.Subject.Names) > 0 {
		names = append(names, name{directoryName, cert.RawSubject})
	}
	for _, a := range cert.Subject.Names {
		if address, ok := a.Value.(string); ok && a.Type.Equal(asn1.ObjectIdentifier{1, 2, 840, 113549, 1, 9, 1}) {
			names = append(names, name{emailAddress, []byte(address)})
		}
	}
	var alternatives []asn1.RawValue
	if e, ok := subjectAltName.findIn(cert); ok {
		_, err = asn1.Unmarshal(e.Value, &alternatives)
	}
	for _, v := range alternatives {
		names = append(names, newName(v))
	}
	return names, err
}
