package resource

import (
	"net/netip"

	clusterv3 "github.com/envoyproxy/go-control-plane/envoy/config/cluster/v3"
	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	endpointv3 "github.com/envoyproxy/go-control-plane/envoy/config/endpoint/v3"
	listenerv3 "github.com/envoyproxy/go-control-plane/envoy/config/listener/v3"
	internallistenerv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/bootstrap/internal_listener/v3"
	internalupstreamv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/transport_sockets/internal_upstream/v3"
	metadatav3 "github.com/envoyproxy/go-control-plane/envoy/type/metadata/v3"
	"google.golang.org/protobuf/types/known/structpb"

	"github.com/portolan-mesh/portolan/api/port"
)

// Socket options belong to a cluster, but a Service can have endpoints that need the marker and others that must not get
// it. Its cluster then dials the endpoints in the mesh through a relay, which is a listener inside Envoy with its own
// cluster. The TLS handshake passes through the relay, so an unreachable endpoint still counts as a failed connection, and
// is retried. Rejected: relaying the plaintext endpoints, whose connections would always seem to succeed.
//
// Raw TCP over IPv4 uses DialMapped, because a relay loses the end of a long stream far more often than a socket does.

// Relays builds the relays' clusters and listeners. The listeners need buildRelayExtension in the bootstrap.
func Relays() (clusters []*clusterv3.Cluster, listeners []*listenerv3.Listener) {
	for _, class := range []port.Class{port.ClassHTTP, port.ClassTCP} {
		name := relayName(class)
		cluster := useOriginalDestination(buildBaseCluster(name), append(buildMarkerOptions(serviceTLSMark), buildHopOption(class))...)
		cluster.PerConnectionBufferLimitBytes = wrapUint32(tcpBufferLimit)
		cluster.TypedExtensionProtocolOptions = packUnusedTimeout()
		clusters = append(clusters, cluster)
		listeners = append(listeners, &listenerv3.Listener{
			Name: name, StatPrefix: relayStats,
			ListenerSpecifier:             &listenerv3.Listener_InternalListener{InternalListener: &listenerv3.Listener_InternalListenerConfig{}},
			ListenerFilters:               []*listenerv3.ListenerFilter{originalDestination()},
			PerConnectionBufferLimitBytes: wrapUint32(tcpBufferLimit),
			FilterChains: []*listenerv3.FilterChain{{Filters: []*listenerv3.Filter{
				// A pod's listener shares its namespace for one hop only. Changing that would close its connections.
				stateFilter(buildPoolState(netnsKey, netnsOfConnection)),
				networkFilter(tcpProxyName, packAny(tcpProxy(relayStats, name))),
			}}},
		})
	}
	return clusters, listeners
}

const relayStats = "relay"

// buildRelayExtension returns the bootstrap extension that relays need. It keeps Envoy's buffer size of 1 MiB, because a
// relay loses the end of a stream whenever the last data fills that buffer.
func buildRelayExtension() *corev3.TypedExtensionConfig {
	return packExtension("envoy.bootstrap.internal_listener", &internallistenerv3.InternalListener{})
}

// sendThroughRelay wraps a transport socket, so that the relay learns the address that divertToRelay has stored.
func sendThroughRelay(socket *corev3.TransportSocket) *corev3.TransportSocket {
	ofHost := &metadatav3.MetadataKind{Kind: &metadatav3.MetadataKind_Host_{Host: &metadatav3.MetadataKind_Host{}}}
	return &corev3.TransportSocket{Name: "envoy.transport_sockets.internal_upstream", ConfigType: &corev3.TransportSocket_TypedConfig{
		TypedConfig: packAny(&internalupstreamv3.InternalUpstreamTransport{
			PassthroughMetadata: []*internalupstreamv3.InternalUpstreamTransport_MetadataValueSource{{Name: originalDst, Kind: ofHost}},
			TransportSocket:     socket,
		}),
	}}
}

// divertToRelay makes Envoy reach a host that has no metadata through the relay for the class.
func divertToRelay(host *endpointv3.LbEndpoint, class port.Class, target netip.AddrPort) {
	host.GetEndpoint().Address = &corev3.Address{Address: &corev3.Address_EnvoyInternalAddress{EnvoyInternalAddress: &corev3.EnvoyInternalAddress{
		AddressNameSpecifier: &corev3.EnvoyInternalAddress_ServerListenerName{ServerListenerName: relayName(class)},
		EndpointId:           target.String(),
	}}}
	host.Metadata = &corev3.Metadata{FilterMetadata: map[string]*structpb.Struct{
		originalDst: {Fields: map[string]*structpb.Value{"local": structpb.NewStringValue(target.String())}},
	}}
}
