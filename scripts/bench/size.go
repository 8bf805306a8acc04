package main

import (
	"fmt"
	"testing"
	"time"

	"github.com/portolan-mesh/portolan/scripts/bench/internal/measure"
)

const (
	smallMesh = 500
	largeMesh = 5000
	// maxGrowth limits the ratio of a cost in the large mesh to the same cost in the small mesh.
	maxGrowth = 1.5
)

// nodeCosts holds what a full node uses in a mesh of one size.
type nodeCosts struct {
	// idle is the CPU time per second without changes, and change is the CPU time for a new service.
	idle, change     cpuTimes
	restart, capture time.Duration
	// registrarBytes and envoyBytes are resident sizes.
	registrarBytes, envoyBytes int64
}

// costsAtSize compares the costs of a full node in a small and in a large mesh.
func costsAtSize(tb testing.TB, r *rig) []measure.Figure {
	tb.Helper()
	n := startMeshNode(tb, r)
	small := n.measureCosts(tb, smallMesh)
	large := n.measureCosts(tb, largeMesh)

	share := func(d time.Duration) string { return fmt.Sprintf("%.1f %%", 100*d.Seconds()) }
	megabytes := func(bytes int64) string { return fmt.Sprintf("%.0f MB", float64(bytes)/1e6) }
	return []measure.Figure{
		compareGrowth("the idle registrar, share of a core (5 % expected)", small.idle.registrar, large.idle.registrar, share),
		compareSizes("a restart of the registrar, CPU time (3000 ms expected)", small.restart, large.restart, measure.Millis),
		compareGrowth("a new tcp port, the registrar's CPU time (100 ms expected)", small.change.registrar, large.change.registrar, measure.Millis),
		compareGrowth("a new service, CPU time of Envoy's main thread (70 ms expected)", small.change.envoyMain, large.change.envoyMain, measure.Millis),
		compareGrowth("the capture of a new pod, the plugin's CPU time (10 ms expected)", small.capture, large.capture, measure.Millis),
		compareSizes("a new service, CPU time of mesh DNS", small.change.dns, large.change.dns, measure.Millis),
		compareSizes("idle mesh DNS, share of a core", small.idle.dns, large.idle.dns, share),
		compareSizes("idle Envoy, share of a core", small.idle.envoy, large.idle.envoy, share),
		compareSizes("the registrar's memory", small.registrarBytes, large.registrarBytes, megabytes),
		compareSizes("Envoy's memory", small.envoyBytes, large.envoyBytes, megabytes),
	}
}

// compareSizes returns a figure without an aim.
func compareSizes[T ~int64](what string, small, large T, format func(T) string) measure.Figure {
	return measure.Figure{
		OK: true, What: fmt.Sprintf("%d services, %d pods on the node: %s", largeMesh, nodePods, what),
		Measured: fmt.Sprintf("%.2fx (%s)", float64(large)/float64(small), format(large)),
		Compared: fmt.Sprintf("%d services (%s)", smallMesh, format(small)), Aim: "none",
	}
}

// compareGrowth returns a figure for a cost that must not grow with the mesh.
func compareGrowth(what string, small, large time.Duration, format func(time.Duration) string) measure.Figure {
	f := compareSizes(what, small, large, format)
	f.OK, f.Aim = float64(large) <= maxGrowth*float64(small), fmt.Sprintf("<= %.1fx", maxGrowth)
	return f
}

// measureCosts grows the mesh to this number of services and measures the node.
func (n *meshNode) measureCosts(tb testing.TB, services int) nodeCosts {
	tb.Helper()
	n.growTo(tb, services)
	var costs nodeCosts
	costs.capture = n.measureCapture(tb)
	costs.idle, costs.change = n.measureIdleAndChange(tb)
	costs.restart = n.measureRestart(tb)
	var err error
	costs.registrarBytes, err = measure.ResidentMemory(n.node.Registrar.Pid())
	must(tb, err)
	costs.envoyBytes, err = measure.ResidentMemory(n.node.Envoy.Pid())
	must(tb, err)
	return costs
}
