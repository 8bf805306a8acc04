package main

import (
	"testing"
	"time"
)

// pollPeriod is the time between the registrar's rounds of polling ports.
const pollPeriod = 100 * time.Millisecond

// AddCost is the CPU time for one ADD.
type AddCost struct{ Registrar, EnvoyMain time.Duration }

// MeasureAdd adds and deletes a labeled pod. The node's periodic work grows with its pods, so the ADD is measured for a
// whole number of poll periods, and the CPU time of a period without an ADD is subtracted for each. The measurement
// continues for at least half a period after the ADD, to include the work that the registrar defers.
func (a *Agent) MeasureAdd(_ None, cost *AddCost) error {
	return a.runStep(func(tb testing.TB) {
		tb.Helper()
		if len(a.pods) == 0 {
			a.startPod(tb) // keeps the certificate
		}
		rest := a.readCPUTimes(tb)
		sleep(tb, pollPeriod)
		begin, before := time.Now(), a.readCPUTimes(tb)
		p := a.attachPod(tb)
		periods := time.Since(begin).Round(pollPeriod)/pollPeriod + 1
		sleep(tb, time.Until(begin.Add(periods*pollPeriod)))
		used := combineTimes(func(t []time.Duration) time.Duration { return t[2] - t[1] - periods*(t[1]-t[0]) }, rest, before, a.readCPUTimes(tb))
		*cost = AddCost{Registrar: used.registrar, EnvoyMain: used.envoyMain}
		a.DeletePod(tb, p)
		sleep(tb, pollPeriod) // for the work that follows a DEL
	})
}
