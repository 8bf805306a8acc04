package resource

import (
	accesslogv3 "github.com/envoyproxy/go-control-plane/envoy/config/accesslog/v3"
	statsv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/access_loggers/stats/v3"
	"google.golang.org/grpc/codes"

	"github.com/portolan-mesh/portolan/registrar/internal/record/outcome"
)

// UnroutedRequests is the counter of the requests that Envoy rejected before they had a cluster. The registrar finds
// their destination by the dialed address, and adds them to the other counters.
const UnroutedRequests = "refused_unrouted_requests"

// CEL conditions. None of them may fail to evaluate, because Envoy would then treat its negation as false too.
const (
	hasReason = "'" + ReasonHeader + "' in response.headers"
	// isRefused is true if the mesh created the response for a reason other than a timeout or an injected fault.
	isRefused  = "(" + hasReason + " && !(response.headers['" + ReasonHeader + "'] in ['" + outcome.ReasonTimeout + "', '" + outcome.ReasonInjectedFault + "']))"
	isInjected = "(" + hasReason + " && response.headers['" + ReasonHeader + "'] == '" + outcome.ReasonInjectedFault + "')"
	// hasInvalidHeaders is true if Envoy reset an HTTP/2 stream because of its headers, which leaves no response.
	hasInvalidHeaders = "!has(request.method) && has(response.code_details) && response.code_details.startsWith('http2.')"
	// isUnrouted is true for the UnroutedRequests.
	isUnrouted = "(!has(xds.cluster_name) && (" + hasReason + " ? response.headers['" + ReasonHeader + "'].startsWith('protocol:') : " + hasInvalidHeaders + "))"
)

// countUnrouted counts the UnroutedRequests. Their authority is useless, because it is missing or names a proxy's target.
func countUnrouted(call string) *accesslogv3.AccessLog {
	l := statsLogger(RefusedSeries.buildScope(call), &statsv3.Config{Counters: []*statsv3.Config_Counter{
		buildCounter(UnroutedRequests, buildCallTags(call,
			buildTag("code", "%RESPONSE_CODE%"), buildTag("grpc_status", "%GRPC_STATUS_NUMBER%"), buildTag("flags", "%RESPONSE_FLAGS%"),
			buildTag("dialled", dialedAddress), buildTag("reason", reasonOfResponse))),
	}})
	l.Filter = ifAll(ifAny(errorResponse(), ifStatusIs(0)), ifExpression(isUnrouted))
	return l
}

// unlessUnrouted selects all other requests. Most are selected before the slow expression. The gRPC statuses are
// Envoy's equivalents of 400, 403 and 404.
func unlessUnrouted() *accesslogv3.AccessLogFilter {
	return ifAny(
		ifAll(ifStatusAtLeast(100), ifStatus(accesslogv3.ComparisonFilter_LE, 399), grpcStatus(true, codes.Internal, codes.PermissionDenied, codes.Unimplemented)),
		ifExpression("!"+isUnrouted),
	)
}
