package traffic

import (
	"slices"
	"testing"
	"time"

	"github.com/portolan-mesh/portolan/registrar/internal/record/outcome"
)

// A record never rests on a handful of calls when earlier ones are available, but it follows the start and the end of a failure.
func TestRecorderAddsUpSamples(t *testing.T) {
	t.Parallel()
	type sample struct {
		// after is the time since the previous sample.
		after         time.Duration
		calls, failed uint64
	}
	const soon = time.Second
	for name, tt := range map[string]struct {
		failure       outcome.Failure
		samples       []sample
		calls, failed uint64
	}{
		"one error of the application":   {outcome.ServerError, []sample{{soon, 300, 9}, {soon, 1, 1}}, 301, 10},
		"its first error":                {outcome.ServerError, []sample{{soon, 300, 0}, {soon, 1, 1}}, 301, 1},
		"one success":                    {outcome.ServerError, []sample{{soon, 300, 200}, {soon, 1, 0}}, 301, 200},
		"errors between small samples":   {outcome.ServerError, []sample{{soon, 300, 9}, {soon, 1, 1}, {soon, 1, 0}, {soon, 1, 1}}, 303, 11},
		"an outage starts":               {outcome.ServerError, []sample{{soon, 300, 9}, {soon, 3, 3}, {soon, 2, 2}}, 5, 5},
		"an outage continues":            {outcome.ServerError, []sample{{soon, 30, 30}, {soon, 5, 5}}, 35, 35},
		"an outage ends":                 {outcome.ServerError, []sample{{soon, 300, 0}, {soon, 30, 30}, {soon, 1, 0}}, 1, 0},
		"the only failed call is fixed":  {outcome.ServerError, []sample{{soon, 1, 1}, {soon, 1, 0}}, 1, 0},
		"errors end":                     {outcome.ServerError, []sample{{soon, 300, 200}, {soon, 2, 0}, {soon, 3, 0}}, 5, 0},
		"periodic samples":               {outcome.ServerError, []sample{{soon, 300, 9}, {recordInterval, 100, 3}}, 100, 3},
		"periodic samples of few calls":  {outcome.ServerError, []sample{{soon, 30, 0}, {recordInterval, 2, 0}, {recordInterval, 1, 1}}, 33, 1},
		"many samples of one call":       {outcome.PodNotReached, slices.Repeat([]sample{{0, 2, 1}, {0, 1, 1}, {0, 1, 0}}, 10), 40, 20},
		"old calls":                      {outcome.ServerError, []sample{{soon, 300, 0}, {maxPoolWindow + soon, 1, 1}}, 1, 1},
		"the mesh starts to fail":        {outcome.PodNotReached, []sample{{soon, 300, 0}, {soon, 1, 1}}, 1, 1},
		"the mesh fails a few calls":     {outcome.PodNotReached, []sample{{soon, 300, 9}, {soon, 1, 1}}, 301, 10},
		"the mesh has recovered":         {outcome.PodNotReached, []sample{{soon, 300, 200}, {soon, 2, 0}, {soon, 3, 0}}, 5, 0},
		"one call reaches a working pod": {outcome.PodNotReached, []sample{{soon, 300, 200}, {soon, 1, 0}}, 301, 200},
		"the next call does not":         {outcome.PodNotReached, []sample{{soon, 300, 200}, {soon, 1, 0}, {soon, 1, 1}}, 302, 201},
		"the mesh's outage ends":         {outcome.PodNotReached, []sample{{soon, 300, 0}, {soon, 2, 2}, {soon, 1, 0}}, 1, 0},
	} {
		r, now := NewRecorder(nil), time.Unix(10000, 0)
		r.addSample(now, newCounters(results{}, failures{}))
		var calls, failed uint64
		for _, s := range tt.samples {
			now = now.Add(s.after)
			calls += s.calls
			failed += s.failed
			r.addSample(now, newCounters(results{"200": calls - failed, "500": failed}, failures{tt.failure: failed}))
		}
		if got := r.recent[newFlow()]; got.Calls != tt.calls || got.Failed != tt.failed || got.Failures[tt.failure] != tt.failed {
			t.Errorf("%s: want %d of %d failed, got %+v", name, tt.failed, tt.calls, got)
		}
		if r.addSample(now.Add(maxPoolWindow+soon), Counters{}); len(r.samples) > 0 {
			t.Errorf("%s: the samples are kept", name)
		}
	}
}
