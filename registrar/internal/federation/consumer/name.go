package consumer

import (
	"crypto/sha256"
	"encoding/hex"
	"strings"

	"google.golang.org/grpc/codes"

	"github.com/portolan-mesh/portolan/api/authority"
)

const (
	// maxName is the longest hostname, in bytes.
	maxName = 253
	// maxIDPrefix is how many bytes of an ID that is not a DNS label are kept in the instance's label.
	maxIDPrefix = 54
)

// normalizeHost lowercases a hostname and removes its trailing dot.
func normalizeHost(name string) string { return lowerASCII(strings.TrimSuffix(name, ".")) }

// lowerASCII converts only ASCII letters, because strings.ToLower would turn the Kelvin sign into a k.
func lowerASCII(text string) string {
	b := []byte(text)
	for i, c := range b {
		if 'A' <= c && c <= 'Z' {
			b[i] = c + ('a' - 'A')
		}
	}
	return string(b)
}

// hostProblem returns why a normalized string is not a hostname, or "" if it is valid.
func hostProblem(host string) string {
	if host == "" {
		return "it is empty"
	}
	if len(host) > maxName {
		return "it has more than 253 bytes"
	}
	last := ""
	for label := range strings.SplitSeq(host, ".") {
		if !authority.ValidLabel(label) {
			return `each label must have 1-63 lowercase letters, digits and inner hyphens`
		}
		last = label
	}
	if strings.Trim(last, "0123456789") == "" {
		return "it ends in a number, like an IP address"
	}
	return ""
}

// parseFQDN validates a service's FQDN and returns its name in this mesh.
func (i *importer) parseFQDN(text string) (string, error) {
	name := normalizeHost(text)
	if problem := hostProblem(name); problem != "" {
		return "", refuseInvalid("fqdn", "%q is not a host name: %s", text, problem)
	}
	if !strings.Contains(name, ".") {
		return "", refuseInvalid("fqdn", "%q has one label; it needs the owner's domain", text)
	}
	for _, domain := range i.peer.NameDomains() {
		if name == domain || strings.HasSuffix(name, "."+domain) {
			return name, nil
		}
	}
	return "", newRefusal(codes.PermissionDenied, "fqdn", "%s is not in %s, the domains of peer %s", name, strings.Join(i.peer.NameDomains(), ", "), i.peer.Name)
}

// instanceLabel returns the DNS label of an instance. An ID that is not a valid label is reduced to its
// readable part, plus a hash that distinguishes it from similar IDs.
func instanceLabel(id string) string {
	id = lowerASCII(id)
	if authority.ValidLabel(id) {
		return id
	}
	var b strings.Builder
	for _, c := range []byte(id) {
		switch {
		case 'a' <= c && c <= 'z', '0' <= c && c <= '9':
			b.WriteByte(c)
		case b.Len() > 0 && !strings.HasSuffix(b.String(), "-"):
			b.WriteByte('-')
		}
	}
	kept := b.String()
	if len(kept) > maxIDPrefix {
		kept = kept[:maxIDPrefix]
	}
	sum := sha256.Sum256([]byte(id))
	return strings.TrimPrefix(strings.Trim(kept, "-")+"-"+hex.EncodeToString(sum[:4]), "-")
}
