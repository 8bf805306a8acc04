package v1alpha1

import (
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	federationv1alpha1 "github.com/portolan-mesh/portolan/api/federation/v1alpha1"
)

// Text is an address, a domain or a prefix.
//
// +kubebuilder:validation:MinLength=1
// +kubebuilder:validation:MaxLength=259
type Text string

// PortNumber is a port.
//
// +kubebuilder:validation:Minimum=1
// +kubebuilder:validation:Maximum=65535
type PortNumber int32

// NamespaceName is a namespace, or "*" for all.
//
// +kubebuilder:validation:MaxLength=63
// +kubebuilder:validation:Pattern=`^(\*|[a-z0-9]([-a-z0-9]*[a-z0-9])?)$`
type NamespaceName string

// FederationPeer is another mesh with which this mesh federates. The object's name is the local name for that
// mesh.
//
// +kubebuilder:object:root=true
// +kubebuilder:resource:categories=portolan
// +kubebuilder:storageversion
// +kubebuilder:subresource:status
// +kubebuilder:printcolumn:name="Trust domain",type=string,JSONPath=".spec.trustDomain"
// +kubebuilder:printcolumn:name="Accepted",type=string,JSONPath=".status.conditions[?(@.type=='Accepted')].status"
// +kubebuilder:printcolumn:name="Session",type=string,JSONPath=".status.session"
// +kubebuilder:printcolumn:name="Offered",type=integer,JSONPath=".status.offered"
// +kubebuilder:printcolumn:name="Imported",type=integer,JSONPath=".status.imported"
// +kubebuilder:printcolumn:name="Refused",type=integer,JSONPath=".status.refused"
// +kubebuilder:printcolumn:name="Last contact",type=date,JSONPath=".status.lastContact",priority=1
// +kubebuilder:printcolumn:name="Age",type=date,JSONPath=".metadata.creationTimestamp"
// +kubebuilder:validation:XValidation:rule="self.metadata.name.matches('^[a-z0-9]([-a-z0-9]{0,61}[a-z0-9])?$')",message="metadata.name must be a DNS label: a-z, 0-9 and - inside, at most 63 bytes"
type FederationPeer struct {
	metav1.TypeMeta `json:",inline"`
	// Standard object metadata.
	// +optional
	metav1.ObjectMeta `json:"metadata,omitempty"`
	// What is exported to the peer, and what may be imported from it.
	Spec FederationPeerSpec `json:"spec"`
	// The state of the federation with the peer.
	// +optional
	Status FederationPeerStatus `json:"status,omitzero"`
}

// The API server drops a null before validation unless the field is nullable, so "ports:" without a
// value would export every port. The optional fields below are therefore nullable, and a rule on each
// struct refuses nulls: has() is false for a null field, but size() counts it. Add each new optional
// field to that rule, and to the admission policy portolan-federationpeers, which covers client-side apply.
// Only callers is not nullable, because dropping a null there is harmless.
// Session is atomic because server-side apply would otherwise turn a change to {} into a null.

// FederationPeerSpec is the configuration of a peer.
//
// +kubebuilder:validation:XValidation:rule="!has(self.session) || !has(self.services)",message="a session brings the peer's services; remove services or session"
// +kubebuilder:validation:XValidation:rule="size(dyn(self)) == 2 + (has(self.session) ? 1 : 0) + (has(self.exports) ? 1 : 0) + (has(self.exportNamespaces) ? 1 : 0) + (has(self.callers) ? 1 : 0) + (has(self.domains) ? 1 : 0) + (has(self.addresses) ? 1 : 0) + (has(self.cleartext) ? 1 : 0) + (has(self.services) ? 1 : 0)",message="session, exports, exportNamespaces, domains, addresses, cleartext or services has no value; write one, such as session: {} or exports: [], or remove the field"
type FederationPeerSpec struct {
	// TrustDomain of the peer's identities.
	// +kubebuilder:validation:MinLength=1
	// +kubebuilder:validation:MaxLength=255
	// +kubebuilder:validation:Pattern=`^[-a-z0-9._]+$`
	TrustDomain string `json:"trustDomain"`
	// Roots are the CA certificates that sign the peer's identities. The value is either inline PEM, as
	// printed by `registrar federation roots` in the peer's mesh, or a key of the ConfigMap or Secret
	// portolan-peer-roots in this namespace.
	// +kubebuilder:validation:MaxLength=131072
	// +kubebuilder:validation:XValidation:rule="self.contains('-----BEGIN CERTIFICATE-----') || self.matches('^[-._a-zA-Z0-9]{1,253}$')",message="must be certificates as PEM, or a key of the ConfigMap or Secret portolan-peer-roots"
	Roots string `json:"roots"`
	// Session configures the exchange of services with the peer. Without a session, only the services field is
	// imported.
	// +nullable
	// +optional
	Session *Session `json:"session,omitempty"`
	// Exports are the services of this mesh that the peer may call.
	// +kubebuilder:validation:MaxItems=4096
	// +listType=atomic
	// +nullable
	// +optional
	Exports []Export `json:"exports,omitempty"`
	// ExportNamespaces lists the namespaces whose pods may export their service to the peer with the
	// annotation endpoint.aether.io/export-to. "*" allows all namespaces.
	// +kubebuilder:validation:MaxItems=1024
	// +listType=set
	// +nullable
	// +optional
	ExportNamespaces []NamespaceName `json:"exportNamespaces,omitempty"`
	// Callers are the source prefixes and IP addresses from which the peer calls cleartext exports. It has no
	// effect, because a FederationPeer cannot export without TLS.
	// +kubebuilder:validation:MaxItems=256
	// +listType=atomic
	// +optional
	Callers []Text `json:"callers,omitempty"`
	// Domains are the DNS domains in which the peer may offer names. The default is its trust domain.
	// +kubebuilder:validation:MinItems=1
	// +kubebuilder:validation:MaxItems=64
	// +listType=atomic
	// +nullable
	// +optional
	Domains []Text `json:"domains,omitzero"`
	// Addresses are the prefixes, IP addresses and hostnames allowed for the peer's ingress. If the list is
	// empty, nothing is imported.
	// +kubebuilder:validation:MaxItems=256
	// +listType=atomic
	// +nullable
	// +optional
	Addresses []Text `json:"addresses,omitempty"`
	// Cleartext allows connections without TLS to services that ask for it.
	// +nullable
	// +optional
	Cleartext bool `json:"cleartext,omitempty"`
	// Services lists the services of a peer without a session, as printed by `registrar federation offer` in
	// the peer's mesh.
	// +kubebuilder:validation:MinLength=1
	// +kubebuilder:validation:MaxLength=1048576
	// +nullable
	// +optional
	Services string `json:"services,omitempty"`
}

// Session configures how the session with a peer is established.
//
// +kubebuilder:validation:XValidation:rule="size(dyn(self)) == (has(self.address) ? 1 : 0) + (has(self.identity) ? 1 : 0) + (has(self.context) ? 1 : 0)",message="address, identity or context has no value; write one or remove the field; write session: {} if the peer connects to this mesh"
// +structType=atomic
type Session struct {
	// Address is the peer's host:port. If it is absent, the peer connects to this mesh.
	// +nullable
	// +optional
	Address Text `json:"address,omitempty"`
	// Identity is the identity that the peer must present: a SPIFFE ID in its trust domain, or a DNS name. The
	// default is the session identity of a Portolan mesh.
	// +kubebuilder:validation:MinLength=1
	// +kubebuilder:validation:MaxLength=2048
	// +nullable
	// +optional
	Identity string `json:"identity,omitempty"`
	// Context is a token that some other implementations require. Anyone who can read this object can read the
	// token.
	// +kubebuilder:validation:MinLength=1
	// +kubebuilder:validation:MaxLength=4096
	// +nullable
	// +optional
	Context string `json:"context,omitempty"`
}

// Export is a service that a peer may call.
//
// +kubebuilder:validation:XValidation:rule="!has(self.cleartextPort) || has(self.cleartext) && self.cleartext && has(self.ports) && self.ports.size() == 1",message="cleartextPort needs cleartext: true and exactly one port in ports"
// +kubebuilder:validation:XValidation:rule="size(dyn(self)) == 1 + (has(self.ports) ? 1 : 0) + (has(self.ingress) ? 1 : 0) + (has(self.cleartext) ? 1 : 0) + (has(self.cleartextPort) ? 1 : 0)",message="ports, ingress, cleartext or cleartextPort has no value; write one, such as ports: [8080], or remove the field; an entry without ports exports all ports"
type Export struct {
	// Service is service.namespace for a mesh hostname, or service.namespace.svc for a Kubernetes Service.
	// +kubebuilder:validation:MaxLength=131
	// +kubebuilder:validation:Pattern=`^[a-z0-9]([-a-z0-9]*[a-z0-9])?\.[a-z0-9]([-a-z0-9]*[a-z0-9])?(\.svc)?$`
	Service string `json:"service"`
	// Ports are the exported ports. Omit the field to export all ports.
	// +kubebuilder:validation:MinItems=1
	// +kubebuilder:validation:MaxItems=64
	// +listType=set
	// +nullable
	// +optional
	Ports []PortNumber `json:"ports,omitzero"`
	// Ingress are the addresses of the mesh that lead to the service. Omit the field to use all of them.
	// +kubebuilder:validation:MinItems=1
	// +kubebuilder:validation:MaxItems=64
	// +listType=atomic
	// +nullable
	// +optional
	Ingress []Text `json:"ingress,omitzero"`
	// Cleartext is reserved. An export that sets it is refused, because only a federation file can export a
	// service without TLS.
	// +nullable
	// +optional
	Cleartext bool `json:"cleartext,omitempty"`
	// CleartextPort is reserved, like Cleartext.
	// +nullable
	// +optional
	CleartextPort PortNumber `json:"cleartextPort,omitempty"`
}

// The types of a peer's conditions.
const (
	// Accepted means that the newest version of the object is in effect. Otherwise the last valid version is.
	Accepted = "Accepted"
	// Connected means that a session with the peer is open.
	Connected = "Connected"
	// Synced means that the peer's whole catalog is imported.
	Synced = "Synced"
)

// FederationPeerStatus is the state of the federation with a peer.
type FederationPeerStatus struct {
	// Conditions are Accepted, Connected and Synced.
	// +listType=map
	// +listMapKey=type
	// +optional
	Conditions []metav1.Condition `json:"conditions,omitempty"`
	// Session is connecting, syncing, synced, stale or denied; none without a session.
	// +optional
	Session string `json:"session,omitempty"`
	// InForce is the last valid version of the peer, as JSON. It is set while the newest version is rejected
	// and the peer has a session. The process that runs the sessions reads it at startup.
	// +optional
	InForce string `json:"inForce,omitempty"`
	// LastContact is when the peer last sent a message.
	// +optional
	LastContact *metav1.Time `json:"lastContact,omitempty"`
	// Offered counts the services that this mesh offers to the peer.
	// +optional
	Offered int32 `json:"offered"`
	// Imported counts the services that this mesh imports from the peer.
	// +optional
	Imported int32 `json:"imported"`
	// Refused counts the services that either side refuses.
	// +optional
	Refused int32 `json:"refused"`
	// Services lists up to 256 exported and imported services, starting with those that have problems.
	// +listType=atomic
	// +optional
	Services []ServiceState `json:"services,omitempty"`
}

// ServiceState is the state of a service that this mesh exports or imports.
type ServiceState struct {
	// Service is the owner's name for it.
	Service string `json:"service"`
	// State begins with "exported" or "imported".
	State string `json:"state"`
	// Problems explains why either side refused the service, and what behaves differently than its owner may
	// expect.
	// +listType=atomic
	// +optional
	Problems []string `json:"problems,omitempty"`
}

// FederationPeerList is a list of FederationPeer objects.
//
// +kubebuilder:object:root=true
type FederationPeerList struct {
	metav1.TypeMeta `json:",inline"`
	// +optional
	metav1.ListMeta `json:"metadata,omitempty"`
	// Items are the objects.
	Items []FederationPeer `json:"items"`
}

// Peer converts the object to a peer of the configuration file. Empty lists stay distinct from absent lists,
// so that validation can reject them.
func (p *FederationPeer) Peer() federationv1alpha1.Peer {
	out := federationv1alpha1.Peer{
		Name: p.Name, TrustDomain: p.Spec.TrustDomain, Roots: p.Spec.Roots, ExportNamespaces: toStrings(p.Spec.ExportNamespaces),
		Callers: toStrings(p.Spec.Callers), Domains: toStrings(p.Spec.Domains),
		Addresses: toStrings(p.Spec.Addresses), Cleartext: p.Spec.Cleartext, Services: p.Spec.Services,
	}
	if s := p.Spec.Session; s != nil {
		out.Session = &federationv1alpha1.Session{Address: string(s.Address), Identity: s.Identity, Context: s.Context}
	}
	for _, e := range p.Spec.Exports {
		one := federationv1alpha1.Export{Service: e.Service, Ingress: toStrings(e.Ingress), Cleartext: e.Cleartext, CleartextPort: uint16(e.CleartextPort)}
		if e.Ports != nil {
			one.Ports = make([]uint16, 0, len(e.Ports))
		}
		for _, number := range e.Ports {
			one.Ports = append(one.Ports, uint16(number))
		}
		out.Exports = append(out.Exports, one)
	}
	return out
}

func toStrings[T ~string](list []T) []string {
	if list == nil {
		return nil
	}
	out := make([]string, 0, len(list))
	for _, text := range list {
		out = append(out, string(text))
	}
	return out
}
