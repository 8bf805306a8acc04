package main

import (
	"fmt"
	"testing"
	"time"

	"github.com/portolan-mesh/portolan/scripts/bench/internal/measure"
)

// bulkTurns is the number of turns of each version in each direction.
const bulkTurns = 41

// measureStream compares bulk transfers on one raw TCP connection. Envoy has one worker, which carries both passes. Nothing is
// pinned, so the applications can use another core.
func measureStream(tb testing.TB, r *rig) (figures []measure.Figure) {
	tb.Helper()
	all := startVersions(tb, r, 1, r.earlier...)
	callTogether[None](tb, all, "StartStream", None{})
	for _, direction := range []string{"Upload", "Download"} {
		var durations, cpu [][]time.Duration
		for _, turns := range callInTurns[Transfer](tb, all, direction, bulkTurns) {
			durations = append(durations, mapValues(turns, func(t Transfer) time.Duration { return t.Duration }))
			cpu = append(cpu, mapValues(turns, func(t Transfer) time.Duration { return t.CPU / (bulkBytes >> 20) }))
		}
		formatRate := func(i int) string { return fmt.Sprintf("%.0f MB/s", bulkBytes/1e6/measure.P50(durations[i]).Seconds()) }
		throughput := measure.Figure{OK: true, What: direction + " on one raw TCP connection", Measured: formatRate(0), Aim: "none"}
		if len(all) == 1 {
			figures = append(figures, throughput)
		}
		for i := 1; i < len(all); i++ {
			ratio := measure.P50(measure.Ratios(durations[i], durations[0]))
			throughput.Measured, throughput.Compared = fmt.Sprintf("%.3fx (%s)", ratio, formatRate(0)), fmt.Sprintf("%s (%s)", all[i].name, formatRate(i))
			throughput.OK, throughput.Aim = ratio >= 1-maxControlError, fmt.Sprintf(">= %gx", 1-maxControlError)
			figures = append(figures, throughput, compareSamples(direction+": proxy's CPU time for 1 MiB", cpu[0], all[i].name, cpu[i], 0))
		}
	}
	return figures
}
