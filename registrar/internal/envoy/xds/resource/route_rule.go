package resource

import (
	"cmp"
	"maps"
	"net/netip"
	"slices"

	routev3 "github.com/envoyproxy/go-control-plane/envoy/config/route/v3"
	matcherv3 "github.com/envoyproxy/go-control-plane/envoy/type/matcher/v3"

	"github.com/portolan-mesh/portolan/api/port"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// BackendNamer returns the name of a backend's cluster. The selector may be nil.
type BackendNamer func(ref model.BackendRef, selector map[string]string) string

// RoutedPort holds the parameters of the virtual hosts for a port with Gateway API routes.
type RoutedPort struct {
	// Service is the parent, under which the routes' own responses count.
	Service model.ServiceKey
	// Number is the parent's port, which redirects keep.
	Number uint16
	Routes model.PortRoutes
	// TrustDomain is part of the callers' identities.
	TrustDomain string
	// SetsCookie is set if the cluster of a Service's port, or of one of its backends, sets a cookie.
	SetsCookie bool
}

// NewRoutedHost is like NewVirtualHost, for a port of a mesh hostname. v.Cluster gets the requests of the callers to which
// no route applies.
func NewRoutedHost(v VirtualHost, p RoutedPort, nameBackend BackendNamer) *routev3.VirtualHost {
	out := NewVirtualHost(v)
	return p.addRules(out, nameBackend, out.GetRoutes()...)
}

// NewRoutedDestination is like NewRoutedHost, for DestinationRoutes. The domains are cluster names for dialed addresses.
func NewRoutedDestination(v VirtualHost, p RoutedPort, nameBackend BackendNamer) *routev3.VirtualHost {
	out := NewRoutedHost(v, p, nameBackend)
	out.Routes = slices.Insert(out.GetRoutes(), 0, buildNoAuthorityRoute(false))
	return out
}

// NewRoutedService builds the virtual host of ServiceRoutes for a port of a ClusterIP. Its rules also apply to requests
// without an authority, for which the server's Envoy supplies one.
func NewRoutedService(clusterIP netip.Addr, p RoutedPort) *routev3.VirtualHost {
	name := KubeClusterName(port.ClassHTTP, netip.AddrPortFrom(clusterIP, p.Number))
	nameBackend := func(ref model.BackendRef, _ map[string]string) string {
		return KubeBackend{Service: ref.Target.Service, Port: ref.Port, IPv6: clusterIP.Is6()}.ClusterName()
	}
	return p.buildServiceHost([]string{name}, nameBackend)
}

// NewRoutedPods is like NewRoutedService for the pods of a headless Service, whose target port is p.Number. Every backend stands for
// the dialed pod. There must be at least one address.
func NewRoutedPods(addresses []netip.Addr, p RoutedPort) *routev3.VirtualHost {
	domains := make([]string, len(addresses))
	for i, ip := range addresses {
		domains[i] = KubeClusterName(port.ClassHTTP, netip.AddrPortFrom(ip, p.Number))
	}
	return p.buildServiceHost(domains, nil)
}

func (p RoutedPort) buildServiceHost(domains []string, nameBackend BackendNamer) *routev3.VirtualHost {
	out := p.addRules(&routev3.VirtualHost{Name: domains[0], Domains: domains}, nameBackend, buildNoAuthorityRoute(false), buildDialedRoute())
	maps.Copy(out.GetTypedPerFilterConfig(), enableHold()) // buildTrailerRoutes would triple the rules
	if p.SetsCookie {
		maps.Copy(out.GetTypedPerFilterConfig(), enableNewCookie())
	}
	return out
}

// CompactHost returns a virtual host that marshals to the same bytes, and of which only the name can be read. A host with rules
// takes an eighth of the memory in this form, and is not marshaled again for every table. The argument is modified.
func CompactHost(host *routev3.VirtualHost) *routev3.VirtualHost {
	out := &routev3.VirtualHost{Name: host.GetName()}
	host.Name = ""
	out.ProtoReflect().SetUnknown(packAny(host).GetValue())
	return out
}

// addRules replaces a virtual host's routes. It appends unrouted unless the rules apply to all callers.
func (p RoutedPort) addRules(host *routev3.VirtualHost, nameBackend BackendNamer, unrouted ...*routev3.Route) *routev3.VirtualHost {
	host.Routes, host.RetryPolicy = nil, retryPolicy() // the backends' clusters have none
	host.TypedPerFilterConfig = p.enableRoutedMarker()
	b := actionBuilder{port: p.Number, nameBackend: nameBackend}
	for _, scope := range p.Routes {
		routes := b.buildScope(scope)
		host.Routes = append(host.GetRoutes(), routes...)
		if scope.Namespace == "" {
			return host
		}
		callers := []*matcherv3.FilterStateMatcher{matchCallers(p.TrustDomain, scope.Namespace)}
		for _, r := range routes {
			r.Match.FilterState = callers
		}
	}
	host.Routes = append(host.GetRoutes(), unrouted...)
	return host
}

// matchCallers matches the connections of a namespace's pods. The listener sets the identity, so no client can forge it.
func matchCallers(trustDomain, namespace string) *matcherv3.FilterStateMatcher {
	prefix := OutboundSecret(model.Identity{TrustDomain: trustDomain, Namespace: namespace})
	return &matcherv3.FilterStateMatcher{Key: identityKey, Matcher: &matcherv3.FilterStateMatcher_StringMatch{
		StringMatch: &matcherv3.StringMatcher{MatchPattern: &matcherv3.StringMatcher_Prefix{Prefix: prefix}},
	}}
}

// buildScope returns routes that match every request.
func (b actionBuilder) buildScope(scope model.RouteScope) (out []*routev3.Route) {
	for _, rule := range scope.Rules {
		for _, part := range splitByRewrite(rule) {
			for _, r := range b.buildRoutes(rule, part.rewrite) {
				r.Name, r.Match = rule.Name(), completeMatch(part.match, r.GetMatch(), rule.Match)
				out = append(out, applyRetry(r, rule)...)
			}
		}
		if m := rule.Match; m.Path.Type == model.MatchPrefix && m.Path.Value == "/" && m.Method == "" && len(m.Headers)+len(m.Query) == 0 {
			return out
		}
	}
	return append(out, buildDirectResponse(404, noRule))
}

// pathPart is a path match, and the replacement of the text that it matches.
type pathPart struct {
	match   *routev3.RouteMatch
	rewrite string
}

// splitByRewrite returns the path matches of a rule. Envoy replaces a prefix as plain text, so removing the prefix /a takes
// one match for /a and another for /a/.
func splitByRewrite(rule model.RoutedRule) []pathPart {
	path, change := rule.Match.Path, rule.Rule.Rewrite
	if rule.Rule.Redirect != nil {
		change = rule.Rule.Redirect.Path
	}
	switch {
	case change == nil || !change.IsPrefix || change.Value == path.Value:
		return []pathPart{{match: matchPath(path)}}
	case path.Value == "/":
		return []pathPart{{matchPath(path), change.Value + "/"}}
	case change.Value != "/":
		return []pathPart{{matchPath(path), change.Value}}
	}
	return []pathPart{
		{&routev3.RouteMatch{PathSpecifier: &routev3.RouteMatch_Path{Path: path.Value}}, "/"},
		{&routev3.RouteMatch{PathSpecifier: &routev3.RouteMatch_Prefix{Prefix: path.Value + "/"}}, "/"},
	}
}

func matchPath(m model.TextMatch) *routev3.RouteMatch {
	switch {
	case m.Type == model.MatchExact:
		return &routev3.RouteMatch{PathSpecifier: &routev3.RouteMatch_Path{Path: m.Value}}
	case m.Type == model.MatchRegex:
		return &routev3.RouteMatch{PathSpecifier: &routev3.RouteMatch_SafeRegex{SafeRegex: &matcherv3.RegexMatcher{Regex: m.Value}}}
	case m.Value == "/":
		return anyPath()
	}
	return &routev3.RouteMatch{PathSpecifier: &routev3.RouteMatch_PathSeparatedPrefix{PathSeparatedPrefix: m.Value}}
}

// completeMatch returns a match with the path of path, the share of requests of share, and the other conditions of m.
func completeMatch(path, share *routev3.RouteMatch, m model.RouteMatch) *routev3.RouteMatch {
	out := &routev3.RouteMatch{PathSpecifier: path.GetPathSpecifier(), RuntimeFraction: share.GetRuntimeFraction()}
	headers := m.Headers
	if m.Method != "" {
		headers = append([]model.TextMatch{{Name: ":method", Value: m.Method}}, headers...)
	}
	for _, h := range headers {
		out.Headers = append(out.GetHeaders(), matchHeader(cmp.Or(map[string]string{"host": ":authority"}[h.Name], h.Name), h))
	}
	for _, q := range m.Query {
		out.QueryParameters = append(out.GetQueryParameters(), &routev3.QueryParameterMatcher{
			Name: q.Name, QueryParameterMatchSpecifier: &routev3.QueryParameterMatcher_StringMatch{StringMatch: matchText(q)},
		})
	}
	return out
}

func matchText(m model.TextMatch) *matcherv3.StringMatcher {
	if m.Type == model.MatchRegex {
		return buildRegexMatcher(m.Value)
	}
	return &matcherv3.StringMatcher{MatchPattern: &matcherv3.StringMatcher_Exact{Exact: m.Value}}
}
