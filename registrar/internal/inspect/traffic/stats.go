package traffic

import (
	"slices"
	"time"

	"github.com/portolan-mesh/portolan/registrar/internal/record/outcome"
)

// Stats holds the statistics of a flow, or the sum of several flows. Rates and latencies cover the last RateWindow.
type Stats struct {
	Flow
	// Total is the number of calls since Envoy started counting.
	Total uint64
	// Recent is the number of calls behind the rates.
	Recent uint64
	// Open is the number of open connections.
	Open int
	// Nodes are the nodes that count the flow, sorted.
	Nodes []string
	// Measured is set if at least one of Nodes responds and has been read twice. Otherwise the rates are unknown, not 0.
	Measured bool
	// Incomplete is set if the rates lack the calls of at least one of Nodes.
	Incomplete bool
	// Uncounted is set if there are or may be further calls that do not pass through Envoy.
	Uncounted bool
	// HadPlaintext is set if any call in Total was in plaintext. LastPlaintext is when the History last saw such a call or an
	// open connection, by the local clock. It is zero if that was before the first sample.
	HadPlaintext  bool
	LastPlaintext time.Time
	// Peers are the other meshes that have some of the recent calls or open connections, sorted.
	Peers []string
	// Steady also covers earlier calls.
	Steady Steady

	// hasRawTCP and hasHTTP say which kinds of flows have calls or open connections.
	hasRawTCP, hasHTTP bool
	// byteRate lacks some connections if hasUncountedBytes is set.
	byteRate          float64
	hasUncountedBytes bool

	rate, failedRate, forwardedRate float64
	failures                        map[outcome.Failure]float64
	results                         map[string]float64
	// durations are cumulative rates, and timed is the number of requests behind them.
	durations histogram
	timed     float64
	series    [SeriesLength]Point
}

// Point holds the calls, the failed calls and the bytes of raw TCP per second during one SeriesStep.
type Point struct {
	Rate, FailedRate, ByteRate float64
	// Known is false if no node was measured at that time.
	Known bool
}

func (p *Point) add(o Point) {
	*p = Point{Rate: p.Rate + o.Rate, FailedRate: p.FailedRate + o.FailedRate, ByteRate: p.ByteRate + o.ByteRate, Known: p.Known || o.Known}
}

func (s *Stats) setRates(d delta, seconds float64) {
	s.rate, s.failedRate = float64(d.calls)/seconds, float64(d.failed)/seconds
	s.Recent, s.forwardedRate = d.calls, float64(d.forwarded)/seconds
	s.byteRate, s.hasUncountedBytes = float64(d.bytes)/seconds, d.hasUncountedBytes
	if s.rate > 0 || s.Open > 0 {
		s.hasRawTCP, s.hasHTTP = s.IsRawTCP(), !s.IsRawTCP()
		s.Peers = AddNames(nil, s.Peer)
	}
	for failure, n := range d.failures {
		s.failures = addCount(s.failures, failure, float64(n)/seconds)
	}
	for result, n := range d.results {
		s.results = addCount(s.results, result, float64(n)/seconds)
	}
	for _, b := range d.durations {
		s.durations = append(s.durations, duration{b.seconds, b.requests / seconds})
		s.timed = b.requests
	}
}

// Add adds the statistics of another flow or node. It does not change s.Flow. Start a sum with a new Stats, because a
// copy shares memory with its original.
func (s *Stats) Add(o Stats) {
	s.Total += o.Total
	s.Recent += o.Recent
	s.Open += o.Open
	s.timed += o.timed
	s.Steady.add(o.Steady)
	s.HadPlaintext = s.HadPlaintext || o.HadPlaintext
	if o.LastPlaintext.After(s.LastPlaintext) {
		s.LastPlaintext = o.LastPlaintext
	}
	s.Measured, s.Incomplete, s.Uncounted = s.Measured || o.Measured, s.Incomplete || o.Incomplete, s.Uncounted || o.Uncounted
	s.Nodes, s.Peers = AddNames(s.Nodes, o.Nodes...), AddNames(s.Peers, o.Peers...)
	s.hasRawTCP, s.hasHTTP = s.hasRawTCP || o.hasRawTCP, s.hasHTTP || o.hasHTTP
	s.hasUncountedBytes = s.hasUncountedBytes || o.hasUncountedBytes
	s.byteRate += o.byteRate
	s.rate += o.rate
	s.failedRate += o.failedRate
	s.forwardedRate += o.forwardedRate
	for failure, n := range o.failures {
		s.failures = addCount(s.failures, failure, n)
	}
	for result, n := range o.results {
		s.results = addCount(s.results, result, n)
	}
	for i, p := range o.series {
		s.series[i].add(p)
	}
	s.durations = addHistograms(s.durations, o.durations)
}

// AddNames adds names to a sorted list, unless they are empty or in the list.
func AddNames(sorted []string, names ...string) []string {
	for _, name := range names {
		if i, found := slices.BinarySearch(sorted, name); !found && name != "" {
			sorted = slices.Insert(sorted, i, name)
		}
	}
	return sorted
}

// Rate returns the completed requests and closed connections per second.
func (s Stats) Rate() float64 { return s.rate }

// ByteRate returns the bytes per second that raw TCP connections carry in both directions.
func (s Stats) ByteRate() float64 { return s.byteRate }

// HasByteRate reports whether the calls include raw TCP, and ByteRate covers all of it.
func (s Stats) HasByteRate() bool { return s.Measured && s.hasRawTCP && !s.hasUncountedBytes }

// HidesCalls reports whether a Rate of 0 says nothing, because open raw TCP connections can carry any number of requests.
func (s Stats) HidesCalls() bool { return s.rate == 0 && s.Open > 0 }

// ForwardedRate returns the requests per second that the port's routes sent to other ports.
func (s Stats) ForwardedRate() float64 { return s.forwardedRate }

// Failed returns the fraction of calls that failed. The requests that routes sent to other ports dilute the routes' own
// errors, but not the failures of the port's pods. The result is the higher of these two fractions.
func (s Stats) Failed() float64 {
	if s.failedRate == 0 {
		return 0
	}
	var fromRoutes float64
	for failure, rate := range s.failures {
		if failure.IsFromRoute() {
			fromRoutes += rate
		}
	}
	return max(s.failedRate/(s.rate+s.forwardedRate), (s.failedRate-fromRoutes)/s.rate)
}

// DropForwarded corrects Failed in a sum that includes the backends of routes, and would count routed requests twice.
func (s *Stats) DropForwarded() { s.forwardedRate = 0 }

// HasRawTCP reports whether some of the calls are raw TCP connections, inside which errors cannot be seen.
func (s Stats) HasRawTCP() bool { return s.hasRawTCP }

// IsOnlyRawTCP is like HasRawTCP, for all of the calls.
func (s Stats) IsOnlyRawTCP() bool { return s.hasRawTCP && !s.hasHTTP }

// Failures returns the ways in which calls failed, the most frequent first.
func (s Stats) Failures() []outcome.Failure { return SortByCount(s.failures) }

// FailureRate returns the calls per second that failed in one way.
func (s Stats) FailureRate(f outcome.Failure) float64 { return s.failures[f] }

// Results returns the results of failed calls, such as 503 or gRPC 14, the most frequent first.
func (s Stats) Results() []string { return SortByCount(s.results) }

// Series returns SeriesLength points, oldest first.
func (s Stats) Series() []Point { return s.series[:] }

// Quantile returns a latency quantile in seconds, or 0 without requests. Like Prometheus, it assumes that requests are
// spread evenly within a bucket.
func (s Stats) Quantile(share float64) float64 {
	if len(s.durations) == 0 {
		return 0
	}
	wanted := share * s.durations[len(s.durations)-1].requests
	var from duration
	for i, to := range s.durations {
		switch {
		case wanted == 0:
			return 0
		case to.requests < wanted:
			from = to
		case i == len(s.durations)-1: // above the highest bucket bound
			return from.seconds
		default:
			return from.seconds + (to.seconds-from.seconds)*(wanted-from.requests)/(to.requests-from.requests)
		}
	}
	return from.seconds
}
