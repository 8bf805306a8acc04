package resource

import (
	"cmp"
	"slices"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	routev3 "github.com/envoyproxy/go-control-plane/envoy/config/route/v3"
	ondemandv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/http/on_demand/v3"
	"google.golang.org/protobuf/types/known/anypb"

	"github.com/portolan-mesh/portolan/api/authority"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// VirtualHost routes some authorities of a service to a cluster.
type VirtualHost struct {
	// Name is unique in the table.
	Name string
	// Domains are authorities in lowercase, or "F:*" for the other ports of F. Envoy compares them
	// case-insensitively and prefers exact matches.
	Domains []string
	// Cluster is the cluster for the domains. It need not exist yet, because Envoy requests it on demand. If it
	// is empty, the authorities are refused, with 503 for a bare host or a host with a valid port, and
	// otherwise with 404.
	Cluster string
	// Imported is true for a service of another mesh, whose cluster may have a ServiceCluster.Host.
	Imported bool
}

// ServiceCluster.Host is in the metadata of the cluster and not in the route, because routes by
// destination address serve all clusters. These formats fall back to the request's authority or to the
// address that the application dialed. Without a fallback, Envoy would send "-".
const (
	hostKey                = "host"
	clusterHostOperator    = `{"command":"CLUSTER_METADATA","param":"` + ownMetadata + ":" + hostKey + `"}`
	clusterHostOrAuthority = `%COALESCE({"operators":[` + clusterHostOperator + `,{"command":"REQ","param":":AUTHORITY"}]})%`
	clusterHostOrDialed    = `%COALESCE({"operators":[` + clusterHostOperator + `,"DOWNSTREAM_LOCAL_ADDRESS"]})%`
)

// NewVirtualHost builds one virtual host. Callers keep the message while the service's ports stay the same, and
// use it in every table; it must not be changed. A virtual host without a cluster has no routes, and Routes
// adds its responses.
func NewVirtualHost(v VirtualHost) *routev3.VirtualHost {
	out := &routev3.VirtualHost{
		Name:    v.Name,
		Domains: slices.Compact(slices.Sorted(slices.Values(v.Domains))),
	}
	if v.Cluster == "" {
		return out
	}
	action := &routev3.RouteAction{ClusterSpecifier: &routev3.RouteAction_Cluster{Cluster: v.Cluster}}
	if v.Imported {
		action.HostRewriteSpecifier = &routev3.RouteAction_HostRewrite{HostRewrite: clusterHostOrAuthority}
	}
	out.Routes = []*routev3.Route{{Match: anyPath(), Action: buildForwardAction(action)}}
	return out
}

// RouteTable holds the parameters of the route table of a node's outbound HTTP listeners.
type RouteTable struct {
	// VirtualHosts are the catalog's virtual hosts, built by NewVirtualHost, in any order.
	VirtualHosts []*routev3.VirtualHost
	// Index has the services that are not in VirtualHosts, in any order. A domain in VirtualHosts overrides it.
	Index []IndexEntry
	// Domain is the mesh domain.
	Domain string
	// AtCap stops Envoy from requesting further unknown names. The table refuses them with 503.
	AtCap bool
	// Subsets restricts the subsets of a port's pods that Envoy may request.
	Subsets SubsetLimits
	// DestinationsAtCap stops Envoy from requesting further clusters by dialed address.
	DestinationsAtCap bool
}

// The names of the table's own virtual hosts. No service has such a name.
const (
	refusedHost  = "|refused"
	absentVHost  = "|absent"
	catchAllHost = "|any"
	servedHost   = "|served"
)

// Routes builds the route table: the catalog's routable names, its refused names, requests without an
// authority, and a catch-all. The catch-all first consults the index. Otherwise, an authority that has the form of
// a mesh name is the name of a cluster, which Envoy requests on demand. Every other authority gets a 404.
//
// One virtual host contains the refused names of all services. A virtual host per service would double the
// table's memory and the time of an update: with 3,000 services of two ports each, 190 ms of Envoy's main
// thread instead of 85.
func Routes(t RouteTable) *routev3.RouteConfiguration {
	hosts := make([]*routev3.VirtualHost, 0, len(t.VirtualHosts)+2)
	refused := &routev3.VirtualHost{Name: refusedHost, Routes: buildRefusalRoutes(refusedRegex(), unservedPort)}
	for _, h := range t.VirtualHosts {
		if len(h.GetRoutes()) > 0 || len(h.GetDomains()) == 0 { // a result of CompactHost shows neither
			hosts = append(hosts, h)
		} else {
			refused.Domains = append(refused.GetDomains(), h.GetDomains()...)
		}
	}
	slices.SortFunc(hosts, compareHosts)
	if len(refused.GetDomains()) > 0 {
		slices.Sort(refused.GetDomains())
		hosts = append(hosts, refused)
	}
	s := subsets{nameHeader: ":authority", names: authority.AnyRegex(t.Domain), limits: t.Subsets}
	others := catchAll(t)
	if len(t.Index) > 0 {
		addIndex(others, t.Index, s.buildScript())
	}
	return outboundRoutes(RoutesName, s, append(hosts, buildNoAuthorityHost(t.DestinationsAtCap), others))
}

// DestinationRoutes builds the route table of pods with ByDestination. All requests go to the dialed address,
// because a reverse proxy forwards the authority sent by its client, which may be the proxy's own name. The caps
// are as in RouteTable. routed holds results of NewRoutedDestination and NewServedDestinations.
func DestinationRoutes(atCap bool, limits SubsetLimits, routed ...*routev3.VirtualHost) *routev3.RouteConfiguration {
	hosts, header := buildDialedHosts(atCap, buildDestinationRoute(atCap, clusterHostOrAuthority), routed)
	s := subsets{nameHeader: destinationHeader, hostHeader: header, names: model.HTTPDestination + printableRegex, limits: limits}
	out := outboundRoutes(DestinationRoutesName, s, hosts)
	out.VhostHeader = header
	return out
}

// NewServedDestinations builds a virtual host of DestinationRoutes for the addresses of HTTP ports. Envoy may request
// their clusters even at the cap, which any pod on the node can reach by dialing wrong addresses.
func NewServedDestinations(domains []string) *routev3.VirtualHost {
	return &routev3.VirtualHost{
		Name: servedHost, Domains: slices.Compact(slices.Sorted(slices.Values(domains))),
		Routes: []*routev3.Route{buildNoAuthorityRoute(false), buildDestinationRoute(false, clusterHostOrAuthority)},
	}
}

// buildDialedHosts returns the virtual hosts of a table that routes by the dialed address, and the header that selects among
// them, which is empty for the authority. Requests to other addresses than those of routed use the route others.
func buildDialedHosts(atCap bool, others *routev3.Route, routed []*routev3.VirtualHost) (hosts []*routev3.VirtualHost, header string) {
	last := &routev3.VirtualHost{Name: catchAllHost, Domains: []string{"*"}, Routes: []*routev3.Route{others}}
	if len(routed) == 0 {
		return []*routev3.VirtualHost{buildNoAuthorityHost(atCap), last}, ""
	}
	last.Routes = []*routev3.Route{buildNoAuthorityRoute(atCap), others}
	return append(slices.SortedFunc(slices.Values(routed), compareHosts), last), destinationHeader
}

func compareHosts(a, b *routev3.VirtualHost) int { return cmp.Compare(a.GetName(), b.GetName()) }

func outboundRoutes(name string, s subsets, hosts []*routev3.VirtualHost) *routev3.RouteConfiguration {
	out := onDemandRoutes(name, append(hosts, s.buildVirtualHost()))
	out.TypedPerFilterConfig = buildLuaConfig(s.buildScript())
	return out
}

// onDemandRoutes returns a route table whose clusters need not exist yet.
func onDemandRoutes(name string, hosts []*routev3.VirtualHost) *routev3.RouteConfiguration {
	return &routev3.RouteConfiguration{
		Name:             name,
		VirtualHosts:     hosts,
		ValidateClusters: wrapBool(false),
		// Applications must not receive the headers that the mesh has set.
		RequestHeadersToRemove:  []string{destinationHeader, subsetHeader},
		ResponseHeadersToRemove: []string{NotDeliveredHeader, outcomeHeader},
	}
}

func catchAll(t RouteTable) *routev3.VirtualHost {
	routes := buildRefusalRoutes(authority.MeshRegex(t.Domain), tooManyNames)
	if !t.AtCap {
		routes[0] = &routev3.Route{Match: routes[0].GetMatch(), Action: buildForwardAction(&routev3.RouteAction{
			ClusterSpecifier: &routev3.RouteAction_ClusterHeader{ClusterHeader: ":authority"},
		})}
	}
	return &routev3.VirtualHost{Name: catchAllHost, Domains: []string{"*"}, Routes: routes}
}

// buildNoAuthorityHost routes a request without an authority to the address that its connection dialed. The
// application gets that address as the authority, because HTTP/1.1 requires one.
func buildNoAuthorityHost(atCap bool) *routev3.VirtualHost {
	return &routev3.VirtualHost{Name: absentVHost, Domains: []string{absentHost}, Routes: []*routev3.Route{buildDestinationRoute(atCap, clusterHostOrDialed)}}
}

// buildNoAuthorityRoute is like buildNoAuthorityHost, for a table in which the authority does not select the virtual host.
func buildNoAuthorityRoute(atCap bool) *routev3.Route {
	r := buildDestinationRoute(atCap, clusterHostOrDialed)
	r.Match.Headers = []*routev3.HeaderMatcher{authorityMatch(matchText(model.TextMatch{Value: absentHost}))}
	return r
}

// buildDialedRoute is like buildDestinationRoute, but keeps the authority.
func buildDialedRoute() *routev3.Route {
	r := buildDestinationRoute(false, "")
	r.GetRoute().HostRewriteSpecifier = nil
	return r
}

// buildDestinationRoute returns a route to the address that the connection dialed. At the cap Envoy requests no
// further clusters, but existing clusters still work.
func buildDestinationRoute(atCap bool, hostFormat string) *routev3.Route {
	r := &routev3.Route{Match: anyPath(), Action: buildForwardAction(&routev3.RouteAction{
		ClusterSpecifier:     &routev3.RouteAction_ClusterHeader{ClusterHeader: destinationHeader},
		HostRewriteSpecifier: &routev3.RouteAction_HostRewrite{HostRewrite: hostFormat},
	})}
	if atCap {
		disableOnDemand(r)
	}
	return r
}

// disableOnDemand stops Envoy from requesting clusters for the route.
func disableOnDemand(r *routev3.Route) {
	r.TypedPerFilterConfig = map[string]*anypb.Any{onDemandName: packAny(&ondemandv3.PerRouteConfig{})}
}

// buildRefusalRoutes returns routes that respond with 503 and the given reason if the authority matches the
// expression, and with 404 otherwise.
func buildRefusalRoutes(expression string, valid reason) []*routev3.Route {
	unavailable := buildDirectResponse(503, valid)
	unavailable.Match.Headers = []*routev3.HeaderMatcher{authorityMatch(buildRegexMatcher(expression))}
	return []*routev3.Route{unavailable, buildDirectResponse(404, unknownName)}
}

// refusedRegex matches a host alone and a host with a valid port. The virtual
// host's domains have already matched the host.
func refusedRegex() string { return "[^:]*|" + authority.PortRegex() }

// buildForwardAction returns an action without a timeout, so that the client decides how long it waits.
func buildForwardAction(a *routev3.RouteAction) *routev3.Route_Route {
	a.Timeout = wrapDuration(0)
	a.ClusterNotFoundResponseCode = routev3.RouteAction_SERVICE_UNAVAILABLE
	a.Priority = corev3.RoutingPriority_DEFAULT
	return &routev3.Route_Route{Route: a}
}
