package collect

import (
	"time"

	"github.com/portolan-mesh/portolan/registrar/internal/envoy/metrics"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/stats"
)

// SampleInterval is how often a Timeline needs a sample, and so the precision of its times.
const SampleInterval = time.Minute

// LastCall holds the times of the samples in which a call's counters last changed. A time is zero if it is unknown.
type LastCall struct{ Passed, Refused time.Time }

// Timeline dates Envoy's counters, which have no timestamps. The zero value is ready to use. It is not safe for
// concurrent use.
type Timeline struct {
	started, sampled time.Time
	counts           metrics.InboundCounts
	last             map[stats.Call]LastCall
}

// AddSample records the counters of the Envoy that started at the given time. The result is never modified.
func (t *Timeline) AddSample(now, started time.Time, counts metrics.InboundCounts) map[stats.Call]LastCall {
	if !started.Equal(t.started) {
		*t = Timeline{started: started, sampled: started}
	}
	changed := now
	if now.Sub(t.sampled) > 2*SampleInterval { // the calls may be hours old
		changed = time.Time{}
	}
	last := make(map[stats.Call]LastCall, len(counts))
	for call, count := range counts {
		times := t.last[call]
		if count.Passed > 0 && count.Passed != t.counts[call].Passed {
			times.Passed = changed
		}
		if count.Refused > 0 && count.Refused != t.counts[call].Refused {
			times.Refused = changed
		}
		last[call] = times
	}
	t.sampled, t.counts, t.last = now, counts, last
	return last
}
