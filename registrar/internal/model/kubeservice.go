package model

import "net/netip"

// KubeService is the part of a Kubernetes Service that the mesh uses. It is persisted as JSON.
type KubeService struct {
	Key ServiceKey
	// UID tells a Service from an earlier Service with the same name.
	UID string
	// ClusterIPs has at most one address per family. It is empty for headless and ExternalName Services.
	ClusterIPs []netip.Addr `json:",omitempty"`
	// ExternalName is set for a Service of that type.
	ExternalName string `json:",omitempty"`
	// Ports are the TCP ports.
	Ports []ServicePort `json:",omitempty"`
	// HasSelector is set if Kubernetes manages the Service's endpoints.
	HasSelector bool `json:",omitempty"`
	// Selector has the syntax of `kubectl -l`. It is only displayed, and stored data may lack it.
	Selector string `json:",omitempty"`
	// ClientIPAffinity is set for sessionAffinity: ClientIP.
	ClientIPAffinity bool `json:",omitempty"`
	// LocalTraffic is set for internalTrafficPolicy: Local.
	LocalTraffic bool `json:",omitempty"`
	// OtherProxy is set if the label service.kubernetes.io/service-proxy-name takes the Service from kube-proxy.
	OtherProxy bool `json:",omitempty"`
	// ServicesLabel is the value of the Service's own label annotation.KeyServices, or nil.
	ServicesLabel *string `json:",omitempty"`
	// NetworkKey is the result of FindNetworkKey.
	NetworkKey string `json:",omitempty"`
	// Balancing is the result of annotation.SelectBalancing.
	Balancing map[string]string `json:",omitempty"`
	// Failover is the value of annotation.KeyFailover, or nil.
	Failover *string `json:",omitempty"`
	// Identities are the sorted SPIFFE IDs that the Service's endpoints have had; see MaxFormerIdentities. They do not come
	// from the API object; the registrar collects them.
	Identities []string `json:",omitempty"`
	// Forwards are the ports whose target is known. They are set only in a copy for diagnostics.
	Forwards []Forward `json:"-"`
}

// Forward is a TCP port of a Service, with the pod's port that gets its calls.
type Forward struct {
	ServicePort

	Service string
	Target  uint16
}

// ServicePort is a TCP port of a Service or an EndpointSlice. The name links the two.
type ServicePort struct {
	Name   string `json:",omitempty"`
	Number uint16
	// AppProtocol is only set for a Service's port.
	AppProtocol string `json:",omitempty"`
	// Index is the position of a Service's port in spec.ports, which includes UDP ports.
	Index int `json:",omitempty"`
}

// SliceKey names an EndpointSlice.
type SliceKey struct{ Namespace, Name string }

// String returns namespace/name.
func (k SliceKey) String() string { return k.Namespace + "/" + k.Name }

// EndpointSlice is the part of a Kubernetes EndpointSlice that the mesh uses. It is persisted as JSON.
type EndpointSlice struct {
	Key SliceKey
	// Service is the name of a Service in the slice's namespace.
	Service string
	// Headless is set if the slice has the label by which kube-proxy ignores it. A slice that a user has written may lack it.
	Headless bool `json:",omitempty"`
	// Ports are the TCP target ports.
	Ports     []ServicePort   `json:",omitempty"`
	Endpoints []SliceEndpoint `json:",omitempty"`
}

// SliceEndpoint is one endpoint of an EndpointSlice.
type SliceEndpoint struct {
	Address netip.Addr
	// Pod is zero if the slice does not name a pod.
	Pod  PodRef `json:",omitzero"`
	Node string `json:",omitempty"`
	// Hints is nil if the endpoint has no topology hints.
	Hints *TopologyHints `json:",omitempty"`
	// Ready, Serving and Terminating are the endpoint's conditions, with Kubernetes' defaults applied.
	Ready       bool `json:",omitempty"`
	Serving     bool `json:",omitempty"`
	Terminating bool `json:",omitempty"`
	// Meshed is set if the pod's last known record had ServicesKey, so that the pod gets no plaintext if the record
	// disappears. It does not come from the API object; the registrar sets it.
	Meshed bool `json:",omitempty"`
	// Unconfirmed is set for a new pod of a labeled namespace until the registrar knows whether it has a record.
	Unconfirmed bool `json:"-"`
	// ServingSince is when this node saw Serving become true, in Unix milliseconds, or 0. The registrar sets it too.
	ServingSince int64 `json:",omitempty"`
}

// PodRef names a pod. UID may be empty.
type PodRef struct{ Namespace, Name, UID string }

// TopologyHints lists the zones and nodes whose clients should use an endpoint.
type TopologyHints struct {
	Zones []string `json:",omitempty"`
	Nodes []string `json:",omitempty"`
}

// MaxFormerIdentities limits the identities of former pods that the clients of a Kubernetes Service or a mesh service keep
// accepting. Beyond it, all of them are dropped together, because each change makes Envoy replace the service's clusters and
// their connection pools.
const MaxFormerIdentities = 32
