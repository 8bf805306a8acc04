package federationv1alpha1

import (
	"encoding/json"
	"slices"
)

// Config is the federation configuration of one mesh. The zero value exports and imports nothing.
type Config struct {
	// Ingress are the addresses, host:port, at which other meshes reach this one.
	Ingress []string `json:"ingress,omitempty"`
	// CleartextPort is the port on the ingress hosts for HTTP exports without TLS. The default is
	// DefaultCleartextPort.
	CleartextPort uint16 `json:"cleartextPort,omitempty"`
	// SessionNames are the hostnames and IP addresses that peers dial for a session, in addition to the
	// hosts of Ingress. The session certificate contains both.
	SessionNames []string `json:"sessionNames,omitempty"`
	// Peers are the other meshes.
	Peers []Peer `json:"peers,omitempty"`
}

// Peer is another mesh.
type Peer struct {
	// Name is the local name for the peer, a DNS label.
	Name string `json:"name"`
	// TrustDomain is the peer's trust domain.
	TrustDomain string `json:"trustDomain"`
	// Roots are the peer's CA certificates, as inline PEM or a file name.
	Roots string `json:"roots"`
	// Session configures the exchange of services with the peer. Without a session, only Services is imported.
	Session *Session `json:"session,omitempty"`
	// Exports are the services of this mesh that the peer may call.
	Exports []Export `json:"exports,omitempty"`
	// ExportNamespaces lists the namespaces whose pods may export their service to the peer by annotation. "*"
	// allows all namespaces.
	ExportNamespaces []string `json:"exportNamespaces,omitempty"`
	// Callers are the source prefixes and IP addresses from which the peer calls cleartext exports.
	Callers []string `json:"callers,omitempty"`
	// Domains are the DNS domains in which the peer may offer names. The default is its trust domain. An empty
	// list that is not nil is invalid.
	Domains []string `json:"domains,omitzero"`
	// Addresses are the prefixes, IP addresses and hostnames allowed for the peer's ingress. If the list is
	// empty, nothing is imported.
	Addresses []string `json:"addresses,omitempty"`
	// Cleartext allows connections without TLS to instances that ask for it.
	Cleartext bool `json:"cleartext,omitempty"`
	// Services lists the services of a peer without a session. It is a JSON or YAML list of FederatedService,
	// or a file name.
	Services string `json:"services,omitempty"`
}

// Session configures how the session with a peer is established.
type Session struct {
	// Address is the peer's host:port. If it is empty, the peer dials this mesh.
	Address string `json:"address,omitempty"`
	// Identity is the identity that the peer must present: a SPIFFE ID in its trust domain, or a DNS name. The
	// default is the session identity of a Portolan mesh.
	Identity string `json:"identity,omitempty"`
	// Context is a token that some peers require.
	Context string `json:"context,omitempty"`
}

// Export is a service that a peer may call.
type Export struct {
	// Service is service.namespace for a mesh hostname, or service.namespace.svc for a Kubernetes Service.
	Service string `json:"service"`
	// Ports are the exported ports. Nil means all ports; any other empty list is invalid.
	Ports []uint16 `json:"ports,omitzero"`
	// Ingress are the addresses in Config.Ingress that lead to the service. Nil means all of them; any
	// other empty list is invalid.
	Ingress []string `json:"ingress,omitzero"`
	// Cleartext lets the peer call the service without TLS, from Peer.Callers. HTTP ports share
	// Config.CleartextPort and are selected by hostname.
	Cleartext bool `json:"cleartext,omitempty"`
	// CleartextPort is the ingress port for a cleartext tcp export. Ports must contain exactly one port.
	CleartextPort uint16 `json:"cleartextPort,omitempty"`
}

// MarshalJSON writes the field peers even if there are none, because Parse requires it.
func (c Config) MarshalJSON() ([]byte, error) {
	type fields Config // without this method
	return json.Marshal(struct {
		fields
		Peers []Peer `json:"peers"`
	}{fields(c), append([]Peer{}, c.Peers...)})
}

// LetsExport reports whether pods in a namespace may export services to the peer by annotation.
func (p Peer) LetsExport(namespace string) bool {
	return slices.Contains(p.ExportNamespaces, namespace) || slices.Contains(p.ExportNamespaces, everyNamespace)
}

// SessionIdentity returns the identity that the peer must present in a session.
func (p Peer) SessionIdentity() string {
	if p.Session != nil && p.Session.Identity != "" {
		return p.Session.Identity
	}
	return SessionIdentity(p.TrustDomain)
}

// SessionIdentity is the SPIFFE ID with which a Portolan mesh opens and accepts sessions.
func SessionIdentity(trustDomain string) string {
	return "spiffe://" + trustDomain + "/ns/" + SessionNamespace + "/sa/" + SessionAccount
}

// The account of the identity with which a Portolan mesh opens and accepts sessions.
const (
	SessionNamespace = "portolan-system"
	SessionAccount   = "portolan-federation"
)

// everyNamespace is the wildcard in Peer.ExportNamespaces.
const everyNamespace = "*"

// IngressAccount is the service account, in SessionNamespace, of the identity that pods see when another mesh
// calls without TLS.
const IngressAccount = "portolan-ingress"

// NameDomains returns the domains in which the peer may offer names.
func (p Peer) NameDomains() []string {
	if len(p.Domains) == 0 {
		return []string{p.TrustDomain}
	}
	return p.Domains
}
