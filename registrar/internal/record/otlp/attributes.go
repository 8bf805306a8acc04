package otlp

import (
	"cmp"
	"net/http"
	"net/url"
	"regexp"
	"strconv"
	"strings"

	"go.opentelemetry.io/otel/attribute"
	semconv "go.opentelemetry.io/otel/semconv/v1.43.0"
	"google.golang.org/genproto/googleapis/rpc/code"

	"github.com/portolan-mesh/portolan/registrar/internal/record"
	"github.com/portolan-mesh/portolan/registrar/internal/record/outcome"
)

// otherMethod replaces a method that the caller may have invented, because receivers index methods and span names.
const otherMethod = "_OTHER"

var grpcPath = regexp.MustCompile(`^/[A-Za-z_][\w.]*/[A-Za-z_]\w*$`)

// listAttributes returns the attributes that a call's log record and span share. Those that the semantic conventions lack
// are named after the labels of the traffic metrics.
func listAttributes(r record.Record) []attribute.KeyValue {
	reporter, peer := "source", r.Destination
	if r.Direction == record.Inbound {
		reporter, peer = "destination", r.Source
	}
	out := []attribute.KeyValue{
		attribute.String("portolan.reporter", reporter),
		attribute.String("portolan.source.namespace", r.Source.Namespace),
		attribute.String("portolan.source.service", r.Source.Service),
		attribute.String("portolan.destination.namespace", r.Destination.Namespace),
		attribute.String("portolan.destination.service", r.Destination.Service),
		attribute.Int("portolan.port", int(r.Port)),
		attribute.String("portolan.peer.identity", peer.Identity),
		attribute.String("portolan.failure", string(r.Failure)),
		attribute.String("portolan.reason", r.Reason),
		semconv.NetworkPeerAddress(peer.Address),
		semconv.ErrorTypeKey.String(classifyError(r)),
	}
	if r.Dialed != "" {
		dialed := url.URL{Host: r.Dialed}
		port, _ := strconv.Atoi(cmp.Or(dialed.Port(), "80")) // only an HTTP client can omit the port
		out = append(out, semconv.ServerAddress(dialed.Hostname()), semconv.ServerPort(port))
	}
	if r.Request == nil {
		return append(out, semconv.NetworkTransportTCP)
	}
	out = append(out, attribute.String("portolan.route", r.Request.Route), semconv.URLPath(r.Request.Path))
	if r.Request.IsGRPC {
		return appendGRPCAttributes(out, r)
	}
	return appendHTTPAttributes(out, r)
}

func appendHTTPAttributes(out []attribute.KeyValue, r record.Record) []attribute.KeyValue {
	method := normalizeHTTPMethod(r.Request.Method)
	if method == otherMethod {
		out = append(out, semconv.HTTPRequestMethodOriginal(r.Request.Method))
	}
	if r.Dialed != "" && strings.HasPrefix(r.Request.Path, "/") {
		out = append(out, semconv.URLFull("http://"+r.Dialed+r.Request.Path))
	}
	// The scheme is the one that the applications use.
	return append(out, semconv.HTTPRequestMethodKey.String(method), semconv.URLScheme("http"),
		semconv.HTTPResponseStatusCode(r.Request.Status), semconv.NetworkProtocolVersion(r.Request.Version))
}

func appendGRPCAttributes(out []attribute.KeyValue, r record.Record) []attribute.KeyValue {
	method := normalizeGRPCMethod(r)
	if method == otherMethod {
		out = append(out, semconv.RPCMethodOriginal(strings.TrimPrefix(r.Request.Path, "/")))
	}
	if r.Request.Status != http.StatusOK { // the response is not from a gRPC server
		out = append(out, semconv.HTTPResponseStatusCode(r.Request.Status))
	}
	return append(out, semconv.RPCSystemNameGRPC, semconv.RPCMethod(method), semconv.RPCResponseStatusCode(formatGRPCStatus(r.Request)))
}

func normalizeHTTPMethod(method string) string {
	switch method {
	case "CONNECT", "DELETE", "GET", "HEAD", "OPTIONS", "PATCH", "POST", "PUT", "QUERY", "TRACE":
		return method
	default:
		return otherMethod
	}
}

// normalizeGRPCMethod returns the method only if the application's response shows that it exists. A server sends
// DEADLINE_EXCEEDED for an expired call before it looks at the method.
func normalizeGRPCMethod(r record.Record) string {
	status := r.Request.GRPCStatus
	isFromApplication := r.Reason == "" && (r.Failure == "" || r.Failure == outcome.ServerError)
	isKnown := status != nil && code.Code(*status) != code.Code_UNIMPLEMENTED && code.Code(*status) != code.Code_DEADLINE_EXCEEDED
	if !isFromApplication || !isKnown || !grpcPath.MatchString(r.Request.Path) {
		return otherMethod
	}
	return r.Request.Path[1:]
}

// formatGRPCStatus returns a name such as "NOT_FOUND", or "" without a status.
func formatGRPCStatus(r *record.Request) string {
	if r.GRPCStatus == nil {
		return ""
	}
	return code.Code(*r.GRPCStatus).String()
}

// formatSpanName returns the method, or the protocol if the method is unknown. The mesh does not know an application's
// path templates, so the name has no path.
func formatSpanName(r record.Record) string {
	name, protocol := normalizeHTTPMethod(r.Request.Method), "HTTP"
	if r.Request.IsGRPC {
		name, protocol = normalizeGRPCMethod(r), "grpc"
	}
	if name == otherMethod {
		return protocol
	}
	return name
}

// classifyError returns the value of error.type, or "" if the call is no error. The semantic conventions count a 4xx, and
// the gRPC statuses that blame the caller, only at the client.
func classifyError(r record.Record) string {
	switch {
	case r.Request == nil:
		return cmp.Or(string(r.Failure), r.Reason)
	case r.Failure == "" && r.Direction == record.Inbound:
		return ""
	case r.Request.GRPCStatus != nil && code.Code(*r.Request.GRPCStatus) != code.Code_OK:
		return formatGRPCStatus(r.Request)
	case r.Request.Status >= http.StatusBadRequest:
		return strconv.Itoa(r.Request.Status)
	default:
		return string(r.Failure)
	}
}
