package resource

import (
	"strings"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	"google.golang.org/protobuf/types/known/structpb"

	"github.com/portolan-mesh/portolan/api/port"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/stats"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// The keys of a cluster's metadata.
const (
	// calledKey holds the service port, as formatted by portURL.
	calledKey = "called"
	// unavailableKey holds the reason to report if the cluster has no endpoints.
	unavailableKey = "unavailable"
)

// tagSuffixKey is the key of an endpoint's metadata whose value is appended to the tag.
const tagSuffixKey = "tag"

// calledPort is the format string for the port under which the source counts a call. A request that a route sends to no
// cluster, such as one that matches no rule, belongs to the route's parent.
const calledPort = `%COALESCE({"operators":[{"command":"CLUSTER_METADATA","param":"` + ownMetadata + ":" + calledKey + `"},` +
	`{"command":"DYNAMIC_METADATA","param":"` + ownMetadata + ":" + routedKey + `"}]})%`

// connectedPort equals calledPort for connections, which have no routes. It has no JSON, which Envoy parses for each tag of each pod.
const connectedPort = "%CLUSTER_METADATA(" + ownMetadata + ":" + calledKey + ")%"

// fromService returns the tag's format string for calls made by a local pod's service. called is calledPort or connectedPort.
func fromService(service model.ServiceKey, called string) string {
	return stats.AtSource + "|" + escapeFormat(service.String()) + "|" + called
}

// fromServiceToEndpoint is like fromService, for clusters that may have plaintext endpoints, or fail over.
func fromServiceToEndpoint(service model.ServiceKey, called string) string {
	return fromService(service, called) + "%METADATA(UPSTREAM_HOST:" + ownMetadata + ":" + tagSuffixKey + ")%"
}

// fromServiceToAddress returns the tag's format string for calls to a pod's address, without the port, which the
// caller may append. The server's certificate identifies the destination.
func fromServiceToAddress(service model.ServiceKey) string {
	return stats.AtSource + "|" + escapeFormat(service.String()) + "|tcp://%UPSTREAM_PEER_URI_SAN%:"
}

// Format strings for the caller's SPIFFE ID at the destination. This mesh's signer certifies only
// ServiceAccount names, but another mesh's signer may certify a 100 KB name, so peerCaller is truncated to the
// longest ServiceAccount ID. ownCaller is faster, but Envoy cannot truncate it.
const (
	ownCaller  = "%DOWNSTREAM_PEER_URI_SAN%"
	peerCaller = "%CEL(connection.uri_san_peer_certificate):588%"
)

// toPort returns the tag's format string for calls to a local pod's port.
func toPort(caller string, service model.ServiceKey, pt port.Port) string {
	return stats.AtDestination + "|" + caller + "|" + escapeFormat(portURL(service, pt))
}

// toSelectedPort is like toPort, for the port that a call to a Kubernetes Service or a pod's address is for.
func toSelectedPort(caller string, service model.ServiceKey, protocol port.Protocol) string {
	return stats.AtDestination + "|" + caller + "|" + selectedPortURL(service, protocol)
}

// selectedPortURL returns the format string for portURL of that port.
func selectedPortURL(service model.ServiceKey, protocol port.Protocol) string {
	return escapeFormat(protocol.String()+"://"+service.String()) + ":" + selectedPort
}

// toService returns the tag's format string for connections to a local pod that select no port.
func toService(service model.ServiceKey) string {
	return stats.AtDestination + "||" + escapeFormat("://"+service.String()+":")
}

// portURL names a port of a service, such as h2://shop/payments:9090.
func portURL(service model.ServiceKey, pt port.Port) string {
	return pt.Protocol.String() + "://" + service.Whole().String() + ":" + portText(pt.Number)
}

// escapeFormat escapes s for literal use in an Envoy format string.
func escapeFormat(s string) string { return strings.ReplaceAll(strings.ToValidUTF8(s, "?"), "%", "%%") }

// clusterValue returns the format string that reads key from the upstream cluster's metadata.
func clusterValue(key string) string { return "%METADATA(CLUSTER:" + ownMetadata + ":" + key + ")%" }

// buildMetadata converts values to the mesh's own metadata of a cluster or an endpoint.
func buildMetadata(values map[string]string) *corev3.Metadata {
	fields := make(map[string]*structpb.Value, len(values))
	for key, value := range values {
		fields[key] = structpb.NewStringValue(value)
	}
	return &corev3.Metadata{FilterMetadata: map[string]*structpb.Struct{ownMetadata: {Fields: fields}}}
}
