package traffic

import (
	"cmp"
	"maps"
	"time"

	"github.com/portolan-mesh/portolan/registrar/internal/record/outcome"
)

// Each command takes a new sample, which may have only one or two calls. A flow's samples are therefore added up until
// something changes.
const (
	// poolWindow is the age up to which earlier samples always count, so that the numbers of all flows are comparable. It is
	// shorter than recordInterval, so that periodic samples stand alone.
	poolWindow = 25 * time.Second
	// maxPoolWindow is the age up to which they count while the newer samples are not conclusive.
	maxPoolWindow = 2 * time.Minute
	// conclusiveCalls is the number of calls that show a flow's state. outageCalls are enough if none of them succeeds.
	conclusiveCalls = 20
	outageCalls     = 5
	// missedCalls is the number of calls that a failure must have spared, at its earlier rate, to count as ended.
	missedCalls = 3
)

// IsOutage reports whether all calls have failed, and they are too many to be a coincidence.
func IsOutage(calls, failed uint64) bool { return calls >= outageCalls && failed >= calls }

// poolSamples adds up the samples that describe a flow's current state, and returns them too. The newest sample is first.
func poolSamples(samples []Recent) (sum Recent, used []Recent) {
	sum = samples[0]
	var earlier Recent
	for _, s := range samples[1:] {
		earlier.add(s)
	}
	if len(samples) == 1 || samples[1].Undated || samples[1].Silent != sum.Silent || startsChange(earlier, sum) {
		return sum, samples[:1]
	}
	for i, previous := range samples[1:] {
		age := sum.Time.Sub(previous.Time)
		isConclusive := sum.CountAll() >= conclusiveCalls || sum.isOutage()
		if age > maxPoolWindow || age > poolWindow && isConclusive || sum.isOutage() && previous.HasSuccess() || hasRecovered(earlier, sum) {
			return sum, samples[:i+1]
		}
		sum.add(previous)
	}
	return sum, samples
}

// startsChange reports whether a single call is enough to tell that a flow has changed: the first success after only failures,
// or the first failure or refusal of its kind that the application has not caused.
func startsChange(earlier, latest Recent) bool {
	known := earlier.countEffects()
	for effect := range latest.countEffects() {
		if known[effect] == 0 && effect != string(outcome.ServerError) {
			return true
		}
	}
	return latest.HasSuccess() && !earlier.HasSuccess()
}

// hasRecovered reports whether the later calls lack a failure or refusal that would have affected several of them.
func hasRecovered(earlier, later Recent) bool {
	current := later.countEffects()
	for effect, n := range earlier.countEffects() {
		if current[effect] == 0 && n*later.CountAll() >= missedCalls*earlier.CountAll() {
			return true
		}
	}
	return false
}

// countEffects counts the unsuccessful calls by kind. All errors of the application count as outcome.ServerError.
func (r Recent) countEffects() map[string]uint64 {
	effects := map[string]uint64{"denied": r.Denied, "limited": r.Limited, "delayed": r.Delayed}
	for failure, n := range r.Failures {
		if failure.IsFromApplication() {
			failure = outcome.ServerError
		}
		effects[string(failure)] += n
	}
	maps.DeleteFunc(effects, func(_ string, n uint64) bool { return n == 0 })
	return effects
}

// CountAll returns the calls, including those that the mesh has denied or limited.
func (r Recent) CountAll() uint64 { return r.Calls + r.Denied + r.Limited }

func (r Recent) isOutage() bool { return IsOutage(r.CountAll(), r.Failed+r.Delayed+r.Denied+r.Limited) }

func (r *Recent) add(earlier Recent) {
	r.Calls += earlier.Calls
	r.Failed += earlier.Failed
	r.Denied += earlier.Denied
	r.Limited += earlier.Limited
	r.Forwarded += earlier.Forwarded
	r.Delayed += earlier.Delayed
	r.Denial = cmp.Or(r.Denial, earlier.Denial)
	r.BadCertificate = r.BadCertificate || earlier.BadCertificate
	if len(earlier.Failures) == 0 {
		return
	}
	sum := map[outcome.Failure]uint64{}
	maps.Copy(sum, r.Failures)
	for failure, n := range earlier.Failures {
		sum[failure] += n
	}
	r.Failures = sum
}
