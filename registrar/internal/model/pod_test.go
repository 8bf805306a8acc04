package model

import (
	"net/netip"
	"slices"
	"strings"
	"testing"
)

// Envoy dials applications at the pod's first address of each family, the primary first, and
// never at a link-local IPv6 address, which needs an interface.
func TestOwn(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct{ addresses, want string }{
		{"10.1.0.2", "10.1.0.2"},
		{"fd00::2", "fd00::2"},
		{"10.1.0.2 fd00::2", "10.1.0.2 fd00::2"},
		{"fd00::2 10.1.0.2", "fd00::2 10.1.0.2"},
		{"10.1.0.2 10.1.0.3 fd00::2 fd00::3", "10.1.0.2 fd00::2"},
		{"fe80::2 10.1.0.2 fd00::2", "10.1.0.2 fd00::2"},
		{"fd00::2 169.254.172.2", "fd00::2 169.254.172.2"},
		{"fe80::2", ""},
	} {
		if got := (Pod{Addresses: parseAddresses(tt.addresses)}).Own(); !slices.Equal(got, parseAddresses(tt.want)) {
			t.Errorf("%s: %v, want %s", tt.addresses, got, tt.want)
		}
	}
}

// Keys sort like their strings, even if one container ID is a prefix of another.
func TestKeyOrder(t *testing.T) {
	t.Parallel()
	keys := []AttachmentKey{{"a", "eth0"}, {"a", "net1"}, {"b", "eth0"}, {"a+", "eth0"}, {"a-", "a"}, {"ab", "eth0"}, {"", ""}}
	for _, a := range keys {
		for _, b := range keys {
			if got, want := a.Compare(b), strings.Compare(a.String(), b.String()); got != want {
				t.Errorf("%s compared with %s is %d, want %d", a, b, got, want)
			}
		}
	}
}

func parseAddresses(text string) []netip.Addr {
	var out []netip.Addr
	for a := range strings.FieldsSeq(text) {
		out = append(out, netip.MustParseAddr(a))
	}
	return out
}
