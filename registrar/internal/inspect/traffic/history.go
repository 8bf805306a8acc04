package traffic

import (
	"cmp"
	"maps"
	"slices"
	"time"
	"unique"
)

const (
	// RateWindow is the time over which rates and latencies are measured.
	RateWindow = time.Minute
	// SeriesStep is the time that each point of a series covers. Shorter intervals between samples are merged.
	SeriesStep = 15 * time.Second
	// SeriesLength is the number of points in a series, which covers five minutes.
	SeriesLength = 20
	// pauseFactor tells a reader that was suspended from one that reads rarely. See nodeHistory.isResumedAt.
	pauseFactor = 4
)

// History holds the traffic of all nodes during the last five minutes. The zero value is ready to use. It is not safe
// for concurrent use.
type History struct {
	nodes map[string]*nodeHistory
}

// nodeHistory holds a node's latest counters, and what they gained in each interval.
type nodeHistory struct {
	// at is the time of the latest counters, by the node's clock.
	at time.Time
	// step is the time between the last two samples, and received is when the latest one arrived, by the local clock.
	step     time.Duration
	received time.Time
	calls    map[Flow]Call
	refusals map[Refusal]uint64
	// lastPlaintext holds Stats.LastPlaintext for the flows in calls.
	lastPlaintext map[Flow]time.Time
	meters        steadyMeters
	// intervals are oldest first. Those in the rate window are contiguous.
	intervals []interval
	// silent is set if the last attempt to read the counters failed.
	silent bool
	// isInterrupted is set if the next counters only start a new interval.
	isInterrupted bool
}

// interval holds the flows that had calls between two samples.
type interval struct {
	start, end time.Time
	calls      map[unique.Handle[Flow]]delta
	// refusals is nil once the interval has left the rate window. Its deltas then keep only their sums.
	refusals map[Refusal]uint64
}

// Add records a node's counters, which it read at the given time by its own clock. Call it for every node in every
// round. A zero time or nil c.Calls means that the node did not respond, so its rates are unknown until it has
// responded twice. The calls in between could have happened at any time.
func (h *History) Add(node string, at time.Time, c Counters) {
	if h.nodes == nil {
		h.nodes = map[string]*nodeHistory{}
	}
	if h.nodes[node] == nil {
		h.nodes[node] = &nodeHistory{meters: steadyMeters{}}
	}
	n := h.nodes[node]
	if n.silent = at.IsZero() || c.Calls == nil; n.silent || at.Equal(n.at) {
		n.isInterrupted = n.isInterrupted || n.silent
		return
	}
	calls, refusals := indexCalls(c), indexRefusals(c.Refusals)
	switch {
	case n.at.IsZero() || at.Before(n.at): // the first sample, or the clock was stepped back
		n.intervals = nil
	case n.isResumedAt(at):
		for i := range n.intervals {
			n.intervals[i].dropDetails()
		}
		n.calls, n.step = nil, 0
		clear(n.meters)
	default:
		n.addInterval(at, calls, refusals)
		n.step = at.Sub(n.at)
	}
	n.datePlaintext(calls)
	n.at, n.received, n.calls, n.refusals, n.isInterrupted = at, time.Now(), calls, refusals, false
	n.dropOldData()
}

// Interrupt makes a node's next counters a first sample, because they do not continue its previous counters.
func (h *History) Interrupt(node string) {
	if n := h.nodes[node]; n != nil {
		n.isInterrupted = true
	}
}

// isResumedAt reports whether a sample follows a gap, whose calls must not pass for those of the last RateWindow.
func (n *nodeHistory) isResumedAt(at time.Time) bool {
	return n.isInterrupted || n.step > 0 && at.Sub(n.at) > max(RateWindow, pauseFactor*n.step)
}

// datePlaintext notes which plaintext flows are open, or have had calls since the previous sample.
func (n *nodeHistory) datePlaintext(calls map[Flow]Call) {
	last := map[Flow]time.Time{}
	for flow, call := range calls {
		switch {
		case !flow.Plaintext:
		case call.Open > 0 || n.calls != nil && subtractCall(call, n.calls[flow]).calls > 0:
			last[flow] = time.Now()
		default:
			last[flow] = n.lastPlaintext[flow]
		}
	}
	n.lastPlaintext = last
}

// Retain forgets all nodes except the given nodes.
func (h *History) Retain(nodes []string) {
	kept := make(map[string]*nodeHistory, len(nodes))
	for _, name := range nodes {
		if n := h.nodes[name]; n != nil {
			kept[name] = n
		}
	}
	h.nodes = kept
}

// Measured reports whether any responding node has been read twice, which rates need.
func (h *History) Measured() bool {
	return slices.ContainsFunc(slices.Collect(maps.Values(h.nodes)), (*nodeHistory).isMeasured)
}

// IsNodeMeasured reports whether the rates include a node's calls.
func (h *History) IsNodeMeasured(node string) bool {
	return h.nodes[node] != nil && h.nodes[node].isMeasured()
}

// IsNodeSilent reports whether the last attempt to read a node's counters failed.
func (h *History) IsNodeSilent(node string) bool {
	return h.nodes[node] != nil && h.nodes[node].silent
}

func (n *nodeHistory) isMeasured() bool {
	return !n.silent && len(n.intervals) > 0 && n.intervals[len(n.intervals)-1].isInWindow()
}

func (in *interval) isInWindow() bool { return in.refusals != nil }

// dropDetails takes the interval out of the rate window.
func (in *interval) dropDetails() {
	in.refusals = nil
	for key, d := range in.calls {
		in.calls[key] = delta{calls: d.calls, failed: d.failed, bytes: d.bytes}
	}
}

func (n *nodeHistory) addInterval(end time.Time, calls map[Flow]Call, refusals map[Refusal]uint64) {
	if last := len(n.intervals) - 1; last < 0 || !n.intervals[last].isInWindow() || n.at.Sub(n.intervals[last].start) >= SeriesStep {
		n.intervals = append(n.intervals, interval{start: n.at, calls: map[unique.Handle[Flow]]delta{}, refusals: map[Refusal]uint64{}})
	}
	in := &n.intervals[len(n.intervals)-1]
	in.end = end
	for flow, call := range calls {
		// Envoy updates histograms less often than counters, so durations may arrive without calls.
		if d := subtractCall(call, n.calls[flow]); d.calls+d.forwarded+d.bytes > 0 || d.durations != nil || d.hasUncountedBytes {
			key := unique.Make(flow)
			sum := in.calls[key]
			sum.add(d)
			in.calls[key] = sum
			n.meters.add(flow, end, d.calls, d.failures)
		}
	}
	n.meters.finishSample(end)
	for key, count := range refusals {
		if gained := subtractCounter(count, n.refusals[key]); gained > 0 {
			in.refusals[key] += gained
		}
	}
}

// dropOldData drops the intervals that no series shows, and the details that only rates need.
func (n *nodeHistory) dropOldData() {
	n.intervals = slices.DeleteFunc(n.intervals, func(in interval) bool { return n.at.Sub(in.end) >= SeriesLength*SeriesStep })
	for i := range n.intervals {
		if in := &n.intervals[i]; in.isInWindow() && n.at.Sub(in.end) >= RateWindow {
			in.dropDetails()
		}
	}
}

// selectWindow returns the intervals from which rates are computed, and their length in seconds.
func (n *nodeHistory) selectWindow() (window []interval, seconds float64) {
	if !n.isMeasured() {
		return nil, 0
	}
	window = n.intervals[slices.IndexFunc(n.intervals, func(in interval) bool { return in.isInWindow() }):]
	return window, n.at.Sub(window[0].start).Seconds()
}

// Flows returns the statistics of all flows, summed over the nodes and sorted by Flow.Compare.
func (h *History) Flows() []Stats {
	sums, hasCalls := map[Flow]*Stats{}, map[Flow]bool{}
	for _, name := range slices.Sorted(maps.Keys(h.nodes)) {
		n := h.nodes[name]
		// A responding node's series ends at its own sample, so that differences between the clocks do not matter. A silent
		// node's series ends in a gap that grows.
		end := n.at
		if n.silent {
			end = end.Add(time.Since(n.received))
		}
		grid := n.buildGrid(end)
		for flow, call := range n.calls {
			if sums[flow] == nil {
				sums[flow] = &Stats{Flow: flow}
			}
			hasCalls[flow] = hasCalls[flow] || call.Forwarded == 0 || len(call.Results) > 0
			s := n.measureCall(call, grid)
			s.Nodes = []string{name}
			sums[flow].Add(s)
		}
	}
	out := make([]Stats, 0, len(sums))
	for flow, s := range sums {
		if hasCalls[flow] { // otherwise only the backends of its routes have any
			out = append(out, *s)
		}
	}
	slices.SortFunc(out, func(a, b Stats) int { return a.Compare(b.Flow) })
	return out
}

// weight is what one call in an interval adds to the rate of a point.
type weight struct {
	interval, point int
	perSecond       float64
}

// buildGrid maps the node's intervals to the points of a series that ends at the given time.
func (n *nodeHistory) buildGrid(end time.Time) []weight {
	var grid []weight
	var covered [SeriesLength]float64
	for i, in := range n.intervals {
		for point := range SeriesLength {
			from := end.Add(-time.Duration(SeriesLength-point) * SeriesStep)
			if overlap := min(in.end.Sub(from), SeriesStep) - max(in.start.Sub(from), 0); overlap > 0 {
				covered[point] += overlap.Seconds()
				grid = append(grid, weight{interval: i, point: point, perSecond: overlap.Seconds() / in.end.Sub(in.start).Seconds()})
			}
		}
	}
	for i := range grid {
		grid[i].perSecond /= covered[grid[i].point]
	}
	return grid
}

// measureCall returns the node's statistics for one flow.
func (n *nodeHistory) measureCall(call Call, grid []weight) Stats {
	s := Stats{Flow: call.Flow, Measured: n.isMeasured(), Incomplete: !n.isMeasured()}
	for _, count := range call.Results {
		s.Total += count
	}
	s.HadPlaintext, s.LastPlaintext = call.Plaintext, n.lastPlaintext[call.Flow]
	if !n.silent {
		s.Open = call.Open
	}
	key := unique.Make(call.Flow)
	for _, w := range grid {
		d := n.intervals[w.interval].calls[key]
		s.series[w.point].add(Point{
			Rate: w.perSecond * float64(d.calls), FailedRate: w.perSecond * float64(d.failed), ByteRate: w.perSecond * float64(d.bytes), Known: true,
		})
	}
	if window, seconds := n.selectWindow(); seconds > 0 {
		var sum delta
		for _, in := range window {
			sum.add(in.calls[key])
		}
		s.setRates(sum, seconds)
		if sum.calls > 0 { // otherwise a client that has moved to another node would still lend the flow its failures
			s.Steady = n.meters[call.Flow].read()
		}
	}
	return s
}

// RefusalStats is a call that the mesh refuses, with its rate.
type RefusalStats struct {
	Refusal
	PerSecond float64
	// Measured is false if PerSecond is unknown, like Stats.Measured.
	Measured bool
	// Nodes are the nodes that count the refusal, sorted.
	Nodes []string
}

// Refusals returns the refused calls, summed over the nodes, the most frequent first.
func (h *History) Refusals() []RefusalStats {
	sums := map[Refusal]*RefusalStats{}
	for _, name := range slices.Sorted(maps.Keys(h.nodes)) {
		n := h.nodes[name]
		window, seconds := n.selectWindow()
		for key, count := range n.refusals {
			if sums[key] == nil {
				sums[key] = &RefusalStats{Refusal: key}
			}
			s := sums[key]
			s.Count, s.Nodes, s.Measured = s.Count+count, append(s.Nodes, name), s.Measured || n.isMeasured()
			for _, in := range window {
				s.PerSecond += float64(in.refusals[key]) / seconds
			}
		}
	}
	out := make([]RefusalStats, 0, len(sums))
	for _, s := range sums {
		out = append(out, *s)
	}
	slices.SortFunc(out, func(a, b RefusalStats) int {
		return cmp.Or(cmp.Compare(b.PerSecond, a.PerSecond), cmp.Compare(b.Count, a.Count), cmp.Compare(a.Dialed, b.Dialed),
			cmp.Compare(a.Caller, b.Caller), cmp.Compare(a.Reason, b.Reason), cmp.Compare(a.Service, b.Service), ComparePorts(a.Port, b.Port))
	})
	return out
}
