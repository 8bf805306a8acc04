package resource

import (
	"time"

	clusterv3 "github.com/envoyproxy/go-control-plane/envoy/config/cluster/v3"
	mutationrulesv3 "github.com/envoyproxy/go-control-plane/envoy/config/common/mutation_rules/v3"
	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	endpointv3 "github.com/envoyproxy/go-control-plane/envoy/config/endpoint/v3"
	listenerv3 "github.com/envoyproxy/go-control-plane/envoy/config/listener/v3"
	routev3 "github.com/envoyproxy/go-control-plane/envoy/config/route/v3"
	commonfilterstatev3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/common/set_filter_state/v3"
	bufferv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/http/buffer/v3"
	httpfilterstatev3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/http/set_filter_state/v3"
	hcmv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/network/http_connection_manager/v3"
	"google.golang.org/protobuf/types/known/anypb"

	"github.com/portolan-mesh/portolan/api/port"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/stats"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// Envoy's own mirror neither requests a cluster on demand nor passes on the filter state with the caller's identity. So each
// copy carries these values in headers to a listener inside Envoy, which forwards it like a request of the caller.
//
// Envoy also sends every copy as HTTP/1.1, while a backend's cluster keeps the protocol of the request that it forwards. So the
// listener passes a copy of an HTTP/2 request to itself once more, over HTTP/2. Otherwise no gRPC server would accept it.

const (
	// MirrorName names that listener.
	MirrorName = stats.MirrorName
	// mirrorH2Name names the cluster that leads to the listener over HTTP/2.
	mirrorH2Name = "mirror|h2"
	mirrorStats  = "mirror"
	bufferName   = "envoy.filters.http.buffer"

	identityHeader = "x-portolan-identity"
	netnsHeader    = "x-portolan-netns"
	protocolHeader = "x-portolan-protocol"
	// ownerHeader holds the route's namespace, for countLargeCopies.
	ownerHeader = "x-portolan-owner"
	// Envoy appends the node's address to a copy's x-forwarded-for, and marks the copy as internal. Applications may trust
	// both, so the listener restores the caller's value, which it holds under forwardedKey while it replaces the header.
	forwardedHeader = "x-portolan-forwarded-for"
	forwardedKey    = "portolan.forwarded_for"

	// The listener reads a whole copy before it forwards it, because Envoy would otherwise slow the original request down
	// to the mirror's pace. These limits and MirrorShare bound the memory that mirrors which hang can hold.
	maxMirroredBody = 256 << 10
	mirrorTimeout   = 10 * time.Second
)

// buildMirrorPolicy returns the policy that copies a share of a route's requests to a backend's cluster. The copies use
// the MirrorShare of the route's namespace.
func buildMirrorPolicy(namespace, cluster string, perMillion uint32) *routev3.RouteAction_RequestMirrorPolicy {
	out := &routev3.RouteAction_RequestMirrorPolicy{Cluster: MirrorClusterName(namespace), DisableShadowHostSuffixAppend: true}
	if perMillion < model.AllRequests {
		out.RuntimeFraction = buildFraction(perMillion)
	}
	for _, h := range []*corev3.HeaderValueOption{
		setHeader(destinationHeader, escapeFormat(cluster)), setHeader(identityHeader, "%FILTER_STATE("+identityKey+":PLAIN)%"), setHeader(netnsHeader, netnsOfConnection),
		setHeader(protocolHeader, "%PROTOCOL%"), setHeader(forwardedHeader, "%REQ(x-forwarded-for)%"),
	} {
		// A client's own header would stay if the format has no value.
		out.RequestHeadersMutations = append(out.GetRequestHeadersMutations(),
			&mutationrulesv3.HeaderMutation{Action: &mutationrulesv3.HeaderMutation_Remove{Remove: h.GetHeader().GetKey()}},
			appendHeader(h))
	}
	out.RequestHeadersMutations = append(out.GetRequestHeadersMutations(), appendHeader(setHeader(ownerHeader, escapeFormat(namespace))))
	return out
}

// Mirror builds the cluster and the listener that all mirrors share. Without them and a MirrorCluster, requests are not copied.
// The listener needs buildRelayExtension in the bootstrap.
func Mirror() (*clusterv3.Cluster, *listenerv3.Listener) {
	// The cluster needs no limit, because a copy still counts in its MirrorCluster during the second pass.
	return buildMirrorCluster(mirrorH2Name, port.H2), &listenerv3.Listener{
		Name: MirrorName, StatPrefix: mirrorStats,
		ListenerSpecifier: &listenerv3.Listener_InternalListener{InternalListener: &listenerv3.Listener_InternalListenerConfig{}},
		FilterChains:      []*listenerv3.FilterChain{{Filters: []*listenerv3.Filter{networkFilter(hcmName, packAny(buildMirrorManager()))}}},
	}
}

func buildMirrorCluster(name string, protocol port.Protocol) *clusterv3.Cluster {
	address := &corev3.Address{Address: &corev3.Address_EnvoyInternalAddress{EnvoyInternalAddress: &corev3.EnvoyInternalAddress{
		AddressNameSpecifier: &corev3.EnvoyInternalAddress_ServerListenerName{ServerListenerName: MirrorName},
	}}}
	return &clusterv3.Cluster{
		Name: name, ClusterDiscoveryType: &clusterv3.Cluster_Type{Type: clusterv3.Cluster_STATIC}, CircuitBreakers: circuitBreakers(),
		LoadAssignment: &endpointv3.ClusterLoadAssignment{ClusterName: name, Endpoints: []*endpointv3.LocalityLbEndpoints{{
			LbEndpoints: []*endpointv3.LbEndpoint{{HostIdentifier: &endpointv3.LbEndpoint_Endpoint{Endpoint: &endpointv3.Endpoint{Address: address}}}},
		}}},
		TypedExtensionProtocolOptions: clientOptions{protocol: protocol, idleTimeout: clientIdleTimeout}.packOptions(),
	}
}

func buildMirrorRoutes() *routev3.RouteConfiguration {
	forward := buildDialedRoute()
	forward.GetRoute().Timeout = wrapDuration(mirrorTimeout)
	forward.GetRoute().RetryPolicy = retryPolicy()
	forward.TypedPerFilterConfig = enableHold()
	forward.Match.Headers = []*routev3.HeaderMatcher{{
		Name: protocolHeader, InvertMatch: true, TreatMissingHeaderAsEmpty: true,
		HeaderMatchSpecifier: &routev3.HeaderMatcher_StringMatch{StringMatch: matchText(model.TextMatch{Value: "HTTP/2"})},
	}}
	routes := onDemandRoutes(MirrorName, []*routev3.VirtualHost{{
		Name: catchAllHost, Domains: []string{"*"}, Routes: []*routev3.Route{forward, buildSecondPass()},
	}})
	// The second pass still needs the headers.
	forward.RequestHeadersToRemove = append(routes.GetRequestHeadersToRemove(), identityHeader, netnsHeader, protocolHeader, forwardedHeader,
		ownerHeader, "x-forwarded-for", "x-envoy-internal")
	forward.RequestHeadersToAdd = []*corev3.HeaderValueOption{setHeader("x-forwarded-for", "%FILTER_STATE("+forwardedKey+":PLAIN)%")}
	routes.RequestHeadersToRemove = nil
	return routes
}

func buildMirrorManager() *hcmv3.HttpConnectionManager {
	hcm := onDemandManager(mirrorStats, MirrorName)
	hcm.RouteSpecifier = &hcmv3.HttpConnectionManager_RouteConfig{RouteConfig: buildMirrorRoutes()}
	hcm.StripTrailingHostDot, hcm.LocalReplyConfig, hcm.UpgradeConfigs = false, nil, nil
	hcm.RequestTimeout = wrapDuration(mirrorTimeout)
	hcm.AccessLog = append(hcm.GetAccessLog(), countLargeCopies())
	hcm.HttpFilters = append([]*hcmv3.HttpFilter{
		httpFilter(bufferName, packAny(&bufferv3.Buffer{MaxRequestBytes: wrapUint32(maxMirroredBody)})),
		httpFilter("envoy.filters.http.set_filter_state", packAny(&httpfilterstatev3.Config{OnRequestHeaders: append(
			buildCallerStates("%REQ("+identityHeader+")%", "%REQ("+netnsHeader+")%"), buildForwardedState(),
		)})),
		buildHoldFilter(),
	}, hcm.GetHttpFilters()...)
	return hcm
}

func buildForwardedState() *commonfilterstatev3.FilterStateValue {
	v := buildState(forwardedKey, "%REQ("+forwardedHeader+")%")
	v.FactoryKey, v.SkipIfEmpty, v.GetFormatString().OmitEmptyValues = "envoy.string", true, true
	return v
}

// buildSecondPass returns the route that sends a copy to the listener again over HTTP/2. Only that pass buffers the copy.
func buildSecondPass() *routev3.Route {
	return &routev3.Route{
		Match:                  anyPath(),
		Action:                 buildForwardAction(&routev3.RouteAction{ClusterSpecifier: &routev3.RouteAction_Cluster{Cluster: mirrorH2Name}}),
		RequestHeadersToRemove: []string{protocolHeader},
		TypedPerFilterConfig:   map[string]*anypb.Any{bufferName: packAny(&bufferv3.BufferPerRoute{Override: &bufferv3.BufferPerRoute_Disabled{Disabled: true}})},
	}
}
