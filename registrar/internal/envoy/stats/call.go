package stats

import (
	"strconv"
	"strings"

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
	// SourceName is the caller's name at the source, if the destination counted the call and knows that it is not SourceService.
	SourceName string
	// These fields identify the port that was called. They are empty if the name does not resolve to a port.
	DestinationNamespace, DestinationService, Port, Protocol string
	// Plaintext is set if the call went to an endpoint of a Kubernetes Service that is outside the mesh.
	Plaintext bool
	// Peer is the other mesh that got the call, if the Service's port had failed over.
	Peer string
	// OldEnvoy names the Envoy that counted the call, if that Envoy has been replaced. It is not part of the tag.
	OldEnvoy string
}

// The sides of a call.
const (
	AtSource      = "source"
	AtDestination = "destination"
)

// The suffixes of a source's tag.
const (
	// PlaintextSuffix marks an endpoint that is called without TLS.
	PlaintextSuffix = "|plaintext"
	// PeerSuffix, followed by the peer's name, marks the ingress of another mesh.
	PeerSuffix = "|peer="
)

// ParseCall parses a call tag, and returns false if it is malformed. trustDomain is this mesh's trust domain.
func ParseCall(tag, trustDomain string) (Call, bool) {
	tag, plaintext := strings.CutSuffix(tag, PlaintextSuffix)
	peer := ""
	if strings.HasPrefix(tag, AtSource+"|") { // the destination's tag contains the caller's certificate
		tag, peer, _ = strings.Cut(tag, PeerSuffix)
	}
	parts := strings.Split(tag, "|")
	if len(parts) != 3 {
		return Call{}, false
	}
	c := Call{Reporter: parts[0], Plaintext: plaintext, Peer: peer}
	parts[1], c.SourceName = cutCallerName(parts[1], trustDomain)
	c.SourceNamespace, c.SourceService = ParseParty(parts[1], trustDomain)
	protocol, called, ok := strings.Cut(parts[2], "://")
	if !ok {
		return c, parts[2] == ""
	}
	service, number := SplitCalled(called)
	c.Protocol, c.Port = protocol, number
	c.DestinationNamespace, c.DestinationService = ParseParty(service, trustDomain)
	return c, true
}

// WithDestination returns the call with the destination that Envoy would report for a port of the service.
func (c Call) WithDestination(service model.ServiceKey, pt port.Port) Call {
	c.DestinationNamespace, c.DestinationService = ParseService(service.Whole().String())
	c.Port, c.Protocol = strconv.Itoa(int(pt.Number)), pt.Protocol.String()
	return c
}

// ParseParty parses a service or a SPIFFE ID. The ID of a workload in another mesh is returned whole, because
// the same namespace and account may exist in this mesh.
func ParseParty(party, trustDomain string) (namespace, service string) {
	if !strings.HasPrefix(party, "spiffe://") {
		return ParseService(party)
	}
	id, _ := strings.CutPrefix(party, "spiffe://"+trustDomain+"/ns/")
	if namespace, account, ok := strings.Cut(id, "/sa/"); ok && id != party {
		return namespace, account
	}
	return "", party
}

// ParseService parses the string form of a model.ServiceKey.
func ParseService(key string) (namespace, service string) {
	if namespace, service, ok := strings.Cut(key, "/"); ok {
		return namespace, service
	}
	service, _, _ = strings.CutLast(key, "@")
	return "", service
}

// SplitCalled splits the service:port that follows the protocol in a call tag. The service can be a SPIFFE ID.
func SplitCalled(called string) (service, number string) {
	service, number, _ = strings.CutLast(called, ":")
	return service, number
}
