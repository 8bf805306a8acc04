package resource

import (
	"fmt"
	"slices"
	"time"

	clusterv3 "github.com/envoyproxy/go-control-plane/envoy/config/cluster/v3"
	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	endpointv3 "github.com/envoyproxy/go-control-plane/envoy/config/endpoint/v3"

	"github.com/portolan-mesh/portolan/api/port"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// acceptTimeout is how long a call waits for an application whose accept queue is full, about as long as Linux lets a direct
// client wait. The module shortens it to connectTimeout for a request that can still move to another pod.
const acceptTimeout = 2 * time.Minute

// AppCluster builds the cluster for one application port. It dials inside the pod's network namespace and
// reaches the same socket as a client that dials the pod without the mesh.
func AppCluster(p Pod, pt port.Port) (*clusterv3.Cluster, error) {
	if err := p.validate(); err != nil {
		return nil, err
	}
	if !slices.Contains(p.Ports, pt) {
		return nil, fmt.Errorf("pod %s: port %d (%s) is not among its ports", p.ID, pt.Number, pt.Protocol)
	}
	name, paths := AppClusterName(p.ID, pt.Number), appPaths(p, pt.Number)
	out := buildApplicationCluster(name, pt.Protocol)
	out.ClusterDiscoveryType = &clusterv3.Cluster_Type{Type: clusterv3.Cluster_STATIC}
	out.UpstreamBindConfig = appSource(p, paths, pt.Protocol.Class())
	out.LoadAssignment = &endpointv3.ClusterLoadAssignment{
		ClusterName: name,
		Endpoints: []*endpointv3.LocalityLbEndpoints{{LbEndpoints: []*endpointv3.LbEndpoint{{
			HostIdentifier: &endpointv3.LbEndpoint_Endpoint{Endpoint: appEndpoint(paths, pt.Number)},
		}}}},
	}
	return out, nil
}

// buildApplicationCluster returns a cluster for the hop to a local application, without its addresses.
func buildApplicationCluster(name string, protocol port.Protocol) *clusterv3.Cluster {
	out := buildBaseCluster(name)
	out.TransportSocket = chooseServerRole(protocol.Class()).buildSocket()
	out.ConnectTimeout = wrapDuration(acceptTimeout)
	out.TypedExtensionProtocolOptions = clientOptions{protocol: protocol, idleTimeout: appIdleTimeout, application: true}.packOptions()
	if protocol.Class() == port.ClassHTTP {
		// These retries are for requests that the application has not processed, and a burst can have any number of them.
		out.CircuitBreakers.Thresholds[0].MaxRetries = wrapUint32(unlimited)
	}
	out.PerConnectionBufferLimitBytes = chooseBufferLimit(protocol)
	// Some applications bind a login to the connection (NTLM, Negotiate). An inbound connection has one
	// identity, so a pool per connection keeps the callers apart. Raw TCP has no pool.
	out.ConnectionPoolPerDownstreamConnection = protocol.Class() == port.ClassHTTP
	return out
}

// appPaths returns the source and destination addresses for the port, in the order in which Envoy tries them
// until a connection succeeds.
func appPaths(p Pod, number uint16) []model.Path {
	if slices.Contains(p.Loopback, number) {
		return model.LoopbackPaths(p.Addresses)
	}
	out := make([]model.Path, len(p.Addresses))
	for i, a := range p.Addresses {
		out[i] = model.Path{From: a, To: a}
	}
	return out
}

// appSource returns the bind configuration. The source is never a loopback address, because applications trust
// loopback clients and mesh clients must not get that trust. The network namespace is set on the bind address,
// because Envoy rejects it on an endpoint.
func appSource(p Pod, paths []model.Path, class port.Class) *corev3.BindConfig {
	out := &corev3.BindConfig{SourceAddress: inNetns(p.Netns, paths[0].From.String(), 0)}
	if class == port.ClassTCP {
		out.SocketOptions = buildLoopbackOptions(serverSegment)
	}
	for _, path := range paths[1:] {
		out.ExtraSourceAddresses = append(out.ExtraSourceAddresses, &corev3.ExtraSourceAddress{Address: inNetns(p.Netns, path.From.String(), 0)})
	}
	if len(paths) > len(p.Addresses) {
		out.Freebind = wrapBool(true) // the substitute source address is on no interface
	}
	return out
}

// appEndpoint returns the addresses at which Envoy dials the port.
func appEndpoint(paths []model.Path, number uint16) *endpointv3.Endpoint {
	out := &endpointv3.Endpoint{Address: wrapAddress(socketAddress(paths[0].To.String(), uint32(number)))}
	for _, path := range paths[1:] {
		to := wrapAddress(socketAddress(path.To.String(), uint32(number)))
		out.AdditionalAddresses = append(out.AdditionalAddresses, &endpointv3.Endpoint_AdditionalAddress{Address: to})
	}
	return out
}
