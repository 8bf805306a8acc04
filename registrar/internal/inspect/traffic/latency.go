package traffic

// streamSeconds is the duration above which a request is taken for a stream, such as a watch or a WebSocket. Its duration
// says nothing about the server's speed, and many of them complete together when a pod terminates.
const streamSeconds = 60

// P50 is like P95, for the median.
func (s Stats) P50() float64 { return s.Quantile(0.5 * s.durations.findShare(streamSeconds)) }

// P95 returns the 95th percentile of the latency in seconds, without streams. It is 0 without requests.
func (s Stats) P95() float64 { return s.Quantile(0.95 * s.durations.findShare(streamSeconds)) }

// CountSlower estimates how many requests in the RateWindow took longer than the given seconds, without streams.
func (s Stats) CountSlower(seconds float64) float64 {
	return s.timed * max(0, s.durations.findShare(streamSeconds)-s.durations.findShare(seconds))
}

// findShare returns the fraction of requests that took at most the given seconds. It is the inverse of Stats.Quantile.
func (h histogram) findShare(seconds float64) float64 {
	if len(h) == 0 || h[len(h)-1].requests == 0 || seconds == 0 {
		return 0
	}
	var from duration
	for _, to := range h[:len(h)-1] {
		if to.seconds >= seconds {
			return (from.requests + (to.requests-from.requests)*(seconds-from.seconds)/(to.seconds-from.seconds)) / h[len(h)-1].requests
		}
		from = to
	}
	return 1
}
