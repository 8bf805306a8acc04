package main

import (
	"slices"
	"testing"
	"time"

	"github.com/portolan-mesh/portolan/scripts/bench/internal/measure"
)

// releaseSamples is the number of samples of each version. They must resolve a few percent.
const releaseSamples = 101

// maxReleaseCost is the highest ratio of a cost to the latest release's cost.
const maxReleaseCost = 1.05

// compareWithRelease is like measureInTurns, for a Service on a node of each version.
func compareWithRelease(tb testing.TB, r *rig) (figures []measure.Figure) {
	tb.Helper()
	if r.release == "" {
		tb.Fatal("this row needs -release")
	}
	all := startVersions(tb, r, 1)
	callTogether[None](tb, all, "StartRequests", None{})
	for _, load := range []struct {
		method, what string
		aim          float64
	}{
		{"SendRequests", "an HTTP request", 1},
		{"SendGRPCCalls", "a unary gRPC call", 1},
		{"SendTCPRequests", "an exchange on a raw TCP connection", maxReleaseCost},
		{"OpenHTTPConnections", "an HTTP connection with one request", maxReleaseCost},
		{"OpenTCPConnections", "a raw TCP connection with one exchange", maxReleaseCost},
	} {
		samples := mapValues(callInTurns[time.Duration](tb, all, load.method, releaseSamples*turnsPerSample), averageTurns)
		figures = append(figures, compareSamples("proxy's CPU time for "+load.what, samples[0], latestRelease, samples[1], load.aim))
	}
	return figures
}

// averageTurns returns the mean of each turnsPerSample turns.
func averageTurns(turns []time.Duration) (samples []time.Duration) {
	for sample := range slices.Chunk(turns, turnsPerSample) {
		var sum time.Duration
		for _, turn := range sample {
			sum += turn
		}
		samples = append(samples, sum/turnsPerSample)
	}
	return samples
}
