package resource

import (
	"fmt"
	"net/netip"
	"regexp"
	"slices"
	"strings"

	xdsmatcherv3 "github.com/cncf/xds/go/xds/type/matcher/v3"
	mutationrulesv3 "github.com/envoyproxy/go-control-plane/envoy/config/common/mutation_rules/v3"
	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	routev3 "github.com/envoyproxy/go-control-plane/envoy/config/route/v3"
	matchingv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/common/matching/v3"
	actionv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/common/matcher/action/v3"
	commonfilterstatev3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/common/set_filter_state/v3"
	headermutationv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/http/header_mutation/v3"
	httpfilterstatev3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/http/set_filter_state/v3"
	hcmv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/network/http_connection_manager/v3"
	networkinputsv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/matching/common_inputs/network/v3"
	matcherv3 "github.com/envoyproxy/go-control-plane/envoy/type/matcher/v3"
	"google.golang.org/protobuf/types/known/anypb"

	"github.com/portolan-mesh/portolan/api/annotation"
	"github.com/portolan-mesh/portolan/api/port"
)

// A new cookie's value must exist before Envoy selects a pod, and a cluster's filters run only afterward. The virtual host
// therefore draws a random value for each request, and the cluster uses it if the request lacks the cookie. The value is filter
// state, which no client can set and no application receives.
//
// Rejected: the cookie that Envoy's hash policy generates. Its value depends only on the connection, which all users of an ingress
// controller share.

const (
	// newCookieKey names that filter state, and the filter that sets it.
	newCookieKey = "portolan.new_cookie"
	// newCookieFormat reads the value. It has a fallback because Envoy may get a cluster before the route table.
	newCookieFormat = `%COALESCE({"operators":[{"command":"FILTER_STATE","param":"` + newCookieKey + `:PLAIN"},"UNIQUE_ID"]})%`
	cookieHost      = "|cookies"
	// cookiesKey is the filter state in which the module joins several Cookie headers with a semicolon. Envoy would use a comma,
	// which a cookie's value can have too.
	cookiesKey = "portolan.cookies"
)

// buildNewCookieFilter returns the filter that draws the value. It runs only for the virtual hosts with enableNewCookie.
func buildNewCookieFilter() *hcmv3.HttpFilter {
	out := httpFilter(newCookieKey, packAny(&httpfilterstatev3.Config{}))
	out.Disabled = true
	return out
}

func enableNewCookie() map[string]*anypb.Any {
	value := buildState(newCookieKey, "%UNIQUE_ID%")
	value.FactoryKey = hashableString // it has the same hash as a cookie with this value
	return map[string]*anypb.Any{newCookieKey: packAny(&httpfilterstatev3.Config{OnRequestHeaders: []*commonfilterstatev3.FilterStateValue{value}})}
}

// NewCookieHost builds the virtual host of ServiceRoutes for the ports without routes whose clusters set a cookie.
func NewCookieHost(ports []netip.AddrPort) *routev3.VirtualHost {
	out := &routev3.VirtualHost{
		Name: cookieHost, TypedPerFilterConfig: enableNewCookie(),
		Routes: slices.Concat([]*routev3.Route{buildNoAuthorityRoute(false)}, buildTrailerRoutes(), []*routev3.Route{buildDialedRoute()}),
	}
	for _, at := range ports {
		out.Domains = append(out.GetDomains(), KubeClusterName(port.ClassHTTP, at))
	}
	out.Domains = slices.Compact(slices.Sorted(slices.Values(out.GetDomains())))
	return out
}

// useNewCookie makes a cluster hash the drawn value of a request that lacks the cookie, and set the cookie in the response.
func useNewCookie(key annotation.SessionKey, options *clientOptions) {
	options.hash[0].Terminal = true
	options.hash = append(options.hash, &routev3.RouteAction_HashPolicy{
		PolicySpecifier: &routev3.RouteAction_HashPolicy_FilterState_{FilterState: &routev3.RouteAction_HashPolicy_FilterState{Key: newCookieKey}},
	})
	cookie := setHeader("set-cookie", formatSetCookie(key))
	cookie.AppendAction = corev3.HeaderValueOption_APPEND_IF_EXISTS_OR_ADD
	skip := &xdsmatcherv3.Matcher_OnMatch{OnMatch: &xdsmatcherv3.Matcher_OnMatch_Action{Action: matchExtension("skip", &actionv3.SkipFilter{})}}
	options.filters = append(options.filters, httpFilter("set_cookie", packAny(&matchingv3.ExtensionWithMatcher{
		XdsMatcher: matchIf(matchCookie(key.Cookie), skip),
		ExtensionConfig: packExtension("set_cookie", &headermutationv3.HeaderMutation{Mutations: &headermutationv3.Mutations{
			ResponseMutations: []*mutationrulesv3.HeaderMutation{appendHeader(cookie)},
		}}),
	})))
}

// matchCookie matches the requests in which the cookie is not empty. Unlike a dot, \C also matches the bytes of other cookies
// that are not UTF-8.
func matchCookie(name string) *predicate {
	expression := `(\C*; *)?` + regexp.QuoteMeta(name) + `="?[^";]\C*`
	return anyOf(
		matchRegex(matchExtension("cookie", &matcherv3.HttpRequestHeaderMatchInput{HeaderName: "cookie"}), expression),
		matchRegex(matchExtension("cookies", &networkinputsv3.FilterStateInput{Key: cookiesKey}), expression),
	)
}

func formatSetCookie(key annotation.SessionKey) string {
	out := escapeFormat(key.Cookie) + "=" + newCookieFormat
	if key.Lifetime > 0 {
		out += fmt.Sprint("; Max-Age=", int64(key.Lifetime.Seconds()))
	}
	out += "; Path=/; HttpOnly"
	// Browsers drop a cookie with one of these prefixes unless it is Secure.
	if name := strings.ToLower(key.Cookie); strings.HasPrefix(name, "__host-") || strings.HasPrefix(name, "__secure-") {
		out += "; Secure"
	}
	return out
}
