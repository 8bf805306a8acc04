package traffic

import (
	"maps"
	"slices"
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
)

// IsOutage reports whether all calls have failed, and they are too many to be a coincidence.
func IsOutage(calls, failed uint64) bool { return calls >= outageCalls && failed >= calls }

// poolSamples adds up the samples that describe a flow's current state, and returns them too. The newest sample is first.
func poolSamples(samples []Recent) (sum Recent, used []Recent) {
	sum = samples[0]
	for i, earlier := range samples[1:] {
		age := sum.Time.Sub(earlier.Time)
		isConclusive := sum.countAll() >= conclusiveCalls || sum.isOutage()
		if age > maxPoolWindow || age > poolWindow && isConclusive || hasChanged(samples[i+1:], sum) {
			return sum, samples[:i+1]
		}
		sum.add(earlier)
	}
	return sum, samples
}

// hasChanged reports whether a failure has started or ended between the earlier samples and the sum of the later ones.
func hasChanged(earlier []Recent, later Recent) bool {
	switch previous := earlier[0]; {
	case previous.Undated || !slices.Equal(previous.listMeshEffects(), later.listMeshEffects()):
		return true
	case later.isOutage():
		return previous.HasSuccess()
	case later.Failed == 0 && later.Calls >= conclusiveCalls && previous.Failed > 0:
		return true
	}
	return later.HasSuccess() && (earlier[0].isOutage() || !slices.ContainsFunc(earlier, Recent.HasSuccess))
}

// listMeshEffects returns what has happened to the calls, apart from successes and the application's errors.
func (r Recent) listMeshEffects() (effects []string) {
	for failure, n := range r.Failures {
		if n > 0 && !failure.IsFromApplication() {
			effects = append(effects, string(failure))
		}
	}
	for effect, isPresent := range map[string]bool{"denied": r.Denied > 0, "limited": r.Limited > 0, "delayed": r.Delayed > 0, "silent": r.Silent} {
		if isPresent {
			effects = append(effects, effect)
		}
	}
	slices.Sort(effects)
	return effects
}

func (r Recent) countAll() uint64 { return r.Calls + r.Denied + r.Limited }

func (r Recent) isOutage() bool { return IsOutage(r.countAll(), r.Failed+r.Delayed+r.Denied+r.Limited) }

func (r *Recent) add(earlier Recent) {
	r.Calls += earlier.Calls
	r.Failed += earlier.Failed
	r.Denied += earlier.Denied
	r.Limited += earlier.Limited
	r.Forwarded += earlier.Forwarded
	r.Delayed += earlier.Delayed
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
