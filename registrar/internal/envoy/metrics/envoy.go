package metrics

import (
	"bufio"
	"bytes"
	"cmp"
	"errors"
	"io"
	"strconv"
	"strings"
	"time"

	"github.com/portolan-mesh/portolan/registrar/internal/envoy/stats"
)

// lookupHelp returns the help text of a call metric, by its name in Envoy. Envoy provides no help texts.
func lookupHelp(name string) string {
	return map[string]string{
		"requests":                  "HTTP and gRPC requests that have ended",
		"failed_requests":           "HTTP and gRPC requests that have failed",
		"failed_connections":        "Raw TCP connections that have failed",
		"request_duration":          "Time of requests",
		"request_bytes":             "Bytes of the bodies of requests",
		"response_bytes":            "Bytes of the bodies of responses",
		"connections":               "Raw TCP connections that have ended",
		"delayed_connections":       "Connections that waited without a request on an HTTP port that has had no requests",
		"open_connections":          "Raw TCP connections that are open",
		"connection_duration":       "Time of raw TCP connections",
		"connection_received_bytes": "Bytes from the callers of raw TCP connections that have ended",
		"connection_sent_bytes":     "Bytes to the callers of raw TCP connections that have ended",
		stats.RouteRequests:         "Requests that have ended, by route rule, gRPC method or request entry",
		stats.RouteRetried:          "Requests of a route rule that have ended after more than one attempt",
		stats.RouteDuration:         "Time of requests, by route rule, gRPC method or request entry",
		stats.ForwardedRequests:     "Requests that a port's routes have sent to another port, which counts their results",
		stats.LimitedRequests:       "Requests that exceeded a port's rate limit, or its dry run",
		"refused_requests":          "Requests that the mesh refused",
		"refused_connections":       "Raw TCP connections that reached no application, and clients without a valid certificate",
	}[name]
}

// rewriteMetrics copies Envoy's metrics. Call metrics get names and units that follow the Prometheus conventions,
// and a label for each part of the call, and the metrics of failures are added. If inbound is not nil, it also receives
// the counters of inbound calls, and neither the metric AccessRefused nor the statistics for only the commands are copied.
// started is when the metrics were requested.
func (h *Handler) rewriteMetrics(to io.Writer, from io.Reader, inbound InboundCounts, started time.Time) error {
	out := bufio.NewWriter(to)
	f := family{trustDomain: h.cfg.TrustDomain, inbound: inbound, failures: newFailures(h.cfg.ResolveAddress, &h.attributions)}
	routes := usage{}
	var limited limitedSeries
	err := visitLines(from, func(line string) {
		if limited.add(line) {
			return
		}
		if header, ok := strings.CutPrefix(line, "# TYPE "); ok {
			f.parseHeader(header)
		}
		if inbound != nil && (strings.HasSuffix(f.shortName, stats.ByPod) || f.shortName == stats.StoppedInTCP) {
			return
		}
		if f.shortName == stats.RouteRequests || f.shortName == stats.RouteRetried || f.shortName == stats.RouteDuration {
			routes.add(line, f.trustDomain)
		}
		if f.name != "" {
			line = f.rewriteLine(line)
		} else {
			line = rewriteEjection(line)
		}
		if f.name == AccessRefused && inbound != nil || f.name == dryRunRequests || f.name == serviceRefusals || isHeld(f.shortName) {
			return
		}
		// A write that fails makes Flush fail.
		_, _ = out.WriteString(line)
		_ = out.WriteByte('\n')
	})
	if err != nil {
		return err
	}
	if h.cfg.Meter != nil {
		h.cfg.Meter.storeCalls(f.failures, limited.sum(), started)
	}
	limited.write(out)
	f.failures.write(out)
	writeRouteLimit(out, routes)
	return out.Flush()
}

// maxLine is the length of the longest series that is read.
const maxLine = 64 << 10

// visitLines calls visit for each line, but skips those above maxLine. Envoy copies the names in a rejected certificate
// into a label, and one such client must not hide all other series.
func visitLines(from io.Reader, visit func(line string)) error {
	lines := bufio.NewReaderSize(from, maxLine)
	for isTooLong := false; ; {
		line, err := lines.ReadSlice('\n')
		isPartial, isLast := errors.Is(err, bufio.ErrBufferFull), errors.Is(err, io.EOF)
		if err != nil && !isPartial && !isLast {
			return err
		}
		if !isPartial && !isTooLong && len(line) > 0 {
			visit(string(bytes.TrimSuffix(line, []byte("\n"))))
		}
		if isLast {
			return nil
		}
		isTooLong = isPartial
	}
}

// family is the call metric whose lines are being copied.
type family struct {
	trustDomain string
	inbound     InboundCounts
	failures    *failures
	// envoyName is its name in Envoy, name is the name that replaces it, and shortName is the part that they share. All
	// are empty for other metrics.
	envoyName, name, shortName string
	histogram                  bool
}

// parseHeader reads the name and the type of the next metric.
func (f *family) parseHeader(header string) {
	former, kind, _ := strings.Cut(header, " ")
	f.envoyName, f.name, f.shortName, f.histogram = "", "", "", kind == "histogram"
	name, ok := strings.CutPrefix(former, "envoy_"+stats.Prefix+"_")
	if !ok {
		return
	}
	f.envoyName, f.name, f.shortName = former, stats.Prefix+"_"+name, name
	switch kind {
	case "counter":
		f.name += "_total"
	case "histogram":
		f.name += "_seconds"
	}
}

func (f *family) rewriteLine(line string) string {
	line = strings.ToValidUTF8(line, "?") // Prometheus rejects a page with invalid UTF-8
	if header, ok := strings.CutPrefix(line, "# TYPE "+f.envoyName); ok {
		return "# HELP " + f.name + " " + lookupHelp(f.shortName) + "\n# TYPE " + f.name + header
	}
	suffix, rest, ok := strings.Cut(strings.TrimPrefix(line, f.envoyName), "{"+stats.CallTag+`="`)
	if !ok {
		return line
	}
	tag, rest := cutValue(rest)
	call, ok := stats.ParseCall(tag, f.trustDomain)
	if !ok { // the certificate of a caller in another mesh can contain anything
		call = stats.Call{SourceService: tag}
	}
	call.OldEnvoy, rest = cutOldLabel(rest)
	if f.inbound != nil {
		f.inbound.add(f.name, call, rest)
	}
	f.failures.add(f.shortName, call, rest)
	if f.histogram {
		rest = toSeconds(suffix, rest)
	}
	return f.name + suffix + "{" + formatLabels(call) + rest
}

// cutValue returns the value of a label, with its escapes, and what follows its last quote.
func cutValue(s string) (value, rest string) {
	for i := 0; i < len(s); i++ {
		switch s[i] {
		case '\\':
			i++
		case '"':
			return s[:i], s[i+1:]
		}
	}
	return s, ""
}

// formatLabels returns the labels of a call. The call's fields are already escaped. Only plaintext calls have the
// label mtls, only failed-over calls the label peer, only callers with two names the label source_account, and only an old
// Envoy's calls oldLabel, so that the series of all other calls keep their identity.
func formatLabels(c stats.Call) string {
	labels := `reporter="` + c.Reporter +
		`",source_namespace="` + c.SourceNamespace + `",source_service="` + cmp.Or(c.SourceName, c.SourceService) +
		`",destination_namespace="` + c.DestinationNamespace + `",destination_service="` + c.DestinationService +
		`",port="` + c.Port + `",protocol="` + c.Protocol + `"`
	if c.SourceName != "" {
		labels += `,source_account="` + c.SourceService + `"`
	}
	if c.Plaintext {
		labels += `,mtls="false"`
	}
	if c.Peer != "" {
		labels += `,peer="` + c.Peer + `"`
	}
	if c.OldEnvoy != "" {
		labels += oldLabel + c.OldEnvoy + `"`
	}
	return labels
}

// toSeconds converts the milliseconds in the rest of a histogram's line: the bound of a bucket, which is
// its last label, or the sum.
func toSeconds(suffix, rest string) string {
	switch suffix {
	case "_bucket":
		const label = `,le="`
		if before, after, ok := strings.CutLast(rest, label); ok {
			bound, count, _ := strings.Cut(after, `"`)
			return before + label + millisToSeconds(bound) + `"` + count
		}
	case "_sum":
		if labels, sum, ok := strings.CutLast(rest, " "); ok {
			return labels + " " + millisToSeconds(sum)
		}
	}
	return rest
}

// millisToSeconds divides a number by 1000. +Inf is unchanged.
func millisToSeconds(number string) string {
	n, err := strconv.ParseFloat(number, 64)
	if err != nil || number == "+Inf" {
		return number
	}
	return strconv.FormatFloat(n/1000, 'g', -1, 64)
}
