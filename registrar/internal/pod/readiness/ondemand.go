package readiness

import (
	"slices"
	"time"

	"github.com/portolan-mesh/portolan/api/annotation"
)

// minPoolSize is the number of consecutive declared ports that count as a pool, such as FTP's passive ports. A server
// listens on one of them for milliseconds, so no poll could announce it before the client connects.
const minPoolSize = 5

// IsOnDemand reports whether a port is annotated or belongs to a pool. declared is sorted, without duplicates.
func IsOnDemand(number uint16, declared []uint16, annotated []annotation.PortRange) bool {
	i, isDeclared := slices.BinarySearch(declared, number)
	for first := max(0, i-minPoolSize+1); isDeclared && first <= i && first+minPoolSize <= len(declared); first++ {
		if declared[first+minPoolSize-1]-declared[first] == minPoolSize-1 {
			return true
		}
	}
	return slices.ContainsFunc(annotated, func(r annotation.PortRange) bool { return r.Contains(number) })
}

// flapDetector recognizes a port that opens and closes. A single loss does not count, so that Services skip an
// application that has crashed.
type flapDetector struct {
	listening bool
	lastLoss  time.Time
	// repeated is true if lastLoss followed another loss within lossResetDelay.
	repeated bool
}

// update takes whether the port listens now, and reports whether it is flapping.
func (f *flapDetector) update(listening bool, now time.Time) bool {
	if f.listening && !listening {
		f.repeated, f.lastLoss = now.Sub(f.lastLoss) < lossResetDelay, now
	}
	f.listening = listening
	return f.isFlapping(now)
}

func (f *flapDetector) isFlapping(now time.Time) bool {
	return f.repeated && now.Sub(f.lastLoss) < lossResetDelay
}
