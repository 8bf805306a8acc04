package resource

import (
	"slices"

	accesslogv3 "github.com/envoyproxy/go-control-plane/envoy/config/accesslog/v3"
	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	listenerv3 "github.com/envoyproxy/go-control-plane/envoy/config/listener/v3"
	routev3 "github.com/envoyproxy/go-control-plane/envoy/config/route/v3"
	compositev3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/http/composite/v3"
	httprbacv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/http/rbac/v3"
	hcmv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/network/http_connection_manager/v3"
	setfilterstatev3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/network/set_filter_state/v3"
	tcpproxyv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/network/tcp_proxy/v3"
	"google.golang.org/grpc/codes"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/anypb"
)

// guardRequests returns the connection manager as a filter, and makes it check each request with the scope's access
// filter. The rate limits follow it, so that denied requests take no tokens. logs get each request once, and must exclude the denied ones. call is the tag's format string.
func (s accessScope) guardRequests(hcm *hcmv3.HttpConnectionManager, call string, logs ...*accesslogv3.AccessLog) *listenerv3.Filter {
	filter := &hcmv3.HttpFilter{
		Name:       s.filterName(),
		ConfigType: &hcmv3.HttpFilter_ConfigDiscovery{ConfigDiscovery: accessSource(&httprbacv3.RBAC{})},
	}
	hcm.HttpFilters = append([]*hcmv3.HttpFilter{filter, s.limitScope().buildOptionalReference()}, hcm.GetHttpFilters()...)
	if s.hasGate {
		hcm.HttpFilters = slices.Insert(hcm.GetHttpFilters(), 0, s.gateScope().buildOptionalReference())
	}
	httpServer.addHTTPFilter(hcm)
	s.exemptMisdirected(hcm.GetRouteConfig())
	// Only Envoy's own responses are mapped, so an application's 403 stays as it is.
	hcm.LocalReplyConfig.Mappers = slices.Concat([]*hcmv3.ResponseMapper{buildReasonMapper(deniedRequest(), notAllowed)}, buildLimitMappers(), hcm.GetLocalReplyConfig().GetMappers())
	hcm.AccessLogOptions = &hcmv3.HttpConnectionManager_HcmAccessLogOptions{AccessLogFlushInterval: wrapDuration(reportInterval)}
	logs = append(logs, s.countDenied(call, deniedRequest())...)
	logs = append(logs, countDryRun(call), countMethods(call), countEntries(call), countLimited(call), recordRequests(s.pod))
	hcm.AccessLog = s.addReports(logs)
	return networkFilter(hcmName, packAny(hcm))
}

// exemptMisdirected turns both filters off for the 421 routes. A caller with an outdated endpoint did not mean this pod,
// and would not try another pod after a 403 or a 429.
func (s accessScope) exemptMisdirected(routes *routev3.RouteConfiguration) {
	for _, host := range routes.GetVirtualHosts() {
		for _, r := range host.GetRoutes() {
			if r.GetDirectResponse().GetStatus() == statusMisdirected {
				r.TypedPerFilterConfig = map[string]*anypb.Any{
					s.filterName(): packAny(&httprbacv3.RBACPerRoute{}), s.limitScope().filterName(): packAny(&routev3.FilterConfig{Disabled: true}),
				}
			}
		}
	}
}

// guardConnections returns the filters that pass raw TCP to the cluster that the scope's access filter selects. logs get
// each connection once, and must exclude the denied ones. call is the tag's format string.
func (s accessScope) guardConnections(call string, logs ...*accesslogv3.AccessLog) []*listenerv3.Filter {
	proxy := tcpProxy("in_tcp", noCluster)
	// The application must not see a client before its certificate is verified. Envoy requires a
	// limit for early data in this mode; with 0 it stops reading until the application has accepted.
	proxy.UpstreamConnectMode, proxy.MaxEarlyDataBytes = tcpproxyv3.UpstreamConnectMode_ON_DOWNSTREAM_TLS_HANDSHAKE, wrapUint32(0)
	proxy.AccessLogOptions = &tcpproxyv3.TcpProxy_TcpAccessLogOptions{AccessLogFlushInterval: wrapDuration(reportInterval)}
	logs = append(logs, s.countDenied(call, repliesFor("NC"))...)
	proxy.AccessLog = s.addReports(append(logs, recordConnections(s.pod)))
	return []*listenerv3.Filter{
		{Name: s.filterName(), ConfigType: &listenerv3.Filter_ConfigDiscovery{ConfigDiscovery: accessSource(&setfilterstatev3.Config{})}},
		buildFramedSelector(),
		networkFilter(tcpProxyName, packAny(proxy)),
	}
}

// accessSource has no default configuration. If the filter does not arrive in time, Envoy opens the listener, but
// responds with 500 and closes raw TCP connections.
func accessSource(kind proto.Message) *corev3.ExtensionConfigSource {
	return &corev3.ExtensionConfigSource{ConfigSource: longTimeoutSource(), TypeUrls: []string{packAny(kind).GetTypeUrl()}}
}

// buildOptionalReference returns the place of a limit filter or a gate in a chain. The filter is a separate resource, so a
// change closes no connection. Until it arrives, it does nothing.
func (s accessScope) buildOptionalReference() *hcmv3.HttpFilter {
	source := accessSource(&compositev3.Composite{})
	source.DefaultConfig = packAny(&compositev3.Composite{})
	return &hcmv3.HttpFilter{Name: s.filterName(), ConfigType: &hcmv3.HttpFilter_ConfigDiscovery{ConfigDiscovery: source}}
}

// unreachedConnection selects the raw TCP connections that were allowed, but reached no application.
func unreachedConnection() *accesslogv3.AccessLogFilter { return repliesFor("UF", "UH", "UO", "URX") }

// isDenied is the CEL for a request that the access filter denied. The filter's metadata would be faster to read, but
// it is set only after the response.
const isDenied = "response.code_details.startsWith('rbac_access_denied')"

// deniedRequest selects the requests that the access filter denied. Envoy maps 403 to PermissionDenied, so the slow
// expression is evaluated only for these two statuses.
func deniedRequest() *accesslogv3.AccessLogFilter {
	return ifAll(grpcStatus(false, codes.PermissionDenied), ifExpression(isDenied))
}

// undeniedRequest selects all other requests.
func undeniedRequest() *accesslogv3.AccessLogFilter {
	return ifAny(grpcStatus(true, codes.PermissionDenied), ifExpression("!"+isDenied))
}
