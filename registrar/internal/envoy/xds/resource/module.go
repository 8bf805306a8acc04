package resource

import (
	"slices"

	mutationrulesv3 "github.com/envoyproxy/go-control-plane/envoy/config/common/mutation_rules/v3"
	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	listenerv3 "github.com/envoyproxy/go-control-plane/envoy/config/listener/v3"
	modulesv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/dynamic_modules/v3"
	httpmodulev3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/http/dynamic_modules/v3"
	listenermodulev3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/listener/dynamic_modules/v3"
	networkmodulev3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/network/dynamic_modules/v3"
	hcmv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/network/http_connection_manager/v3"
	socketmodulev3 "github.com/envoyproxy/go-control-plane/envoy/extensions/transport_sockets/dynamic_modules/v3"

	"github.com/portolan-mesh/portolan/api/port"
)

// The module in registrar/module makes streams and requests end as they do on a direct connection. It has the same values
// as this file.
const (
	// moduleName names the library, which the bootstrap has loaded, and each of its extensions in a resource.
	moduleName = "portolan"
	// framesALPN offers frames to a server. A listener takes a client with any other ALPN value for an HTTP client, and would
	// send it a 503 for a port that the pod does not serve. The newline keeps presentRegex from matching, also in v0.6.0.
	framesALPN = "portolan-frames\n"
	// framesHostname is the hostname of an endpoint that is offered frames, unless it has its SNI there. The module lets a
	// client's end wait for the response to that offer only if the endpoint has a hostname.
	framesHostname = "portolan"
	// upgradesKey is in the metadata of an HTTP cluster that keeps the client's HTTP version. The module can then replace the
	// ALPN values of an upgrade, to offer frames.
	upgradesKey = "upgrades"
	// dialedPodKey is in the metadata of a cluster whose only endpoint is the pod that the client has dialed, and has the cluster's name.
	// If that pod's application has stopped, the module closes idle connections, and ends a request so that its client can send it to
	// another pod.
	dialedPodKey = "pod"
	// retriesKey is in the metadata of a route that sets the number of retries, so that the module knows the last attempt.
	retriesKey = "retries"
	// unansweredHeader marks the response that the module puts in the place of an application's close, if a safe request has met
	// that close on an idle connection.
	unansweredHeader = "x-portolan-unanswered"

	// requestBytes and responseBytes are the format strings for the applications' bytes. Envoy's own counts include the frames.
	requestBytes  = `%COALESCE({"operators":[{"command":"FILTER_STATE","param":"portolan.request_bytes:PLAIN"},"BYTES_RECEIVED"]})%`
	responseBytes = `%COALESCE({"operators":[{"command":"FILTER_STATE","param":"portolan.response_bytes:PLAIN"},"BYTES_SENT"]})%`
	// hasResponse is the CEL for a call on which the server's application has sent something.
	hasResponse = "('portolan.response_bytes' in filter_state ? filter_state['portolan.response_bytes'] != b'0' : response.size > 0)"
)

// moduleRole tells an extension of the module which application it serves.
type moduleRole string

const (
	tcpClient  moduleRole = "client"
	tcpServer  moduleRole = "server"
	httpClient moduleRole = "http-client"
	httpServer moduleRole = "http-server"
	// tcpEndpoint and httpEndpoint are servers outside the mesh.
	tcpEndpoint  moduleRole = "endpoint"
	httpEndpoint moduleRole = "http-endpoint"
	// ingressHop is either side of the ingress. Its sockets need no filter. They still read after a failed write, so that a
	// greeting survives a refusal, and they end a close that would wait forever.
	ingressHop moduleRole = "ingress"
)

func chooseServerRole(class port.Class) moduleRole {
	if class == port.ClassTCP {
		return tcpServer
	}
	return httpServer
}

func referToModule() *modulesv3.DynamicModuleConfig {
	return &modulesv3.DynamicModuleConfig{Name: moduleName, DoNotClose: true}
}

// buildSocket returns the transport socket of a plaintext connection to an application. The filter chain of the call must
// begin with buildFilter.
func (r moduleRole) buildSocket() *corev3.TransportSocket {
	return &corev3.TransportSocket{Name: moduleName, ConfigType: &corev3.TransportSocket_TypedConfig{
		TypedConfig: packAny(&socketmodulev3.DynamicModuleTransportSocket{DynamicModuleConfig: referToModule(), TransportSocketName: string(r)}),
	}}
}

// buildFilter returns the first filter of a chain. It must see each event before the filter that closes or logs the connection.
func (r moduleRole) buildFilter() *listenerv3.Filter {
	return networkFilter(moduleName, packAny(&networkmodulev3.DynamicModuleNetworkFilter{DynamicModuleConfig: referToModule(), FilterName: string(r)}))
}

// frameClients adds the module to a chain that accepts an application's connections, and returns the chain.
func (r moduleRole) frameClients(c *listenerv3.FilterChain) *listenerv3.FilterChain {
	c.TransportSocket, c.Filters = r.buildSocket(), slices.Insert(c.GetFilters(), 0, r.buildFilter())
	if r == tcpClient {
		c.Filters = slices.Insert(c.GetFilters(), 1, buildSocketSelector())
	}
	return c
}

// addHTTPFilter adds the module's HTTP filter just before the router, where the request's cluster is known and its access rule
// has applied.
func (r moduleRole) addHTTPFilter(hcm *hcmv3.HttpConnectionManager) {
	filter := httpFilter(moduleName, packAny(&httpmodulev3.DynamicModuleFilter{DynamicModuleConfig: referToModule(), FilterName: string(r)}))
	hcm.HttpFilters = slices.Insert(hcm.GetHttpFilters(), len(hcm.GetHttpFilters())-1, filter)
}

// exposeChunks appends a request's Transfer-Encoding to its Connection header, so that the module can refuse an upgrade with a
// chunked body. Before any filter runs, Envoy removes the former from all requests, and the latter from all but upgrades.
func exposeChunks() *mutationrulesv3.HeaderMutation {
	return appendHeader(&corev3.HeaderValueOption{Header: &corev3.HeaderValue{Key: "connection", Value: "%REQ(TRANSFER-ENCODING)%"}})
}

// buildListenerFilter returns the module's listener filter. A server's filter follows the TLS inspector, and passes the client's
// offer to the chain. A client's filter precedes the HTTP inspector, which would drop a connection that has already ended.
func (r moduleRole) buildListenerFilter() *listenerv3.ListenerFilter {
	return listenerFilter(moduleName, &listenermodulev3.DynamicModuleListenerFilter{DynamicModuleConfig: referToModule(), FilterName: string(r)})
}

// listOffers returns the ALPN values of a cluster whose servers may understand frames. For HTTP, Envoy and the module choose them.
func listOffers(class port.Class) []string {
	if class == port.ClassTCP {
		return []string{framesALPN}
	}
	return nil
}
