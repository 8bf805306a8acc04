package console

import (
	"cmp"
	"slices"
	"time"

	"github.com/portolan-mesh/portolan/registrar/internal/inspect/traffic"
)

const (
	// A request is slow if it exceeds the usual p95 both by slowFactor and by slowIncrease, in seconds.
	slowFactor, slowIncrease = 3, 0.1
	// slowShare is the fraction of slow requests that makes a port slow. It is twice what a p95 leaves out. The margin for
	// chance is outlierCalls in the current requests, and again in the requests that the baseline rests on.
	slowShare, outlierCalls = 0.1, 5
	// recoveryFactor applies to the limit of a port that is slow, so that a latency near the limit does not flap.
	recoveryFactor = 2.0 / 3
	// A baseline keeps maxSamples, one for each traffic.RateWindow that had at least minSampleCalls, of which at
	// most the fraction maxSampleErrors failed or were refused.
	maxSamples, minSampleCalls, maxSampleErrors = 60, 10, 0.5
)

// baseline is a port's usual latency. It learns no p95 above its limit, so that slowness never becomes usual.
type baseline struct {
	// samples holds p95 latencies, oldest first, and usual is their lower median.
	samples []float64
	usual   float64
	sampled time.Time
	// calls is roughly the number of requests behind usual.
	calls float64
	// slowSince is zero unless the port is slow.
	slowSince time.Time
	// faults are the port's latest faults, which were last seen at faultTime.
	faults    []podFault
	faultTime time.Time
}

// findLimit returns the latency in seconds above which a request is slow.
func (b *baseline) findLimit() float64 {
	limit := max(slowFactor*b.usual, b.usual+slowIncrease)
	if !b.slowSince.IsZero() {
		return recoveryFactor * limit
	}
	return limit
}

// update judges the port's current requests, of which there must be some, and reports whether the port is slow.
func (b *baseline) update(s *portView, now time.Time) bool {
	calls := s.CountSlower(0)
	switch {
	case len(b.samples) == 0:
	case s.P95() <= b.findLimit():
		b.slowSince, b.calls = time.Time{}, max(b.calls, calls)
	default:
		if b.slowSince.IsZero() && s.CountSlower(b.findLimit())/calls >= slowShare+outlierCalls/calls+outlierCalls/b.calls {
			b.slowSince = now
		}
		return !b.slowSince.IsZero()
	}
	// Errors are usually fast, so the latency of an outage would make the recovered port slow.
	if calls < minSampleCalls || s.Failed()+s.RefusedRate/s.Rate() > maxSampleErrors {
		return false
	}
	if len(b.samples) == 1 && s.P95() < b.usual { // the first sample may have had only new connections
		b.samples[0], b.usual = s.P95(), s.P95()
	}
	if now.Sub(b.sampled) >= traffic.RateWindow {
		b.samples = append(b.samples[max(0, len(b.samples)+1-maxSamples):], s.P95())
		b.usual, b.sampled, b.calls = slices.Sorted(slices.Values(b.samples))[(len(b.samples)-1)/2], now, b.calls+calls
	}
	return false
}

// baselines holds a baseline for each port, by portView.Target.
type baselines map[string]*baseline

// markSlow marks the view's slow ports and edges. It returns the baselines of the ports that still exist.
func (old baselines) markSlow(v *view) baselines {
	kept := baselines{}
	for _, p := range v.listPorts() {
		b := cmp.Or(old[p.Target()], &baseline{})
		kept[p.Target()] = b
		p.IsSlow = p.P95() > 0 && b.update(p, v.time)
		if len(p.faults) > 0 {
			b.faults, b.faultTime = p.faults, v.time
		} else if v.time.Sub(b.faultTime) <= traffic.RateWindow+traffic.SeriesStep {
			p.faults = b.faults
		}
	}
	for _, e := range v.sortedEdges {
		if p := v.findPort(e); p != nil && p.IsSlow {
			e.IsSlow = e.Calls.P95() > kept[p.Target()].findLimit()
		}
	}
	return kept
}
