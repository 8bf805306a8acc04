package resource

import (
	"slices"
	"strings"

	xdscorev3 "github.com/cncf/xds/go/xds/core/v3"
	xdsmatcherv3 "github.com/cncf/xds/go/xds/type/matcher/v3"
	clusterv3 "github.com/envoyproxy/go-control-plane/envoy/config/cluster/v3"
	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	listenerv3 "github.com/envoyproxy/go-control-plane/envoy/config/listener/v3"
	commonfilterstatev3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/common/set_filter_state/v3"
	setfilterstatev3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/network/set_filter_state/v3"
	socketinputsv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/matching/common_inputs/transport_socket/v3"
	"google.golang.org/protobuf/proto"

	"github.com/portolan-mesh/portolan/api/port"
)

// A registrar of v0.6.0 and this one can replace each other under an Envoy that has the module. Envoy then uses the clusters
// of one release with the listeners of the other for a moment. Raw TCP needs the module in both or in neither, so a cluster uses it
// only for a listener that asks for it.

const (
	// framedPrefix starts the name of a raw TCP application cluster, or of a transport socket, that needs the module in the listener.
	// v0.6.0 has no such name, so it never replaces that cluster, and removes it only after the listeners.
	framedPrefix = "frames|"
	// framedKey is the filter state by which an outbound listener asks for those transport sockets.
	framedKey = "portolan.frames"
	// applicationTTL identifies the connections to an application that the rules of v0.6.0 reset if Envoy aborts them.
	applicationTTL = 112
)

// SplitAppCluster returns the clusters to publish for an application cluster. Raw TCP has two, which share their statistics. The
// first is as in v0.6.0, for listeners without the module. buildFramedSelector leads to the second.
func SplitAppCluster(c *clusterv3.Cluster) []*clusterv3.Cluster {
	if !proto.Equal(c.GetTransportSocket(), tcpServer.buildSocket()) {
		return []*clusterv3.Cluster{c}
	}
	plain, framed := proto.CloneOf(c), proto.CloneOf(c)
	plain.TransportSocket, framed.Name = nil, framedPrefix+c.GetName()
	bind := plain.GetUpstreamBindConfig()
	for _, extra := range bind.GetExtraSourceAddresses() {
		options := bind.GetSocketOptions()
		if override := extra.GetSocketOptions(); override != nil {
			options = override.GetSocketOptions()
		}
		extra.SocketOptions = &corev3.SocketOptionsOverride{SocketOptions: addApplicationTTL(extra.GetAddress(), options)}
	}
	bind.SocketOptions = addApplicationTTL(bind.GetSourceAddress(), bind.GetSocketOptions())
	return []*clusterv3.Cluster{plain, framed}
}

func addApplicationTTL(source *corev3.SocketAddress, options []*corev3.SocketOption) []*corev3.SocketOption {
	other := corev3.SocketOption_SOCKET_IP_VERSION_IPV6
	if strings.Contains(source.GetAddress(), ":") {
		other = corev3.SocketOption_SOCKET_IP_VERSION_IPV4
	}
	return slices.Concat(omitFamily(buildTTLOptions(applicationTTL), other), options)
}

// buildFramedSelector returns a filter that replaces the access filter's cluster with its counterpart that has the module. The
// access filter cannot name that cluster, because the listeners of both releases share the filter. If it has selected no
// cluster, the result names none either. The filter has the module's name, so that OmitModule removes it.
func buildFramedSelector() *listenerv3.Filter {
	return networkFilter(moduleName, packAny(&setfilterstatev3.Config{
		OnDownstreamTlsHandshake: []*commonfilterstatev3.FilterStateValue{buildState(clusterKey, framedPrefix+"%FILTER_STATE("+clusterKey+":PLAIN)%")},
	}))
}

// buildSocketSelector returns the filter that selects the sockets of splitSockets. It has the module's name, so that OmitModule
// removes it.
func buildSocketSelector() *listenerv3.Filter {
	filter := stateFilter(buildPoolState(framedKey, "true"))
	filter.Name = moduleName
	return filter
}

// splitSockets gives an outbound cluster the transport sockets of v0.6.0, and keeps its own for the listeners that have
// buildSocketSelector. Any other listener would pass a server's greeting to its application. The function returns c.
func splitSockets(c *clusterv3.Cluster, class port.Class) *clusterv3.Cluster {
	if class != port.ClassTCP {
		return c
	}
	framed := &clusterv3.Cluster{TransportSocket: c.GetTransportSocket(), TransportSocketMatches: c.GetTransportSocketMatches()}
	plain := proto.CloneOf(framed)
	if OmitModule(plain); proto.Equal(plain, framed) {
		return c
	}
	c.TransportSocket, c.TransportSocketMatches = plain.GetTransportSocket(), plain.GetTransportSocketMatches()
	isFramed := isTrue(matchExtension("listener", &socketinputsv3.FilterStateInput{Key: framedKey}))
	var choices []*fieldMatcher
	// A matcher replaces the selection by metadata, whose only key is the socket's name.
	for _, m := range framed.GetTransportSocketMatches() {
		isListed := isTrue(buildEndpointInput(m.GetName()))
		choices = append(choices, addSocket(c, m.GetName(), m.GetTransportSocket(), allOf(isListed, isFramed)), useSocket(m.GetName(), isListed))
	}
	c.TransportSocketMatcher = matchFirst(append(choices, addSocket(c, "default", framed.GetTransportSocket(), isFramed))...)
	return c
}

// addSocket adds a transport socket under its name with framedPrefix, and returns the choice that selects it.
func addSocket(c *clusterv3.Cluster, name string, socket *corev3.TransportSocket, when *xdsmatcherv3.Matcher_MatcherList_Predicate) *fieldMatcher {
	c.TransportSocketMatches = append(c.TransportSocketMatches, &clusterv3.Cluster_TransportSocketMatch{Name: framedPrefix + name, TransportSocket: socket})
	return useSocket(framedPrefix+name, when)
}

func useSocket(name string, when *xdsmatcherv3.Matcher_MatcherList_Predicate) *fieldMatcher {
	return &fieldMatcher{Predicate: when, OnMatch: &xdsmatcherv3.Matcher_OnMatch{OnMatch: &xdsmatcherv3.Matcher_OnMatch_Action{
		Action: matchExtension("socket", &socketinputsv3.TransportSocketNameAction{Name: name}),
	}}}
}

func buildEndpointInput(key string) *xdscorev3.TypedExtensionConfig {
	return matchExtension("endpoint", &socketinputsv3.EndpointMetadataInput{
		Filter: socketMatchKey,
		Path:   []*socketinputsv3.EndpointMetadataInput_PathSegment{{Segment: &socketinputsv3.EndpointMetadataInput_PathSegment_Key{Key: key}}},
	})
}

func isTrue(input *xdscorev3.TypedExtensionConfig) *xdsmatcherv3.Matcher_MatcherList_Predicate {
	return valueMatches(input, &xdsmatcherv3.StringMatcher{MatchPattern: &xdsmatcherv3.StringMatcher_Exact{Exact: "true"}})
}
