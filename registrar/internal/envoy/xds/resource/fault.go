package resource

import (
	"time"

	celexpr "cel.dev/expr"
	xdsmatcherv3 "github.com/cncf/xds/go/xds/type/matcher/v3"
	xdstypev3 "github.com/cncf/xds/go/xds/type/v3"
	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	commonfaultv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/common/fault/v3"
	compositev3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/http/composite/v3"
	faultv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/http/fault/v3"
	matcherv3 "github.com/envoyproxy/go-control-plane/envoy/type/matcher/v3"

	"github.com/portolan-mesh/portolan/api/annotation"
)

// buildFault returns the filter that injects a fault, or nothing if the scope's chains do not accept its callers.
//
// The filter has no max_active_faults. Envoy compares that limit with one gauge for the whole node, so one namespace could
// turn off the faults of all others. A delayed request costs no more than a request to a slow application.
func (s accessScope) buildFault(f annotation.Fault, own string) []*corev3.TypedExtensionConfig {
	if !s.canBeCalledBy(f.Callers(), own) {
		return nil
	}
	// A caller could otherwise create statistics with a header.
	config := &faultv3.HTTPFault{DisableDownstreamClusterStats: true}
	always := buildPercent(100).GetDefaultValue()
	if f.Delay > 0 {
		config.Delay = &commonfaultv3.FaultDelay{FaultDelaySecifier: &commonfaultv3.FaultDelay_FixedDelay{FixedDelay: wrapDuration(f.Delay)}, Percentage: always}
	}
	if f.Abort > 0 {
		config.Abort = &faultv3.FaultAbort{ErrorType: &faultv3.FaultAbort_HttpStatus{HttpStatus: f.Abort}, Percentage: always}
	}
	applies := matchRequestsBefore(f.Until)
	if f.From != annotation.FromMesh {
		id, isPrefix := f.From.Expand(own)
		caller := &xdsmatcherv3.StringMatcher{MatchPattern: &xdsmatcherv3.StringMatcher_Exact{Exact: id}}
		if isPrefix {
			caller.MatchPattern = &xdsmatcherv3.StringMatcher_Prefix{Prefix: id}
		}
		applies = allOf(valueMatches(uriInput(), caller), applies)
	}
	inject := runFault(config, f.Percent)
	// Envoy's own translation turns 429 and 504 into Unavailable, and 500 into Unknown, which a retry rule for that status would miss.
	if status, ok := findGRPCStatus(f.Abort); ok {
		config.Abort.ErrorType = &faultv3.FaultAbort_GrpcStatus{GrpcStatus: uint32(status)}
		byType := matchIf(matchGRPCRequests(), runFault(config, f.Percent))
		byType.OnNoMatch, inject = inject, useMatcher(byType)
	}
	return []*corev3.TypedExtensionConfig{packExtension("fault", &compositev3.Composite{Matcher: matchIf(applies, inject)})}
}

// runFault applies the filter to a percentage of the requests. The filter's own percentages would select different requests for
// the delay and for the abort.
func runFault(config *faultv3.HTTPFault, percent uint32) *xdsmatcherv3.Matcher_OnMatch {
	return runFilters(&compositev3.ExecuteFilterAction{TypedConfig: packExtension("inject", config), SamplePercent: buildPercent(percent)})
}

// matchGRPCRequests matches the content types for which Envoy sends a gRPC response. With others, such as gRPC-Web's, an abort with
// a gRPC status would be a plain 200.
func matchGRPCRequests() *predicate {
	input := matchExtension(contentTypeHeader, &matcherv3.HttpRequestHeaderMatchInput{HeaderName: contentTypeHeader})
	return anyOf(
		valueMatches(input, &xdsmatcherv3.StringMatcher{MatchPattern: &xdsmatcherv3.StringMatcher_Exact{Exact: grpcContentType}}),
		valueMatches(input, &xdsmatcherv3.StringMatcher{MatchPattern: &xdsmatcherv3.StringMatcher_Prefix{Prefix: grpcContentType + "+"}}),
	)
}

// matchRequestsBefore returns the predicate request.time < timestamp(end), with which Envoy ends a fault without the
// registrar. Envoy's matcher accepts only a parsed expression.
func matchRequestsBefore(end time.Time) *predicate {
	buildCall := func(id int64, function string, args ...*celexpr.Expr) *celexpr.Expr {
		return &celexpr.Expr{Id: id, ExprKind: &celexpr.Expr_CallExpr{CallExpr: &celexpr.Expr_Call{Function: function, Args: args}}}
	}
	request := &celexpr.Expr{Id: 1, ExprKind: &celexpr.Expr_IdentExpr{IdentExpr: &celexpr.Expr_Ident{Name: "request"}}}
	start := &celexpr.Expr{Id: 2, ExprKind: &celexpr.Expr_SelectExpr{SelectExpr: &celexpr.Expr_Select{Operand: request, Field: "time"}}}
	seconds := &celexpr.Expr{Id: 3, ExprKind: &celexpr.Expr_ConstExpr{ConstExpr: &celexpr.Constant{ConstantKind: &celexpr.Constant_Int64Value{Int64Value: end.Unix()}}}}
	isBefore := &celexpr.ParsedExpr{Expr: buildCall(5, "_<_", start, buildCall(4, "timestamp", seconds))}
	return &predicate{MatchType: &xdsmatcherv3.Matcher_MatcherList_Predicate_SinglePredicate_{SinglePredicate: &xdsmatcherv3.Matcher_MatcherList_Predicate_SinglePredicate{
		Input: matchExtension("attributes", &xdsmatcherv3.HttpAttributesCelMatchInput{}),
		Matcher: &xdsmatcherv3.Matcher_MatcherList_Predicate_SinglePredicate_CustomMatch{
			CustomMatch: matchExtension("before", &xdsmatcherv3.CelMatcher{ExprMatch: &xdstypev3.CelExpression{CelExprParsed: isBefore}}),
		},
	}}}
}
