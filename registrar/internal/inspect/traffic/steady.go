package traffic

import (
	"math"
	"slices"
	"time"

	"github.com/portolan-mesh/portolan/registrar/internal/record/outcome"
)

// Steady describes a flow by values that stay the same until its calls contradict them. The share of failed calls in a
// moving window keeps crossing any threshold that is near it, and so would a verdict. The zero value means unknown.
type Steady struct {
	// Weight is about the number of calls in a minute.
	Weight float64 `json:"weight"`
	// Application has the application's errors. Mesh has the other failures, except those of routes and injected faults.
	Application Share `json:"application,omitzero"`
	Mesh        Share `json:"mesh,omitzero"`
}

// Share is the fraction of a flow's calls that fail.
type Share struct {
	Value float64 `json:"value"`
	// Calls and Failed count the remembered calls since the fraction last changed, and Failure is the latest kind.
	Calls   uint64          `json:"calls"`
	Failed  uint64          `json:"failed"`
	Failure outcome.Failure `json:"failure"`
	// Last is the end of the latest sample with a failure. Sums and other nodes lack it.
	Last time.Time `json:"-"`
}

// FindShare returns the share that counts a failure, or nil.
func (s *Steady) FindShare(failure outcome.Failure) *Share {
	switch {
	case failure.IsFromApplication():
		return &s.Application
	case failure == "" || failure.IsFromRoute() || failure == outcome.InjectedFault:
		return nil
	}
	return &s.Mesh
}

// CountFailures returns the number of those failures that one of s's shares counts.
func (s *Steady) CountFailures(share *Share, failures map[outcome.Failure]uint64) (count uint64) {
	for failure, n := range failures {
		if s.FindShare(failure) == share {
			count += n
		}
	}
	return count
}

// minMissingShare is a little below the lowest share that changes a verdict.
const minMissingShare = 0.04

// ListMissing returns the shares that a few recent calls, which had these failures, have missed only by chance.
func (s *Steady) ListMissing(failures map[outcome.Failure]uint64) (missing []Share) {
	for _, share := range []*Share{&s.Application, &s.Mesh} {
		if share.Value >= minMissingShare && s.CountFailures(share, failures) == 0 {
			missing = append(missing, *share)
		}
	}
	return missing
}

func (s *Steady) add(o Steady) {
	if o.Weight == 0 {
		return
	}
	fraction := o.Weight / (s.Weight + o.Weight)
	s.Weight += o.Weight
	s.Application.add(o.Application, fraction)
	s.Mesh.add(o.Mesh, fraction)
}

// add adds a share that has this fraction of the sum's weight.
func (s *Share) add(o Share, fraction float64) {
	if o.Failed > s.Failed {
		s.Failure = o.Failure
	}
	s.Value += (o.Value - s.Value) * fraction
	s.Calls += o.Calls
	s.Failed += o.Failed
}

const (
	// steadyTimeout is how long a flow's values outlast its calls, and a share its last failure.
	steadyTimeout = 5 * time.Minute
	// settledCalls is the number of calls from which a share changes only if it is contradicted. Until then, it is also measured
	// again whenever the calls have doubled.
	settledCalls = 200
	// contradiction is the log-likelihood ratio from which calls contradict a share. It equals 4.9 standard deviations.
	contradiction = 12
	// minChance keeps a single call from contradicting a share of 0 or 1.
	minChance = 0.01
	// Failures come in bursts, so calls must also differ from a share by a fraction of it. That is maxTolerance for the calls
	// of the last burstWindow, and shrinks with their age to minTolerance.
	minTolerance, maxTolerance = 0.1, 0.75
	burstWindow                = 30 * time.Second
	// smallChange is the tolerance within which a contradicted share is first measured again from all calls.
	smallChange = 0.5
	// maxRuns limits a share's memory.
	maxRuns = 24
)

// steadyMeter measures the Steady of one flow. The zero value is ready to use.
type steadyMeter struct {
	sampled, called time.Time
	// volume is a moving average of the calls in a minute, and weight follows it in steps.
	volume, weight    float64
	application, mesh shareMeter
}

// add records the calls since the previous sample. It needs the samples without calls too.
func (m *steadyMeter) add(now time.Time, calls uint64, failures map[outcome.Failure]uint64) {
	if now.Sub(m.called) > steadyTimeout || now.Before(m.sampled) {
		*m = steadyMeter{sampled: now}
	}
	start, gain := m.sampled, 1.0
	if minutes := now.Sub(start).Minutes(); minutes > 0 {
		m.volume *= math.Exp(-minutes)
		gain = -math.Expm1(-minutes) / minutes
	}
	m.sampled, m.volume = now, m.volume+gain*float64(calls)
	if math.Abs(m.volume-m.weight) > 3*math.Sqrt(m.weight)+minTolerance*m.weight {
		m.weight = m.volume
	}
	if calls == 0 {
		return
	}
	m.called = now
	var s Steady
	for _, failure := range SortByCount(failures) {
		if share := s.FindShare(failure); share != nil {
			share.add(Share{Failed: failures[failure], Failure: failure}, 0)
		}
	}
	m.application.add(run{start, calls, min(s.Application.Failed, calls)}, s.Application.Failure, now)
	m.mesh.add(run{start, calls, min(s.Mesh.Failed, calls)}, s.Mesh.Failure, now)
}

func (m *steadyMeter) read() Steady {
	if m == nil {
		return Steady{}
	}
	return Steady{Weight: m.weight, Application: m.application.read(), Mesh: m.mesh.read()}
}

// steadyMeters holds a meter for each flow with calls in the last steadyTimeout.
type steadyMeters map[Flow]*steadyMeter

// add records a flow's calls in a sample. Call finishSample after the last flow.
func (all steadyMeters) add(flow Flow, now time.Time, calls uint64, failures map[outcome.Failure]uint64) {
	if calls == 0 {
		return
	}
	if all[flow] == nil {
		all[flow] = &steadyMeter{}
	}
	all[flow].add(now, calls, failures)
}

func (all steadyMeters) finishSample(now time.Time) {
	for flow, m := range all {
		if m.add(now, 0, nil); m.called.IsZero() {
			delete(all, flow)
		}
	}
}

// run counts the calls from a time until the next run.
type run struct {
	start         time.Time
	calls, failed uint64
}

func (r run) join(later run) run { return run{r.start, r.calls + later.calls, r.failed + later.failed} }

func (r run) findShare() float64 { return float64(r.failed) / float64(r.calls) }

// shareMeter measures a Share.
type shareMeter struct {
	// runs are the calls since the share last changed, oldest first. basis is their sum when the share was last measured.
	runs    []run
	basis   run
	failure outcome.Failure
	// failed is the time of the last failure.
	failed time.Time
}

func (m *shareMeter) add(r run, failure outcome.Failure, now time.Time) {
	if failure != "" {
		m.failure, m.failed = failure, now
	}
	// The first success ends an outage. Rare calls would take too long to contradict a lower share.
	if all := sumRuns(m.runs); all.failed == all.calls && r.failed < r.calls || all.failed > 0 && now.Sub(m.failed) > steadyTimeout {
		m.runs, m.basis = m.runs[:0], run{}
	}
	if last := len(m.runs) - 1; last >= 0 && m.runs[last].failed+r.failed == 0 {
		m.runs[last] = m.runs[last].join(r)
	} else {
		m.runs = append(m.runs, r)
	}
	i := m.findChange(now)
	if i >= 0 && isWithinTolerance(sumRuns(m.runs[i:]).findShare(), m.basis.findShare(), smallChange) {
		// The share may only have been imprecise. The calls that contradict it most would overshoot.
		m.basis = sumRuns(m.runs)
		i = m.findChange(now)
	}
	if i >= 0 {
		m.runs = m.runs[i:]
		m.basis = sumRuns(m.runs)
	} else if all := sumRuns(m.runs); m.basis.calls < settledCalls && all.calls >= 2*m.basis.calls {
		m.basis = all
	}
	m.compact(now)
}

// findChange returns the index of the run from which the calls contradict the share most, or -1.
func (m *shareMeter) findChange(now time.Time) int {
	if m.basis.calls == 0 {
		return -1
	}
	held, best, strongest := m.basis.findShare(), -1, float64(contradiction)
	var later run
	for i, r := range slices.Backward(m.runs) {
		later = r.join(later)
		share := later.findShare()
		tolerance := max(minTolerance, maxTolerance*min(1, burstWindow.Seconds()/now.Sub(later.start).Seconds()))
		if isWithinTolerance(share, held, tolerance) {
			continue
		}
		if ratio := later.measureLikelihood(share) - later.measureLikelihood(held); ratio > strongest {
			best, strongest = i, ratio
		}
	}
	return best
}

func isWithinTolerance(a, b, tolerance float64) bool { return math.Abs(a-b) <= tolerance*max(a, b) }

// measureLikelihood returns the log-likelihood of the run if each call fails with this chance.
func (r run) measureLikelihood(chance float64) float64 {
	chance = min(max(chance, minChance), 1-minChance)
	return float64(r.failed)*math.Log(chance) + float64(r.calls-r.failed)*math.Log(1-chance)
}

// compact forgets the oldest run if the others are enough, and otherwise joins the smallest neighbors.
func (m *shareMeter) compact(now time.Time) {
	if len(m.runs) <= maxRuns {
		return
	}
	if rest := sumRuns(m.runs[1:]); rest.calls >= 4*settledCalls && now.Sub(rest.start) >= steadyTimeout {
		m.runs = m.runs[1:]
		return
	}
	smallest := 0
	for i := range maxRuns * 2 / 3 { // the newest runs stay apart, so that a change has an exact start
		if m.runs[i].calls+m.runs[i+1].calls < m.runs[smallest].calls+m.runs[smallest+1].calls {
			smallest = i
		}
	}
	m.runs[smallest] = m.runs[smallest].join(m.runs[smallest+1])
	m.runs = append(m.runs[:smallest+1], m.runs[smallest+2:]...)
}

func (m *shareMeter) read() Share {
	all := sumRuns(m.runs)
	if all.failed == 0 {
		return Share{}
	}
	return Share{Value: m.basis.findShare(), Calls: all.calls, Failed: all.failed, Failure: m.failure, Last: m.failed}
}

func sumRuns(runs []run) (sum run) {
	for _, r := range slices.Backward(runs) {
		sum = r.join(sum)
	}
	return sum
}
