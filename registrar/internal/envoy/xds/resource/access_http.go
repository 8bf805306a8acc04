package resource

import (
	"cmp"

	xdscorev3 "github.com/cncf/xds/go/xds/core/v3"
	xdsmatcherv3 "github.com/cncf/xds/go/xds/type/matcher/v3"
	accesslogv3 "github.com/envoyproxy/go-control-plane/envoy/config/accesslog/v3"
	rbacv3 "github.com/envoyproxy/go-control-plane/envoy/config/rbac/v3"
	networkinputsv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/matching/common_inputs/network/v3"
	sslinputsv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/matching/common_inputs/ssl/v3"
	matcherv3 "github.com/envoyproxy/go-control-plane/envoy/type/matcher/v3"

	"github.com/portolan-mesh/portolan/api/access"
)

// The filter's dynamic metadata has the names of the deciding actions, and the dry run's result.
const (
	accessMetadata    = "envoy.filters.http.rbac"
	enforcedActionKey = "enforced_effective_policy_id"
	enforcedResultKey = "enforced_engine_result"
	dryRunActionKey   = "shadow_effective_policy_id"
	dryRunResultKey   = "shadow_engine_result"
)

// formatAccessResult returns the format string for a key of that metadata.
func formatAccessResult(key string) string {
	return "%DYNAMIC_METADATA(" + accessMetadata + ":" + key + ")%"
}

// ifAccessResult selects the requests for which a key of that metadata matches.
func ifAccessResult(key string, value *matcherv3.StringMatcher) *accesslogv3.AccessLogFilter {
	return ifMetadata(accessMetadata, key, value)
}

// ifMetadata selects the requests for which a key of the dynamic metadata exists and matches.
func ifMetadata(namespace, key string, value *matcherv3.StringMatcher) *accesslogv3.AccessLogFilter {
	return &accesslogv3.AccessLogFilter{FilterSpecifier: &accesslogv3.AccessLogFilter_MetadataFilter{MetadataFilter: &accesslogv3.MetadataFilter{
		Matcher: &matcherv3.MetadataMatcher{
			Filter: namespace,
			Path:   []*matcherv3.MetadataMatcher_PathSegment{{Segment: &matcherv3.MetadataMatcher_PathSegment_Key{Key: key}}},
			Value:  &matcherv3.ValueMatcher{MatchPattern: &matcherv3.ValueMatcher_StringMatch{StringMatch: value}},
		},
		MatchIfKeyNotFound: wrapBool(false),
	}}}
}

// buildRuleMatcher returns the matcher for the scope's requests, or nil if the filter has nothing to do. For
// ServiceListeners, it checks the port that Envoy will dial.
func (s accessScope) buildRuleMatcher(rule access.Rule, own string) *xdsmatcherv3.Matcher {
	decideEntry := func(e access.Entry) *xdsmatcherv3.Matcher_OnMatch {
		if len(e.Requests) > 0 {
			return useMatcher(requestRule{entry: e, own: own, clients: s.clients, nameAction: nameEnforcedAction}.buildMatcher())
		}
		return decideByCaller(selectCallers(e.Callers, own, s.clients), "")
	}
	if s.port != anyPort {
		return decideEntry(rule.Find(s.port)).GetMatcher()
	}
	others, byPort := decideEntry(rule.Find(access.OtherPorts)), map[string]*xdsmatcherv3.Matcher_OnMatch{}
	allowsAll := others.GetMatcher() == nil
	for _, e := range rule {
		if e.Port != access.OtherPorts {
			decision := decideEntry(e)
			byPort[portText(e.Port)], allowsAll = decision, allowsAll && decision.GetMatcher() == nil
		}
	}
	if len(byPort) == 0 || allowsAll {
		return others.GetMatcher()
	}
	out := matchExact(portInput(), byPort)
	out.OnNoMatch = others
	return out
}

func portInput() *xdscorev3.TypedExtensionConfig {
	return matchExtension("port", &networkinputsv3.FilterStateInput{Key: portKey})
}

// decideByCaller has no nested matcher if it admits every caller. name is as for decide.
func decideByCaller(callers allowedCallers, name string) *xdsmatcherv3.Matcher_OnMatch {
	if callers.all {
		return decide(rbacv3.RBAC_ALLOW, name)
	}
	return useMatcher(buildCallerMatcher(callers, name))
}

// buildCallerMatcher looks the caller up in maps, so the cost of a request does not grow with the list. It denies
// explicitly, because after a nested matcher without a result Envoy would continue with the callers of other ports.
func buildCallerMatcher(callers allowedCallers, name string) *xdsmatcherv3.Matcher {
	out := &xdsmatcherv3.Matcher{OnNoMatch: decide(rbacv3.RBAC_DENY, name)}
	if len(callers.prefixes) > 0 {
		out.MatcherType = &xdsmatcherv3.Matcher_MatcherTree_{MatcherTree: &xdsmatcherv3.Matcher_MatcherTree{
			Input: uriInput(),
			TreeType: &xdsmatcherv3.Matcher_MatcherTree_PrefixMatchMap{
				PrefixMatchMap: &xdsmatcherv3.Matcher_MatcherTree_MatchMap{Map: allowEach(callers.prefixes, name)},
			},
		}}
	}
	if len(callers.ids) == 0 {
		return out
	}
	exact := matchExact(uriInput(), allowEach(callers.ids, name))
	exact.OnNoMatch = useMatcher(out)
	return exact
}

func allowEach(keys []string, name string) map[string]*xdsmatcherv3.Matcher_OnMatch {
	out := make(map[string]*xdsmatcherv3.Matcher_OnMatch, len(keys))
	for _, key := range keys {
		out[key] = decide(rbacv3.RBAC_ALLOW, name)
	}
	return out
}

// decide returns an action that Envoy reports under name. The default name is ALLOW or DENY.
func decide(action rbacv3.RBAC_Action, name string) *xdsmatcherv3.Matcher_OnMatch {
	return &xdsmatcherv3.Matcher_OnMatch{OnMatch: &xdsmatcherv3.Matcher_OnMatch_Action{
		Action: matchExtension(action.String(), &rbacv3.Action{Name: cmp.Or(name, action.String()), Action: action}),
	}}
}

// uriInput is a comma-separated list of all URIs in the client's certificate.
func uriInput() *xdscorev3.TypedExtensionConfig {
	return matchExtension("uri_san", &sslinputsv3.UriSanInput{})
}
