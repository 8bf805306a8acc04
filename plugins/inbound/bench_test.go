package inbound_test

import (
	"net/netip"
	"testing"

	"github.com/portolan-mesh/portolan/api/access"
	"github.com/portolan-mesh/portolan/plugins/connection"
	"github.com/portolan-mesh/portolan/plugins/inbound"
	"github.com/portolan-mesh/portolan/plugins/internal/nettest"
)

// BenchmarkPod measures what one more pod costs at ADD, in each sweep and in each scrape, on a node with 110 pods.
func BenchmarkPod(b *testing.B) {
	node, pod := nettest.New(b), nettest.New(b)
	others := inbound.Tokens{}
	for i := range byte(110) {
		others[netip.AddrFrom4([4]byte{10, 1, 0, i})] = inbound.NewToken()
	}
	filter := inbound.Filter{Rule: access.Rule{{}}, Token: inbound.NewToken(), MeshPorts: []uint16{15008, 15009}}
	node.Do(b, others.Apply)
	pod.Do(b, func() error { return filter.Apply(pod.Path) })
	measure := func(name string, step func() error) {
		b.Run(name, func(b *testing.B) {
			for b.Loop() {
				node.Do(b, step)
			}
		})
	}
	b.Run("first Apply", func(b *testing.B) {
		for b.Loop() {
			b.StopTimer()
			fresh := nettest.New(b)
			b.StartTimer()
			node.Do(b, func() error { return filter.Apply(fresh.Path) })
		}
	})
	measure("Add", inbound.Tokens{ipv4.pod: filter.Token}.Add)
	measure("Verify", func() error { _, err := filter.Verify(pod.Path); return err })
	measure("ReadTraffic", func() error { _, err := inbound.ReadTraffic(pod.Path); return err })
	measure("ListUncaptured", func() error {
		_, err := inbound.ListUncaptured(connection.List, pod.Path, func(netip.AddrPort) bool { return true })
		return err
	})
	measure("ResetRefused", func() error { _, err := filter.ResetRefused(pod.Path); return err })
}
