package resource

import (
	"time"

	accesslogv3 "github.com/envoyproxy/go-control-plane/envoy/config/accesslog/v3"
	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	routev3 "github.com/envoyproxy/go-control-plane/envoy/config/route/v3"
	previoushostsv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/retry/host/previous_hosts/v3"
	matcherv3 "github.com/envoyproxy/go-control-plane/envoy/type/matcher/v3"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

const (
	// requestFormat is the value of requestHeader. Envoy removes Transfer-Encoding before it selects
	// a route, and a route cannot match the HTTP version.
	requestFormat = "%PROTOCOL%|%REQ(:METHOD)%|%REQ(CONTENT-LENGTH)%%REQ(TRANSFER-ENCODING)%%REQ(UPGRADE)%"
	// safeRequest matches the values of requests with a safe method and no body. It excludes HTTP/2,
	// where GOAWAY tells which requests were not read, and these go to another pod.
	safeRequest = `HTTP/1\.1\|(GET|HEAD|OPTIONS)\|0?`
)

// describeRequest sets the header that retrySafeRequests matches.
func describeRequest() *corev3.HeaderValueOption { return setHeader(requestHeader, requestFormat) }

// retryPolicy sends a request to another pod only if it was certainly not delivered: no
// connection, a refused HTTP/2 stream, headers that were not sent, or a response with
// NotDeliveredHeader. So no request, idempotent or not, is ever processed by two pods.
// The policy is in the cluster and not in the route, so that every route to the cluster
// has it and the route table stays small.
func retryPolicy() *routev3.RetryPolicy {
	return &routev3.RetryPolicy{
		RetryOn: "connect-failure,refused-stream,reset-before-request,retriable-headers",
		RetriableHeaders: []*routev3.HeaderMatcher{
			notDeliveredMatch(&matcherv3.StringMatcher{MatchPattern: &matcherv3.StringMatcher_Exact{Exact: "1"}}),
			notDeliveredMatch(&matcherv3.StringMatcher{MatchPattern: &matcherv3.StringMatcher_Contains{Contains: refusedStream}}),
		},
		NumRetries: wrapUint32(attempts),
		RetryHostPredicate: []*routev3.RetryPolicy_RetryHostPredicate{{
			Name: "envoy.retry_host_predicates.previous_hosts",
			ConfigType: &routev3.RetryPolicy_RetryHostPredicate_TypedConfig{
				TypedConfig: packAny(&previoushostsv3.PreviousHostsPredicate{}),
			},
		}},
		HostSelectionRetryMaxAttempts: hostPicks,
		RetryBackOff: &routev3.RetryPolicy_RetryBackOff{
			BaseInterval: wrapDuration(model.DefaultBackoff),
			MaxInterval:  wrapDuration(model.MaxBackoffFactor * model.DefaultBackoff),
		},
	}
}

func notDeliveredMatch(m *matcherv3.StringMatcher) *routev3.HeaderMatcher {
	return &routev3.HeaderMatcher{
		Name:                 NotDeliveredHeader,
		HeaderMatchSpecifier: &routev3.HeaderMatcher_StringMatch{StringMatch: m},
	}
}

// retrySafeRequests restricts a route to the application to safe requests, and retries them once if the
// server has closed an idle connection just as they arrived (RFC 9110, section 9.2.2). Clients retry then,
// but they cannot see this connection.
func retrySafeRequests(r *routev3.Route) *routev3.Route {
	r.Match.Headers = append(r.GetMatch().GetHeaders(), &routev3.HeaderMatcher{
		Name:                 requestHeader,
		HeaderMatchSpecifier: &routev3.HeaderMatcher_StringMatch{StringMatch: buildRegexMatcher(safeRequest)},
	})
	r.GetRoute().RetryPolicy = buildIdleCloseRetry()
	return r
}

func buildIdleCloseRetry() *routev3.RetryPolicy {
	return &routev3.RetryPolicy{
		RetryOn: "retriable-headers", RetriableHeaders: []*routev3.HeaderMatcher{matchPresent(unansweredHeader)}, NumRetries: wrapUint32(1),
		RetryBackOff: &routev3.RetryPolicy_RetryBackOff{BaseInterval: wrapDuration(time.Millisecond)},
	}
}

// retryRefusedStreams restricts a route to the application to HTTP/2, and repeats the requests that the server refuses. Envoy
// uses a new connection before it knows the server's limit on streams, so each connection of a burst refuses the excess. The
// policy is not in the cluster, where it would replace that of retrySafeRequests.
func retryRefusedStreams(r *routev3.Route) *routev3.Route {
	r.Match.Headers = append(r.GetMatch().GetHeaders(), &routev3.HeaderMatcher{
		Name: requestHeader,
		HeaderMatchSpecifier: &routev3.HeaderMatcher_StringMatch{StringMatch: &matcherv3.StringMatcher{
			MatchPattern: &matcherv3.StringMatcher_Prefix{Prefix: "HTTP/2|"},
		}},
	})
	r.RequestBodyBufferLimit = wrapperspb.UInt64(1 << 20)
	r.GetRoute().RetryPolicy = &routev3.RetryPolicy{
		// A server with a limit of one stream accepts one request of a connection's burst in each round.
		RetryOn: "refused-stream", NumRetries: wrapUint32(assumedStreams),
		RetryBackOff: &routev3.RetryPolicy_RetryBackOff{BaseInterval: wrapDuration(2 * time.Millisecond), MaxInterval: wrapDuration(20 * time.Millisecond)},
	}
	return r
}

// deliveredBeforeRetry selects Envoy's own responses to safe requests that the application may have read. Only those are
// retried in HTTP/1.1. For an Envoy of v0.6.0, the header of retryAllResets decides.
func deliveredBeforeRetry() *accesslogv3.AccessLogFilter {
	const header = "'" + NotDeliveredHeader + "'"
	return ifExpression(header + " in response.headers ? response.headers[" + header + "] != 'sent=0' : " +
		"request.protocol == 'HTTP/1.1' && upstream.request_attempt_count > 1u")
}
