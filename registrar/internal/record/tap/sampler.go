package tap

import (
	"time"

	"github.com/portolan-mesh/portolan/registrar/internal/record"
)

const (
	// maxRate limits the records per second of one sampler. Each record costs Envoy about 15 µs.
	maxRate = 100
	// raiseRate is the rate that a higher share must not exceed. The gap to maxRate keeps the share steady.
	raiseRate = 80
	// adjustInterval is how often the shares are adjusted.
	adjustInterval = time.Second
)

// sampler chooses the share of one class of a pod's calls, as a power of 1/2. The zero value selects no calls.
type sampler struct {
	share float64
	// calls estimates the calls since the last adjustment, including the calls that Envoy has not recorded.
	calls float64
	// isSettling is set for one interval after the share has changed. Records that Envoy drew with the former share are
	// still arriving, and would distort the estimate.
	isSettling bool
}

// adjust chooses the share from the calls of the elapsed interval.
func (s *sampler) adjust(elapsed time.Duration) {
	rate, share := s.calls/elapsed.Seconds(), s.share
	if !s.isSettling {
		for rate*share > maxRate {
			share /= 2
		}
		for share < 1 && rate*share*2 <= raiseRate {
			share *= 2
		}
	}
	*s = sampler{share: share, isSettling: share != s.share}
}

// isFailedForEnvoy reports whether record.Shares.Failed applies to the call.
func isFailedForEnvoy(r *record.Record) bool {
	q := r.Request
	return r.Failed() || q != nil && (q.Status >= 400 || q.GRPCStatus != nil && *q.GRPCStatus != 0)
}

// isSlowForEnvoy reports whether pod.Slow applies to the call.
func isSlowForEnvoy(r *record.Record, pod record.Shares) bool {
	return r.Request != nil && r.Duration.Milliseconds() >= pod.SlowFrom.Milliseconds()
}

// computeChance returns the probability with which Envoy records a call like this one.
func computeChance(r *record.Record, node record.NodeSelection, pod record.Shares) float64 {
	if node.Includes(*r) || node.Failed && isFailedForEnvoy(r) {
		return 1
	}
	missed := 1 - pod.All
	if isFailedForEnvoy(r) {
		missed *= 1 - pod.Failed
	}
	if isSlowForEnvoy(r, pod) {
		missed *= 1 - pod.Slow
	}
	return 1 - missed
}
