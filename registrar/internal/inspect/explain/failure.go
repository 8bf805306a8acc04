package explain

import (
	"cmp"
	"encoding/json"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/portolan-mesh/portolan/registrar/internal/inspect/text"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/traffic"
	"github.com/portolan-mesh/portolan/registrar/internal/record"
	"github.com/portolan-mesh/portolan/registrar/internal/record/outcome"
)

// Failure is a call that failed.
type Failure struct {
	Time time.Time `json:"time"`
	// Method and Path are empty for a raw TCP connection. Path has no query.
	Method string `json:"method,omitempty"`
	Path   string `json:"path,omitempty"`
	// Result is what the caller got, and why.
	Result string `json:"result"`

	// These fields are set only by the process that has read the log. status is as in "500", and server is invalid if the
	// call reached no endpoint.
	kind   outcome.Failure
	status string
	server netip.Addr
	// outcome and upstream are the parts of Result. upstream is the endpoint with its port, or "".
	outcome, upstream string
}

// formatRequest returns the method and the path as two words, or "" if they are not known.
func (f Failure) formatRequest() string {
	return strings.TrimSpace(f.Method + " " + strings.ReplaceAll(f.Path, " ", "%20"))
}

// describe returns the request, if it is known, and its result without upstream.
func (f Failure) describe() string {
	result := cmp.Or(f.outcome, f.Result)
	if f.Method == "" {
		return result
	}
	return f.formatRequest() + ": " + result
}

// isRefusal reports whether the mesh stopped the call on purpose. Only the process that has read the log knows that.
func (f Failure) isRefusal() bool { return f.kind == "" && f.status != "" }

// isRepeatedElsewhere reports whether another endpoint failed the same request in the same way, at about the same time.
func (f Failure) isRepeatedElsewhere(other Failure) bool {
	return other.server != f.server && other.status == f.status && other.formatRequest() == f.formatRequest() && f.Time.Sub(other.Time) <= sampleWindow
}

// maxFailures limits the failures in an explanation.
const maxFailures = 5

// AddFailures adds the call's most recent failures from the Envoy logs of the caller's node.
func (f *Facts) AddFailures(log string) {
	t := newCallTarget(*f)
	if t.isRouted {
		backends := f.listMatchedBackends()
		for _, s := range f.listSamples() {
			if s.backend != "" && !slices.Contains(backends, s.facts) {
				backends = append(backends, s.facts)
			}
		}
		for _, backend := range backends {
			backend.AddFailures(log)
		}
	}
	f.FailedAt = map[netip.Addr]int{}
	for line := range strings.Lines(log) {
		var l outcome.LogEntry
		if json.Unmarshal([]byte(line), &l) != nil || l.Pod != f.Caller.Pod || !t.log.matches(l) {
			continue // Envoy's own messages, and other calls
		}
		if hasBackend := l.Called != "" && !l.Classify().IsFromRoute(); t.isRouted && hasBackend || f.IsBackend && !hasBackend {
			continue // a backend has the requests that reached it, and the parent has the others
		}
		if result := l.Describe(); result != "" && !outcome.IsUnused(l.Reason) {
			server, _ := netip.ParseAddrPort(l.Server())
			if l.Classify().IsFromApplication() && server.IsValid() && f.Evidence.Time.Sub(l.Time) <= sampleWindow {
				f.FailedAt[server.Addr()]++
			}
			f.Failures = append(f.Failures, Failure{
				Time: l.Time, Method: record.CleanText(l.Method, record.MaxMethod), Path: record.CleanPath(l.Path), Result: record.CleanText(result, record.MaxName),
				kind: l.Classify(), status: record.CleanText(l.FormatStatus(), record.MaxName), server: server.Addr(),
				outcome: record.CleanText(l.DescribeOutcome(), record.MaxName), upstream: record.CleanText(l.Server(), record.MaxName),
			})
		}
	}
	slices.SortStableFunc(f.Failures, func(a, b Failure) int { return a.Time.Compare(b.Time) })
	f.Failures = f.Failures[max(0, len(f.Failures)-maxFailures):]
}

// logFilter selects the calls to one target in Envoy's log.
type logFilter struct {
	// service is the namespace/name that Envoy logs for a routed call. It is empty if no service is called.
	service string
	// onePod is true if only the calls to one of the service's pods count.
	onePod bool
	// addresses are the addresses to which the client may connect.
	addresses []netip.Addr
	port      uint16
	// host and authority are the called name without and with its port. They are empty unless Envoy routes by name.
	host, authority string
}

func (f logFilter) matches(l outcome.LogEntry) bool {
	// The authority may be missing or name a proxy's target, and a Service has many names.
	if l.Called == "" && (l.Classify().IsRejection() || l.Classify().IsFromRoute()) {
		l.Dialed = cmp.Or(l.Address, l.Dialed)
	}
	to, err := netip.ParseAddrPort(l.Dialed)
	hasAddress := err == nil && slices.Contains(f.addresses, to.Addr())
	if _, called, routed := strings.Cut(l.Called, "://"); routed && f.service != "" {
		if called == fmt.Sprintf("%s:%d", f.service, f.port) {
			host, _, _ := strings.Cut(l.Dialed, ":")
			return !f.onePod || hasAddress || strings.EqualFold(host, f.host)
		}
		if f.host != "" { // the name has led elsewhere, so the address is irrelevant
			return false
		}
	}
	// A connection that is not HTTP has no authority.
	return hasAddress && to.Port() == f.port || f.authority != "" && strings.EqualFold(l.Dialed, f.authority)
}

// SetLogGap sets Facts.LogGap for the call and its backends.
func (f *Facts) SetLogGap(why string) {
	for _, destination := range f.ListDestinations() {
		destination.LogGap = why
	}
}

// describeFailures lists the call's failing routes and recent failures.
func (f Facts) describeFailures() (out []finding) {
	if routes, ok := f.describeFailingRoutes(); ok {
		out = append(out, routes)
	}
	s := finding{step: lastFailuresStep, result: warned, noteParts: formatFailures(f.Failures)}
	for _, line := range s.noteParts {
		s.notes = append(s.notes, line.String())
	}
	introduce := func(kinds string) finding {
		return s.setText(Line{Aside: fmt.Sprintf("up to %d %s calls from this pod to this port in the last hour", maxFailures, kinds)})
	}
	switch failures := slices.DeleteFunc(slices.Clone(f.Failures), Failure.isRefusal); {
	case len(failures) == 0 && len(f.Failures) > 0:
		s = introduce("refused")
	case len(failures) < len(f.Failures):
		s = introduce("failed or refused")
	case len(failures) > 0:
		s = introduce("failed")
	case len(out) > 0 || f.Evidence.Failed > 0:
		s.text = f.LogGap
	}
	return append(out, s)
}

// formatFailures returns one line for the calls that differ only in their time and their endpoint, at the place of the last.
func formatFailures(failures []Failure) (lines []Line) {
	servers := map[string][]string{}
	for _, f := range failures {
		servers[f.describe()] = append(servers[f.describe()], f.upstream)
	}
	for _, f := range slices.Backward(failures) {
		message := f.describe()
		all := servers[message]
		if all == nil {
			continue
		}
		delete(servers, message)
		line := Line{Aside: f.Time.Format(timeFormat) + ": ", After: message}
		if len(all) > 1 {
			line.Before = fmt.Sprint(len(all), " times ")
			line.Aside = "until " + line.Aside
		}
		if names := traffic.AddNames(nil, all...); len(names) > 0 {
			line.After += ", from " + text.JoinNames(names)
		}
		lines = slices.Insert(lines, 0, line)
	}
	return lines
}
