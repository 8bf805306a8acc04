package otlp

import (
	"cmp"
	"slices"
	"strconv"
	"strings"
	"time"

	"go.opentelemetry.io/otel/attribute"
	semconv "go.opentelemetry.io/otel/semconv/v1.43.0"
	logsservice "go.opentelemetry.io/proto/slim/otlp/collector/logs/v1"
	traceservice "go.opentelemetry.io/proto/slim/otlp/collector/trace/v1"
	commonv1 "go.opentelemetry.io/proto/slim/otlp/common/v1"
	logsv1 "go.opentelemetry.io/proto/slim/otlp/logs/v1"
	resourcev1 "go.opentelemetry.io/proto/slim/otlp/resource/v1"
	tracev1 "go.opentelemetry.io/proto/slim/otlp/trace/v1"
	"google.golang.org/protobuf/proto"

	"github.com/portolan-mesh/portolan/registrar/internal/record"
	"github.com/portolan-mesh/portolan/registrar/internal/record/outcome"
)

const meshName = "portolan"

// origin is the registrar that exports.
type origin struct{ node, version string }

func (o origin) encodeLogs(batch []*call) ([]byte, error) {
	var request logsservice.ExportLogsServiceRequest
	for pod, logs := range groupByPod(batch, buildLog) {
		request.ResourceLogs = append(request.ResourceLogs, &logsv1.ResourceLogs{
			Resource: o.buildResource(pod), SchemaUrl: semconv.SchemaURL,
			ScopeLogs: []*logsv1.ScopeLogs{{Scope: o.buildScope(), LogRecords: logs, SchemaUrl: semconv.SchemaURL}},
		})
	}
	return proto.Marshal(&request)
}

func (o origin) encodeSpans(batch []*call) ([]byte, error) {
	var request traceservice.ExportTraceServiceRequest
	for pod, spans := range groupByPod(batch, buildSpan) {
		request.ResourceSpans = append(request.ResourceSpans, &tracev1.ResourceSpans{
			Resource: o.buildResource(pod), SchemaUrl: semconv.SchemaURL,
			ScopeSpans: []*tracev1.ScopeSpans{{Scope: o.buildScope(), Spans: spans, SchemaUrl: semconv.SchemaURL}},
		})
	}
	return proto.Marshal(&request)
}

func groupByPod[T proto.Message](batch []*call, build func(*call) T) map[record.Party][]T {
	groups := map[record.Party][]T{}
	for _, c := range batch {
		groups[c.Local()] = append(groups[c.Local()], build(c))
	}
	return groups
}

// buildResource describes the recording pod. A trace viewer shows little more than the service name, so the name says whose
// call it is. It differs from the application's own name, because metrics from spans would otherwise count a call twice.
func (o origin) buildResource(pod record.Party) *resourcev1.Resource {
	return &resourcev1.Resource{Attributes: convertAttributes([]attribute.KeyValue{
		semconv.ServiceName(joinNonEmpty(".", pod.Service, pod.Namespace, meshName)),
		semconv.K8SNamespaceName(pod.Namespace), semconv.K8SPodName(pod.Pod), semconv.K8SNodeName(o.node),
	})}
}

func (o origin) buildScope() *commonv1.InstrumentationScope {
	return &commonv1.InstrumentationScope{Name: meshName, Version: o.version}
}

// buildSpan needs a request with a trace context. The mesh changes no header, so both of a request's spans have the same
// parent. They are internal, because a service graph pairs each client span with one server span below it.
func buildSpan(c *call) *tracev1.Span {
	trace, _ := c.Trace()
	span := &tracev1.Span{
		TraceId: trace.TraceID[:], ParentSpanId: trace.ParentID[:], SpanId: c.spanID,
		Flags: uint32(trace.Flags) | uint32(tracev1.SpanFlags_SPAN_FLAGS_CONTEXT_HAS_IS_REMOTE_MASK|tracev1.SpanFlags_SPAN_FLAGS_CONTEXT_IS_REMOTE_MASK),
		Name:  formatSpanName(c.Record), Kind: tracev1.Span_SPAN_KIND_INTERNAL, Attributes: convertAttributes(listAttributes(c.Record)),
		StartTimeUnixNano: convertTime(c.Start), EndTimeUnixNano: convertTime(c.Start.Add(c.Duration)),
	}
	if classifyError(c.Record) != "" {
		span.Status = &tracev1.Status{Code: tracev1.Status_STATUS_CODE_ERROR, Message: describeCause(c.Record)}
	}
	return span
}

func buildLog(c *call) *logsv1.LogRecord {
	entry := &logsv1.LogRecord{
		TimeUnixNano: convertTime(c.Start), ObservedTimeUnixNano: convertTime(c.Start.Add(c.Duration)),
		SeverityNumber: logsv1.SeverityNumber_SEVERITY_NUMBER_INFO, SeverityText: "INFO", Body: convertValue(attribute.StringValue(formatBody(c.Record))),
		Attributes: convertAttributes(append(listAttributes(c.Record), attribute.Float64("portolan.duration", c.Duration.Seconds()))),
	}
	switch {
	case c.Failure != "":
		entry.SeverityNumber, entry.SeverityText = logsv1.SeverityNumber_SEVERITY_NUMBER_ERROR, "ERROR"
	case c.Reason != "":
		entry.SeverityNumber, entry.SeverityText = logsv1.SeverityNumber_SEVERITY_NUMBER_WARN, "WARN"
	}
	if trace, ok := c.Trace(); ok {
		entry.TraceId, entry.SpanId, entry.Flags = trace.TraceID[:], trace.ParentID[:], uint32(trace.Flags)
	}
	if c.spanID != nil {
		entry.SpanId = c.spanID
	}
	return entry
}

// formatBody returns a line such as "shop/web -> shop/payments:8080 GET /admin 403 not allowed".
func formatBody(r record.Record) string {
	destination := formatParty(r.Destination)
	if destination == "" {
		destination = r.Dialed
	} else if r.Port != 0 {
		destination += ":" + strconv.Itoa(int(r.Port))
	}
	request := "TCP"
	if r.Request != nil {
		request = joinNonEmpty(" ", r.Request.Method, r.Request.Path, cmp.Or(formatGRPCStatus(r.Request), strconv.Itoa(r.Request.Status)))
	}
	return joinNonEmpty(" ", formatParty(r.Source), "->", destination, request, describeCause(r))
}

func formatParty(p record.Party) string {
	return cmp.Or(joinNonEmpty("/", p.Namespace, p.Service), p.Address)
}

// describeCause returns what the status of a call does not already say.
func describeCause(r record.Record) string {
	if r.Reason != "" || r.Failure == outcome.ServerError {
		return r.Reason
	}
	return string(r.Failure)
}

func joinNonEmpty(separator string, parts ...string) string {
	return strings.Join(slices.DeleteFunc(parts, func(s string) bool { return s == "" }), separator)
}

func convertTime(t time.Time) uint64 { return uint64(t.UnixNano()) }

// convertAttributes omits empty strings and zero integers, which stand for values that the node has not observed.
func convertAttributes(attributes []attribute.KeyValue) []*commonv1.KeyValue {
	out := make([]*commonv1.KeyValue, 0, len(attributes))
	for _, a := range attributes {
		if a.Value != attribute.StringValue("") && a.Value != attribute.IntValue(0) {
			out = append(out, &commonv1.KeyValue{Key: string(a.Key), Value: convertValue(a.Value)})
		}
	}
	return out
}

func convertValue(v attribute.Value) *commonv1.AnyValue {
	switch v.Type() {
	case attribute.INT64:
		return &commonv1.AnyValue{Value: &commonv1.AnyValue_IntValue{IntValue: v.AsInt64()}}
	case attribute.FLOAT64:
		return &commonv1.AnyValue{Value: &commonv1.AnyValue_DoubleValue{DoubleValue: v.AsFloat64()}}
	default:
		return &commonv1.AnyValue{Value: &commonv1.AnyValue_StringValue{StringValue: v.AsString()}}
	}
}
