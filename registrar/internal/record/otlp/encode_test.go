package otlp

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	commonv1 "go.opentelemetry.io/proto/slim/otlp/common/v1"
	tracev1 "go.opentelemetry.io/proto/slim/otlp/trace/v1"

	"github.com/portolan-mesh/portolan/registrar/internal/record"
	"github.com/portolan-mesh/portolan/registrar/internal/record/outcome"
)

func formatAttributes(list []*commonv1.KeyValue) map[string]string {
	out := map[string]string{}
	for _, a := range list {
		out[a.GetKey()] = a.GetValue().GetStringValue()
		if out[a.GetKey()] == "" {
			out[a.GetKey()] = fmt.Sprint(float64(a.GetValue().GetIntValue()) + a.GetValue().GetDoubleValue())
		}
	}
	return out
}

// The attributes have the names of the semantic conventions, and omit what the node has not observed.
func TestLogRecords(t *testing.T) {
	t.Parallel()
	web, payments := record.Party{Namespace: "shop", Service: "web"}, record.Party{Namespace: "shop", Service: "payments", Identity: "spiffe://a/b", Address: "10.0.0.1"}
	for want, tt := range map[string]struct {
		record     record.Record
		attributes map[string]string
	}{
		"WARN shop/web -> shop/payments:8080 LIST /admin 403 not allowed": {
			record.Record{
				Direction: record.Outbound, Source: web, Destination: payments, Port: 8080, Dialed: "payments", Reason: outcome.ReasonNotAllowed,
				Duration: time.Second / 2, Request: &record.Request{Version: "1.1", Method: "LIST", Path: "/admin", Route: "shop/r/0", Status: 403},
			},
			map[string]string{
				"portolan.reporter": "source", "portolan.source.namespace": "shop", "portolan.source.service": "web", "portolan.destination.namespace": "shop",
				"portolan.destination.service": "payments", "portolan.port": "8080", "portolan.peer.identity": "spiffe://a/b", "portolan.reason": "not allowed",
				"portolan.route": "shop/r/0", "portolan.duration": "0.5", "network.peer.address": "10.0.0.1", "network.protocol.version": "1.1",
				"server.address": "payments", "server.port": "80", "url.scheme": "http", "url.path": "/admin", "url.full": "http://payments/admin",
				"http.request.method": "_OTHER", "http.request.method_original": "LIST", "http.response.status_code": "403", "error.type": "403",
			},
		},
		"INFO 10.0.0.2 -> POST /a.B/C NOT_FOUND": {
			record.Record{
				Direction: record.Inbound, Source: record.Party{Address: "10.0.0.2"},
				Request: &record.Request{Method: "POST", Path: "/a.B/C", Status: 200, IsGRPC: true, GRPCStatus: new(5)},
			},
			map[string]string{
				"portolan.reporter": "destination", "portolan.duration": "0", "network.peer.address": "10.0.0.2", "url.path": "/a.B/C",
				"rpc.system.name": "grpc", "rpc.method": "a.B/C", "rpc.response.status_code": "NOT_FOUND",
			},
		},
		"ERROR -> [fd00::1]:5432 TCP no ready pod": {
			record.Record{Direction: record.Outbound, Dialed: "[fd00::1]:5432", Failure: outcome.NoReadyPod},
			map[string]string{
				"portolan.reporter": "source", "portolan.duration": "0", "portolan.failure": "no ready pod", "error.type": "no ready pod",
				"server.address": "fd00::1", "server.port": "5432", "network.transport": "tcp",
			},
		},
	} {
		l := buildLog(&call{Record: tt.record})
		got := l.GetSeverityText() + " " + l.GetBody().GetStringValue()
		if d := cmp.Diff(tt.attributes, formatAttributes(l.GetAttributes())); d != "" || got != want {
			t.Errorf("got %q, want %q; attributes (-want +got):\n%s", got, want, d)
		}
	}
}

// A span's name has no text that a caller can invent, and its status follows the semantic conventions.
func TestSpanNameAndStatus(t *testing.T) {
	t.Parallel()
	grpc := func(path string, status int) record.Request {
		return record.Request{Path: path, Status: 200, IsGRPC: true, GRPCStatus: &status}
	}
	for _, tt := range []struct {
		request                  record.Request
		failure                  outcome.Failure
		reason                   string
		name, atClient, atServer string // error.type at each side
	}{
		{record.Request{Method: "GET", Path: "/a", Status: 200}, "", "", "GET", "", ""},
		{record.Request{Method: "get", Status: 404}, "", "", "HTTP", "404", ""},
		{record.Request{Method: "PUT", Status: 503}, outcome.ServerError, "", "PUT", "503", "503"},
		{record.Request{Method: "GET"}, outcome.NoResponse, "", "GET", "no response", "no response"},
		{record.Request{Method: "GET", Status: 200}, outcome.BrokenResponse, "", "GET", "broken response", "broken response"},
		{grpc("/a.B/C", 0), "", "", "a.B/C", "", ""},
		{grpc("/a.B/C", 5), "", "", "a.B/C", "NOT_FOUND", ""},
		{grpc("/a.B/C", 13), outcome.ServerError, "", "a.B/C", "INTERNAL", "INTERNAL"},
		{grpc("/a.B/C", 12), outcome.ServerError, "", "grpc", "UNIMPLEMENTED", "UNIMPLEMENTED"},
		{grpc("/a.B/C", 4), outcome.ServerError, "", "grpc", "DEADLINE_EXCEEDED", "DEADLINE_EXCEEDED"},
		{grpc("/a.B/C", 7), "", outcome.ReasonNotAllowed, "grpc", "PERMISSION_DENIED", ""},
		{grpc("/a.B/C", 14), outcome.Timeout, "", "grpc", "UNAVAILABLE", "UNAVAILABLE"},
		{grpc("/orders/1", 0), "", "", "grpc", "", ""},
		{record.Request{Path: "/a.B/C", Status: 404, IsGRPC: true}, "", "", "grpc", "404", ""},
	} {
		for direction, want := range map[record.Direction]string{record.Outbound: tt.atClient, record.Inbound: tt.atServer} {
			span := buildSpan(&call{Direction: direction, Request: &tt.request, Failure: tt.failure, Reason: tt.reason})
			isError := span.GetStatus().GetCode() == tracev1.Status_STATUS_CODE_ERROR
			if got := formatAttributes(span.GetAttributes())["error.type"]; span.GetName() != tt.name || got != want || isError != (want != "") {
				t.Errorf("%s %+v: got %q, %q and %v, want %q and %q", direction, tt.request, span.GetName(), got, span.GetStatus(), tt.name, want)
			}
		}
	}
}

// A log record refers to the mesh's span if there is one, and otherwise to the caller's span.
func TestTraceContextOfLog(t *testing.T) {
	t.Parallel()
	for want, c := range map[string]*call{
		unsampled: {Record: record.Record{Request: &record.Request{Traceparent: unsampled}}},
		strings.Replace(sampled, "b7ad6b7169203331", "0102030405060708", 1): {
			Record: record.Record{Request: &record.Request{Traceparent: sampled}}, spanID: []byte{1, 2, 3, 4, 5, 6, 7, 8},
		},
	} {
		l := buildLog(c)
		if got := fmt.Sprintf("00-%x-%x-%02x", l.GetTraceId(), l.GetSpanId(), l.GetFlags()); got != want {
			t.Errorf("got %s, want %s", got, want)
		}
	}
}

// Whatever a caller sends, a batch can be encoded and is smaller than the 4 MiB that many receivers accept. Invalid UTF-8
// would lose the other callers' records too.
func FuzzEncode(f *testing.F) {
	f.Add("\xff\x00é", false)
	f.Add("[é]:é", true)
	f.Add(strings.Repeat("/é", 1000), false)
	f.Fuzz(func(t *testing.T, text string, isGRPC bool) {
		name := record.CleanText(text, record.MaxName)
		party := record.Party{Namespace: name, Service: name, Identity: name}
		c := &call{
			Direction: record.Outbound, Source: party, Destination: party, Dialed: name, Reason: name,
			Request: &record.Request{Method: record.CleanText(text, record.MaxMethod), Path: record.CleanPath(text), Route: name, IsGRPC: isGRPC, Traceparent: sampled},
		}
		for _, encode := range []func([]*call) ([]byte, error){origin{}.encodeLogs, origin{}.encodeSpans} {
			if body, err := encode([]*call{c}); err != nil || len(body)*maxBatch > 4<<20 {
				t.Errorf("got %d bytes and %v", len(body), err)
			}
		}
	})
}
