package resource

import (
	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	listenerv3 "github.com/envoyproxy/go-control-plane/envoy/config/listener/v3"
	commonfilterstatev3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/common/set_filter_state/v3"
	setfilterstatev3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/network/set_filter_state/v3"

	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

const (
	setFilterState = "envoy.filters.network.set_filter_state"
	// hashableString is the type of the values that can be part of a pool's key or a request's hash.
	hashableString = "envoy.hashable_string"

	// clusterKey selects the cluster of a TCP proxy.
	clusterKey = "envoy.tcp_proxy.cluster"
	// netnsKey selects the network namespace in which a cluster with buildPodBinding dials.
	netnsKey = "envoy.network.upstream_bind_override.network_namespace"
	// netnsOfConnection is the format string for that value.
	netnsOfConnection = "%FILTER_STATE(" + netnsKey + ":PLAIN)%"
	// serverNameKey sets the SNI of the upstream connection.
	serverNameKey = "envoy.network.upstream_server_name"
	// targetKey sets the address that an ORIGINAL_DST cluster dials.
	targetKey = "envoy.network.transport_socket.original_dst_address"
)

// identityFilter sets the certificate for the connections to pods.
func identityFilter(id model.Identity) *listenerv3.Filter { return stateFilter(identityState(id)) }

// clusterFilter sets the cluster of the TCP proxy to a property of the connection.
func clusterFilter(format string) *listenerv3.Filter {
	return stateFilter(buildState(clusterKey, format))
}

func identityState(id model.Identity) *commonfilterstatev3.FilterStateValue {
	return buildPoolState(identityKey, OutboundSecret(id))
}

func netnsState(p Pod) *commonfilterstatev3.FilterStateValue {
	return buildPoolState(netnsKey, escapeFormat(p.Netns))
}

// buildPoolState returns a value that applies to upstream connections. It must be hashable, because only then is
// it part of a connection pool's key. Otherwise one pod's requests use another pod's connections.
func buildPoolState(key, format string) *commonfilterstatev3.FilterStateValue {
	v := buildState(key, format)
	v.FactoryKey, v.SharedWithUpstream = hashableString, commonfilterstatev3.FilterStateValue_ONCE
	return v
}

func buildState(key, format string) *commonfilterstatev3.FilterStateValue {
	return &commonfilterstatev3.FilterStateValue{
		Key:   &commonfilterstatev3.FilterStateValue_ObjectKey{ObjectKey: key},
		Value: &commonfilterstatev3.FilterStateValue_FormatString{FormatString: buildTextFormat(format)},
	}
}

// stateFilter sets the values, in order, for each new connection.
func stateFilter(values ...*commonfilterstatev3.FilterStateValue) *listenerv3.Filter {
	return networkFilter(setFilterState, packAny(&setfilterstatev3.Config{OnNewConnection: values}))
}

func buildTextFormat(format string) *corev3.SubstitutionFormatString {
	return &corev3.SubstitutionFormatString{Format: &corev3.SubstitutionFormatString_TextFormatSource{
		TextFormatSource: &corev3.DataSource{Specifier: &corev3.DataSource_InlineString{InlineString: format}},
	}}
}
