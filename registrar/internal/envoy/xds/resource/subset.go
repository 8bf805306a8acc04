package resource

import (
	_ "embed" // for the script
	"strings"

	accesslogv3 "github.com/envoyproxy/go-control-plane/envoy/config/accesslog/v3"
	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	routev3 "github.com/envoyproxy/go-control-plane/envoy/config/route/v3"
	luav3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/http/lua/v3"
	hcmv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/network/http_connection_manager/v3"
	matcherv3 "github.com/envoyproxy/go-control-plane/envoy/type/matcher/v3"
	"google.golang.org/protobuf/types/known/anypb"
)

// SubsetMark separates the port's cluster name from the selector in the name of a subset's cluster. No
// authority or address contains it.
const SubsetMark = "?"

const (
	luaName = "envoy.filters.http.lua"
	// subsetHost is the authority of requests that select pods, while Envoy routes them.
	subsetHost = "subset.invalid"
	// subsetVHost is the virtual host for it. No service has such a name.
	subsetVHost = "|subset"
	// ownMetadata is where the script stores the request's authority and the cluster's name.
	ownMetadata = "portolan"
	// printableRegex matches the parts of a cluster's name that a client can choose. ".*" would also match some bytes that
	// are not UTF-8. No response can contain such a name, so Envoy would request it forever.
	printableRegex = "[ -~]*"
)

//go:embed subset.lua
var subsetScript string

// subsets routes requests that select pods of their port. See subset.lua.
type subsets struct {
	// nameHeader is the request header with the name of the port's cluster, and names is an
	// expression for the values that lead to a service of this mesh.
	nameHeader, names string
	// hostHeader selects the virtual host. It is empty for the authority.
	hostHeader string
	limits     SubsetLimits
}

// buildScript returns the script for a whole route table.
func (s subsets) buildScript() string {
	code := strings.NewReplacer("NAME-HEADER", s.nameHeader, "SUBSET-HEADER", subsetHeader, "SUBSET-HOST", subsetHost).Replace(subsetScript)
	if s.hostHeader != "" {
		code = strings.Replace(code, `headers:replace(":authority"`, `headers:replace("`+s.hostHeader+`"`, 1)
	}
	if s.limits.OnlySelectable {
		code += buildSelectableScript(s.limits.Ports, s.nameHeader == destinationHeader)
	}
	return code
}

// buildLuaConfig returns the configuration of the Lua filter for a route table or a virtual host. It appends trailers.lua.
// The listeners have only the empty filter (subsetFilter), because a changed listener closes long-lived streams.
// Envoy runs equal code in one interpreter per thread, even after the table has changed.
func buildLuaConfig(code string) map[string]*anypb.Any {
	return map[string]*anypb.Any{luaName: packAny(&luav3.LuaPerRoute{
		Override: &luav3.LuaPerRoute_SourceCode{SourceCode: &corev3.DataSource{
			Specifier: &corev3.DataSource_InlineString{InlineString: code + buildHoldScript()},
		}},
		SharedVmId: ownMetadata,
	})}
}

// subsetFilter runs the script of the route table.
func subsetFilter() *hcmv3.HttpFilter { return httpFilter(luaName, packAny(&luav3.Lua{})) }

// buildVirtualHost returns the virtual host for requests that the script has changed.
func (s subsets) buildVirtualHost() *routev3.VirtualHost {
	var routes []*routev3.Route
	for _, name := range s.limits.Closed {
		prefix := &matcherv3.StringMatcher{MatchPattern: &matcherv3.StringMatcher_Prefix{Prefix: name + SubsetMark}}
		routes = append(routes, s.buildRoutes(prefix, true)...)
	}
	routes = append(routes, s.buildRoutes(buildRegexMatcher("("+s.names+`)\`+SubsetMark+printableRegex), s.limits.AtCap)...)
	return &routev3.VirtualHost{Name: subsetVHost, Domains: []string{subsetHost}, Routes: append(routes, buildDirectResponse(404, unknownSubset))}
}

// buildRoutes returns the routes to the subsets whose cluster names match.
func (s subsets) buildRoutes(names *matcherv3.StringMatcher, atCap bool) []*routev3.Route {
	r := &routev3.Route{Match: anyPath(), Action: buildForwardAction(&routev3.RouteAction{
		ClusterSpecifier:     &routev3.RouteAction_ClusterHeader{ClusterHeader: subsetHeader},
		HostRewriteSpecifier: &routev3.RouteAction_HostRewrite{HostRewrite: storedByScript("authority")},
	})}
	r.Match.Headers = []*routev3.HeaderMatcher{{Name: subsetHeader, HeaderMatchSpecifier: &routev3.HeaderMatcher_StringMatch{StringMatch: names}}}
	if atCap {
		disableOnDemand(r)
	}
	if s.limits.OnlySelectable {
		return restrictToSelectable(r)
	}
	return []*routev3.Route{r}
}

// storedByScript returns the format string that reads a value stored by the script.
func storedByScript(key string) string { return "%DYNAMIC_METADATA(" + ownMetadata + ":" + key + ")%" }

// matchStoredByScript matches requests for which the script has stored a value.
func matchStoredByScript(key string) *matcherv3.MetadataMatcher {
	return &matcherv3.MetadataMatcher{
		Filter: ownMetadata,
		Path:   []*matcherv3.MetadataMatcher_PathSegment{{Segment: &matcherv3.MetadataMatcher_PathSegment_Key{Key: key}}},
		Value:  &matcherv3.ValueMatcher{MatchPattern: &matcherv3.ValueMatcher_PresentMatch{PresentMatch: true}},
	}
}

// subsetReply explains Envoy's own response with this flag to a request that selects pods.
func subsetReply(flag string, r reason) *hcmv3.ResponseMapper {
	selects := &accesslogv3.AccessLogFilter{FilterSpecifier: &accesslogv3.AccessLogFilter_MetadataFilter{
		MetadataFilter: &accesslogv3.MetadataFilter{
			Matcher:            matchStoredByScript("subset"),
			MatchIfKeyNotFound: wrapBool(false),
		},
	}}
	return buildReasonMapper(ifAll(repliesFor(flag), selects), r)
}
