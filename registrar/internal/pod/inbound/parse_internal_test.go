package inbound

import (
	"bytes"
	"testing"

	"github.com/mdlayher/netlink"
	"golang.org/x/sys/unix"
)

// Arbitrary messages never cause a panic, and labels always come from the message.
func FuzzParseMessage(f *testing.F) {
	nest := func(kind uint16, data []byte) []byte {
		b, _ := netlink.MarshalAttributes([]netlink.Attribute{{Type: kind | netlink.Nested, Data: data}})
		return b
	}
	header := make([]byte, sizeOfHeader)
	f.Add(header[:1])
	f.Add(append(header, nest(unix.NFTA_RULE_USERDATA, []byte{1})...))
	f.Add(append(header, nest(unix.NFTA_RULE_EXPRESSIONS, nest(unix.NFTA_LIST_ELEM, nest(unix.NFTA_EXPR_NAME, []byte("cmp\x00"))))...))
	f.Fuzz(func(t *testing.T, message []byte) {
		if token, _ := parseToken(message); token&^tokenMask != 0 {
			t.Errorf("%x: got the token %#x", message, token)
		}
		if got, err := parseRule(message); err == nil && !bytes.Contains(message, got.UserData) {
			t.Errorf("%x: got %+v", message, got)
		}
	})
}

// Only keys of the three sizes in the filter's sets are accepted.
func FuzzParseKey(f *testing.F) {
	for _, size := range []int{0, 2, 4, 8, 20} {
		f.Add(make([]byte, size))
	}
	f.Fuzz(func(t *testing.T, key []byte) {
		got, ok := parseKey(key)
		if ok != (len(key) == 2 || len(key) == 8 || len(key) == 20) || !bytes.HasPrefix(key, got.Addr().AsSlice()) {
			t.Errorf("%x: got %v, %t", key, got, ok)
		}
	})
}

// A key of the block sets is either malformed, or encodes the connection that it is parsed as.
func FuzzParseBlockKey(f *testing.F) {
	for _, size := range []int{0, 4, 15, 16, 40} {
		f.Add(make([]byte, size))
	}
	f.Fuzz(func(t *testing.T, key []byte) {
		if got := parseBlockKey(key); got.From.IsValid() && got.To.IsValid() && parseBlockKey(encodeBlockKey(got)) != got {
			t.Errorf("%x: got %v", key, got)
		}
	})
}

// Only keys of the two sizes in OutsideTable are accepted.
func FuzzParseDestination(f *testing.F) {
	for _, size := range []int{0, 4, 8, 12, 24} {
		f.Add(make([]byte, size))
	}
	f.Fuzz(func(t *testing.T, key []byte) {
		got, ok := parseDestination(key)
		if ok != (len(key) == 12 || len(key) == 24) || !bytes.HasPrefix(key, got.Addr().AsSlice()) {
			t.Errorf("%x: got %v, %t", key, got, ok)
		}
	})
}

// The payload is a part of the packet, whatever lengths its headers claim.
func FuzzStripHeaders(f *testing.F) {
	f.Add([]byte{0x4f}, true)
	f.Add([]byte{0, 53, 0, 1, 0xff, 0xff, 0, 0, 1}, false)
	f.Add([]byte{0, 53, 0, 1, 0, 0, 0, 0, 1}, false)
	f.Fuzz(func(t *testing.T, packet []byte, v4 bool) {
		if got := stripHeaders(packet, v4); !bytes.Contains(packet, got) || len(got) > max(len(packet)-udpHeaderSize, 0) {
			t.Errorf("%x: got %x", packet, got)
		}
	})
}
