package resource

import (
	"strconv"
	"strings"

	"github.com/portolan-mesh/portolan/api/port"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// The mesh's ports in a pod's network namespace.
const (
	// InboundPort receives the mesh's mTLS connections. Load assignments contain
	// it with every pod's address.
	InboundPort = port.MeshInbound
	// OutboundHTTPPort receives the pod's captured HTTP connections.
	OutboundHTTPPort = port.MeshHTTP
	// OutboundTCPPort receives the pod's captured connections to tcp ports.
	OutboundTCPPort = port.MeshTCP
)

// IngressPort receives the connections of other meshes to exported ports, on every node.
const IngressPort = 15443

// The mesh's own headers. They are removed from every request and response that
// an application receives, whoever set them.
const (
	// ownHeaderPrefix must start the name of each, because replaceOwnHeaders removes a caller's headers by it.
	ownHeaderPrefix = "x-portolan-"
	// NotDeliveredHeader marks a response that Envoy created. Its value is "1" if the request was not delivered
	// to the application, or Envoy's reason if the application reset the stream. After "1", or a reason that
	// contains refusedStream, the caller's Envoy may send the request to another endpoint, whatever its method.
	// Other values, such as the value set by retrySafeRequests, do not allow a retry.
	NotDeliveredHeader = "x-portolan-not-delivered"
	// refusedStream is part of Envoy's reason if the application, by the rules of HTTP/2,
	// has not processed the request: REFUSED_STREAM, or a GOAWAY that excludes the stream.
	refusedStream = "{remote_refused_stream_reset"
	// serverNameHeader passes the connection's SNI to the inbound route table.
	serverNameHeader = "x-portolan-sni"
	// requestHeader tells the inbound route table whether a request may be retried.
	requestHeader = "x-portolan-request"
	// destinationHeader passes the cluster name for the address that the application dialed to the outbound
	// route table.
	destinationHeader = "x-portolan-destination"
	// subsetHeader passes the cluster name of a request that selects pods, or that the index has routed, from the
	// script to the outbound route table.
	subsetHeader = "x-portolan-subset"
	// outcomeHeader describes a backend's response to a rule's retry policy.
	outcomeHeader = "x-portolan-outcome"
)

const (
	// absentHost is the default authority for HTTP/1.0 requests that have none. No name exists under .invalid,
	// so no client sends it.
	absentHost = "absent.invalid"
)

// Names of node-local resources contain a "|", which no hostname does. An authority that an application sends
// therefore cannot match them, and two kinds of resources cannot share a name.
const (
	// RoutesName is the route table that the outbound HTTP listeners of a node share.
	RoutesName = "routes|http"
	// DestinationRoutesName is the route table of pods with ByDestination.
	DestinationRoutesName = "routes|destination"
	// IngressName is the listener for other meshes that call with TLS.
	IngressName = model.IngressListener
	// XDSCluster is the bootstrap's cluster of the registrar's xDS socket.
	XDSCluster = "xds|registrar"
	// noIdentity is the secret for a connection without a source identity. It never
	// exists, so such a connection fails.
	noIdentity = "no|identity"
	// noCluster is the cluster of a TCP proxy until a filter selects the connection's cluster. It never exists.
	noCluster = "no|cluster"
)

// InboundListener names the inbound listener of the pod with this ID.
func InboundListener(id string) string { return "in|" + id }

// OutboundHTTPListener names the outbound HTTP listener of the pod with this ID.
func OutboundHTTPListener(id string) string { return "out-http|" + id }

// OutboundTCPListener names the outbound TCP listener of the pod with this ID.
func OutboundTCPListener(id string) string { return "out-tcp|" + id }

const appClusterPrefix = "app|"

// AppClusterName names the cluster of one port of the application in the
// pod with this ID.
func AppClusterName(id string, number uint16) string {
	return appClusterPrefix + id + "|" + portText(number)
}

// ExportName names the resources of the exported port with this SNI: its cluster and load assignment at the
// ingress, and its filter chain in each pod.
func ExportName(serverName string) string { return exportPrefix + serverName }

// IsExport reports whether name was returned by ExportName.
func IsExport(name string) bool { return strings.HasPrefix(name, exportPrefix) }

const exportPrefix = "export|"

// CleartextListener names the listener for other meshes that call without TLS at this port.
func CleartextListener(number uint16) string { return "ingress|" + portText(number) }

// CleartextRoutesName names the route table of a peer that calls without TLS.
func CleartextRoutesName(peer string) string { return "routes|ingress|" + peer }

// AppStatistics returns the prefix of an application cluster's statistics in Envoy.
func AppStatistics(id string, number uint16) string {
	return "cluster." + statName(AppClusterName(id, number))
}

// CertificateClusterName names the cluster that keeps the certificate of id loaded in Envoy.
func CertificateClusterName(id model.Identity) string { return "certificate|" + id.SPIFFE() }

// InboundSecret names the certificate of id for inbound connections. The name differs from OutboundSecret,
// because Envoy 1.40 never delivers a secret to the on-demand selector if a listener subscribed to it first.
func InboundSecret(id model.Identity) string { return "in|" + id.SPIFFE() }

// OutboundSecret names the certificate of id for outbound connections. The pod's
// outbound listeners put this name into the filter state.
func OutboundSecret(id model.Identity) string { return id.SPIFFE() }

// BundleSecret names the trust bundle of a trust domain.
func BundleSecret(trustDomain string) string { return "spiffe://" + trustDomain }

// chainName names the filter chain of one port.
func chainName(number uint16) string { return "port|" + portText(number) }

// chainUnknown names the filter chain for ports that the pod does not serve.
const chainUnknown = "unknown"

// serverNames returns the SNI values that select a port: the bare number, which Envoy sends; p-<number>, for
// tools that drop a numeric SNI; and a form that includes the service name, for connections whose authority
// does not include it.
func (p Pod) serverNames(pt port.Port) []string {
	return []string{portText(pt.Number), "p-" + portText(pt.Number), p.Service.ServerName(pt)}
}

// statName replaces the characters that separate labels in Envoy's statistics,
// so that a name is one label in Prometheus. Names stay distinct, because no
// DNS label contains "_".
func statName(name string) string {
	return strings.NewReplacer(".", "_", ":", "_").Replace(name)
}

func portText(number uint16) string { return strconv.Itoa(int(number)) }
