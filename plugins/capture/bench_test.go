package capture_test

import (
	"net/netip"
	"slices"
	"testing"

	"github.com/portolan-mesh/portolan/plugins/capture"
	"github.com/portolan-mesh/portolan/scripts/harness/nettest"
)

// A pod's ADD programs a fresh namespace.
func BenchmarkApplyFresh(b *testing.B) {
	for b.Loop() {
		b.StopTimer()
		n := nettest.New(b)
		b.StartTimer()
		if err := capture.Apply(n.Path, dualStackConfig()); err != nil {
			b.Fatal(err)
		}
		b.StopTimer()
		n.Unmount(b)
		b.StartTimer()
	}
}

// A repair or a retry programs a namespace that has the table.
func BenchmarkApplyAgain(b *testing.B) {
	n := nettest.New(b)
	for b.Loop() {
		if err := capture.Apply(n.Path, dualStackConfig()); err != nil {
			b.Fatal(err)
		}
	}
}

// CHECK, and the registrar's reconciliation of every pod.
func BenchmarkVerify(b *testing.B) {
	n := nettest.New(b)
	if err := capture.Apply(n.Path, dualStackConfig()); err != nil {
		b.Fatal(err)
	}
	for b.Loop() {
		if err := capture.Verify(n.Path, dualStackConfig()); err != nil {
			b.Fatal(err)
		}
	}
}

// The mesh-DNS process does this for every pod, every other second.
func BenchmarkRefresh(b *testing.B) {
	n := nettest.New(b)
	if err := capture.Apply(n.Path, dualStackConfig()); err != nil {
		b.Fatal(err)
	}
	alive, err := capture.OpenAlive(n.Path)
	if err != nil {
		b.Fatal(err)
	}
	b.Cleanup(func() { _ = alive.Close() })
	for b.Loop() {
		if err := alive.Refresh(); err != nil {
			b.Fatal(err)
		}
	}
}

// The registrar does this for every pod when a service's TCP ports change, or whether
// a pod is ready there: one of 1,000 ports, known and read.
func BenchmarkSetTCPPorts(b *testing.B) {
	all := make([]capture.TCPPort, 1000)
	for i := range all {
		all[i].AddrPort = netip.AddrPortFrom(netip.AddrFrom4([4]byte{198, 18, byte(i >> 8), byte(i)}), 5432)
	}
	flapped := slices.Clone(all)
	flapped[500].Closed = true
	sets := [2][]capture.TCPPort{all, flapped}
	for _, known := range []bool{true, false} {
		b.Run(map[bool]string{true: "known", false: "read"}[known], func(b *testing.B) {
			n := nettest.New(b)
			cfg := dualStackConfig()
			cfg.TCPPorts = sets[1]
			if err := capture.Apply(n.Path, cfg); err != nil {
				b.Fatal(err)
			}
			for i := 0; b.Loop(); i++ {
				var before []capture.TCPPort
				if known {
					before = sets[(i+1)%2]
				}
				if err := capture.SetTCPPorts(n.Path, before, sets[i%2]); err != nil {
					b.Fatal(err)
				}
			}
		})
	}
}
