package top

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	"github.com/portolan-mesh/portolan/registrar/internal/inspect/reading"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/traffic"
	"github.com/portolan-mesh/portolan/registrar/internal/record/outcome"
)

// maxShownResults limits the status codes in the description of an application's errors.
const maxShownResults = 3

// groups holds the rows, by the fields of a flow that identify them.
type groups map[traffic.Flow]*group

// group sums the flows and the refusals of one row.
type group struct {
	stats     traffic.Stats
	retries   reading.Retries
	protocols []string
	pods      *PodCount
	plaintext bool
	isDown    bool
	// staysVisible is as in Row.
	staysVisible bool
	// isInbound is set if the row's port is the pod's port, as in traffic.Flow.
	isInbound bool
	// peers are the other meshes to which the row's ports have failed over.
	peers []string
	// bypassing counts the open connections that Envoy does not see.
	bypassing int
	// hasUnreachable is set if the kernel refuses some of the row's connections.
	hasUnreachable bool
	// requestRate is the part of the rate that has a latency. Raw TCP connections have none.
	requestRate float64
	// refusals holds the rate of each reason.
	refusals map[string]float64
	// counted is set if any node counts calls or refusals of this row, and measured if one of those nodes has rates.
	counted, measured bool
}

// ensure returns the group of a flow, or nil if the query does not select the flow.
func (all groups) ensure(q Query, f traffic.Flow) *group {
	if !q.selects(f) {
		return nil
	}
	key := q.buildKey(f)
	if all[key] == nil {
		all[key] = &group{refusals: map[string]float64{}}
	}
	return all[key]
}

// buildKey returns the fields of a flow that identify its row.
func (q *Query) buildKey(f traffic.Flow) traffic.Flow {
	key := traffic.Flow{Service: q.names.RenameServer(f), Route: f.Route}
	switch q.By {
	case ByPort:
		key.Port = f.Port
	case ByCaller:
		key.Port, key.Caller = f.Port, q.names.Rename(f.Caller)
	}
	return key
}

func (g *group) addProtocol(protocol string) { g.protocols = traffic.AddNames(g.protocols, protocol) }

func (g *group) addPortState(p reading.Port) {
	g.isDown, g.peers = g.isDown || p.IsDown(), traffic.AddNames(g.peers, p.Peer)
	g.staysVisible = g.staysVisible || p.Ready == 0
}

func (g *group) addFlow(s traffic.Stats) {
	g.stats.Add(s)
	g.addProtocol(s.Protocol)
	g.counted, g.measured = true, g.measured || s.Measured
	g.plaintext = g.plaintext || s.Plaintext && (s.Rate() > 0 || s.Open > 0)
	if !s.IsRawTCP() {
		g.requestRate += s.Rate() - s.FailureRate(outcome.NotHTTP)
	}
}

func (g *group) addRefusal(r traffic.RefusalStats) {
	g.counted, g.measured = true, g.measured || r.Measured
	if r.PerSecond > 0 {
		g.refusals[r.Reason] += r.PerSecond
	}
}

// buildRow returns the group's row. anyMeasured is set if any node has rates, which a row without calls needs to be idle.
func (g *group) buildRow(key traffic.Flow, anyMeasured bool) Row {
	row := Row{Port: key.Port, Route: key.Route, Caller: key.Caller, Protocol: strings.Join(g.protocols, ","), Pods: g.pods, Plaintext: g.plaintext, Down: g.isDown, Bypassing: g.bypassing}
	row.Namespace, row.Service = splitKey(key.Service)
	row.Unreachable, row.FailedOverTo, row.CalledPeers = g.hasUnreachable, g.peers, g.stats.Peers
	hasConnections := slices.Contains(g.protocols, "tcp")
	if !g.measured && (g.counted || !anyMeasured) {
		unknown := Number{state: stateUnknown}
		row.Rate, row.Failed, row.Refused = unknown, unknown, unknown
		if row.Protocol != "tcp" {
			row.P50, row.P95, row.P99 = unknown, unknown, unknown
		}
		if hasConnections {
			row.Open, row.Bytes = unknown, unknown
		}
		g.fillRetries(&row)
		return row
	}
	row.Rate, row.Failures, row.Refusals = newNumber(g.stats.Rate()), g.listFailures(), g.listRefusals()
	row.PartlyRawTCP = g.stats.HasRawTCP() && len(g.protocols) > 1
	// Every request on a raw TCP connection can fail without the connection failing.
	if g.stats.Failed() > 0 || g.stats.Rate() > 0 && !g.stats.IsOnlyRawTCP() {
		row.Failed = newNumber(100 * g.stats.Failed())
	}
	var refused float64
	for _, r := range row.Refusals {
		refused += r.PerSecond
	}
	row.Refused = newNumber(refused)
	row.P50, row.P95, row.P99 = g.measureLatency(0.5), g.measureLatency(0.95), g.measureLatency(0.99)
	if hasConnections {
		g.fillConnections(&row)
	}
	g.fillRetries(&row)
	return row
}

// fillConnections completes a measured row that has raw TCP.
func (g *group) fillConnections(row *Row) {
	row.Open = newNumber(float64(g.stats.Open))
	if g.stats.HidesCalls() {
		row.Rate = Number{}
	}
	if g.stats.HasByteRate() {
		row.Bytes = newNumber(g.stats.ByteRate())
	} else if g.stats.HasRawTCP() {
		row.Bytes = Number{state: stateUnknown}
	}
}

// measureLatency returns a quantile in milliseconds.
func (g *group) measureLatency(share float64) Number {
	switch seconds := g.stats.Quantile(share); {
	case roundNumber(g.requestRate) == 0:
		return Number{}
	case seconds == 0 && roundNumber(g.requestRate-g.stats.FailureRate(outcome.NoReadyPod)) <= 0: // refused connections have none
		return Number{}
	case seconds == 0: // Envoy publishes latencies only every five seconds
		return Number{state: stateUnknown}
	default:
		return newNumber(1000 * seconds)
	}
}

func (g *group) listFailures() []Reason {
	var out []Reason
	failures, results := g.stats.Failures(), g.stats.Results()
	for _, f := range failures {
		r := Reason{Reason: string(f), Description: f.Describe(), PerSecond: roundNumber(g.stats.FailureRate(f))}
		// Other failures have status codes too, and the counters do not say which code belongs to which failure.
		if f == outcome.ServerError && len(failures) == 1 && len(results) > 0 {
			shown := results[:min(len(results), maxShownResults)]
			r.Label = r.Description + " (" + strings.Join(outcome.NameResults(shown), ", ") + ")"
			r.Description += " (" + strings.Join(shown, ", ") + ")"
		}
		out = append(out, r)
	}
	return out
}

func (g *group) listRefusals() []Reason {
	var out []Reason
	for _, reason := range slices.Sorted(maps.Keys(g.refusals)) {
		out = append(out, Reason{Reason: reason, Description: outcome.DescribeReason(reason), PerSecond: roundNumber(g.refusals[reason])})
	}
	slices.SortStableFunc(out, func(a, b Reason) int { return cmp.Compare(b.PerSecond, a.PerSecond) })
	return out
}
