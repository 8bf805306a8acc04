package resource

import (
	"fmt"
	"strings"
	"time"
	"unicode/utf8"

	clusterv3 "github.com/envoyproxy/go-control-plane/envoy/config/cluster/v3"
	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	endpointv3 "github.com/envoyproxy/go-control-plane/envoy/config/endpoint/v3"
	typev3 "github.com/envoyproxy/go-control-plane/envoy/type/v3"

	"github.com/portolan-mesh/portolan/api/annotation"
	"github.com/portolan-mesh/portolan/api/port"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

const (
	connectTimeout = model.ConnectTimeout
	// outlierInterval is how often Envoy restores ejected hosts and shortens the next ejection of the other
	// hosts. It must exceed connectTimeout. Otherwise a dead host counts as recovered before its next
	// connections have timed out, and its ejections never grow.
	outlierInterval = 5 * time.Second
	// unlimited disables a circuit breaker. Each service decides how much load it accepts, and a limit for all
	// callers of a node together would refuse requests that the service could handle. Retries are limited, so
	// that they cannot multiply an overload.
	unlimited  = 1<<32 - 1
	maxRetries = 1024
	// importedRequests is the number of requests after which a connection to another mesh is replaced. A TLS
	// passthrough ingress balances connections, so without a limit one pod would get all of a node's HTTP/2
	// requests.
	importedRequests = 1000
	// maxSNI is the longest SNI that Envoy accepts.
	maxSNI = 255
	// attempts is the number of retries for an undelivered request. hostPicks is the number of times that the
	// balancer picks a host to find an untried one, since it rarely picks a host with a small weight. The
	// module has the same number of attempts.
	attempts  = 3
	hostPicks = 10
)

// RetryWindow is how long after its start a request can still be retried because its connections fail. The second
// covers the backoff.
const RetryWindow = attempts*connectTimeout + time.Second

// ServiceCluster holds the parameters of the cluster for one port of a service. They do not depend on a
// node's pods.
type ServiceCluster struct {
	// Name is the name of the cluster and of its load assignment: the authority, or
	// VIP:port for a tcp port, or VIP:port after model.HTTPDestination.
	Name string
	// SNI selects the port at the server: its number, or model.ServiceKey.ServerName. For an imported service
	// the other mesh chooses it, and an empty value means no TLS.
	SNI string
	// Protocol is the port's protocol.
	Protocol port.Protocol
	// Identities are the SPIFFE IDs that the server may present. For an imported service they may also be DNS
	// names. If the list is empty, Cluster returns an error, because every server would be accepted.
	Identities []string
	// TrustDomain selects the bundle that verifies the server's certificate.
	TrustDomain string
	// StatName is the name in Envoy's statistics; empty means Name.
	StatName string
	// Service and Port identify the destination in metrics and logs.
	Service model.ServiceKey
	Port    uint16
	// Imported is true if the service belongs to another mesh. The endpoints are then that mesh's ingresses.
	Imported bool
	// Frames is true if the servers may understand the module's frames, because they belong to this mesh or to a peer that
	// says so. Each connection negotiates frames, so a stale value costs at most a short delay, or the frames.
	Frames bool
	// Host replaces the authority of requests to an imported service, unless it is empty.
	Host string
	// Node is the name of the caller's node. It only varies the maximum age of connections.
	Node string
	// Backend is set for a cluster that only routes use.
	Backend bool
	// Balancing applies only to an HTTP port, and without its stickiness.
	Balancing annotation.Balancing
}

func (c ServiceCluster) validate() error {
	switch {
	case c.Name == "" || c.SNI == "" && !c.Imported || !utf8.ValidString(c.Name+c.SNI+c.StatName+c.Host):
		return fmt.Errorf("cluster %q: name or SNI %q is empty or not UTF-8", c.Name, c.SNI)
	case strings.Contains(c.Name, "|"):
		return fmt.Errorf("cluster %q: %q is reserved for node-local names", c.Name, "|")
	case c.Protocol.Class() == port.ClassNone:
		return fmt.Errorf("cluster %s: protocol %q is not routable", c.Name, c.Protocol)
	case len(c.Identities) == 0 && c.SNI != "":
		return fmt.Errorf("cluster %s: it has no server identity; publish a tombstone", c.Name)
	case len(c.SNI) > maxSNI:
		return fmt.Errorf("cluster %s: SNI %q has %d bytes, the maximum is %d", c.Name, c.SNI, len(c.SNI), maxSNI)
	}
	return c.validateIdentities()
}

func (c ServiceCluster) validateIdentities() error {
	if c.TrustDomain == "" || strings.Contains(c.TrustDomain, "/") || !utf8.ValidString(c.TrustDomain) {
		return fmt.Errorf("cluster %s: trust domain %q is empty or malformed", c.Name, c.TrustDomain)
	}
	for _, id := range c.Identities {
		if c.Imported && id != "" && !strings.HasPrefix(id, "spiffe://") && utf8.ValidString(id) {
			continue // a DNS name
		}
		if rest, ok := strings.CutPrefix(id, "spiffe://"+c.TrustDomain+"/"); !ok || rest == "" || !utf8.ValidString(rest) {
			return fmt.Errorf("cluster %s: identity %q is not in trust domain %s", c.Name, id, c.TrustDomain)
		}
	}
	return nil
}

// Cluster builds the cluster of one port of a service. Its endpoints are in the
// load assignment of the same name, which no other cluster uses. It dials from the caller's pod, so that NetworkPolicies see both ends.
func Cluster(c ServiceCluster) (*clusterv3.Cluster, error) {
	if err := c.validate(); err != nil {
		return nil, err
	}
	out := meshCluster(c.Name, c)
	// The capture exempts InboundPort, and the registrar recognizes these sockets by it. The other mesh chooses the address and the port.
	sockets := out.GetUpstreamBindConfig().GetSocketOptions()
	if c.Imported {
		sockets = append(sockets, buildMarkOption())
	}
	out.UpstreamBindConfig = fallBackToNode(buildPodBinding(sockets...))
	if c.Protocol.Class() == port.ClassTCP || c.Balancing.EjectAfter() == 0 {
		tolerateDeniedCallers(out)
	}
	return out, nil
}

// fallBackToNode lets the listeners of v0.6.0, which set no network namespace, dial from the node until they have drained.
func fallBackToNode(bind *corev3.BindConfig) *corev3.BindConfig {
	bind.SourceAddress.NetworkNamespaceFilepath = ""
	bind.ExtraSourceAddresses[0].Address.NetworkNamespaceFilepath = ""
	return bind
}

// tolerateDeniedCallers adapts outlierDetection to callers that dial from their own addresses. A caller that a policy denies
// ejects healthy hosts, and with a limit on ejections it could leave the others with only hosts that they cannot reach. Without the
// limit, a call's own attempts eject such a host too, and its remaining retries choose among all hosts.
func tolerateDeniedCallers(c *clusterv3.Cluster) {
	c.OutlierDetection.MaxEjectionPercent, c.OutlierDetection.ConsecutiveLocalOriginFailure = wrapUint32(100), wrapUint32(attempts-1)
	c.CommonLbConfig.HealthyPanicThreshold = &typev3.Percent{Value: 50}
	c.CommonLbConfig.UpdateMergeWindow = wrapDuration(0) // by default, an ejection can take a second to reach the workers
}

// meshCluster is like Cluster, but dials from the node, takes the name separately and assumes that c is valid.
func meshCluster(name string, c ServiceCluster) *clusterv3.Cluster {
	options := buildMeshOptions(c.Protocol, c.Backend)
	if c.Imported {
		options.requests, options.maxAge = importedRequests, maxProxiedAge
	}
	options.maxAge = spreadAge(options.maxAge, c.Node, name)
	out := buildEDSCluster(name)
	out.TransportSocket = clientTLS(c)
	out.PerConnectionBufferLimitBytes = chooseBufferLimit(c.Protocol)
	sockets := []*corev3.SocketOption{buildHopOption(c.Protocol.Class())}
	if c.Imported {
		sockets = append(sockets, buildNoTokenOption()) // only for fallBackToNode
		if c.Protocol.Class() == port.ClassTCP {
			sockets = append(sockets, buildPacingOption())
		}
	}
	out.UpstreamBindConfig = &corev3.BindConfig{SocketOptions: sockets}
	metadata := describePort(c.Service, port.Port{Number: c.Port, Protocol: c.Protocol}, c.Protocol)
	if c.Host != "" {
		metadata[hostKey] = c.Host
	}
	out.Metadata = buildMetadata(metadata)
	if c.StatName != "" {
		out.AltStatName = statName(c.StatName)
	}
	if c.Protocol.Class() == port.ClassHTTP {
		balancer{c.Balancing.WithoutStickiness(), c.Service, c.Port, c.Backend}.apply(out, &options)
	}
	if out.TypedExtensionProtocolOptions = options.packOptions(); c.Protocol.Class() == port.ClassTCP {
		out.TypedExtensionProtocolOptions = packUnusedTimeout()
	}
	return splitSockets(out, c.Protocol.Class())
}

// describePort returns the metadata that logs, statistics, refusals and the module read from a port's cluster. hop is the
// protocol of its clientOptions.
func describePort(service model.ServiceKey, pt port.Port, hop port.Protocol) map[string]string {
	out := map[string]string{calledKey: portURL(service, pt), unavailableKey: string(noReadyPod)}
	if hop == port.HTTP {
		out[upgradesKey] = "true"
	}
	return out
}

// buildMeshOptions returns the HTTP options for the hop to another Envoy.
func buildMeshOptions(protocol port.Protocol, isBackend bool) clientOptions {
	options := clientOptions{protocol: protocol, idleTimeout: clientIdleTimeout, maxAge: maxConnectionAge, retry: retryPolicy()}
	if isBackend {
		options.retry = nil // it would replace the route's policy
		options.filters = append(options.filters, buildOutcomeFilter())
	}
	return options
}

// buildEDSCluster returns a cluster whose endpoints come from the load assignment of the same name.
func buildEDSCluster(name string) *clusterv3.Cluster {
	out := buildBaseCluster(name)
	out.ClusterDiscoveryType = &clusterv3.Cluster_Type{Type: clusterv3.Cluster_EDS}
	out.EdsClusterConfig = &clusterv3.Cluster_EdsClusterConfig{EdsConfig: longTimeoutSource(), ServiceName: name}
	// Envoy checks the ejected share only when it ejects a host. If the other hosts then leave, this makes it use the ejected
	// hosts. It would use draining hosts too, so load assignments omit them.
	out.CommonLbConfig = &clusterv3.Cluster_CommonLbConfig{HealthyPanicThreshold: &typev3.Percent{Value: 1}}
	out.OutlierDetection = outlierDetection()
	return out
}

// buildBaseCluster returns the settings of every cluster that carries calls.
func buildBaseCluster(name string) *clusterv3.Cluster {
	return &clusterv3.Cluster{
		Name:                      name,
		AltStatName:               statName(name),
		ConnectTimeout:            wrapDuration(connectTimeout),
		CircuitBreakers:           circuitBreakers(),
		UpstreamConnectionOptions: &clusterv3.UpstreamConnectionOptions{TcpKeepalive: buildKeepalive()},
	}
}

// Tombstone builds the cluster for a name that belongs to no service. Envoy then fails every request
// immediately with 503, closes TCP connections, and does not ask the registrar again. Without it, each request
// would wait for the full on-demand timeout. An update under the same name turns it into a service's cluster.
// All tombstones share one statistics name, which keeps invented names out of the metrics and halves a
// tombstone's memory (about 28 KB).
func Tombstone(name string) *clusterv3.Cluster {
	return &clusterv3.Cluster{
		Name:                 name,
		ClusterDiscoveryType: &clusterv3.Cluster_Type{Type: clusterv3.Cluster_STATIC},
		LoadAssignment:       &endpointv3.ClusterLoadAssignment{ClusterName: name},
		AltStatName:          "tombstone",
		Metadata:             buildMetadata(map[string]string{unavailableKey: string(absentCluster)}),
	}
}

func circuitBreakers() *clusterv3.CircuitBreakers {
	return &clusterv3.CircuitBreakers{Thresholds: []*clusterv3.CircuitBreakers_Thresholds{{
		Priority:           corev3.RoutingPriority_DEFAULT,
		MaxConnections:     wrapUint32(unlimited),
		MaxPendingRequests: wrapUint32(unlimited),
		MaxRequests:        wrapUint32(unlimited),
		MaxRetries:         wrapUint32(maxRetries),
	}}}
}

// outlierDetection ejects an unreachable host (a failed node, or an address that now belongs to another
// identity) for a few seconds at a time, until the registry removes it. Envoy counts resets and a route's
// timeouts as connection failures too, but not an application's responses. At most half of the hosts are ejected.
func outlierDetection() *clusterv3.OutlierDetection {
	return &clusterv3.OutlierDetection{
		SplitExternalLocalOriginErrors:         true,
		ConsecutiveLocalOriginFailure:          wrapUint32(5),
		EnforcingConsecutiveLocalOriginFailure: wrapUint32(100),
		Interval:                               wrapDuration(outlierInterval),
		BaseEjectionTime:                       wrapDuration(5 * time.Second),
		MaxEjectionTime:                        wrapDuration(30 * time.Second),
		MaxEjectionPercent:                     wrapUint32(50),
		EnforcingConsecutive_5Xx:               wrapUint32(0),
		EnforcingConsecutiveGatewayFailure:     wrapUint32(0),
		EnforcingSuccessRate:                   wrapUint32(0),
		EnforcingLocalOriginSuccessRate:        wrapUint32(0),
	}
}
