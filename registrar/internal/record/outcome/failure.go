// Package outcome defines which calls count as failed, and describes failures and refusals in plain words. The
// metrics, the access log and the diagnostic commands share this definition. Envoy cannot run Go, so package resource
// repeats the selection as a log filter, and a wire test compares the two.
package outcome

import (
	"slices"
	"strconv"
	"strings"

	"google.golang.org/grpc/codes"
)

// Failure is the way in which a call failed, and the value of the failure label. It is empty if the call did not fail.
type Failure string

// The values of Failure.
const (
	// ServerError is a 5xx status or a failed gRPC status that the application sent.
	ServerError Failure = "server error"
	// NoResponse means that the client gave up before the response started.
	NoResponse Failure = "no response"
	// Timeout means that a route's timeout expired before the response was complete.
	Timeout Failure = "timeout"
	// ConnectionClosed means that the server or the network closed the connection before the response started.
	ConnectionClosed Failure = "connection closed"
	// NotRetried means that an attempt failed in a way that allows a retry, but the request's body was too large.
	NotRetried Failure = "not retried"
	// BrokenResponse means that the server or the network broke off a response that had started.
	BrokenResponse Failure = "broken response"
	// ProtocolError means that the application did not respond in the port's protocol, or that an HTTP port cannot
	// carry the request.
	ProtocolError Failure = "protocol error"
	// InvalidRequest means that the mesh rejected a request that is malformed or exceeds a limit.
	InvalidRequest Failure = "invalid request"
	// UnsupportedRequest means that the mesh rejected CONNECT or an upgrade.
	UnsupportedRequest Failure = "unsupported request"
	// NotHTTP is TLS or raw TCP on an HTTP port.
	NotHTTP Failure = "not http"
	// ApplicationNotReached means that the pod was reached, but its application did not accept the connection.
	ApplicationNotReached Failure = "application not reached"
	// PodNotReached means that no connection to the pod, including its TLS handshake, succeeded.
	PodNotReached Failure = "pod not reached"
	// NoReadyPod means that the port has no endpoint to call.
	NoReadyPod Failure = "no ready pod"
	// NoRoute means that Envoy does not know the name or the port.
	NoRoute Failure = "no route"
	// InvalidRoute means that the request matched a rule that lacks a usable backend, or has an unsupported filter.
	InvalidRoute Failure = "invalid route"
	// NoMatchingRule means that the port has routes, and the request matched none of their rules.
	NoMatchingRule Failure = "no matching rule"
	// InjectedFault means that the server's Envoy aborted the request, because the pod has a fault annotation.
	InjectedFault Failure = "injected fault"
)

// Describe returns a short phrase. The value of a newer release is returned unchanged.
func (f Failure) Describe() string {
	switch f {
	case ServerError:
		return "the application returned an error"
	case NoResponse:
		return "the client gave up before a response arrived"
	case Timeout:
		return "the route's timeout expired before the response was complete"
	case ConnectionClosed:
		return "the connection closed before a response arrived"
	case NotRetried:
		return "an attempt failed, and the request's body is too large to retry"
	case BrokenResponse:
		return "the response broke off"
	case ProtocolError:
		return "the port's declared protocol does not match the traffic"
	case InvalidRequest:
		return "the mesh rejected the request's syntax or size"
	case UnsupportedRequest:
		return "the mesh rejected CONNECT or an unsupported upgrade"
	case NotHTTP:
		return "the client uses TLS or raw TCP on an HTTP port"
	case ApplicationNotReached:
		return "the application did not accept the connection"
	case PodNotReached:
		return "no connection to the pod"
	case NoReadyPod:
		return "no ready pod"
	case NoRoute:
		return "no pod serves this name and port"
	case InvalidRoute:
		return "the route has a missing or unresolved backend, or an unsupported filter"
	case NoMatchingRule:
		return "the request matches no rule of the port's routes"
	case InjectedFault:
		return "an injected fault aborted the request"
	}
	return string(f)
}

// IsFromApplication reports whether the call was delivered, so that the application is the likely cause. The mesh, the
// network or the configuration causes the other failures.
func (f Failure) IsFromApplication() bool {
	return f == ServerError || f == NoResponse || f == Timeout || f == ConnectionClosed || f == BrokenResponse
}

// IsFromRoute reports whether a port's routes responded, so that the request went to no backend.
func (f Failure) IsFromRoute() bool { return f == InvalidRoute || f == NoMatchingRule }

// IsRejection reports whether the mesh rejected a request that a tcp port would have passed on.
func (f Failure) IsRejection() bool { return f == InvalidRequest || f == UnsupportedRequest }

// IsHiddenFromCaller reports whether the caller's node misses this failure when the server's node records it. Such a
// call reaches the server's node only inside a raw TCP connection.
func (f Failure) IsHiddenFromCaller() bool { return f == NotHTTP || f == UnsupportedRequest }

// FailedStatuses returns the gRPC statuses of calls that failed in the server or in the mesh.
func FailedStatuses() []codes.Code {
	return []codes.Code{codes.Unknown, codes.DeadlineExceeded, codes.Unimplemented, codes.Internal, codes.Unavailable, codes.DataLoss}
}

// UnreachedFlags returns Envoy's response flags for calls that reached no application.
func UnreachedFlags() []string { return []string{"NC", "NR", "UF", "UH", "UO", "URX"} }

// BrokenFlags returns Envoy's response flags for requests whose upstream connection or stream was closed early.
func BrokenFlags() []string { return []string{"LR", "UC", "UPE", "UR", "UT"} }

// Request is what Envoy records about a completed request.
type Request struct {
	// Code is the HTTP status, or 0 if no response started.
	Code int
	// GRPCStatus is a number or a name. It is empty unless the request is a gRPC call.
	GRPCStatus string
	// Flags are Envoy's short response flags, separated by commas.
	Flags string
	// Reason is the mesh's reason, if the mesh created the response.
	Reason string
	// AtDestination is set if the server's node recorded the request.
	AtDestination bool
}

// Classify returns the way in which the request failed, or "" if it succeeded, got the application's 4xx status, or
// was refused because of its name, its caller or a rate limit.
func (r Request) Classify() Failure {
	if reason, ok := lookupReason(r.Reason); ok {
		return reason.failure
	}
	switch {
	case r.Code == 0 && hasFlag(r.Flags, "DPE"): // HTTP/2 resets the stream instead of responding
		return InvalidRequest
	case r.Code == 0:
		return NoResponse
	// The caller's Envoy forwards only valid HTTP, unless it passes the connection on as raw TCP.
	case r.AtDestination && r.Code == 400 && hasFlag(r.Flags, "DPE"):
		return NotHTTP
	case r.Code >= 200 && hasFlag(r.Flags, "UT"): // a response that had started keeps its status
		return Timeout
	// After an upgrade, either side may close the connection at any time.
	case r.Code >= 200 && hasFlag(r.Flags, BrokenFlags()...):
		return BrokenResponse
	case r.Code >= 500:
		return ServerError
	}
	status, ok := parseGRPCStatus(r.GRPCStatus)
	// Envoy reports a stream without a final status as Unknown, even if the client canceled it.
	canceled := status == codes.Unknown && r.Flags != "" && r.Flags != "-" && r.Flags != "DI"
	if ok && !canceled && slices.Contains(FailedStatuses(), status) {
		return ServerError
	}
	return ""
}

// ClassifyConnection returns the way in which a raw TCP connection with these short response flags failed, or "" if
// it did not. atDestination is set if the server's node recorded the connection.
func ClassifyConnection(flags string, atDestination bool) Failure {
	switch {
	case !hasFlag(flags, UnreachedFlags()...):
		return ""
	case atDestination:
		return ApplicationNotReached
	case hasFlag(flags, "NC", "NR"):
		return NoRoute
	case hasFlag(flags, "UH") && !hasFlag(flags, "UF"):
		return NoReadyPod
	}
	return PodNotReached
}

func hasFlag(flags string, wanted ...string) bool {
	for flag := range strings.SplitSeq(flags, ",") {
		if slices.Contains(wanted, flag) {
			return true
		}
	}
	return false
}

// GRPCPrefix distinguishes a gRPC status from an HTTP status in the keys by which results are counted.
const GRPCPrefix = "gRPC "

// NameResults returns the keys of results for display, such as "gRPC Unavailable" for "gRPC 14". JSON has the keys.
func NameResults(keys []string) []string {
	names := slices.Clone(keys)
	for i, key := range keys {
		number, isGRPC := strings.CutPrefix(key, GRPCPrefix)
		if status, ok := parseGRPCStatus(number); ok && isGRPC {
			names[i] = GRPCPrefix + status.String()
		}
	}
	return names
}

// parseGRPCStatus accepts the numbers in metrics and the names in the access log.
func parseGRPCStatus(text string) (codes.Code, bool) {
	for status := codes.OK; status <= codes.Unauthenticated; status++ {
		if text == status.String() || text == strconv.Itoa(int(status)) {
			return status, true
		}
	}
	return codes.OK, false
}
