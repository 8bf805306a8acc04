package traffic

import (
	"io"
	"math"
	"slices"
	"strings"

	dto "github.com/prometheus/client_model/go"
	"github.com/prometheus/common/expfmt"
	"github.com/prometheus/common/model"

	"github.com/portolan-mesh/portolan/registrar/internal/record/outcome"
)

// accountLabel has the caller's ServiceAccount at the destination, unless that is its name.
const accountLabel = "source_account"

// Parse reads the call metrics in the Prometheus text format.
func Parse(metrics io.Reader) (Counters, error) {
	families, err := readFamilies(metrics)
	if err != nil {
		return Counters{}, err
	}
	return buildCounters(families, labels.shouldCount), nil
}

// ParseInbound is like Parse, but returns the calls that the node's pods have received, and no refusals other than those
// of rate limits. A caller is namespace/ServiceAccount.
func ParseInbound(metrics io.Reader) (Counters, error) {
	families, err := readFamilies(metrics)
	if err != nil {
		return Counters{}, err
	}
	for _, family := range families {
		for _, metric := range family.GetMetric() {
			restoreAccount(metric)
		}
	}
	isInbound := func(l labels) bool { return l["reporter"] == "destination" }
	return Counters{Calls: buildCounters(families, isInbound).Calls, Refusals: listLimitRefusals(families, isInbound)}, nil
}

// restoreAccount replaces the caller's name in a destination's series with its ServiceAccount.
func restoreAccount(metric *dto.Metric) {
	account := labelsOf(metric)[accountLabel]
	for _, pair := range metric.GetLabel() {
		if account != "" && pair.GetName() == "source_service" {
			pair.Value = &account
		}
	}
}

func readFamilies(metrics io.Reader) (map[string]*dto.MetricFamily, error) {
	parser := expfmt.NewTextParser(model.UTF8Validation)
	return parser.TextToMetricFamilies(metrics)
}

func buildCounters(families map[string]*dto.MetricFamily, include func(labels) bool) Counters {
	calls := callSet{}
	each := func(name string, add func(*Call, labels, *dto.Metric)) {
		for _, metric := range families[name].GetMetric() {
			l := labelsOf(metric)
			flow := l.toFlow()
			counted := include(l) || outcome.Failure(l["failure"]).IsHiddenFromCaller() && l["reporter"] == "destination"
			if !counted || flow.Service == "" { // calls to unknown names are counted as refusals
				continue
			}
			isNew := calls[flow] == nil
			call := calls.ensure(flow)
			call.Partial = (isNew || call.Partial) && !include(l)
			add(call, l, metric)
		}
	}
	for _, kind := range []string{"requests", "connections"} {
		each("portolan_"+kind+"_total", func(c *Call, l labels, m *dto.Metric) { c.Results[l.formatResult()] += readCounter(m) })
		each("portolan_failed_"+kind+"_total", func(c *Call, l labels, m *dto.Metric) {
			c.Failures[outcome.Failure(l["failure"])] += readCounter(m)
			if !include(l) {
				c.Results[l.formatResult()] += readCounter(m)
			}
		})
	}
	each("portolan_open_connections", func(c *Call, _ labels, m *dto.Metric) { c.Open += int(m.GetGauge().GetValue()) })
	each("portolan_connection_sent_bytes_total", func(c *Call, _ labels, m *dto.Metric) { c.SentBytes += readCounter(m) })
	for _, direction := range []string{"sent", "received"} {
		each("portolan_connection_"+direction+"_bytes_total", func(c *Call, _ labels, m *dto.Metric) { c.ClosedBytes += readCounter(m) })
	}
	each("portolan_delayed_connections_total", func(c *Call, _ labels, m *dto.Metric) { c.Delayed += readCounter(m) })
	each("portolan_request_duration_seconds", func(c *Call, _ labels, m *dto.Metric) { c.addDurations(m) })
	refusals := slices.Concat(listLimitRefusals(families, include), addStoppedInTCP(calls, families, include))
	return Counters{
		Calls: sortCalls(calls), Refusals: append(listRefusals(families), refusals...), Forwarded: listForwarded(families), Routes: parseRoutes(families),
		ByPod: parsePods(families), LimitedByPod: listLimitedByPod(families),
	}
}

// callSet collects the series of each flow.
type callSet map[Flow]*Call

func (s callSet) ensure(flow Flow) *Call {
	if s[flow] == nil {
		s[flow] = &Call{Flow: flow, Results: map[string]uint64{}, Failures: map[outcome.Failure]uint64{}}
	}
	return s[flow]
}

// addRequests adds a series that has both the result and the failure as labels.
func (c *Call) addRequests(l labels, n uint64) {
	c.Results[l.formatResult()] += n
	if failure := outcome.Failure(l["failure"]); failure != "" {
		c.Failures[failure] += n
	}
}

// sortCalls never returns nil, which would mean that Envoy did not respond.
func sortCalls(calls callSet) []Call {
	out := make([]Call, 0, len(calls))
	for _, call := range calls {
		out = append(out, *call)
	}
	slices.SortFunc(out, func(a, b Call) int { return a.Compare(b.Flow) })
	return out
}

// addDurations adds a series of latencies. Each old Envoy has another one for the same flow.
func (c *Call) addDurations(m *dto.Metric) {
	sum := addHistograms(convertBuckets(c.Durations), convertBuckets(readBuckets(m)))
	c.Durations = nil
	for _, d := range sum {
		c.Durations = append(c.Durations, Bucket{Seconds: d.seconds, Count: uint64(d.requests)})
	}
}

func readBuckets(m *dto.Metric) (out []Bucket) {
	var bound float64
	for _, b := range m.GetHistogram().GetBucket() {
		if !math.IsInf(b.GetUpperBound(), 1) { // JSON has no infinity: the last bucket gets the last bound
			bound = b.GetUpperBound()
		}
		out = append(out, Bucket{Seconds: bound, Count: b.GetCumulativeCount()})
	}
	return out
}

func readCounter(m *dto.Metric) uint64 { return uint64(m.GetCounter().GetValue()) }

func listRefusals(families map[string]*dto.MetricFamily) []Refusal {
	out := []Refusal{}
	for _, name := range []string{"portolan_refused_requests_total", "portolan_refused_connections_total"} {
		for _, metric := range families[name].GetMetric() {
			l := labelsOf(metric)
			flow := l.toFlow()
			failed := name == "portolan_refused_connections_total" && !outcome.IsUnused(l["reason"]) || outcome.ClassifyReason(l["reason"]) != ""
			out = append(out, Refusal{
				Caller: flow.Caller, Dialed: l["dialled"], Reason: l["reason"], Count: readCounter(metric), Service: flow.Service, Port: flow.Port,
				Failed: l.shouldCount() && flow.Service != "" && failed,
			})
		}
	}
	// The caller's node counts the requests that an access rule denies, but cannot tell why a raw TCP connection was closed.
	for _, metric := range families["portolan_access_refused_total"].GetMetric() {
		l := labelsOf(metric)
		if flow := l.toFlow(); l.shouldCount() || flow.Protocol == "tcp" {
			out = append(out, flow.buildRefusal(outcome.ReasonNotAllowed, readCounter(metric)))
		}
	}
	return out
}

// labels maps a metric's label names to their values.
type labels map[string]string

func labelsOf(metric *dto.Metric) labels {
	out := make(labels, len(metric.GetLabel()))
	for _, l := range metric.GetLabel() {
		out[l.GetName()] = l.GetValue()
	}
	return out
}

func (l labels) toFlow() Flow {
	return Flow{
		Caller:  joinName(l["source_namespace"], l["source_service"]),
		Service: joinName(l["destination_namespace"], l["destination_service"]), Port: l["port"], Protocol: l["protocol"],
		Plaintext: l["mtls"] == "false", Peer: l["peer"],
	}
}

// shouldCount reports whether to include a metric. Both ends report each call, so only the source is counted, unless
// the caller is in another mesh.
func (l labels) shouldCount() bool {
	return l["reporter"] == "source" || l["source_namespace"] == "" && IsInOtherMesh(l["source_service"])
}

// IsInOtherMesh reports whether a flow's caller belongs to another mesh.
func IsInOtherMesh(caller string) bool { return strings.HasPrefix(caller, "spiffe://") }

// formatResult returns the status of a request, the reason of a request that was rejected without a route, or Envoy's
// flags for a connection.
func (l labels) formatResult() string {
	if l["dialled"] != "" {
		return l["reason"]
	}
	if status := l["grpc_status"]; status != "" && status != "0" {
		return outcome.GRPCPrefix + status
	}
	return l["code"]
}

func joinName(namespace, name string) string {
	if namespace == "" {
		return name
	}
	return namespace + "/" + name
}
