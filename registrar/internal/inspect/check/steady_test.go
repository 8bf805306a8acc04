package check

import (
	"context"
	"math/rand/v2"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/portolan-mesh/portolan/registrar/internal/inspect/traffic"
	"github.com/portolan-mesh/portolan/registrar/internal/record/outcome"
)

// steadyTraffic is traffic to the port of newFailingCalls, whose calls fail at random.
type steadyTraffic struct {
	failure outcome.Failure
	chance  float64
	// calls is the mean number of calls between two checks, from each of the two callers.
	calls int
}

// listVerdicts checks a node every 10 seconds for half an hour, and returns the verdicts after the first 10 minutes without repetitions.
func (s steadyTraffic) listVerdicts(t *testing.T, seed uint64) (verdicts []Health) {
	t.Helper()
	random, f := rand.New(rand.NewPCG(seed, uint64(s.calls))), newFailingCalls(s.failure)
	var calls, failed [2]uint64
	recorder := traffic.NewRecorder(func(context.Context) (c traffic.Counters, _ error) {
		for i, caller := range []string{"shop/a", "shop/b"} {
			c.Calls = append(c.Calls, traffic.Call{
				Caller: caller, Service: "shop/web", Port: "80", Protocol: "http",
				Results: map[string]uint64{"200": calls[i] - failed[i], "500": failed[i]}, Failures: map[outcome.Failure]uint64{s.failure: failed[i]},
			})
		}
		return c, nil
	})
	for round := range 180 {
		f.Calls.Recent, f.Calls.Err = recorder.List(t.Context())
		if f.Now = time.Now(); round >= 60 {
			verdicts = append(verdicts, addRows([]Result{{Name: callsID, Evidence: checkCalls(f).Evidence}}, 1)[0].Health())
		}
		for range 2 * s.calls {
			i := random.IntN(2)
			if calls[i]++; random.Float64() < s.chance {
				failed[i]++
			}
		}
		time.Sleep(10 * time.Second)
	}
	return slices.Compact(verdicts)
}

// check warns from a fifth of an application's calls, and from 5% if the mesh fails them. A steady rate gives a steady verdict, even
// at a threshold and with few calls. There, each caller's share may be corrected once.
func TestSteadyVerdict(t *testing.T) {
	t.Parallel()
	const either Health = ""
	for s, want := range map[steadyTraffic]Health{
		{outcome.ServerError, 0.08, 2}: Healthy, {outcome.ServerError, 0.12, 200}: Healthy,
		{outcome.ServerError, 0.2, 2}: either, {outcome.ServerError, 0.2, 20}: either, {outcome.ServerError, 0.2, 200}: either,
		{outcome.ServerError, 0.25, 200}: Warning, {outcome.ServerError, 0.4, 1}: Warning, {outcome.ServerError, 0.4, 200}: Warning,
		{outcome.ServerError, 0.5, 2}:      Warning,
		{outcome.PodNotReached, 0.02, 200}: Healthy, {outcome.PodNotReached, 0.05, 200}: either, {outcome.PodNotReached, 0.15, 20}: Warning,
	} {
		for seed := range uint64(10) {
			synctest.Test(t, func(t *testing.T) {
				if got := s.listVerdicts(t, seed); len(got) > 3 || want != either && !slices.Equal(got, []Health{want}) {
					t.Errorf("%+v with seed %d: got %q in turn, want %q", s, seed, got, want)
				}
			})
		}
	}
}
