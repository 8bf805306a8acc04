package resource

import (
	"fmt"
	"net/http"
	"slices"
	"strings"

	mutationrulesv3 "github.com/envoyproxy/go-control-plane/envoy/config/common/mutation_rules/v3"
	routev3 "github.com/envoyproxy/go-control-plane/envoy/config/route/v3"
	headermutationv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/http/header_mutation/v3"
	hcmv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/network/http_connection_manager/v3"
	"google.golang.org/grpc/codes"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/structpb"

	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// outcomeFormat is the value of outcomeHeader. If an application resets a request, the server's Envoy responds with 503 or
// Unavailable, and only the reason distinguishes that from the application's own status. Each condition of a retry policy
// sees a single header, so this one combines the three.
const outcomeFormat = "%RESP(:STATUS)%|%RESP(" + grpcStatusHeader + ")%|%RESP(" + ReasonHeader + ")%"

// buildOutcomeFilter returns the filter of a backend's cluster that sets outcomeHeader before the router decides on a retry.
func buildOutcomeFilter() *hcmv3.HttpFilter {
	return httpFilter("envoy.filters.http.header_mutation", packAny(&headermutationv3.HeaderMutation{Mutations: &headermutationv3.Mutations{
		ResponseMutations: []*mutationrulesv3.HeaderMutation{appendHeader(setHeader(outcomeHeader, outcomeFormat))},
	}}))
}

// applyRetry returns the routes that replace r, whose match is complete. A retry policy cannot depend on the method, so
// idempotent requests get their own route unless the match names a method.
func applyRetry(r *routev3.Route, routed model.RoutedRule) []*routev3.Route {
	rule, method := routed.Rule, routed.Match.Method
	if rule.Retry != nil && rule.HasRetries() {
		r.Metadata = buildMetadata(nil)
		r.Metadata.FilterMetadata[ownMetadata].Fields[retriesKey] = structpb.NewNumberValue(float64(rule.Retry.Attempts))
	}
	switch {
	case rule.Retry == nil || r.GetRoute() == nil:
	case !rule.HasRetries():
		r.GetRoute().RetryPolicy = new(routev3.RetryPolicy) // it overrides the virtual host's policy
	case slices.Contains(model.IdempotentMethods(), method):
		r.GetRoute().RetryPolicy = buildIdempotentPolicy(rule)
	case method != "":
		r.GetRoute().RetryPolicy = buildStatusPolicy(rule)
	default:
		idempotent := proto.CloneOf(r)
		idempotent.Match.Headers = append(idempotent.GetMatch().GetHeaders(),
			matchHeader(":method", model.TextMatch{Type: model.MatchRegex, Value: strings.Join(model.IdempotentMethods(), "|")}))
		idempotent.GetRoute().RetryPolicy, r.GetRoute().RetryPolicy = buildIdempotentPolicy(rule), buildStatusPolicy(rule)
		return []*routev3.Route{idempotent, r}
	}
	return []*routev3.Route{r}
}

// buildIdempotentPolicy also retries the rule's statuses, a reset on either hop, and an attempt that times out.
func buildIdempotentPolicy(rule *model.RouteRule) *routev3.RetryPolicy {
	policy := buildAttemptPolicy(rule)
	policy.RetryOn += ",reset,retriable-status-codes" // an attempt that times out is reset
	policy.RetriableStatusCodes = rule.Retry.Codes
	policy.RetriableHeaders = append(policy.GetRetriableHeaders(), matchHeader(ReasonHeader, model.TextMatch{Value: string(noResponse)}))
	return policy
}

// findGRPCStatus returns the gRPC status that an HTTP status stands for in a retry rule or a fault.
func findGRPCStatus(code uint32) (codes.Code, bool) {
	status, ok := map[uint32]codes.Code{
		http.StatusTooManyRequests: codes.ResourceExhausted, http.StatusInternalServerError: codes.Internal,
		http.StatusServiceUnavailable: codes.Unavailable, http.StatusGatewayTimeout: codes.DeadlineExceeded,
	}[code]
	return status, ok
}

// buildStatusPolicy also retries the rule's statuses, but only if the application has sent them, or if a fault or a rate limit
// has responded in its place.
func buildStatusPolicy(rule *model.RouteRule) *routev3.RetryPolicy {
	policy := buildAttemptPolicy(rule)
	retryOn := func(outcome string) {
		policy.RetriableHeaders = append(policy.GetRetriableHeaders(), matchHeader(outcomeHeader, model.TextMatch{Value: outcome}))
	}
	for _, code := range rule.Retry.Codes {
		reasons := []reason{"", injectedFault}
		if code == http.StatusTooManyRequests {
			reasons = append(reasons, rateLimited)
		}
		for _, r := range reasons {
			retryOn(fmt.Sprintf("%d||%s", code, r))
			if status, ok := findGRPCStatus(code); ok {
				retryOn(fmt.Sprintf("%d|%d|%s", http.StatusOK, status, r))
			}
		}
	}
	return policy
}

// buildAttemptPolicy returns retryPolicy with the rule's attempts, backoff and timeout.
func buildAttemptPolicy(rule *model.RouteRule) *routev3.RetryPolicy {
	policy := retryPolicy()
	policy.NumRetries = wrapUint32(rule.Retry.Attempts)
	if rule.AttemptTimeout > 0 {
		// It covers the wait for the response, and each pause in its body. PerTryTimeout covers only the former, and with both set,
		// Envoy 1.40 can miss a body that stalls before PerTryTimeout expires.
		policy.PerTryIdleTimeout = wrapDuration(rule.AttemptTimeout)
	}
	if rule.Retry.Backoff > 0 {
		policy.RetryBackOff = &routev3.RetryPolicy_RetryBackOff{BaseInterval: wrapDuration(rule.Retry.Backoff)}
	}
	return policy
}

func matchHeader(name string, value model.TextMatch) *routev3.HeaderMatcher {
	return &routev3.HeaderMatcher{Name: name, HeaderMatchSpecifier: &routev3.HeaderMatcher_StringMatch{StringMatch: matchText(value)}}
}
