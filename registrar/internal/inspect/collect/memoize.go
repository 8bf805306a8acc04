package collect

// memoize returns a lookup that asks once for each key, and is not safe for concurrent use. The view of a Service has an entry
// for each port of each endpoint, so a loop over its ports must not build it each time.
func memoize[K comparable, V any](lookup func(K) (V, bool)) func(K) (V, bool) {
	type result struct {
		value V
		ok    bool
	}
	known := map[K]result{}
	return func(key K) (V, bool) {
		r, isKnown := known[key]
		if !isKnown {
			r.value, r.ok = lookup(key)
			known[key] = r
		}
		return r.value, r.ok
	}
}
