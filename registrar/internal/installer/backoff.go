package installer

import "time"

const (
	// backoffResetDelay is how long our entry must stay unchanged before repairs are immediate
	// again.
	backoffResetDelay = time.Minute
	// immediateRepairs is the number of repairs that are made without delay. After that, the delay doubles with each repair.
	immediateRepairs = 3
	firstDelay       = time.Second
	maxDelay         = 30 * time.Second
	// maxLost is how many times an owned list may be removed before we conclude that the primary plugin
	// allows no other file, and put our entry into the foreign file.
	maxLost = 2
)

// backoff delays repairs that another process keeps undoing.
type backoff struct {
	// repairs counts the repairs since the backoff was reset; last is the time of the latest repair.
	repairs int
	last    time.Time
	// lost counts the owned lists that another process removed.
	lost int
}

// remainingDelay returns how long the next repair has to wait at now.
func (b *backoff) remainingDelay(now time.Time) time.Duration {
	if b.repairs > 0 && now.Sub(b.last) >= backoffResetDelay+b.currentDelay() {
		b.repairs = 0
		if !b.ownedListsRejected() {
			b.lost = 0
		}
	}
	if b.repairs == 0 {
		return 0
	}
	return max(0, b.currentDelay()-now.Sub(b.last))
}

func (b *backoff) currentDelay() time.Duration {
	over := b.repairs - immediateRepairs
	switch {
	case over < 0:
		return 0
	case over >= 5: // 1 s << 5 exceeds maxDelay
		return maxDelay
	default:
		return firstDelay << over
	}
}

// recordRepair counts a repair that is made at now.
func (b *backoff) recordRepair(now time.Time) { b.repairs, b.last = b.repairs+1, now }

// ownedListsRejected reports whether owned lists keep being removed.
func (b *backoff) ownedListsRejected() bool { return b.lost >= maxLost }
