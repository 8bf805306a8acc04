package inbound_test

import (
	"errors"
	"fmt"
	"net/netip"
	"os"
	"strings"
	"testing"

	"github.com/portolan-mesh/portolan/api/access"
	"github.com/portolan-mesh/portolan/plugins/connection"
	"github.com/portolan-mesh/portolan/registrar/internal/pod/inbound"
	"github.com/portolan-mesh/portolan/scripts/harness/nettest"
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

// BenchmarkOutsideMemory reports the kernel's memory for the tables and sockets that count the outside calls of 110 pods.
// Nothing else may run on the machine.
func BenchmarkOutsideMemory(b *testing.B) {
	for b.Loop() {
		pods := make([]*nettest.Namespace, 110)
		for i := range pods {
			pods[i] = nettest.New(b)
		}
		before := readKernelMemory(b)
		for _, pod := range pods {
			_, tableErr := inbound.EnsureOutside(pod.Path)
			sockets, socketErr := inbound.OpenResponseSockets(pod.Path)
			if err := errors.Join(tableErr, socketErr); err != nil {
				b.Fatal(err)
			}
			for _, s := range sockets {
				b.Cleanup(s.Close)
			}
		}
		b.ReportMetric(float64(readKernelMemory(b)-before)/1e6, "kernel-MB")
	}
}

// readKernelMemory adds up the slab objects in use, because the slabs' size hides the objects that fill their gaps.
func readKernelMemory(b *testing.B) (total int64) {
	b.Helper()
	slabs, slabErr := os.ReadFile("/proc/slabinfo")
	meminfo, infoErr := os.ReadFile("/proc/meminfo")
	_, vmalloc, _ := strings.Cut(string(meminfo), "VmallocUsed:")
	var kilobytes int64
	_, scanErr := fmt.Sscan(vmalloc, &kilobytes)
	if err := errors.Join(slabErr, infoErr, scanErr); err != nil {
		b.Fatal(err)
	}
	for line := range strings.Lines(string(slabs)) {
		var name string
		var active, allocated, size int64
		if _, err := fmt.Sscan(line, &name, &active, &allocated, &size); err == nil { // the headings have no numbers
			total += active * size
		}
	}
	return total + kilobytes<<10
}
