package inbound_test

import (
	"net/netip"
	"path/filepath"
	"slices"
	"testing"

	"github.com/portolan-mesh/portolan/registrar/internal/pod/inbound"
)

// Only the addresses that were redirected to the port are listed, once each.
func TestListRedirected(t *testing.T) {
	t.Parallel()
	for _, f := range families {
		t.Run(f.pod.String(), func(t *testing.T) {
			t.Parallel()
			r := newRig(t, 15004, 15005)
			runNft(t, r.pod, "add table inet app", "add chain inet app out { type nat hook output priority -100; }",
				"add rule inet app out tcp dport 80-81 redirect to 15005", "add rule inet app out tcp dport 82 redirect to 15004")
			peer, pod := caller{in: r.client}, caller{in: r.pod}
			openPair(t, pod, peer, at(f.client, 15005))
			for _, number := range []uint16{81, 80, 80, 82} {
				pod.connect(t, at(f.client, number))
			}
			got, err := inbound.ListRedirected(r.pod.Path, 15005)
			if want := []netip.AddrPort{at(f.client, 80), at(f.client, 81)}; err != nil || !slices.Equal(got, want) {
				t.Errorf("got %v, %v; want %v", got, err, want)
			}
		})
	}
	if got, err := inbound.ListRedirected(filepath.Join(t.TempDir(), "gone"), 15005); got != nil || err != nil {
		t.Errorf("a pod that has terminated has %v, %v", got, err)
	}
}
