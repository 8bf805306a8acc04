package outcome

import (
	"cmp"
	"strconv"
	"strings"
	"time"
)

// LogEntry is a line of Envoy's access log. The accessLog setting decides whether successful calls are logged too.
type LogEntry struct {
	Time time.Time `json:"time"`
	// Pod is the caller, Dialed is the name or address that it used, and Called is the resulting service port. Called
	// is empty if Envoy did not route the call.
	Pod    string `json:"source_pod"`
	Dialed string `json:"dialled"`
	Called string `json:"called"`
	// Address is the address to which the client of a request connected.
	Address string `json:"address"`
	// Method and Path are the caller's text, so pass them through record.CleanText before printing. Path has no query.
	Method string `json:"method"`
	Path   string `json:"path"`
	// Code is nil for a raw TCP connection, and 0 for a request without a response.
	Code  *int   `json:"code"`
	GRPC  string `json:"grpc_status"`
	Flags string `json:"flags"`
	// Reason is why the mesh refused the call. TLS is the error of the connection to the pod.
	Reason   string `json:"reason"`
	TLS      string `json:"tls_failure"`
	Upstream string `json:"upstream"`
}

// Classify returns the way in which the call failed, or "" if it did not fail.
func (e LogEntry) Classify() Failure {
	if e.Code != nil {
		return Request{Code: *e.Code, GRPCStatus: e.GRPC, Flags: e.Flags, Reason: e.Reason}.Classify()
	}
	if reason, ok := lookupReason(e.Reason); ok {
		return reason.failure
	}
	return ClassifyConnection(e.Flags, false)
}

// Describe returns DescribeOutcome with the endpoint that got the call.
func (e LogEntry) Describe() string {
	text := e.DescribeOutcome()
	if text != "" && e.Upstream != "" {
		text += ", from " + e.Server()
	}
	return text
}

// DescribeOutcome returns what the caller got and why, or "" if the call neither failed nor was refused.
func (e LogEntry) DescribeOutcome() string {
	failure := e.Classify()
	if _, refused := lookupReason(e.Reason); failure == "" && !refused {
		return ""
	}
	text := e.FormatStatus()
	why := cmp.Or(DescribeReason(e.TLS), DescribeReason(e.Reason))
	if why == "" && failure != ServerError {
		why = failure.Describe()
	}
	if why != "" {
		text += ", " + why
	}
	return text
}

// Server returns the address of the endpoint that got the call, or "".
func (e LogEntry) Server() string {
	// An endpoint behind a listener inside Envoy is logged as envoy://<listener>/<address>.
	return e.Upstream[strings.LastIndex(e.Upstream, "/")+1:]
}

// FormatStatus returns what the caller got, such as "500" or "gRPC Unavailable".
func (e LogEntry) FormatStatus() string {
	switch {
	case e.Code == nil:
		return "connection failed"
	case *e.Code == 0:
		return "no status"
	// Envoy makes up the gRPC status of a broken response.
	case e.GRPC != "" && e.GRPC != "OK" && e.Classify() != BrokenResponse:
		return GRPCPrefix + e.GRPC
	}
	return strconv.Itoa(*e.Code)
}
