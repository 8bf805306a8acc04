package resource

import (
	"net/netip"
	"slices"
	"time"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	listenerv3 "github.com/envoyproxy/go-control-plane/envoy/config/listener/v3"
	ondemandv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/http/on_demand/v3"
	httpinspectorv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/listener/http_inspector/v3"
	originaldstv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/listener/original_dst/v3"
	connectionlimitv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/network/connection_limit/v3"
	hcmv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/network/http_connection_manager/v3"
	tcpproxyv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/network/tcp_proxy/v3"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

const (
	// sniffTimeout is how long a connection to an HTTP port may stay silent before it is closed. HTTP clients keep spare
	// connections in their pools, and should close them first. Go's client does so after 90 seconds.
	sniffTimeout = 3 * time.Minute
	// tcpAttempts limits how many endpoints a TCP connection tries. None of the client's bytes are sent before
	// an endpoint accepts the handshake. The proxy cannot exclude endpoints that it has tried, and with many
	// concurrent connections the balancer may select a stale endpoint repeatedly. With one of two endpoints
	// stale, three attempts failed for one connection in fifty.
	tcpAttempts = hostPicks
	// acceptsPerEvent is how many connections a worker accepts from one pod before it serves other
	// sockets. By default Envoy accepts a whole burst, and its TLS handshakes then block every pod of
	// the node until they time out.
	acceptsPerEvent = 4

	// chainHTTP and chainTCP name the chains that serve all ports of one class.
	chainHTTP = "http"
	chainTCP  = "tcp"
	// The prefixes of the outbound listeners' statistics, which all pods share.
	outboundHTTPStats = "out_http"
	outboundTCPStats  = "out_tcp"

	connectionLimit = "envoy.filters.network.connection_limit"
	httpInspector   = "envoy.filters.listener.http_inspector"
	originalDst     = "envoy.filters.listener.original_dst"
	onDemandName    = "envoy.filters.http.on_demand"
	// dialedAddress is the address that the application dialed; originalDestination sets it.
	dialedAddress = "%DOWNSTREAM_LOCAL_ADDRESS%"
	dialedPort    = "%DOWNSTREAM_LOCAL_PORT%"
)

// OutboundHTTP builds the listener for the pod's captured HTTP connections. Requests are routed by their
// authority. They are routed by the address that the application dialed if they have no authority, which
// HTTP/1.0 allows, or if the pod has ByDestination. A connection whose first bytes are not HTTP matches no
// chain and is closed, so a raw TCP client never receives an HTTP response.
func OutboundHTTP(p Pod) (*listenerv3.Listener, error) {
	if err := p.validate(); err != nil {
		return nil, err
	}
	routes := RoutesName
	if p.ByDestination {
		routes = DestinationRoutesName
	}
	hcm := buildOutboundManager(routes, model.HTTPDestination)
	hcm.HttpFilters = append([]*hcmv3.HttpFilter{subsetFilter()}, hcm.GetHttpFilters()...)
	hcm.AccessLog = requestsFrom(fromService(p.Service, calledPort), p.asCaller())
	l := buildHTTPListener(p, OutboundHTTPListener(p.ID), OutboundHTTPPort,
		callerFilter(p), networkFilter(hcmName, packAny(hcm)))
	l.AccessLog = append(reportNotHTTP(p.Service, p.asCaller()), reportNoRequest(p.Service, p.asCaller())...)
	return describeChains(l, p, p.Service), nil
}

// buildOutboundManager returns the connection manager for a pod's captured requests. It sets destinationHeader to
// the prefix followed by the address that the application dialed.
func buildOutboundManager(routes, prefix string) *hcmv3.HttpConnectionManager {
	hcm := onDemandManager(outboundHTTPStats, routes)
	hcm.HttpFilters = append([]*hcmv3.HttpFilter{buildRoutedMarker()}, hcm.GetHttpFilters()...)
	httpClient.addHTTPFilter(hcm)
	hcm.EarlyHeaderMutationExtensions = replaceOwnHeaders(setHeader(destinationHeader, prefix+dialedAddress))
	hcm.HttpProtocolOptions.DefaultHostForHttp_10 = absentHost
	return hcm
}

// buildHTTPListener returns an outbound listener that passes the connections that begin with HTTP to the filters.
func buildHTTPListener(p Pod, name string, number uint32, filters ...*listenerv3.Filter) *listenerv3.Listener {
	l := buildOutboundListener(p, name, number)
	l.StatPrefix = outboundHTTPStats
	l.ListenerFilters = []*listenerv3.ListenerFilter{
		originalDestination(), httpClient.buildListenerFilter(), listenerFilter(httpInspector, &httpinspectorv3.HttpInspector{}),
	}
	l.ListenerFiltersTimeout = wrapDuration(sniffTimeout)
	l.FilterChains = []*listenerv3.FilterChain{httpClient.frameClients(buildCountedChain(chainHTTP, outboundHTTPStats, filters))}
	l.FilterChainMatcher = httpMatcher()
	return l
}

// onDemandManager routes requests with a route table served by the registrar. The on_demand filter pauses a
// request whose route has a cluster that Envoy does not know, and requests that cluster.
func onDemandManager(statPrefix, routes string) *hcmv3.HttpConnectionManager {
	hcm := connectionManager(statPrefix)
	hcm.RouteSpecifier = &hcmv3.HttpConnectionManager_Rds{Rds: &hcmv3.Rds{RouteConfigName: routes, ConfigSource: longTimeoutSource()}}
	onDemand := httpFilter(onDemandName, packAny(&ondemandv3.OnDemand{
		Odcds: &ondemandv3.OnDemandCds{Source: onDemandSource(), Timeout: wrapDuration(registrarTimeout)},
	}))
	hcm.HttpFilters = append([]*hcmv3.HttpFilter{onDemand}, hcm.GetHttpFilters()...)
	hcm.LocalReplyConfig = explainedReplies()
	// Its clients are applications. Without a delay, Envoy closes immediately after the last byte,
	// however long they take to read it.
	hcm.DelayedCloseTimeout = wrapDuration(0)
	return hcm
}

// explainedReplies add a reason to Envoy's local replies whose text is empty or unclear. NC means that Envoy
// has no such cluster. Since the registrar resolves every name, it must have been unavailable for as long as
// the request waited.
func explainedReplies() *hcmv3.LocalReplyConfig {
	return &hcmv3.LocalReplyConfig{Mappers: append([]*hcmv3.ResponseMapper{
		subsetReply("UH", noMatchingPod),
		subsetReply("NC", noSubset),
		buildReasonMapper(repliesFor("NC"), noRegistrar),
		buildUnavailableMapper(),
		buildReasonMapper(ifAll(repliesFor("UF"), ifExpression("upstream.transport_failure_reason.contains('CERTIFICATE')")), otherIdentity),
		buildReasonMapper(repliesFor("UF", "UO"), unreachedPod),
		buildDeadlineMapper(),
		buildReasonMapper(ifStatusIs(504), routeTimeout),
		buildNotRetriedMapper(),
	}, buildCommonMappers()...)}
}

// OutboundTCP builds the listener for the pod's captured connections to tcp ports. The cluster's name is the
// address that the application dialed, VIP:port, and is requested on demand. Envoy does not wait for the client
// to send, so protocols in which the server sends first work.
func OutboundTCP(p Pod) (*listenerv3.Listener, error) {
	if err := p.validate(); err != nil {
		return nil, err
	}
	proxy := onDemandProxy(outboundTCPStats, noCluster)
	// Refused attempts could otherwise all be over before their ejection takes effect; see tolerateDeniedCallers.
	proxy.BackoffOptions = &corev3.BackoffStrategy{BaseInterval: wrapDuration(model.DefaultBackoff), MaxInterval: wrapDuration(model.MaxBackoffFactor * model.DefaultBackoff)}
	logConnectionsFrom(fromService(p.Service, connectedPort), p.asCaller(), proxy)
	l := buildTCPListener(p, OutboundTCPListener(p.ID), OutboundTCPPort,
		callerFilter(p), clusterFilter(dialedAddress), networkFilter(tcpProxyName, packAny(proxy)))
	l.FilterChainMatcher = matchDialedRanges(p.VIPRanges, chainTCP)
	return describeChains(l, p, p.Service), nil
}

// buildTCPListener returns an outbound listener that passes every connection to the filters immediately.
func buildTCPListener(p Pod, name string, number uint32, filters ...*listenerv3.Filter) *listenerv3.Listener {
	l := buildOutboundListener(p, name, number)
	l.StatPrefix = outboundTCPStats
	l.TcpKeepalive = buildKeepalive()
	l.PerConnectionBufferLimitBytes = wrapUint32(tcpBufferLimit)
	l.SocketOptions = buildLoopbackOptions(clientSegment)
	l.ListenerFilters = []*listenerv3.ListenerFilter{originalDestination()}
	l.FilterChains = []*listenerv3.FilterChain{tcpClient.frameClients(buildCountedChain(chainTCP, outboundTCPStats, filters))}
	return l
}

// onDemandProxy forwards bytes to a cluster that Envoy requests with the first connection.
func onDemandProxy(statPrefix, cluster string) *tcpproxyv3.TcpProxy {
	proxy := tcpProxy(statPrefix, cluster)
	proxy.MaxConnectAttempts = wrapUint32(tcpAttempts)
	proxy.OnDemand = &tcpproxyv3.TcpProxy_OnDemand{OdcdsConfig: onDemandSource(), Timeout: wrapDuration(registrarTimeout)}
	return proxy
}

// originalDestination sets the connection's local address to the address that the application dialed. Without a
// redirect, that is the listener's address.
func originalDestination() *listenerv3.ListenerFilter {
	return listenerFilter(originalDst, &originaldstv3.OriginalDst{})
}

// buildOutboundListener returns a listener on the pod's loopback addresses. Without freebind
// the whole listener would fail in a pod whose IPv6 is disabled, because of ::1.
func buildOutboundListener(p Pod, name string, number uint32) *listenerv3.Listener {
	l := &listenerv3.Listener{
		Name:             name,
		Address:          wrapAddress(inNetns(p.Netns, "127.0.0.1", number)),
		TrafficDirection: corev3.TrafficDirection_OUTBOUND,
		Freebind:         wrapBool(true),

		MaxConnectionsToAcceptPerSocketEvent: wrapUint32(acceptsPerEvent),
	}
	if p.IPv6 {
		l.AdditionalAddresses = []*listenerv3.AdditionalAddress{{Address: wrapAddress(inNetns(p.Netns, "::1", number))}}
	}
	return l
}

// buildCountedChain returns a chain that counts its open connections, and passes them to the filters. The pod's limit is
// not in the chain, because Envoy would close the connections when it changes; see BuildConnectionLimit.
func buildCountedChain(name, statPrefix string, filters []*listenerv3.Filter) *listenerv3.FilterChain {
	limit := networkFilter(connectionLimit, packAny(&connectionlimitv3.ConnectionLimit{
		StatPrefix:     statPrefix,
		MaxConnections: wrapperspb.UInt64(unlimited),
	}))
	return &listenerv3.FilterChain{Name: name, Filters: append([]*listenerv3.Filter{limit}, filters...)}
}

// sortPrefixes returns the ranges without host bits, sorted and without duplicates.
func sortPrefixes(ranges []netip.Prefix) (out []netip.Prefix) {
	for _, r := range ranges {
		out = append(out, r.Masked())
	}
	slices.SortFunc(out, netip.Prefix.Compare)
	return slices.Compact(out)
}
