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

	// callerKey tells the pools of different callers apart.
	callerKey = "portolan.caller"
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
func identityFilter(id model.Identity) *listenerv3.Filter {
	return stateFilter(buildPoolState(identityKey, OutboundSecret(id)))
}

// callerFilter makes the connections to pods leave from p, with its certificate. It then sets the other values.
func callerFilter(p Pod, others ...*commonfilterstatev3.FilterStateValue) *listenerv3.Filter {
	return stateFilter(append(buildCallerStates(OutboundSecret(p.Identity), escapeFormat(p.Netns)), others...)...)
}

// clusterFilter sets the cluster of the TCP proxy to a property of the connection.
func clusterFilter(format string) *listenerv3.Filter {
	return stateFilter(buildState(clusterKey, format))
}

// buildCallerStates returns the values that select a certificate and a network namespace. Only their combination is hashable. Envoy
// hashes several values in an order that differs by connection, which would give each caller several pools.
func buildCallerStates(secret, netns string) []*commonfilterstatev3.FilterStateValue {
	states := []*commonfilterstatev3.FilterStateValue{
		buildPoolState(identityKey, secret), buildPoolState(netnsKey, netns), buildPoolState(callerKey, netns+" "+secret),
	}
	states[0].FactoryKey, states[1].FactoryKey = "envoy.string", "envoy.string"
	return states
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
