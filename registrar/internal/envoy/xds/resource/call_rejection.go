package resource

import (
	accesslogv3 "github.com/envoyproxy/go-control-plane/envoy/config/accesslog/v3"
	statsv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/access_loggers/stats/v3"
	"google.golang.org/grpc/codes"

	"github.com/portolan-mesh/portolan/registrar/internal/envoy/stats"
	"github.com/portolan-mesh/portolan/registrar/internal/record/outcome"
)

const (
	// protocolPrefix begins the reasons for messages that the mesh cannot pass on.
	protocolPrefix = "protocol:"
	// http2Prefix begins the response code details that Envoy's HTTP/2 codec sets.
	http2Prefix = "http2."
)

// CEL expressions. Envoy parses them for every chain, at a cost that grows with their length. A filter whose expression
// fails to evaluate selects nothing, so isRefused and isInjected need no test for the header. isUnrouted must not fail,
// because its negation would select nothing too.
const (
	hasReason   = "'" + ReasonHeader + "' in response.headers"
	reasonValue = "response.headers['" + ReasonHeader + "']"
	// isRefused is true if the mesh created the response for a reason other than a timeout or an injected fault, unless the
	// request is one of the UnroutedRequests.
	isRefused = "!(" + reasonValue + " in ['" + outcome.ReasonTimeout + "', '" + outcome.ReasonInjectedFault + "'] || " +
		"!has(xds.cluster_name) && " + hasProtocolReason + ")"
	isInjected        = reasonValue + " == '" + outcome.ReasonInjectedFault + "'"
	hasProtocolReason = reasonValue + ".startsWith('" + protocolPrefix + "')"
	// hasInvalidHeaders is true if Envoy reset an HTTP/2 stream because of its headers, which leaves no response.
	hasInvalidHeaders = "!has(request.method) && has(response.code_details) && response.code_details.startsWith('" + http2Prefix + "')"
	// isUnrouted is true for the UnroutedRequests.
	isUnrouted = "!has(xds.cluster_name) && (" + hasReason + " ? " + hasProtocolReason + " : " + hasInvalidHeaders + ")"
)

// countUnrouted counts the UnroutedRequests. Their authority is useless, because it is missing or names a proxy's target.
func countUnrouted(call string) *accesslogv3.AccessLog {
	l := statsLogger(buildScope(stats.RefusedSeries, call), &statsv3.Config{Counters: []*statsv3.Config_Counter{
		buildCounter(stats.UnroutedRequests, []*statsv3.Config_Tag{
			buildUnroutedCondition(), buildTag(stats.CallTag, call),
			buildTag("code", "%RESPONSE_CODE%"), buildTag("grpc_status", "%GRPC_STATUS_NUMBER%"), buildTag("flags", "%RESPONSE_FLAGS%"),
			buildTag("dialled", dialedAddress), buildTag("reason", reasonOfResponse),
		}),
	}})
	l.Filter = ifAny(errorResponse(), ifStatusIs(0))
	return l
}

// buildUnroutedCondition is isUnrouted as a tag, which Envoy builds faster than the expression. No part can contain a line break.
func buildUnroutedCondition() *statsv3.Config_Tag {
	const format = "%UPSTREAM_CLUSTER%\n%RESP(" + ReasonHeader + ")%\n%REQ(:METHOD)%\n%RESPONSE_CODE_DETAILS%"
	return buildConditionTag(format, anyOf(tagStartsWith("\n"+protocolPrefix), tagStartsWith("\n\n\n"+http2Prefix)))
}

// unlessUnrouted selects all other requests. Most are selected before the slow expression. The gRPC statuses are
// Envoy's equivalents of 400, 403 and 404.
func unlessUnrouted() *accesslogv3.AccessLogFilter {
	return ifAny(
		ifAll(ifStatusAtLeast(100), ifStatus(accesslogv3.ComparisonFilter_LE, 399), grpcStatus(true, codes.Internal, codes.PermissionDenied, codes.Unimplemented)),
		ifExpression("!("+isUnrouted+")"),
	)
}
