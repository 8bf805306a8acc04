package console

import (
	"cmp"
	"net"
	"net/netip"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/portolan-mesh/portolan/registrar/internal/inspect/status"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/text"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/traffic"
	"github.com/portolan-mesh/portolan/registrar/internal/record/outcome"
)

// Callers without a name. A real caller's name contains a slash.
const (
	// outsideCaller connects in plaintext from outside the mesh.
	outsideCaller = "plaintext clients"
	// unidentifiedCaller did not complete a TLS handshake, for whatever reason.
	unidentifiedCaller = "unidentified client"
)

// edgeKey identifies the calls of one caller to one port. Port is empty if the metrics do not have it.
type edgeKey struct {
	Caller, Service, Port string
	// Stray is set if Service is a dialed hostname or address that belongs to no service.
	Stray bool
}

// edge holds the calls of one caller to one port, over all nodes and transports.
type edge struct {
	edgeKey
	// Calls sums the flows, and Unencrypted sums only the flows to endpoints outside the mesh.
	Calls, Unencrypted traffic.Stats
	// Refusals omits the refusals that are also failures in Calls.
	Refusals []traffic.RefusalStats
	// Admitted and Rejected count the connections of outsideCaller. They are totals, and have no rate. Each is 0
	// unless there was such a connection in the last traffic.RateWindow.
	Admitted, Rejected uint64
	// Bypassing counts the open plaintext connections that Envoy does not see.
	Bypassing uint64
	// IsSlow is set if the port is much slower than earlier, and these calls are among the slow ones.
	IsSlow bool
	// bypass describes one client of these connections. It is nil for outsideCaller.
	bypass *status.Bypass
	// leaving is set if the edge leads to a destination outside the mesh. Only maps have such edges.
	leaving *outsideRow
	// callerPage is the key of the service whose card and page show the caller.
	callerPage string
	// Why has the causes of the edge's failed, refused and bypassing calls.
	Why string
	// hasAlarm is set if the edge's failed or refused calls need attention, and are more than a note.
	hasAlarm bool
	// hasFlow is false if Envoy has counted no calls of the edge, other than refusals.
	hasFlow bool
}

// refusalView is a refusal with its edge.
type refusalView struct {
	traffic.RefusalStats
	Edge *edge
	// Identities are the caller's, if an access rule has denied the call.
	Identities []string
}

// state is the most important fact about an edge. The most urgent state is the lowest.
type state int

const (
	failing state = iota
	refused
	slow
	// warning is only for rows of "Needs attention".
	warning
	plaintext
	active
	idle
	unmeasured
)

// String returns the state's name, which is also its CSS class.
func (s state) String() string {
	return [...]string{"failing", "refused", "slow", "warning", "plaintext", "active", "idle", unknown}[s]
}

func compareEdges(a, b *edge) int {
	return cmp.Or(cmp.Compare(a.Service, b.Service), traffic.ComparePorts(a.Port, b.Port), cmp.Compare(a.Caller, b.Caller))
}

func (v *view) ensureEdge(key edgeKey) *edge {
	if v.edges[key] == nil {
		v.edges[key] = &edge{edgeKey: key}
	}
	return v.edges[key]
}

func (v *view) addFlow(flow traffic.Stats) {
	s := v.resolveService(v.names.RenameServer(flow.Flow))
	p := s.byPort[flow.Port]
	if p == nil {
		p = s.addPort(flow.Port, flow.Protocol)
		p.Unlisted = true
	}
	if p.Nodes == nil { // from now on, the flows decide whether the rate is known
		p.Measured = false
	}
	p.Add(flow)
	e := v.ensureEdge(edgeKey{Caller: v.nameCaller(flow.Caller), Service: s.Key, Port: flow.Port})
	e.hasFlow = true
	e.Calls.Add(flow)
	if flow.Plaintext {
		e.Unencrypted.Add(flow)
		p.Plaintext = p.Plaintext || e.IsPlaintext()
	}
}

func (v *view) addRefusal(r traffic.RefusalStats) {
	host, port := r.SplitDialed()
	host = strings.ToLower(host)
	key := edgeKey{Caller: v.nameCaller(r.Caller), Service: host, Port: cmp.Or(r.Port, port), Stray: true}
	s := v.byName[strings.TrimSuffix(host, ".")]
	if r.Service != "" {
		s = v.resolveService(v.names.RenameServer(r.FindFlow()))
	} else if account := v.accounts[host]; s == nil && account != "" {
		s = v.resolveService(v.names.RenameServer(traffic.Flow{Service: account, Port: port}))
	}
	if s != nil {
		key.Service, key.Port, key.Stray = s.Key, s.translatePort(key.Port), false
	}
	key.Caller = v.findCaller(key)
	e := v.ensureEdge(key)
	if !r.Failed || !e.hasFlow {
		e.Refusals = append(e.Refusals, r)
	}
	v.refused = append(v.refused, v.describeRefusal(r, e))
	if s != nil {
		s.Refused = append(s.Refused, v.describeRefusal(r, e))
	}
}

// addOutsideCalls adds an edge for each port that had plaintext connections from outside the mesh.
func (v *view) addOutsideCalls() {
	hasOwnEdges := map[string]bool{}
	for _, r := range v.nodes {
		for _, b := range r.Bypasses {
			hasOwnEdges[b.Namespace+"/"+b.Pod] = true
		}
	}
	for _, c := range v.plaintext {
		open := c.Open
		for pod, count := range c.OpenByPod {
			if hasOwnEdges[pod] {
				open -= min(open, count)
			}
		}
		if c.Admitted+c.Refused+open == 0 {
			continue
		}
		s := v.ensureService(c.Service)
		e := v.ensureEdge(edgeKey{Caller: outsideCaller, Service: s.Key, Port: s.translatePort(formatPort(c.Port))})
		p := cmp.Or(s.byPort[e.Port], &portView{})
		seen := traffic.Stats{HadPlaintext: c.Admitted+open > 0, LastPlaintext: c.LastAdmitted}
		e.Calls.Add(seen)
		p.Add(seen)
		if c.Admitted > 0 && isRecent(c.LastAdmitted) {
			e.Admitted, p.Plaintext = e.Admitted+c.Admitted, true
		}
		if isRecent(c.LastRefused) {
			e.Rejected += c.Refused
		}
		e.addUncounted(p, open)
	}
}

// isRecent reports whether an event counts as current, like the calls in a rate.
func isRecent(t time.Time) bool { return time.Since(t) < traffic.RateWindow }

// addUncounted adds open connections that Envoy does not see. p is the edge's port.
func (e *edge) addUncounted(p *portView, connections uint64) {
	if connections == 0 {
		return
	}
	e.Bypassing, e.Calls.Uncounted = e.Bypassing+connections, true
	p.Plaintext, p.Uncounted = true, true
}

// addBypass adds connections that are older than the label.
func (v *view) addBypass(b status.Bypass) {
	number := formatPort(b.Address.Port())
	s := v.resolveService(v.names.RenameServer(traffic.Flow{Service: b.Service, Port: number}))
	if s.byPort[number] == nil {
		s.addPort(number, "tcp").Unlisted = true
	}
	e := v.ensureEdge(edgeKey{Caller: b.Caller, Service: s.Key, Port: number})
	e.bypass = cmp.Or(e.bypass, &b)
	e.addUncounted(s.byPort[number], uint64(b.Connections))
}

// translatePort returns the service's port for a port that a server's node reports, which may be a target port.
func (s *serviceView) translatePort(number string) string {
	if s.byPort[number] != nil {
		return number
	}
	for _, p := range s.pairs {
		if formatPort(p.Target) == number {
			return formatPort(p.Port)
		}
	}
	return number
}

// HasCaller reports whether the caller has a name, and therefore a page.
func (e *edge) HasCaller() bool { return e.Caller != outsideCaller && e.Caller != unidentifiedCaller }

// IsOutside reports whether the edge counts connections from outside the mesh.
func (e *edge) IsOutside() bool { return e.Caller == outsideCaller }

// IsPlaintext reports whether the edge has calls in plaintext now, or may have them.
func (e *edge) IsPlaintext() bool {
	u := &e.Unencrypted
	return e.Admitted+e.Bypassing > 0 || u.Rate() > 0 || u.Open > 0 || u.Total > 0 && !u.Measured
}

// IsMeasured reports whether the edge's rates are known.
func (e *edge) IsMeasured() bool {
	return e.Calls.Measured || slices.ContainsFunc(e.Refusals, func(r traffic.RefusalStats) bool { return r.Measured })
}

// RefusedRate returns the refused calls per second.
func (e *edge) RefusedRate() float64 {
	var sum float64
	for _, r := range e.Refusals {
		sum += r.PerSecond
	}
	return sum
}

// Rate returns the calls per second. The flows count some refusals, but not all.
func (e *edge) Rate() float64 { return max(e.Calls.Rate(), e.RefusedRate()) }

// State returns the most important fact about the edge.
func (e *edge) State() state {
	switch {
	case e.leaving != nil:
		return e.leaving.State()
	case e.Calls.Failed() > 0:
		return failing
	case e.RefusedRate() > 0 || e.Rejected > 0:
		return refused
	case e.IsSlow:
		return slow
	case e.IsPlaintext():
		return plaintext
	case e.Calls.Rate() > 0 || e.Calls.Open > 0:
		return active
	case e.IsMeasured() || e.IsOutside():
		return idle
	}
	return unmeasured
}

// IsIdle reports whether the edge is known to have no calls.
func (e *edge) IsIdle() bool { return e.State() == idle }

// NeedsAttention reports whether calls fail, are refused, or use connections that are older than the label.
func (e *edge) NeedsAttention() bool { return e.State() <= refused || e.bypass != nil }

// addWhy adds the cause of a row of "Needs attention" to the edge.
func (e *edge) addWhy(cause string) { e.Why = text.JoinParts("; ", e.Why, cause) }

// Target returns the called service and port. An address appears only if no known pod or service has it, and then says so.
func (e *edge) Target() string {
	target := cmp.Or(e.Service, "no name")
	if e.Port != "" {
		target += ":" + e.Port
	}
	if _, err := netip.ParseAddr(e.Service); err == nil && e.Stray {
		return "unknown address " + strings.TrimSuffix(net.JoinHostPort(e.Service, e.Port), ":")
	}
	return target
}

// ExplainURL returns the link to the edge's explanation.
func (e *edge) ExplainURL() string {
	kind := "service"
	if e.Stray {
		kind = "host"
	}
	return "/explain?" + url.Values{"caller": {e.Caller}, kind: {e.Service}, "port": {e.Port}}.Encode()
}

// parseEdgeKey is the inverse of ExplainURL.
func parseEdgeKey(query url.Values) edgeKey {
	return edgeKey{Caller: query.Get("caller"), Service: cmp.Or(query.Get("host"), query.Get("service")), Port: query.Get("port"), Stray: query.Has("host")}
}

// IsIdle reports whether the refusals are known to have stopped.
func (r refusalView) IsIdle() bool { return r.Measured && r.PerSecond == 0 }

// Hostname returns the name that the caller used, unless it is an address or adds nothing to the edge's target.
func (r refusalView) Hostname() string {
	host, _ := r.SplitDialed()
	if _, err := netip.ParseAddr(host); err == nil || r.Edge.Stray || !r.Edge.HasCaller() || host == r.Edge.Service {
		return ""
	}
	return r.Dialed
}

func describeReason(reason string) string {
	return cmp.Or(outcome.DescribeReason(reason), "the connection was closed")
}

// listFailures describes how calls fail, the most frequent failure first.
func listFailures(s *traffic.Stats) []string {
	var out []string
	for _, f := range s.Failures() {
		out = append(out, f.Describe())
	}
	// With other failures, some of the statuses are the mesh's and not the application's.
	if slices.Equal(s.Failures(), []outcome.Failure{outcome.ServerError}) && len(s.Results()) > 0 {
		out[0] += " (" + strings.Join(outcome.NameResults(s.Results()), ", ") + ")"
	}
	return out
}
