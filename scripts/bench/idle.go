package main

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/portolan-mesh/portolan/scripts/bench/internal/measure"
)

const (
	// defaultWindow is a multiple of the periods of the registrar's polls and sweeps.
	defaultWindow = time.Minute
	// addCostRounds is the number of measured ADDs on a nearly empty node, and on a full one.
	addCostRounds = 31
	// maxAddGrowth limits the ratio of the two, which would be 1 without the error of the measurement.
	maxAddGrowth = 1.2
	// extraSockets is the number of sockets of a busy node.
	extraSockets = 100_000
)

// nodeLife holds the measurements of the row idle, each by version.
type nodeLife struct {
	empty, full, crowded, probed, watched []NodeUsage
	firstAdds, lastAdds                   [][]AddCost
}

// measureIdle takes a node of each version from empty to full. The nodes run at the same time.
func measureIdle(tb testing.TB, r *rig) []measure.Figure {
	tb.Helper()
	all := startVersions(tb, r, 2)
	measureWindow := func(phase string, w Window) []NodeUsage {
		tb.Logf("bench: idle: %s", phase)
		w.Length = r.window
		return callTogether[NodeUsage](tb, all, "MeasureWindow", w)
	}
	measureAdds := func(phase string) [][]AddCost {
		tb.Logf("bench: idle: %s", phase)
		return callInTurns[AddCost](tb, all, "MeasureAdd", addCostRounds)
	}
	var life nodeLife
	sleep(tb, r.window/10) // for the work that follows a start
	life.empty = measureWindow("empty", Window{})
	life.firstAdds = measureAdds("first ADDs")

	tb.Logf("bench: idle: filling")
	callTogether[None](tb, all, "Fill", None{})
	sleep(tb, settleDelay+time.Second)
	life.full = measureWindow("full", Window{})

	tb.Logf("bench: idle: opening sockets")
	closeSockets := openSockets(tb, extraSockets)
	life.crowded = measureWindow("sockets", Window{})
	closeSockets()

	life.watched = measureWindow("watched", Window{Watched: true})
	life.probed = measureWindow("probed", Window{Probed: true})
	life.lastAdds = measureAdds("last ADDs")
	tb.Logf("bench: idle: checking the connections")
	callTogether[None](tb, all, "CheckConnections", None{})
	return slices.Concat(life.compareIdleRegistrars(), life.compareAdds(),
		compareProcesses("empty node", life.empty), compareProcesses(fmt.Sprintf("%d idle pods", nodePods), life.full))
}

func (l *nodeLife) compareIdleRegistrars() []measure.Figure {
	const unit = "% of a core"
	what := fmt.Sprintf("the registrar with %d idle pods", nodePods)
	percent := func(usage []NodeUsage) []float64 {
		return mapValues(usage, func(u NodeUsage) float64 { return u.Registrar.Percent })
	}
	full, crowded := percent(l.full), percent(l.crowded)
	return []measure.Figure{
		compareVersions(what, full, unit, maxReleaseCost),
		limitGrowth(compareVersions(fmt.Sprintf("%s and %d more sockets on the node", what, extraSockets), crowded, unit, 0),
			crowded[0]/full[0], 2, "without the sockets"),
		compareVersions(fmt.Sprintf("%s, each probed every %s", what, probeInterval), percent(l.probed), unit, 0),
		compareVersions("what top --watch adds to the registrar", measure.Minus(percent(l.watched), full), unit, maxReleaseCost),
		compareVersions("the commands that top --watch runs in the registrar's container",
			mapValues(l.watched, func(u NodeUsage) float64 { return u.ReaderPercent }), unit, 0),
	}
}

func (l *nodeLife) compareAdds() []measure.Figure {
	medians := func(adds [][]AddCost, field func(AddCost) time.Duration) []float64 {
		return mapValues(adds, func(rounds []AddCost) float64 {
			return measure.Ratio(measure.P50(mapValues(rounds, field)), time.Millisecond)
		})
	}
	envoy := func(c AddCost) time.Duration { return c.EnvoyMain }
	registrar := func(c AddCost) time.Duration { return c.Registrar }
	first, last := medians(l.firstAdds, registrar), medians(l.lastAdds, registrar)
	return []measure.Figure{
		compareVersions("ADD on a nearly empty node, CPU time of Envoy's main thread", medians(l.firstAdds, envoy), "ms", maxReleaseCost),
		compareVersions("ADD on a full node, CPU time of Envoy's main thread", medians(l.lastAdds, envoy), "ms", maxReleaseCost),
		compareVersions("ADD on a nearly empty node, the registrar's CPU time", first, "ms", 0),
		limitGrowth(compareVersions("ADD on a full node, the registrar's CPU time", last, "ms", 0), last[0]/first[0], maxAddGrowth, "on a nearly empty node"),
	}
}

// limitGrowth gives a figure an aim for its ratio to another figure of this version.
func limitGrowth(f measure.Figure, ratio, aim float64, baseline string) measure.Figure {
	f.OK, f.Aim = ratio <= aim, fmt.Sprintf("<= %gx this version %s, and is %.2fx", aim, baseline, ratio)
	return f
}

// compareProcesses returns the CPU time and memory of each process of a node.
func compareProcesses(what string, usage []NodeUsage) []measure.Figure {
	var figures []measure.Figure
	for _, process := range []struct {
		name  string
		field func(NodeUsage) ProcessUsage
	}{
		{"the registrar", func(u NodeUsage) ProcessUsage { return u.Registrar }},
		{"Envoy", func(u NodeUsage) ProcessUsage { return u.Envoy }},
		{"mesh DNS", func(u NodeUsage) ProcessUsage { return u.DNS }},
	} {
		texts := mapValues(mapValues(usage, process.field), func(u ProcessUsage) string {
			return fmt.Sprintf("%.2f %% of a core, %.0f MB anonymous, %.0f MB resident", u.Percent, float64(u.Anonymous)/1e6, float64(u.Resident)/1e6)
		})
		figure := measure.Figure{OK: true, What: what + ", " + process.name, Measured: texts[0], Aim: "none"}
		if len(texts) > 1 {
			figure.Compared = fmt.Sprintf("%s (%s)", latestRelease, texts[1])
		}
		figures = append(figures, figure)
	}
	return figures
}
