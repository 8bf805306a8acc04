package access

import (
	"net/netip"
	"slices"
	"strings"
)

// The keywords of a list of callers.
const (
	wordAnyone = "anyone"
	wordMesh   = "mesh"
	wordNone   = "none"
	wildcard   = "*"
	scheme     = "spiffe://"
)

// Caller is the client of one connection. Exactly one field is set.
type Caller struct {
	// ID is the SPIFFE ID of a client that calls through the mesh.
	ID string `json:"id,omitempty"`
	// Address is the source address of a plaintext client, as the pod sees it.
	Address netip.Addr `json:"address,omitzero"`
}

// Format returns the word that admits exactly this caller in a rule. trustDomain is this mesh's trust domain.
func (c Caller) Format(trustDomain string) string {
	if c.ID == "" {
		address := c.Address.Unmap().WithZone("")
		return netip.PrefixFrom(address, address.BitLen()).String()
	}
	if path, ok := strings.CutPrefix(c.ID, scheme+trustDomain+"/"); ok && isAccountPath(path) {
		return path
	}
	return c.ID
}

// Identity is a pattern for SPIFFE IDs, as written in a rule: "ns/shop/sa/checkout" for this mesh, or a whole ID for any
// mesh. If its last segment is "*", it matches every ID that starts with the text before that. It contains only ASCII
// letters, digits and the characters ":/._-*".
type Identity string

// Expand returns the SPIFFE ID that the pattern matches, or the prefix of the IDs if isPrefix is true. A prefix ends
// with a slash.
func (i Identity) Expand(trustDomain string) (id string, isPrefix bool) {
	id = string(i)
	if !strings.HasPrefix(id, scheme) {
		id = scheme + trustDomain + "/" + id
	}
	return strings.CutSuffix(id, wildcard)
}

// IsValid reports whether a rule accepts the pattern.
func (i Identity) IsValid() bool { return validateIdentity(string(i)) == nil }

func (i Identity) matches(id, trustDomain string) bool {
	want, isPrefix := i.Expand(trustDomain)
	return id == want || isPrefix && strings.HasPrefix(id, want)
}

// Callers lists who may call a port. The zero value admits nobody.
type Callers struct {
	// Anyone admits every identity and all plaintext. If it is set, the other fields are empty.
	Anyone bool `json:"anyone,omitempty"`
	// Mesh admits every identity, including those of the meshes that the port is exported to.
	Mesh bool `json:"mesh,omitempty"`
	// Identities admit callers that come through the mesh. They are sorted and have no duplicates.
	Identities []Identity `json:"identities,omitempty"`
	// Ranges admit plaintext from these addresses, and no caller that comes through the mesh. They are masked and
	// sorted, and have no duplicates, but they may overlap.
	Ranges []netip.Prefix `json:"ranges,omitempty"`
}

// Allows reports whether the list admits a caller. trustDomain is this mesh's trust domain.
func (c Callers) Allows(caller Caller, trustDomain string) bool {
	if caller.ID == "" {
		address := caller.Address.Unmap().WithZone("")
		return c.Anyone || slices.ContainsFunc(c.Ranges, func(r netip.Prefix) bool { return r.Contains(address) })
	}
	return c.AllowsEveryIdentity() || slices.ContainsFunc(c.Identities, func(i Identity) bool { return i.matches(caller.ID, trustDomain) })
}

// Intersect returns the callers that both lists admit. It omits an identity of this mesh that one list has as a path and the
// other as a whole ID, because only the trust domain tells that they are the same.
func (c Callers) Intersect(other Callers) Callers {
	switch {
	case c.Anyone:
		return other
	case other.Anyone:
		return c
	}
	// Two patterns or ranges overlap only if one contains the other.
	both := Callers{Mesh: c.Mesh && other.Mesh}
	both.addContained(c, other)
	both.addContained(other, c)
	both.normalize()
	return both
}

// addContained adds the identities and ranges of inner that outer admits completely.
func (c *Callers) addContained(inner, outer Callers) {
	for _, identity := range inner.Identities {
		id, _ := identity.Expand("")
		if outer.Allows(Caller{ID: id}, "") {
			c.Identities = append(c.Identities, identity)
		}
	}
	for _, r := range inner.Ranges {
		if slices.ContainsFunc(outer.Ranges, func(o netip.Prefix) bool { return o.Bits() <= r.Bits() && o.Contains(r.Addr()) }) {
			c.Ranges = append(c.Ranges, r)
		}
	}
}

// normalize sorts the identities and ranges, and removes duplicates.
func (c *Callers) normalize() {
	slices.Sort(c.Identities)
	slices.SortFunc(c.Ranges, netip.Prefix.Compare)
	c.Identities, c.Ranges = slices.Compact(c.Identities), slices.Compact(c.Ranges)
}

// AllowsEveryIdentity reports whether the list refuses no caller that comes through the mesh.
func (c Callers) AllowsEveryIdentity() bool { return c.Anyone || c.Mesh }

// AllowsSomePlaintext reports whether the list admits a plaintext client from any address.
func (c Callers) AllowsSomePlaintext() bool { return c.Anyone || len(c.Ranges) > 0 }

// Equal reports whether both lists have the same callers.
func (c Callers) Equal(other Callers) bool {
	return c.Anyone == other.Anyone && c.Mesh == other.Mesh && slices.Equal(c.Identities, other.Identities) && slices.Equal(c.Ranges, other.Ranges)
}

// String returns the list as it is written in a rule.
func (c Callers) String() string {
	var words []string
	switch {
	case c.Anyone:
		return wordAnyone
	case c.Mesh:
		words = append(words, wordMesh)
	}
	for _, i := range c.Identities {
		words = append(words, string(i))
	}
	for _, r := range c.Ranges {
		words = append(words, r.String())
	}
	if len(words) == 0 {
		return wordNone
	}
	return strings.Join(words, " ")
}
