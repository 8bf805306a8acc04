package resource

import (
	"fmt"
	"net/netip"
	"slices"

	clusterv3 "github.com/envoyproxy/go-control-plane/envoy/config/cluster/v3"
	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	endpointv3 "github.com/envoyproxy/go-control-plane/envoy/config/endpoint/v3"
	routev3 "github.com/envoyproxy/go-control-plane/envoy/config/route/v3"

	"github.com/portolan-mesh/portolan/api/port"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/stats"
)

// KubePeer holds the parameters of the other mesh to which a Service's port has failed over.
type KubePeer struct {
	// Name is this mesh's name for the peer, a DNS label.
	Name string
	// TrustDomain, Identities and SNI are as in an imported ServiceCluster. None may be empty.
	TrustDomain string
	Identities  []string
	SNI         string
	// Ingress are the peer's addresses.
	Ingress []netip.AddrPort
	// Frames is as in a ServiceCluster.
	Frames bool
}

// dialPeer makes a KubeCluster call the peer's ingress, always with TLS. It dials from the caller's pod without the marker, so
// the pod's egress policies apply. The balancing annotations do not, because the hosts are not pods.
func (p KubePort) dialPeer(c *clusterv3.Cluster, options *clientOptions) error {
	peer := ServiceCluster{
		Name: "peer " + p.Peer.Name, Protocol: options.protocol, Imported: true, Frames: p.Peer.Frames,
		TrustDomain: p.Peer.TrustDomain, Identities: p.Peer.Identities, SNI: p.Peer.SNI,
	}
	if peer.SNI == "" {
		return fmt.Errorf("cluster %s: peer %s offers the port without TLS", c.GetName(), p.Peer.Name)
	}
	if err := peer.validate(); err != nil {
		return err
	}
	c.TransportSocket = clientTLS(peer)
	options.requests, options.maxAge = importedRequests, maxProxiedAge
	sockets := []*corev3.SocketOption{buildMarkOption(), buildHopOption(p.Class)}
	if p.Class == port.ClassTCP {
		sockets = append(sockets, buildPacingOption())
	}
	c.UpstreamBindConfig = buildPodBinding(sockets...)
	if groups := p.buildIngressHosts(); p.Class == port.ClassHTTP && len(groups) == 1 && len(groups[0].GetLbEndpoints()) == 1 {
		addRetryHosts(c, options, groups[0])
	}
	return nil
}

// addRetryHosts lets each retry use another connection to a peer's only address, because the ingress balances only connections.
// Each host has its own connections, so the cluster repeats the host. It must be static, because Envoy drops the repeated
// addresses of EDS.
//
// A hash keeps a caller's first attempts on one host, so that its retries open new connections. Rejected: round robin. All hosts
// would then have connections to a pod that has just stopped, and a request would spend all its retries on them.
func addRetryHosts(c *clusterv3.Cluster, options *clientOptions, group *endpointv3.LocalityLbEndpoints) {
	const hosts = 5 // a prime, because it is also the size of the table
	group.LbEndpoints = slices.Repeat(group.GetLbEndpoints(), hosts)
	c.ClusterDiscoveryType, c.EdsClusterConfig = &clusterv3.Cluster_Type{Type: clusterv3.Cluster_STATIC}, nil
	c.LoadAssignment = &endpointv3.ClusterLoadAssignment{ClusterName: c.GetName(), Endpoints: []*endpointv3.LocalityLbEndpoints{group}}
	useMaglev(c, hosts)
	options.hash = []*routev3.RouteAction_HashPolicy{{PolicySpecifier: &routev3.RouteAction_HashPolicy_ConnectionProperties_{
		ConnectionProperties: &routev3.RouteAction_HashPolicy_ConnectionProperties{SourceIp: true},
	}}}
}

// listIngresses returns the peer's addresses that Envoy dials. It prefers the family of the ClusterIP, which the caller's pod has.
func (p KubePort) listIngresses() []netip.AddrPort {
	own := slices.DeleteFunc(slices.Clone(p.Peer.Ingress), func(a netip.AddrPort) bool { return a.Addr().Is4() != p.At.Addr().Unmap().Is4() })
	if len(own) == 0 {
		return p.Peer.Ingress
	}
	return own
}

// buildIngressHosts returns the endpoints for DialPeer.
func (p KubePort) buildIngressHosts() []*endpointv3.LocalityLbEndpoints {
	if p.Peer == nil || len(p.Peer.Ingress) == 0 {
		return nil
	}
	group := new(endpointv3.LocalityLbEndpoints)
	for _, address := range p.listIngresses() {
		host := lbEndpoint(Endpoint{Addr: address, Weight: 1})
		host.Metadata = buildMetadata(map[string]string{tagSuffixKey: stats.PeerSuffix + p.Peer.Name})
		if p.Peer.Frames {
			host.GetEndpoint().Hostname = framesHostname
		}
		group.LbEndpoints = append(group.LbEndpoints, host)
	}
	return []*endpointv3.LocalityLbEndpoints{group}
}
