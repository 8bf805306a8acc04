package stats

import (
	"hash/crc32"
	"strconv"
	"strings"
)

// nameSeparator cannot be part of a SPIFFE ID.
const nameSeparator = "#"

// DigestIdentity returns the checksum by which a name is tied to its pod's SPIFFE ID. The name is found by the caller's address,
// which may since belong to another pod.
func DigestIdentity(id string) uint32 { return crc32.ChecksumIEEE([]byte(id)) }

// FormatCallerName returns the text that follows the caller's SPIFFE ID in the destination's tag.
func FormatCallerName(name string, digest uint32) string {
	return nameSeparator + name + nameSeparator + strconv.FormatUint(uint64(digest), 16)
}

// cutCallerName splits a tag's caller into its SPIFFE ID and its name. The name is empty unless it belongs to that ID. Another
// mesh's ID can contain anything, and has no name.
func cutCallerName(party, trustDomain string) (id, name string) {
	id, rest, hasName := strings.Cut(party, nameSeparator)
	if !hasName || !strings.HasPrefix(id, "spiffe://"+trustDomain+"/") {
		return party, ""
	}
	if name, _, _ = strings.Cut(rest, nameSeparator); party != id+FormatCallerName(name, DigestIdentity(id)) {
		return id, ""
	}
	return id, name
}
