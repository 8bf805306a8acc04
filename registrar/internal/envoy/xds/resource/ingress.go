package resource

import (
	"fmt"
	"net/netip"
	"strings"

	xdsmatcherv3 "github.com/cncf/xds/go/xds/type/matcher/v3"
	clusterv3 "github.com/envoyproxy/go-control-plane/envoy/config/cluster/v3"
	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	listenerv3 "github.com/envoyproxy/go-control-plane/envoy/config/listener/v3"

	"github.com/portolan-mesh/portolan/api/authority"
)

// maxServerName is the maximum length of a DNS name. TLS libraries do not send a longer SNI.
const maxServerName = 253

// IngressParams holds the parameters of the listener for other meshes.
type IngressParams struct {
	// Addresses are node addresses. Envoy's logs show the first address.
	Addresses []netip.AddrPort
	// ServerNames are the SNI values of the exported ports, in any order.
	ServerNames []string
}

func (p IngressParams) validate() error {
	if len(p.Addresses) == 0 || len(p.ServerNames) == 0 {
		return fmt.Errorf("ingress: %d addresses and %d exported ports; at least one of each is required", len(p.Addresses), len(p.ServerNames))
	}
	for _, a := range p.Addresses {
		if !a.IsValid() || a.Port() == 0 || a.Addr().Zone() != "" {
			return fmt.Errorf("ingress: %q is not an address with a port", a)
		}
	}
	for _, name := range p.ServerNames {
		if err := ValidateServerName(name); err != nil {
			return fmt.Errorf("ingress: %w", err)
		}
	}
	return nil
}

// ValidateServerName returns an error for the SNI of an exported port that a client cannot send
// or Envoy would not match.
func ValidateServerName(name string) error {
	if len(name) > maxServerName {
		return fmt.Errorf("SNI %q has %d bytes, more than the %d of a host name: use shorter names for service, namespace or peer", name, len(name), maxServerName)
	}
	for label := range strings.SplitSeq(name, ".") {
		if !authority.ValidLabel(label) {
			return fmt.Errorf("SNI %q: %q is not a lowercase DNS label", name, label)
		}
	}
	return nil
}

// Ingress builds the listener in the node's network namespace through which other meshes call exported ports.
// It does not terminate TLS. The SNI selects the cluster (ExportCluster), which Envoy requests on the first
// connection, and the pod verifies the caller. Connections with any other SNI are closed. Adding or removing an
// export changes only filter_chain_matcher, so Envoy updates the listener in place and open connections
// continue.
func Ingress(p IngressParams) (*listenerv3.Listener, error) {
	if err := p.validate(); err != nil {
		return nil, err
	}
	const chainName = "exports"
	exported := make(map[string]*xdsmatcherv3.Matcher_OnMatch, len(p.ServerNames))
	for _, name := range p.ServerNames {
		exported[name] = useChain(chainName)
	}
	l := nodeListener(IngressName, p.Addresses)
	l.StatPrefix = "ingress"
	l.PerConnectionBufferLimitBytes = wrapUint32(tcpBufferLimit)
	l.ListenerFilters = []*listenerv3.ListenerFilter{serverNameInspector()}
	l.ListenerFiltersTimeout = wrapDuration(handshakeTimeout)
	l.FilterChains = []*listenerv3.FilterChain{{
		Name: chainName, TransportSocket: ingressHop.buildSocket(),
		Filters: []*listenerv3.Filter{
			clusterFilter(ExportName("%REQUESTED_SERVER_NAME%")), networkFilter(tcpProxyName, packAny(onDemandProxy("ingress", noCluster))),
		},
	}}
	l.FilterChainMatcher = exactServerName(exported)
	return l, nil
}

// nodeListener listens for other meshes in the node's own network namespace.
func nodeListener(name string, addresses []netip.AddrPort) *listenerv3.Listener {
	l := &listenerv3.Listener{
		Name:             name,
		Address:          wrapAddress(nodeAddress(addresses[0])),
		Freebind:         wrapBool(true), // the address may move between nodes
		TrafficDirection: corev3.TrafficDirection_INBOUND,
		TcpKeepalive:     buildKeepalive(),
	}
	for _, a := range addresses[1:] {
		l.AdditionalAddresses = append(l.AdditionalAddresses, &listenerv3.AdditionalAddress{Address: wrapAddress(nodeAddress(a))})
	}
	return l
}

func nodeAddress(a netip.AddrPort) *corev3.SocketAddress {
	return socketAddress(a.Addr().Unmap().String(), uint32(a.Port()))
}

// ExportCluster builds the ingress's cluster for the exported port with this SNI. It passes TLS through to the
// pods that serve the port. Its load assignment has the same name.
func ExportCluster(serverName string) (*clusterv3.Cluster, error) {
	if err := ValidateServerName(serverName); err != nil {
		return nil, fmt.Errorf("export: %w", err)
	}
	c := buildEDSCluster(ExportName(serverName))
	c.PerConnectionBufferLimitBytes = wrapUint32(tcpBufferLimit)
	c.TransportSocket = ingressHop.buildSocket()
	c.TypedExtensionProtocolOptions = packUnusedTimeout()
	return c, nil
}
