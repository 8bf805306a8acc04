package model

import (
	"net/netip"
	"slices"
	"strconv"

	"github.com/portolan-mesh/portolan/api/port"
)

// Peer is another mesh that this one federates with.
type Peer struct {
	// Name is this mesh's local name for the peer, a DNS label.
	Name string
	// TrustDomain of the peer's identities.
	TrustDomain string
	// Roots are the PEM certificates that sign those identities.
	Roots []byte
}

// Export lets a peer call ports of a service of this mesh.
type Export struct {
	// Peer is the peer's name and TrustDomain its trust domain. Both are needed because the name can be reassigned
	// to another mesh.
	Peer, TrustDomain string
	// Service is of this mesh.
	Service ServiceKey
	// Ports are ascending; nil is every port of the service.
	Ports []uint16
	// Cleartext is how the peer calls them without TLS; nil if it uses TLS.
	Cleartext *Cleartext
}

// Cleartext is how a peer calls exported ports without TLS.
type Cleartext struct {
	// Callers are the peer's source address ranges. There is at least one.
	Callers []netip.Prefix
	// HTTP is the port of the ingress that all HTTP ports share.
	HTTP uint16
	// TCP is the ingress port for an export whose Ports holds a single tcp port. It is 0 for HTTP ports.
	TCP uint16
}

// IsTo reports whether the export is to this peer.
func (e Export) IsTo(p Peer) bool { return e.Peer == p.Name && e.TrustDomain == p.TrustDomain }

// Has reports whether the port is exported, if the service has it.
func (e Export) Has(number uint16) bool { return e.Ports == nil || slices.Contains(e.Ports, number) }

// Equal reports whether both have the same effect.
func (e Export) Equal(o Export) bool {
	if e.Peer != o.Peer || e.TrustDomain != o.TrustDomain || e.Service != o.Service || (e.Ports == nil) != (o.Ports == nil) || !slices.Equal(e.Ports, o.Ports) {
		return false
	}
	a, b := e.Cleartext, o.Cleartext
	return a == b || a != nil && b != nil && a.HTTP == b.HTTP && a.TCP == b.TCP && slices.Equal(a.Callers, b.Callers)
}

// IngressPort is the port of the ingress that leads to a port with this protocol; 0 if none does.
func (c *Cleartext) IngressPort(p port.Protocol) uint16 {
	switch {
	case p.Class() == port.ClassTCP:
		return c.TCP
	case p.Class() == port.ClassHTTP && c.TCP == 0:
		return c.HTTP
	}
	return 0
}

// ExportServerName is the SNI that selects an exported port at the ingress and at the pod.
// It contains the peer, so that it leads to the filter chain that trusts this peer's roots.
func (k ServiceKey) ExportServerName(number uint16, peer, meshDomain string) string {
	return strconv.Itoa(int(number)) + "." + k.ExportName() + "." + peer + "." + meshDomain
}

// kubeSuffix is federationv1alpha1.KubernetesSuffix.
const kubeSuffix = ".svc"

// ExportName returns the service's name in exports and offers, such as payments.shop or payments.shop.svc.
func (k ServiceKey) ExportName() string {
	if k.Kube {
		return k.Name + "." + k.Namespace + kubeSuffix
	}
	return k.Name + "." + k.Namespace
}

// Import is one hostname of another mesh's service, with the ports that are reachable under it.
type Import struct {
	// Service holds the peer, and the hostname as its Name.
	Service ServiceKey
	// KubeService is the peer's Kubernetes Service that has this hostname, or zero. It has only a namespace and a name.
	KubeService ServiceKey
	// TrustDomain of the peer.
	TrustDomain string
	// SANs are the identities that an endpoint may present, sorted: SPIFFE IDs or DNS names.
	SANs []string
	// Default is the port for requests that do not specify a port.
	Default uint16
	// Ports are ascending.
	Ports []ImportPort
}

// ImportPort is one port of an imported name.
type ImportPort struct {
	port.Port
	// SNI is the server name that the owner specified. If it is empty, the connection is cleartext.
	SNI string
	// Host replaces the authority of HTTP requests, for an ingress that routes by it. If it is empty,
	// requests keep the authority that the client sent.
	Host string
	// Endpoints are the ingress addresses of the owner that lead to the port, sorted.
	Endpoints []netip.AddrPort
	// Ready is set if the owner says that a ready pod serves the port.
	Ready bool
	// Frames is set if the owner says that its servers can negotiate frames. It is never set without SNI.
	Frames bool
}

// ExportedState is the prefix of an exported service's state in the status of a peer.
const ExportedState = "exported, "
