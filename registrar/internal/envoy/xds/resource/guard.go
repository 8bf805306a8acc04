package resource

import (
	"math"
	"slices"

	mutationrulesv3 "github.com/envoyproxy/go-control-plane/envoy/config/common/mutation_rules/v3"
	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	routev3 "github.com/envoyproxy/go-control-plane/envoy/config/route/v3"
	headermutationv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/http/early_header_mutation/header_mutation/v3"
	matcherv3 "github.com/envoyproxy/go-control-plane/envoy/type/matcher/v3"
	typev3 "github.com/envoyproxy/go-control-plane/envoy/type/v3"

	"github.com/portolan-mesh/portolan/api/port"
)

// appRoutes returns the route table of one port's inbound chain. The SNI has already selected the port. The
// routes reject requests for other ports or services, with a response that makes the caller's Envoy try another
// endpoint:
//
//   - The service's own names pass, without a port or with this port.
//   - Any other authority under the mesh domain, including an own name with another port, gets a 421. The
//     exception is an SNI that includes the service name. The caller then dialed the service's address, and the
//     authority may come from the caller's own client.
//   - All other authorities (an IP address, the application's public name) pass.
func appRoutes(p Pod, pt port.Port) *routev3.RouteConfiguration {
	cluster := AppClusterName(p.ID, pt.Number)
	guarded := []*routev3.Route{upgradeWithBody()}
	if pt.Protocol == port.HTTP {
		guarded = append(guarded, retrySafeRequests(appRoute(cluster)))
	}
	guarded = append(guarded, retryRefusedStreams(appRoute(cluster)), appRoute(cluster))
	byAuthority := &routev3.HeaderMatcher{
		Name: serverNameHeader,
		HeaderMatchSpecifier: &routev3.HeaderMatcher_StringMatch{StringMatch: &matcherv3.StringMatcher{
			MatchPattern: &matcherv3.StringMatcher_Exact{Exact: p.Service.ServerName(pt)},
		}},
		InvertMatch: true, TreatMissingHeaderAsEmpty: true,
	}
	return guardedRoutes(chainName(pt.Number), withPort(p.sortedNames(), portText(pt.Number)), guarded, otherNames(p.Domain, byAuthority))
}

// guardedRoutes returns the route table of a chain to the application. Requests for the own names use the
// routes in guarded. Requests for other names are matched against others first.
func guardedRoutes(name string, own []string, guarded, others []*routev3.Route) *routev3.RouteConfiguration {
	return &routev3.RouteConfiguration{
		Name: name,
		VirtualHosts: []*routev3.VirtualHost{
			{Name: "own", Domains: own, Routes: guarded},
			{Name: "other", Domains: []string{"*"}, Routes: append(others, guarded...)},
		},
	}
}

// withPort returns each name without and with the port, which may be "*".
func withPort(names []string, number string) []string {
	out := make([]string, 0, 2*len(names))
	for _, name := range names {
		out = append(out, name, name+":"+number)
	}
	return out
}

// otherNames returns routes that reject authorities under the mesh domain, provided that the extra headers
// match.
func otherNames(domain string, also ...*routev3.HeaderMatcher) []*routev3.Route {
	return []*routev3.Route{
		buildMisdirectedRoute(append(slices.Clone(also), authorityMatch(&matcherv3.StringMatcher{
			MatchPattern: &matcherv3.StringMatcher_Suffix{Suffix: "." + domain}, IgnoreCase: true,
		}))...),
		buildMisdirectedRoute(append(slices.Clone(also), authorityMatch(&matcherv3.StringMatcher{
			MatchPattern: &matcherv3.StringMatcher_Contains{Contains: "." + domain + ":"}, IgnoreCase: true,
		}))...),
	}
}

// appRoute forwards to the application. It removes the mesh's own headers, including any that the
// application forged. The response header is removed here and not for the whole table, because the table's
// removals are applied after a route's own additions.
func appRoute(cluster string, headers ...*routev3.HeaderMatcher) *routev3.Route {
	match := anyPath()
	match.Headers = slices.Clone(headers)
	return &routev3.Route{
		Match: match,
		Action: &routev3.Route_Route{Route: &routev3.RouteAction{
			ClusterSpecifier: &routev3.RouteAction_Cluster{Cluster: cluster},
			Timeout:          wrapDuration(0),
		}},
		RequestHeadersToRemove:  []string{serverNameHeader, requestHeader},
		ResponseHeadersToRemove: []string{NotDeliveredHeader, ReasonHeader},
	}
}

// upgradeWithBody refuses a protocol upgrade whose request has a body. Envoy holds the body back until the
// application accepts the upgrade, because it could be a forged request. An application that reads the body
// first would deadlock with it. Only an Envoy of v0.6.0 needs this route, because the module refuses such
// requests, also with a chunked body.
func upgradeWithBody() *routev3.Route {
	r := buildDirectResponse(501, bodyOfUpgrade)
	r.Match.Headers = []*routev3.HeaderMatcher{
		matchPresent("upgrade"),
		{Name: "content-length", HeaderMatchSpecifier: &routev3.HeaderMatcher_RangeMatch{RangeMatch: &typev3.Int64Range{Start: 1, End: math.MaxInt64}}},
	}
	return r
}

func matchPresent(name string) *routev3.HeaderMatcher {
	return &routev3.HeaderMatcher{Name: name, HeaderMatchSpecifier: &routev3.HeaderMatcher_PresentMatch{PresentMatch: true}}
}

const statusMisdirected = 421

// buildMisdirectedRoute returns a route that responds with 421 and NotDeliveredHeader.
func buildMisdirectedRoute(headers ...*routev3.HeaderMatcher) *routev3.Route {
	r := buildDirectResponse(statusMisdirected, otherPort)
	r.Match.Headers = headers
	r.ResponseHeadersToAdd = append(r.GetResponseHeadersToAdd(), notDelivered("1"))
	return r
}

// notServed returns the route table of the chain for unserved SNI values.
func notServed(p Pod) *routev3.RouteConfiguration {
	r := buildDirectResponse(503, withdrawnPort)
	if p.hasSingleHTTPPort() && len(p.Exports) == 0 {
		r = buildDirectResponse(statusMisdirected, otherPort)
	}
	r.ResponseHeadersToAdd = append(r.GetResponseHeadersToAdd(), notDelivered("1"))
	return &routev3.RouteConfiguration{
		Name:         chainUnknown,
		VirtualHosts: []*routev3.VirtualHost{{Name: "any", Domains: []string{"*"}, Routes: []*routev3.Route{r}}},
	}
}

func notDelivered(value string) *corev3.HeaderValueOption {
	return setHeader(NotDeliveredHeader, value)
}

// anyPath matches every path that Envoy forwards. Envoy itself refuses the path
// "*" of OPTIONS.
func anyPath() *routev3.RouteMatch {
	return &routev3.RouteMatch{PathSpecifier: &routev3.RouteMatch_Prefix{Prefix: "/"}}
}

func authorityMatch(m *matcherv3.StringMatcher) *routev3.HeaderMatcher {
	return &routev3.HeaderMatcher{
		Name:                 ":authority",
		HeaderMatchSpecifier: &routev3.HeaderMatcher_StringMatch{StringMatch: m},
	}
}

func buildRegexMatcher(expression string) *matcherv3.StringMatcher {
	return &matcherv3.StringMatcher{MatchPattern: &matcherv3.StringMatcher_SafeRegex{
		SafeRegex: &matcherv3.RegexMatcher{Regex: expression},
	}}
}

// replaceOwnHeaders removes the mesh's headers that a caller has sent, and then sets these, before the route is selected.
func replaceOwnHeaders(headers ...*corev3.HeaderValueOption) []*corev3.TypedExtensionConfig {
	return replaceHeaders(nil, headers)
}

// replaceInboundHeaders also removes x-forwarded-client-cert in the spellings with underscores, which Envoy does not replace. A
// server that turns headers into CGI variables gives all of them the same name.
func replaceInboundHeaders(headers ...*corev3.HeaderValueOption) []*corev3.TypedExtensionConfig {
	return replaceHeaders([]string{
		"x-forwarded-client_cert", "x-forwarded_client-cert", "x-forwarded_client_cert",
		"x_forwarded-client-cert", "x_forwarded-client_cert", "x_forwarded_client-cert", "x_forwarded_client_cert",
	}, headers)
}

func replaceHeaders(alsoRemoved []string, headers []*corev3.HeaderValueOption) []*corev3.TypedExtensionConfig {
	mutations := []*mutationrulesv3.HeaderMutation{{Action: &mutationrulesv3.HeaderMutation_RemoveOnMatch_{
		RemoveOnMatch: &mutationrulesv3.HeaderMutation_RemoveOnMatch{
			KeyMatcher: &matcherv3.StringMatcher{MatchPattern: &matcherv3.StringMatcher_Prefix{Prefix: ownHeaderPrefix}},
		},
	}}}
	for _, name := range alsoRemoved {
		mutations = append(mutations, &mutationrulesv3.HeaderMutation{Action: &mutationrulesv3.HeaderMutation_Remove{Remove: name}})
	}
	for _, h := range headers {
		mutations = append(mutations, appendHeader(h))
	}
	return []*corev3.TypedExtensionConfig{
		packExtension("envoy.http.early_header_mutation.header_mutation", &headermutationv3.HeaderMutation{Mutations: append(mutations, exposeChunks())}),
	}
}

func appendHeader(h *corev3.HeaderValueOption) *mutationrulesv3.HeaderMutation {
	return &mutationrulesv3.HeaderMutation{Action: &mutationrulesv3.HeaderMutation_Append{Append: h}}
}
