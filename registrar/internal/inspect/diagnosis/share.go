package diagnosis

import "math"

const (
	// The console lists a port whose application fails listedPercent of its calls, and check warns from warningPercent.
	listedPercent, warningPercent = 5, 20
	// minFailures is the number of errors that a share needs to count, unless it is at least half of the calls.
	minFailures = 3
)

// level says where an application's errors are shown.
type level int

const (
	noted level = iota
	listed
	warned
)

// judgeShare decides about an application's errors for check and for the console. failed of all calls fail, and the mesh has
// seen that many errors.
func judgeShare(failed, all float64, seen uint64) level {
	switch percent := math.Round(100 * failed / all); {
	case failed == 0, seen < minFailures && percent < 50:
		return noted
	case percent >= warningPercent:
		return warned
	case percent >= listedPercent:
		return listed
	}
	return noted
}

// weigh returns the number that stands for the flow's calls in a steady share.
func (f Flow) weigh() float64 {
	if f.Steady.Weight == 0 || f.CountAll() == 0 {
		return float64(f.Calls)
	}
	return f.Steady.Weight
}

// weighPart returns how much of the flow's weight a part has, and the number of failures on which that rests. Without a steady
// share, as from a registrar of v0.6.0, the latest calls decide.
func (f Flow) weighPart(p part) (weight float64, seen uint64) {
	share := f.Steady.FindShare(p.failure)
	if f.Steady.Weight == 0 || share == nil {
		return float64(p.count), p.count
	}
	fraction := float64(p.count) / float64(f.Steady.CountFailures(share, f.Failures))
	return f.Steady.Weight * share.Value * fraction, uint64(math.Round(float64(share.Failed) * fraction))
}
