package resource

import (
	"slices"
	"strings"

	clusterv3 "github.com/envoyproxy/go-control-plane/envoy/config/cluster/v3"
	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	listenerv3 "github.com/envoyproxy/go-control-plane/envoy/config/listener/v3"
	commonfilterstatev3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/common/set_filter_state/v3"
	setfilterstatev3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/network/set_filter_state/v3"
	"google.golang.org/protobuf/proto"
)

// A registrar of v0.6.0 and this one can replace each other under an Envoy that has the module. Envoy then gets the clusters
// first, and uses them with the other release's listeners for a moment. Raw TCP needs the module in both or in neither.

const (
	// framedPrefix starts the name of a raw TCP application cluster that has the module. v0.6.0 has no such name, so it never
	// replaces that cluster, and removes it only after the listeners.
	framedPrefix = "frames|"
	// applicationTTL identifies the connections to an application that the rules of v0.6.0 reset if Envoy aborts them.
	applicationTTL = 112
)

// OfferDelay is how long after it has accepted a connection a listener of v0.6.0 can still dial a server for it.
const OfferDelay = sniffTimeout + tcpAttempts*connectTimeout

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

// OmitOffers changes a cluster so that a listener of v0.6.0 can call other pods with it. It ignores other resources.
func OmitOffers(m proto.Message) {
	c, ok := m.(*clusterv3.Cluster)
	if socket := c.GetTransportSocket(); ok && !proto.Equal(socket, tcpServer.buildSocket()) && !proto.Equal(socket, httpServer.buildSocket()) {
		OmitModule(c)
	}
}
