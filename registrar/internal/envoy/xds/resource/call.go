package resource

import (
	"strings"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	"google.golang.org/protobuf/types/known/structpb"

	"github.com/portolan-mesh/portolan/api/port"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// Call identifies a caller and the port that it called, as seen from one side of the connection. Envoy's
// statistics store it in a single tag, because every additional tag costs time on each request.
type Call struct {
	// Reporter is the side that counted the call, source or destination.
	Reporter string
	// SourceNamespace and SourceService identify the caller. If the destination counted the call, SourceService is the
	// ServiceAccount in the caller's certificate.
	SourceNamespace, SourceService string
	// These fields identify the port that was called. They are empty if the name does not resolve to a port.
	DestinationNamespace, DestinationService, Port, Protocol string
	// Plaintext is set if the call went to an endpoint of a Kubernetes Service that is outside the mesh.
	Plaintext bool
	// Peer is the other mesh that got the call, if the Service's port had failed over.
	Peer string
}

// The sides of a call.
const (
	atSource      = "source"
	atDestination = "destination"
)

// The keys of a cluster's metadata.
const (
	// calledKey holds the service port, as formatted by portURL.
	calledKey = "called"
	// unavailableKey holds the reason to report if the cluster has no endpoints.
	unavailableKey = "unavailable"
)

const (
	// tagSuffixKey is the key of an endpoint's metadata whose value is appended to the tag.
	tagSuffixKey = "tag"
	// plaintextSuffix is that value for an endpoint that is called without TLS.
	plaintextSuffix = "|plaintext"
	// peerSuffix, followed by the peer's name, is that value for the ingress of another mesh.
	peerSuffix = "|peer="
)

// calledPort is the format string for the port under which the source counts a call. A request that a route sends to no
// cluster, such as one that matches no rule, belongs to the route's parent.
const calledPort = `%COALESCE({"operators":[{"command":"CLUSTER_METADATA","param":"` + ownMetadata + ":" + calledKey + `"},` +
	`{"command":"DYNAMIC_METADATA","param":"` + ownMetadata + ":" + routedKey + `"}]})%`

// connectedPort equals calledPort for connections, which have no routes. It has no JSON, which Envoy parses for each tag of each pod.
const connectedPort = "%CLUSTER_METADATA(" + ownMetadata + ":" + calledKey + ")%"

// fromService returns the tag's format string for calls made by a local pod's service. called is calledPort or connectedPort.
func fromService(service model.ServiceKey, called string) string {
	return atSource + "|" + escapeFormat(service.String()) + "|" + called
}

// fromServiceToEndpoint is like fromService, for clusters that may have plaintext endpoints, or fail over.
func fromServiceToEndpoint(service model.ServiceKey, called string) string {
	return fromService(service, called) + "%METADATA(UPSTREAM_HOST:" + ownMetadata + ":" + tagSuffixKey + ")%"
}

// fromServiceToAddress returns the tag's format string for calls to a pod's address, without the port, which the
// caller may append. The server's certificate identifies the destination.
func fromServiceToAddress(service model.ServiceKey) string {
	return atSource + "|" + escapeFormat(service.String()) + "|tcp://%UPSTREAM_PEER_URI_SAN%:"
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
	return atDestination + "|" + caller + "|" + escapeFormat(portURL(service, pt))
}

// toSelectedPort is like toPort, for the port that a call to a Kubernetes Service or a pod's address is for.
func toSelectedPort(caller string, service model.ServiceKey, protocol port.Protocol) string {
	return atDestination + "|" + caller + "|" + selectedPortURL(service, protocol)
}

// selectedPortURL returns the format string for portURL of that port.
func selectedPortURL(service model.ServiceKey, protocol port.Protocol) string {
	return escapeFormat(protocol.String()+"://"+service.String()) + ":" + selectedPort
}

// toService returns the tag's format string for connections to a local pod that select no port.
func toService(service model.ServiceKey) string {
	return atDestination + "||" + escapeFormat("://"+service.String()+":")
}

// portURL names a port of a service, such as h2://shop/payments:9090.
func portURL(service model.ServiceKey, pt port.Port) string {
	return pt.Protocol.String() + "://" + service.Whole().String() + ":" + portText(pt.Number)
}

// ParseCall parses a call tag, and returns false if it is malformed. trustDomain is this mesh's trust domain.
func ParseCall(tag, trustDomain string) (Call, bool) {
	tag, plaintext := strings.CutSuffix(tag, plaintextSuffix)
	peer := ""
	if strings.HasPrefix(tag, atSource+"|") { // the destination's tag contains the caller's certificate
		tag, peer, _ = strings.Cut(tag, peerSuffix)
	}
	parts := strings.Split(tag, "|")
	if len(parts) != 3 {
		return Call{}, false
	}
	c := Call{Reporter: parts[0], Plaintext: plaintext, Peer: peer}
	c.SourceNamespace, c.SourceService = parseParty(parts[1], trustDomain)
	protocol, called, ok := strings.Cut(parts[2], "://")
	if !ok {
		return c, parts[2] == ""
	}
	service, number := cutLast(called, ":")
	c.Protocol, c.Port = protocol, number
	c.DestinationNamespace, c.DestinationService = parseParty(service, trustDomain)
	return c, true
}

// WithDestination returns the call with the destination that Envoy would report for a port of the service.
func (c Call) WithDestination(service model.ServiceKey, pt port.Port) Call {
	c.DestinationNamespace, c.DestinationService = parseService(service.Whole().String())
	c.Port, c.Protocol = portText(pt.Number), pt.Protocol.String()
	return c
}

// parseParty parses a service or a SPIFFE ID. The ID of a workload in another mesh is returned whole, because
// the same namespace and account may exist in this mesh.
func parseParty(party, trustDomain string) (namespace, service string) {
	if !strings.HasPrefix(party, "spiffe://") {
		return parseService(party)
	}
	id, _ := strings.CutPrefix(party, "spiffe://"+trustDomain+"/ns/")
	if namespace, account, ok := strings.Cut(id, "/sa/"); ok && id != party {
		return namespace, account
	}
	return "", party
}

// parseService parses the string form of a model.ServiceKey.
func parseService(key string) (namespace, service string) {
	if namespace, service, ok := strings.Cut(key, "/"); ok {
		return namespace, service
	}
	service, _ = cutLast(key, "@")
	return "", service
}

// cutLast cuts s at the last separator.
func cutLast(s, separator string) (before, after string) {
	if i := strings.LastIndex(s, separator); i >= 0 {
		return s[:i], s[i+len(separator):]
	}
	return s, ""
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
