package otlptest

import (
	"fmt"
	"slices"
	"strings"
)

// OTLP's kinds of spans.
const (
	kindInternal = 1
	kindServer   = 2
	kindClient   = 3
)

// Trace is a trace that an application has started. It has one span, whose ID the application sends with its request.
type Trace uint64

// ID returns the trace ID, as the receiver prints it.
func (t Trace) ID() string { return fmt.Sprintf("%032x", uint64(t)) }

func (t Trace) formatSpanID() string { return fmt.Sprintf("%016x", uint64(t)) }

// Traceparent returns the header of a sampled request.
func (t Trace) Traceparent() string { return "00-" + t.ID() + "-" + t.formatSpanID() + "-01" }

// ExportCommand returns a command that sends the application's span to the receiver at this host and port.
func (t Trace) ExportCommand(address string) []string {
	return buildExportCommand(address, t.formatSpan("application", kindInternal, t.formatSpanID(), ""))
}

// ExportCallCommand is like ExportCommand, but the application's span is a client's span. The called application's span is sent
// with it, unless server is empty. client and server are service names.
func (t Trace) ExportCallCommand(address, client, server string) []string {
	spans := []string{t.formatSpan(client, kindClient, t.formatSpanID(), "")}
	if server != "" {
		spans = append(spans, t.formatSpan(server, kindServer, (^t).formatSpanID(), t.formatSpanID()))
	}
	return buildExportCommand(address, spans...)
}

func (t Trace) formatSpan(service string, kind int, id, parent string) string {
	return fmt.Sprintf(`{"resource": {"attributes": [{"key": "service.name", "value": {"stringValue": %q}}]},
		"scopeSpans": [{"spans": [{"traceId": %q, "spanId": %q, "parentSpanId": %q, "name": "checkout", "kind": %d}]}]}`, service, t.ID(), id, parent, kind)
}

func buildExportCommand(address string, spans ...string) []string {
	body := `{"resourceSpans": [` + strings.Join(spans, ",") + "]}"
	return []string{"curl", "-sS", "--fail", "--noproxy", "*", "--max-time", "20", "-H", "Content-Type: application/json", "-d", body, "http://" + address + "/v1/traces"}
}

// Format returns the trace as a tree, with a line "service kind name" for each span. It omits spans without their parent.
func (t Trace) Format(spans []Item) string { return t.formatChildren(spans, "", 0) }

func (t Trace) formatChildren(spans []Item, parent string, depth int) string {
	kinds := map[int]string{kindInternal: "internal", kindServer: "server", kindClient: "client"}
	var children []string
	for _, s := range spans {
		if s.TraceID == t.ID() && s.ParentSpanID == parent {
			line := fmt.Sprintf("%s%s %s %s\n", strings.Repeat("  ", depth), s.Resource["service.name"], kinds[s.Kind], s.Name)
			children = append(children, line+t.formatChildren(spans, s.SpanID, depth+1))
		}
	}
	slices.Sort(children)
	return strings.Join(children, "")
}
