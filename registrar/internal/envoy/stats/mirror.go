package stats

import "strings"

// MirrorName names the listener that forwards the copies of requests, and starts the names of the clusters that lead to it.
const MirrorName = "mirror|http"

// largeCopies is the name of the counter of oversized copies, which a tag with the namespace follows. It is among the statistics of
// clusters, which the node's metrics omit.
const largeCopies = "cluster." + MirrorName + ".too_large.owner."

// LostCopyCounters matches the names of the counters that ParseLostCopies reads.
const LostCopyCounters = `^cluster\.\Q` + MirrorName + `\E(\|[^.]*\.upstream_rq_active_overflow$|\.too_large\.)`

// LostCopies counts the copies of a namespace that no mirror has received.
type LostCopies struct {
	// OverShare were beyond the namespace's share.
	OverShare int
	// TooLarge had a body above the limit.
	TooLarge int
}

// ParseLostCopies converts the LostCopyCounters. The result's keys are namespaces.
func ParseLostCopies(counters map[string]int) map[string]LostCopies {
	out := map[string]LostCopies{}
	for name, count := range counters {
		namespace, isTooLarge := strings.CutPrefix(name, largeCopies)
		if !isTooLarge {
			namespace, _, _ = strings.Cut(strings.TrimPrefix(name, "cluster."+MirrorName+"|"), ".")
		}
		lost := out[namespace]
		if isTooLarge {
			lost.TooLarge = count
		} else {
			lost.OverShare = count
		}
		out[namespace] = lost
	}
	return out
}
