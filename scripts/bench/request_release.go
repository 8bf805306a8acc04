package main

import (
	"context"
	"errors"
	"slices"
	"testing"
	"time"

	"github.com/portolan-mesh/portolan/scripts/bench/internal/measure"
)

// releaseSamples is the number of samples of each version. They must resolve a few percent.
const releaseSamples = 101

// measureRequests runs the two comparisons of the row request, of which each has its own clusters.
func measureRequests(ctx context.Context, r *rig) ([]measure.Figure, error) {
	figures, err := scripted(measureRequestCost)(ctx, r)
	if r.release == "" {
		return figures, err
	}
	more, releaseErr := scripted(compareRequestWithRelease)(ctx, r)
	return append(figures, more...), errors.Join(err, releaseErr)
}

// compareRequestWithRelease is like measureInTurns, for a Service on a node of each version.
func compareRequestWithRelease(tb testing.TB, r *rig) []measure.Figure {
	tb.Helper()
	all := startVersions(tb, r, 1)
	callTogether[None](tb, all, "StartRequests", None{})
	samples := mapValues(callInTurns[time.Duration](tb, all, "TakeTurn", releaseSamples*turnsPerSample), averageTurns)
	return []measure.Figure{compareSamples("proxy's CPU time for a request through a Kubernetes Service", samples[0], latestRelease, samples[1], 0.94)}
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
