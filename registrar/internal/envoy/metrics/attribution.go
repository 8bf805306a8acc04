package metrics

import (
	"sync"

	"github.com/portolan-mesh/portolan/registrar/internal/envoy/stats"
)

// unrouted is a series of connections or requests that got no cluster, with the call to which they now belong.
type unrouted struct {
	sample
	// isRequest is false for connections, which matched no filter chain.
	isRequest bool
	// target is the zero value while the series is omitted.
	target stats.Call
}

// attributions remembers the call to which each series of unrouted connections belonged. Envoy counts them by address,
// and the address can move to another service, or lose its service and get it back. Without this state, all old
// connections would then look like a burst of new failures. The zero value is ready, and safe for concurrent use.
type attributions struct {
	mu     sync.Mutex
	series map[seriesKey]attribution
}

type seriesKey struct {
	call   stats.Call
	labels string
}

type attribution struct {
	target stats.Call
	// base is the counter's value before the series got its target, and last is its latest value.
	base, last uint64
}

// subtractEarlier reduces each value to the connections since the series got its target. It takes all series of a page,
// and forgets the series that Envoy has evicted.
func (a *attributions) subtractEarlier(all []unrouted) {
	a.mu.Lock()
	defer a.mu.Unlock()
	next := make(map[seriesKey]attribution, len(all))
	for i, u := range all {
		key := seriesKey{u.call, u.labels}
		known := a.series[key]
		if known.target != u.target {
			known.base = known.last
		}
		if u.value < known.base { // Envoy was replaced
			known.base = 0
		}
		next[key] = attribution{target: u.target, base: known.base, last: u.value}
		all[i].value -= known.base
	}
	a.series = next
}
