package metrics

import (
	"bufio"
	"maps"
	"net/http"
	"net/netip"
	"slices"
	"strconv"
	"strings"

	"github.com/portolan-mesh/portolan/api/port"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/stats"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
	"github.com/portolan-mesh/portolan/registrar/internal/record/outcome"
)

// The names of the counters that failures reads or writes, without prefix and suffix.
const (
	requests           = "requests"
	failedRequests     = "failed_requests"
	refusedRequests    = "refused_requests"
	connections        = "connections"
	failedConnections  = "failed_connections"
	refusedConnections = "refused_connections"
	// delayedConnections is only written.
	delayedConnections = "delayed_connections"
)

// AddressResolver returns the HTTP port of a service that is reached at an address, or false if there is none.
type AddressResolver func(netip.AddrPort) (model.ServiceKey, port.Port, bool)

// sample is one series of a counter.
type sample struct {
	call stats.Call
	// labels are the labels after the call's labels, each with a leading comma.
	labels string
	value  uint64
}

// parseSample parses the rest of a counter's line, after the call's tag.
func parseSample(call stats.Call, rest string) (sample, bool) {
	labels, number, ok := strings.CutLast(rest, "} ")
	if !ok {
		return sample{}, false
	}
	value, err := strconv.ParseUint(number, 10, 64)
	return sample{call, labels, value}, err == nil
}

// findLabel returns the value of a label, with its escapes.
func (s sample) findLabel(name string) string {
	for rest := s.labels; rest != ""; {
		label, quoted, _ := strings.Cut(rest, `="`)
		var value string
		if value, rest = cutValue(quoted); label == ","+name {
			return value
		}
	}
	return ""
}

func (s sample) isAtDestination() bool { return s.call.Reporter == "destination" }

// findCode returns the HTTP status, or 0 if no response started.
func (s sample) findCode() int {
	code, _ := strconv.Atoi(s.findLabel("code"))
	return code
}

// classifyRequest returns the way in which the sample's requests failed, or "".
func (s sample) classifyRequest() outcome.Failure {
	return outcome.Request{
		Code: s.findCode(), GRPCStatus: s.findLabel("grpc_status"), Flags: s.findLabel("flags"), Reason: s.findLabel("reason"), AtDestination: s.isAtDestination(),
	}.Classify()
}

// failures derives the metrics of failed calls from Envoy's counters. It holds back the counters to which it adds
// series, because the series of a metric must be adjacent on the page.
//
// The derived series keep Envoy's tags. A sum of several counters would decrease when Envoy evicts one of them, which
// Prometheus would take for a restart followed by a burst of failures.
type failures struct {
	resolve AddressResolver
	earlier *attributions
	// series has the values of the held counters, by name and labels.
	series map[string]map[string]uint64
	// speaksHTTP has the calls with at least one request. If a port has responded in HTTP, it also has the call without
	// its source.
	speaksHTTP map[stats.Call]bool
	// unrouted has the calls that Envoy counts by address.
	unrouted []unrouted
}

func newFailures(resolve AddressResolver, earlier *attributions) *failures {
	return &failures{resolve: resolve, earlier: earlier, series: map[string]map[string]uint64{}, speaksHTTP: map[stats.Call]bool{}}
}

// isHeld reports whether failures writes one of Envoy's counters.
func isHeld(name string) bool {
	return slices.Contains([]string{
		requests, failedRequests, refusedRequests, stats.UnroutedRequests, stats.RouteRequests, stats.RouteRetried,
		stats.ForwardedRequests, connections, refusedConnections, stats.ReceivedByPod,
	}, name)
}

// add takes one series of a call metric. rest is the series' line after the call's tag.
func (f *failures) add(name string, call stats.Call, rest string) {
	if !isHeld(name) {
		return
	}
	s, ok := parseSample(call, rest)
	if !ok {
		return
	}
	switch name {
	case requests:
		f.store(name, s)
		// Envoy itself responds with a 5xx status for a server that does not speak HTTP.
		code := s.findCode()
		f.markHTTP(call, code > 0 && code < http.StatusInternalServerError)
	case refusedRequests:
		f.store(name, s)
	case stats.UnroutedRequests:
		// An HTTP/2 stream with invalid headers has no response that could carry the reason.
		s.labels = strings.Replace(s.labels, `,reason=""`, `,reason="`+outcome.ReasonInvalidRequest+`"`, 1)
		f.unrouted = append(f.unrouted, unrouted{sample: s, isRequest: true})
	case failedRequests:
		failure := s.classifyRequest()
		if call.DestinationService != "" || !failure.IsRejection() { // the others are among the unrouted requests
			f.storeFailed(failedRequests, s, failure)
		}
	case stats.RouteRequests, stats.ReceivedByPod:
		s.labels += `,failure="` + string(s.classifyRequest()) + `"`
		f.store(name, s)
	case stats.RouteRetried:
		// A refusal is no failure, and neither is a 429 that used up the attempts (URX), but the retries did not help.
		succeeded := s.classifyRequest() == "" && s.findLabel("reason") == "" && !strings.Contains(s.findLabel("flags"), "URX")
		s.labels += `,succeeded="` + strconv.FormatBool(succeeded) + `"`
		f.store(name, s)
	case stats.ForwardedRequests:
		f.addForwarded(s)
		f.markHTTP(call, true)
	case connections:
		f.store(connections, s)
		f.storeFailed(failedConnections, s, outcome.ClassifyConnection(s.findLabel("code"), s.isAtDestination()))
	case refusedConnections:
		f.addRefused(s)
	}
}

// markHTTP notes that a caller sends requests to a port, and whether the port is known to serve them.
func (f *failures) markHTTP(call stats.Call, isServed bool) {
	call.Plaintext, call.Peer, call.OldEnvoy = false, "", ""
	f.speaksHTTP[call] = true
	if isServed {
		f.speaksHTTP[omitSource(call)] = true
	}
}

func omitSource(call stats.Call) stats.Call {
	call.SourceNamespace, call.SourceService = "", ""
	return call
}

// addForwarded keeps the requests that went to another port. The parent already has the others among its own requests.
func (f *failures) addForwarded(s sample) {
	_, backend, _ := strings.Cut(s.findLabel(stats.BackendTag), "://")
	if backend != "" && backend != s.call.DestinationNamespace+"/"+s.call.DestinationService+":"+s.call.Port {
		s.labels = "," + stats.BackendTag + `="` + backend + `"`
		f.store(stats.ForwardedRequests, s)
	}
}

// addRefused takes refused connections. Envoy does not know the destination of connections that carry no request.
func (f *failures) addRefused(s sample) {
	if reason := s.findLabel("reason"); reason == outcome.ReasonNotHTTP || reason == outcome.ReasonNoRequest {
		f.unrouted = append(f.unrouted, unrouted{sample: s})
		return
	}
	f.store(refusedConnections, s)
}

// findTarget returns the call to which an unrouted series belongs, or the zero value to omit it.
func (f *failures) findTarget(s sample) stats.Call {
	if f.resolve == nil {
		return s.call
	}
	dialed, _ := netip.ParseAddrPort(s.findLabel("dialled")) // the zero value resolves to nothing
	service, pt, ok := f.resolve(dialed)
	if !ok {
		return s.call
	}
	target := s.call.WithDestination(service, pt)
	// If either side speaks HTTP, the client did not wait for a greeting. It has only left a spare connection unused.
	inAnyEnvoy := target
	inAnyEnvoy.OldEnvoy = ""
	if s.findLabel("reason") == outcome.ReasonNoRequest && (f.speaksHTTP[inAnyEnvoy] || f.speaksHTTP[omitSource(inAnyEnvoy)]) {
		return stats.Call{}
	}
	return target
}

// storeUnrouted stores the unrouted calls as refused. Those to an HTTP port also count as failed calls of that port,
// except silent connections, which count as delayed.
func (f *failures) storeUnrouted() {
	for i, u := range f.unrouted {
		f.unrouted[i].target = f.findTarget(u.sample)
	}
	f.earlier.subtractEarlier(f.unrouted)
	for _, u := range f.unrouted {
		if u.value == 0 || u.target == (stats.Call{}) {
			continue
		}
		if u.isRequest {
			f.storeRejected(sample{u.target, u.labels, u.value})
			continue
		}
		f.store(refusedConnections, sample{u.target, u.labels, u.value})
		switch {
		case u.target == u.call:
		case u.findLabel("reason") == outcome.ReasonNoRequest:
			f.store(delayedConnections, sample{u.target, "", u.value})
		default:
			s := sample{u.target, `,code="NR"`, u.value}
			f.store(connections, s)
			f.storeFailed(failedConnections, s, outcome.NotHTTP)
		}
	}
}

// storeRejected stores unrouted requests. Their labels keep them apart from the application's responses with that status.
func (f *failures) storeRejected(s sample) {
	reason := s.findLabel("reason")
	f.store(requests, s)
	f.storeFailed(failedRequests, s, outcome.ClassifyReason(reason))
	s.labels = `,dialled="` + s.findLabel("dialled") + `",reason="` + reason + `"`
	f.store(refusedRequests, s)
}

func (f *failures) storeFailed(name string, s sample, failure outcome.Failure) {
	if failure != "" {
		s.labels = `,failure="` + string(failure) + `"` + s.labels
		f.store(name, s)
	}
}

func (f *failures) store(name string, s sample) {
	if f.series[name] == nil {
		f.series[name] = map[string]uint64{}
	}
	f.series[name][formatLabels(s.call)+s.labels] += s.value
}

// write writes the held and the derived counters, after the last call of add.
func (f *failures) write(out *bufio.Writer) {
	f.storeUnrouted()
	for _, name := range slices.Sorted(maps.Keys(f.series)) {
		metric := stats.Prefix + "_" + name + "_total"
		// A write that fails makes Flush fail.
		_, _ = out.WriteString("# HELP " + metric + " " + lookupHelp(name) + "\n# TYPE " + metric + " counter\n")
		for _, labels := range slices.Sorted(maps.Keys(f.series[name])) {
			_, _ = out.WriteString(metric + "{" + labels + "} " + strconv.FormatUint(f.series[name][labels], 10) + "\n")
		}
	}
}
