package pods

import (
	"net/netip"
	"testing"

	"github.com/portolan-mesh/portolan/registrar/internal/dns/table"
)

// A query leaves from the node only if the pod cannot address the resolver, and has not chosen it.
func TestNeedsNode(t *testing.T) {
	t.Parallel()
	ipv4, dual, ipv6 := table.Pod{}, table.Pod{IPv6: true}, table.Pod{IPv6: true, IPv6Only: true}
	for _, tc := range []struct {
		pod    table.Pod
		server string
		want   bool
	}{
		{ipv4, "10.96.0.10", false},
		{ipv4, "169.254.20.10", false},
		{dual, "fd00::53", false},
		{ipv6, "fd00::53", false},
		{dual, "127.0.0.53", true},
		{dual, "::1", true},
		{dual, "fe80::1%eth0", true},
		{ipv4, "fd00::53", true},
		{ipv6, "10.96.0.10", true},
		{table.Pod{Upstreams: []netip.AddrPort{netip.MustParseAddrPort("[fd00::53]:53")}}, "fd00::53", false},
	} {
		if got := needsNode(tc.pod, netip.MustParseAddr(tc.server)); got != tc.want {
			t.Errorf("%s for %+v: %t, want %t", tc.server, tc.pod, got, tc.want)
		}
	}
}
