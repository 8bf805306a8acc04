package resource

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	accesslogv3 "github.com/envoyproxy/go-control-plane/envoy/config/accesslog/v3"
	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	listenerv3 "github.com/envoyproxy/go-control-plane/envoy/config/listener/v3"
	routev3 "github.com/envoyproxy/go-control-plane/envoy/config/route/v3"
	tlsinspectorv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/listener/tls_inspector/v3"
	hcmv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/network/http_connection_manager/v3"
	tcpproxyv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/network/tcp_proxy/v3"

	"github.com/portolan-mesh/portolan/api/port"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

const (
	// handshakeTimeout limits the time until a connection has its filter chain and has finished its TLS
	// handshake. A TLS client sends first, whatever the application's protocol, so only a client outside the
	// mesh can wait that long, and it can be closed without harm.
	handshakeTimeout = 10 * time.Second

	tlsInspector = "envoy.filters.listener.tls_inspector"
	hcmName      = "envoy.filters.network.http_connection_manager"
	tcpProxyName = "envoy.filters.network.tcp_proxy"
)

// httpALPN returns the ALPN protocols of every HTTP chain. The client's ALPN does not select the port. It
// matters only if no chain matches, when a client that offers no protocol must not get an HTTP response.
func httpALPN() []string { return []string{"h2", "http/1.1"} }

// Inbound builds the pod's inbound listener, which serves mTLS on port 15008 of every pod address and has one
// filter chain per served port, selected by SNI. It returns an error for a pod without ports and exports.
//
// A served SNI selects that port's chain, no SNI selects the default port's chain, and an unserved SNI selects a
// chain that refuses each request. If the SNI is unserved and the client offers no ALPN, Envoy closes the connection
// instead, because a raw TCP client must not receive an HTTP response. Exported ports have additional chains for each peer.
//
// Adding or removing ports or exports changes only filter_chains and filter_chain_matcher, and no chain of another
// port. Envoy then updates the listener in place, and the streams on those chains continue.
func Inbound(p Pod) (*listenerv3.Listener, error) {
	if err := p.validate(); err != nil {
		return nil, err
	}
	if len(p.Ports)+len(p.Exports) == 0 {
		return nil, fmt.Errorf("pod %s serves no port: it has no inbound listener", p.ID)
	}
	l := buildInboundListener(p, InboundListener(p.ID), InboundPort, p.inboundKey())
	if len(p.Ports) == 0 {
		addOnlyExports(l, p)
		return describeChains(l, p, p.inboundKey()), nil
	}
	for _, pt := range p.sortedPorts() {
		l.FilterChains = append(l.FilterChains, portChain(p, pt))
	}
	l.FilterChains = append(l.FilterChains, buildExportChains(p)...)
	l.FilterChains = append(l.FilterChains, unknownChain(p))
	l.FilterChainMatcher = chainMatcher(p)
	return describeChains(l, p, p.Service), nil
}

// inboundKey identifies the pod in the count of the clients that Inbound refuses. It prefers the ServicesName, because the
// service of an exported pod can change when the pod gets a mesh hostname, and a changed listener closes its connections.
func (p Pod) inboundKey() model.ServiceKey {
	key := p.Service
	key.Name = cmp.Or(p.ServicesName, key.Name)
	return key
}

// buildInboundListener returns a listener for mTLS at the pod's addresses, without chains. It counts refused
// clients under service.
func buildInboundListener(p Pod, name string, number uint32, service model.ServiceKey) *listenerv3.Listener {
	l := &listenerv3.Listener{
		Name: name,
		// Bind a separate socket to each pod address. Envoy indexes listeners by address, ignoring the network
		// namespace, so the listeners of all pods on 0.0.0.0 or [::] would share an entry. A socket for both
		// families (ipv4_compat) leaves such an entry behind when its pod is removed, and the next pod's
		// listener there crashes Envoy.
		Address: wrapAddress(inNetns(p.Netns, p.Addresses[0].String(), number)),
		// An IPv6 address may still be tentative.
		Freebind:               wrapBool(true),
		StatPrefix:             "in",
		TrafficDirection:       corev3.TrafficDirection_INBOUND,
		ListenerFilters:        []*listenerv3.ListenerFilter{serverNameInspector(), p.buildServerFilter()},
		ListenerFiltersTimeout: wrapDuration(handshakeTimeout),
		TcpKeepalive:           buildKeepalive(),
		SocketOptions:          []*corev3.SocketOption{buildSendBufferOption()},
		AccessLog:              []*accesslogv3.AccessLog{refusedClients(service)},
	}
	// The limit also applies to the HTTP chains, which never retry a request with a body.
	l.PerConnectionBufferLimitBytes = wrapUint32(tcpBufferLimit)
	for _, a := range p.Addresses[1:] {
		l.AdditionalAddresses = append(l.AdditionalAddresses, &listenerv3.AdditionalAddress{Address: wrapAddress(inNetns(p.Netns, a.String(), number))})
	}
	return l
}

// serverNameInspector reads the SNI, by which the chain is selected. Envoy does not add it by
// itself if a listener has a filter_chain_matcher.
func serverNameInspector() *listenerv3.ListenerFilter {
	return listenerFilter(tlsInspector, &tlsinspectorv3.TlsInspector{})
}

// portChain returns the filter chain to one port of the application.
func portChain(p Pod, pt port.Port) *listenerv3.FilterChain {
	c := toApplication(p, pt, p.Identity.TrustDomain, appRoutes)
	c.name = chainName(pt.Number)
	return mtlsChain(p, c)
}

// toApplication returns the part of a filter chain that passes the connections of a trust domain's clients to a port of
// the application. HTTP requests go through the port's routes.
func toApplication(p Pod, pt port.Port, clients string, routes func(Pod, port.Port) *routev3.RouteConfiguration) chain {
	scope := p.portScope(pt, clients)
	call := toPort(p.formatCountedCaller(scope), p.Service, pt)
	metadata := buildMetadata(map[string]string{chainPortKey: portText(pt.Number)})
	if scope.isTCP {
		allowed := restrictLog(connectionStatistics(call), ifAny(unreachedConnection(), ifConnected()))
		return chain{clients: clients, metadata: metadata, filters: scope.guardConnections(call, allowed)}
	}
	hcm := buildInboundManager(routes(p, pt))
	hcm.EarlyHeaderMutationExtensions = replaceInboundHeaders(setHeader(serverNameHeader, "%REQUESTED_SERVER_NAME%"), describeRequest())
	hcm.HttpFilters = []*hcmv3.HttpFilter{routerFilter(true)} // package protocolcheck reads the statuses
	manager := scope.guardRequests(hcm, call,
		restrictLog(requestStatistics(call), undeniedRequest()), failedRequests(call, reasonOfResponse), countAtDeclaredPort(p.Name, pt.Number))
	return chain{clients: clients, metadata: metadata, filters: []*listenerv3.Filter{manager}, alpn: httpALPN()}
}

// buildInboundManager returns the connection manager that passes requests to an application.
func buildInboundManager(routes *routev3.RouteConfiguration) *hcmv3.HttpConnectionManager {
	hcm := connectionManager("in_http")
	hcm.RouteSpecifier = &hcmv3.HttpConnectionManager_RouteConfig{RouteConfig: routes}
	// x-forwarded-client-cert contains the caller's identity, taken only from this
	// connection's certificate.
	hcm.ForwardClientCertDetails = hcmv3.HttpConnectionManager_SANITIZE_SET
	hcm.SetCurrentClientCertDetails = &hcmv3.HttpConnectionManager_SetCurrentClientCertDetails{Uri: true}
	hcm.LocalReplyConfig = notDeliveredReplies()
	return hcm
}

// unknownChain responds to HTTP clients that request a port that the pod does not serve. It accepts one request
// per connection, because a pooled connection would stay on this chain after the port was added, and get 503
// from then on.
func unknownChain(p Pod) *listenerv3.FilterChain {
	hcm := connectionManager("in_unknown")
	hcm.CommonHttpProtocolOptions.MaxRequestsPerConnection = wrapUint32(1)
	hcm.RouteSpecifier = &hcmv3.HttpConnectionManager_RouteConfig{RouteConfig: notServed(p)}
	return mtlsChain(p, chain{
		name:    chainUnknown,
		filters: []*listenerv3.Filter{networkFilter(hcmName, packAny(hcm))},
		alpn:    httpALPN(),
	})
}

// chain holds the parameters that differ between the chains of one pod.
type chain struct {
	name    string
	filters []*listenerv3.Filter
	alpn    []string
	// clients is the trust domain of the clients; empty means the pod's own.
	clients  string
	metadata *corev3.Metadata
}

func mtlsChain(p Pod, c chain) *listenerv3.FilterChain {
	role := tcpServer
	if len(c.alpn) > 0 {
		role = httpServer
	}
	return &listenerv3.FilterChain{
		Name:                          c.name,
		Filters:                       slices.Insert(c.filters, 0, role.buildFilter()),
		Metadata:                      c.metadata,
		TransportSocket:               serverTLS(p.Identity, cmp.Or(c.clients, p.Identity.TrustDomain), c.alpn...),
		TransportSocketConnectTimeout: wrapDuration(handshakeTimeout),
	}
}

// notDeliveredReplies marks the responses that Envoy creates because it could not pass the request to the
// application: connection failed, no cluster, no host, no access filter, or a circuit breaker. Unless that was a
// retry, the application has received nothing. If the application reset the stream (UR), the mark is Envoy's reason,
// because the caller must distinguish a refused stream from a stream that may have been processed, and no
// filter here can. After a closed connection (UC) or an invalid response (UPE) the application may have
// processed the request, so the response only gets a reason. The caller's Envoy forwards only valid HTTP, so a 400
// is for a connection that it has passed on as raw TCP.
func notDeliveredReplies() *hcmv3.LocalReplyConfig {
	unreached := unreachedRequest()
	return &hcmv3.LocalReplyConfig{Mappers: append([]*hcmv3.ResponseMapper{buildReasonMapper(ifAll(unreached, deliveredBeforeRetry()), noResponse), {
		Filter:       unreached,
		HeadersToAdd: []*corev3.HeaderValueOption{notDelivered("1"), unreachedApp.buildHeader()},
	}, {
		Filter:       repliesFor("UR"),
		HeadersToAdd: []*corev3.HeaderValueOption{notDelivered("%RESPONSE_CODE_DETAILS%"), noResponse.buildHeader()},
	}, buildReasonMapper(ifStatusIs(400), notHTTP), buildNotRetriedMapper()}, buildCommonMappers()...)}
}

// unreachedRequest selects the requests whose last attempt did not reach the application.
func unreachedRequest() *accesslogv3.AccessLogFilter {
	return repliesFor("NC", "NFCF", "UF", "UH", "UO")
}

// repliesFor selects the responses that Envoy creates with one of these
// response flags.
func repliesFor(flags ...string) *accesslogv3.AccessLogFilter {
	return &accesslogv3.AccessLogFilter{FilterSpecifier: &accesslogv3.AccessLogFilter_ResponseFlagFilter{
		ResponseFlagFilter: &accesslogv3.ResponseFlagFilter{Flags: flags},
	}}
}

// tcpProxy forwards bytes to one cluster without an idle timeout. TCP keepalive
// detects lost peers.
func tcpProxy(statPrefix, cluster string) *tcpproxyv3.TcpProxy {
	return &tcpproxyv3.TcpProxy{
		StatPrefix:       statPrefix,
		ClusterSpecifier: &tcpproxyv3.TcpProxy_Cluster{Cluster: cluster},
		IdleTimeout:      wrapDuration(0),
	}
}
