package resource

import (
	xdscorev3 "github.com/cncf/xds/go/xds/core/v3"
	xdsmatcherv3 "github.com/cncf/xds/go/xds/type/matcher/v3"
	rbacv3 "github.com/envoyproxy/go-control-plane/envoy/config/rbac/v3"
	httprbacv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/http/rbac/v3"
	networkinputsv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/matching/common_inputs/network/v3"
	sslinputsv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/matching/common_inputs/ssl/v3"
)

// buildPortRBAC returns the filter for the requests to one port. Without a matcher it does nothing.
func buildPortRBAC(callers allowedCallers) *httprbacv3.RBAC {
	if callers.all {
		return &httprbacv3.RBAC{}
	}
	return &httprbacv3.RBAC{Matcher: buildCallerMatcher(callers)}
}

// buildAnyPortRBAC returns the filter for the requests to ServiceListeners. It checks the port that Envoy will dial.
func buildAnyPortRBAC(rule allowedByPort) *httprbacv3.RBAC {
	if len(rule.ports) == 0 || rule.allowsAll() {
		return buildPortRBAC(rule.others)
	}
	byPort := make(map[string]*xdsmatcherv3.Matcher_OnMatch, len(rule.ports))
	for number, callers := range rule.callers {
		byPort[portText(number)] = decideByCaller(callers)
	}
	out := matchExact(matchExtension("port", &networkinputsv3.FilterStateInput{Key: portKey}), byPort)
	out.OnNoMatch = decideByCaller(rule.others)
	return &httprbacv3.RBAC{Matcher: out}
}

func decideByCaller(callers allowedCallers) *xdsmatcherv3.Matcher_OnMatch {
	if callers.all {
		return decide(rbacv3.RBAC_ALLOW)
	}
	return useMatcher(buildCallerMatcher(callers))
}

// buildCallerMatcher looks the caller up in maps, so the cost of a request does not grow with the list. It denies
// explicitly, because after a nested matcher without a result Envoy would continue with the callers of other ports.
func buildCallerMatcher(callers allowedCallers) *xdsmatcherv3.Matcher {
	out := &xdsmatcherv3.Matcher{OnNoMatch: decide(rbacv3.RBAC_DENY)}
	if len(callers.prefixes) > 0 {
		out.MatcherType = &xdsmatcherv3.Matcher_MatcherTree_{MatcherTree: &xdsmatcherv3.Matcher_MatcherTree{
			Input: uriInput(),
			TreeType: &xdsmatcherv3.Matcher_MatcherTree_PrefixMatchMap{
				PrefixMatchMap: &xdsmatcherv3.Matcher_MatcherTree_MatchMap{Map: allowEach(callers.prefixes)},
			},
		}}
	}
	if len(callers.ids) == 0 {
		return out
	}
	exact := matchExact(uriInput(), allowEach(callers.ids))
	exact.OnNoMatch = useMatcher(out)
	return exact
}

func allowEach(keys []string) map[string]*xdsmatcherv3.Matcher_OnMatch {
	out := make(map[string]*xdsmatcherv3.Matcher_OnMatch, len(keys))
	for _, key := range keys {
		out[key] = decide(rbacv3.RBAC_ALLOW)
	}
	return out
}

func decide(action rbacv3.RBAC_Action) *xdsmatcherv3.Matcher_OnMatch {
	return &xdsmatcherv3.Matcher_OnMatch{OnMatch: &xdsmatcherv3.Matcher_OnMatch_Action{
		Action: matchExtension(action.String(), &rbacv3.Action{Name: action.String(), Action: action}),
	}}
}

// uriInput is a comma-separated list of all URIs in the client's certificate.
func uriInput() *xdscorev3.TypedExtensionConfig {
	return matchExtension("uri_san", &sslinputsv3.UriSanInput{})
}
