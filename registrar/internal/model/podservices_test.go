package model

import (
	"net/netip"
	"slices"
	"testing"
)

func dualStack() []netip.Addr {
	return []netip.Addr{netip.MustParseAddr("10.0.0.1"), netip.MustParseAddr("fd00::1")}
}

// A port can be closed in one IP family only, as when an application binds 0.0.0.0.
func TestClosedPorts(t *testing.T) {
	t.Parallel()
	for value, texts := range map[string][]string{
		"true":               nil,
		"closed=?":           nil,
		"closed=80/4,?":      {"10.0.0.1:80"},
		"closed=80":          {"10.0.0.1:80", "[fd00::1]:80"},
		"closed=80/6,9090/4": {"[fd00::1]:80", "10.0.0.1:9090"},
		"closed=443/4,65535": {"10.0.0.1:443", "10.0.0.1:65535", "[fd00::1]:65535"},
	} {
		var closed []netip.AddrPort
		for _, text := range texts {
			closed = append(closed, netip.MustParseAddrPort(text))
		}
		if got := FormatClosedPorts(dualStack(), closed, OmitsClosedPorts(value)); got != value {
			t.Errorf("%v: formatted as %q, want %q", closed, got, value)
		}
		if got := ParseClosedPorts(dualStack(), value); !slices.Equal(got, closed) {
			t.Errorf("%q: parsed as %v, want %v", value, got, closed)
		}
	}
}

// The value fits into a record, however many ports are closed.
func TestClosedPortsLimit(t *testing.T) {
	t.Parallel()
	addresses := dualStack()[:1]
	var closed []netip.AddrPort
	for n := range uint16(1000) {
		closed = append(closed, netip.AddrPortFrom(addresses[0], 10000+n))
	}
	value := FormatClosedPorts(addresses, closed, false)
	if got := ParseClosedPorts(addresses, value); len(value) > 253 || !slices.Equal(got, closed[:40]) || !OmitsClosedPorts(value) {
		t.Errorf("%d bytes with %d ports, want at most 253 with the first 40: %s", len(value), len(got), value)
	}
}

// Whatever another node wrote, only valid ports at the pod's own addresses are closed.
func FuzzParseClosedPorts(f *testing.F) {
	for _, seed := range []string{"true", "closed=", "closed=0,80/7,080,65536,443/6", "open=80"} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, value string) {
		for _, c := range ParseClosedPorts(dualStack(), value) {
			if c.Port() == 0 || !slices.Contains(dualStack(), c.Addr()) {
				t.Errorf("%q closes %v", value, c)
			}
		}
	})
}
