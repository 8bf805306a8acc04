package services

import (
	"maps"
	"net/netip"
	"slices"

	"github.com/portolan-mesh/portolan/api/annotation"
	"github.com/portolan-mesh/portolan/api/port"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// Reason says why the mesh does not carry a Service.
type Reason string

// The reasons. If several apply, a View has the first.
const (
	// ExternalName means that the Service is only a DNS alias.
	ExternalName Reason = "external-name"
	// Headless means that the Service has no ClusterIP. Its clients call pod addresses.
	Headless Reason = "headless"
	// NotLabeled means that the Service's namespace lacks the label.
	NotLabeled Reason = "not-labeled"
	// NoTCPPorts means that the Service has only UDP or SCTP ports.
	NoTCPPorts Reason = "no-tcp-ports"
	// OtherProxy means that a proxy other than kube-proxy implements the Service.
	OtherProxy Reason = "other-proxy"
	// OptedOut means that the Service has the label aether.io/services=false.
	OptedOut Reason = "opted-out"
	// Global means that Cilium adds the pods of other clusters to the Service.
	Global Reason = "global"
	// Idled means that OpenShift starts the Service's pods when its network sees a connection.
	Idled Reason = "idled"
	// NoMeshEndpoints means that none of the Service's endpoints uses the mesh for Services.
	NoMeshEndpoints Reason = "no-mesh-endpoints"
	// SessionAffinity means that the Service has sessionAffinity: ClientIP, and an Obstacle.
	SessionAffinity Reason = "session-affinity"
)

// AllowsBackend reports whether a Service with this Spec.Unusable can be a route's backend. A Service that is left to the
// network can, as a Service in a namespace without the label can.
func (r Reason) AllowsBackend() bool { return r == "" || r.isLeftToNetwork() }

func (r Reason) isLeftToNetwork() bool { return r == OptedOut || r == Global || r == Idled }

// EndpointState says how the mesh calls an endpoint, or why it does not.
type EndpointState string

// The states.
const (
	// MutualTLS means that the pod uses the mesh for Services.
	MutualTLS EndpointState = "mtls"
	// Plaintext means that the endpoint does not use the mesh for Services, and is called at its target port.
	Plaintext EndpointState = "plaintext"
	// PortClosed means that the pod is left out because it does not listen on the target port.
	PortClosed EndpointState = "port-closed"
	// RecordLost means that a mesh pod is left out because its record has disappeared, or has not arrived.
	RecordLost EndpointState = "record-lost"
	// Unconfirmed means that a new pod is left out until it is known whether it uses the mesh.
	Unconfirmed EndpointState = "unconfirmed"
	// AddressTaken means that the endpoint is left out because another pod's record has its address.
	AddressTaken EndpointState = "address-taken"
)

// View describes a Service for diagnostics. The caller must not modify its slices.
type View struct {
	Key model.ServiceKey
	// ClusterIPs is empty for headless and ExternalName Services.
	ClusterIPs []netip.Addr
	// ExternalName is set for a Service of that type.
	ExternalName string
	// HasSelector is set if Kubernetes manages the Service's endpoints.
	HasSelector bool
	// UnmatchedSelector is Selector if the Service has no endpoints, ready or not. It is empty for a headless Service,
	// and for a Service that is left to the network, which needs none.
	Selector, UnmatchedSelector string
	// Labeled is set if the Service's namespace has the label.
	Labeled bool
	// Reason is empty if the mesh carries the Service.
	Reason Reason
	// Affinity is nil unless the Service has sessionAffinity: ClientIP.
	Affinity *Affinity
	// NetworkKey is the annotation behind the reasons Global and Idled.
	NetworkKey string
	// Identities are the sorted SPIFFE IDs that the Service's endpoints have had.
	Identities []string
	// Object is the Service with its Forwards, for package setting.
	Object model.KubeService
	// Ports are the TCP ports.
	Ports []PortView
}

// Carried reports whether the mesh captures new connections to the Service.
func (v View) Carried() bool { return v.Reason == "" }

// PortView describes one port of a Service.
type PortView struct {
	Name   string
	Number uint16
	// Protocol is what the port or its namespace declares, or port.TCP if the annotation of an endpoint's pod says so.
	Protocol port.Protocol
	// Unmarked is set if the port is raw TCP only by default.
	Unmarked bool
	// IsAlwaysTCP is set if appProtocol or the pod of an endpoint declares raw TCP, which no entry of the namespace overrides.
	IsAlwaysTCP bool
	// Routed is set if routes apply to the port. The mesh then carries it, whatever the Service's Reason.
	Routed bool
	// Balancing holds the Service's settings, and those of its pods where it has none.
	Balancing annotation.Balancing
	// Overridden has those settings instead if the Service has session affinity. They then have no effect.
	Overridden annotation.Balancing
	// Sticky describes the sticky value that the annotations ask for, even if it has no effect. Its limit ignores the protocol,
	// because routes call any port with HTTP.
	Sticky model.Stickiness
	// Failover is nil unless the port has a valid entry in annotation.KeyFailover.
	Failover *Failover
	// Endpoints has the endpoints of all ClusterIPs, ordered by target.
	Endpoints []EndpointView
	// Members replaces Endpoints for a headless Service, and has only its mesh pods.
	Members []Member
}

// EndpointView describes one endpoint of a Service port.
type EndpointView struct {
	// Pod is zero if neither the slice nor a record names a pod.
	Pod model.PodRef
	// Node is empty if the slice does not name one.
	Node string
	// Identity is the pod's SPIFFE ID, or empty if the pod has no record.
	Identity string
	// Target is the endpoint's address and target port.
	Target netip.AddrPort
	State  EndpointState
	// Ready is the endpoint's condition in the slice.
	Ready bool
	// Draining is set if the pod is terminating, but still passes its readiness probe.
	Draining bool
	// Selected is set if kube-proxy on this node would use the endpoint, unless it is terminating and the port has failed over.
	Selected bool
	// MayBeClosed is set if the state MutualTLS does not prove that the pod listens on the target port.
	MayBeClosed bool
	// SlowStart follows the Service's setting, or else the pod's own.
	SlowStart model.SlowStart
}

// GetsCallsTo reports whether the mesh sends the endpoint this node's calls to one of the Service's ClusterIPs.
func (v EndpointView) GetsCallsTo(clusterIP netip.Addr) bool {
	return v.Selected && (v.State == MutualTLS || v.State == Plaintext) && v.Target.Addr().Is4() == clusterIP.Is4()
}

// AddressView describes a ClusterIP, or the address of a pod that uses the mesh for Services.
type AddressView struct {
	// Service is set for a ClusterIP. The other fields are then empty.
	Service *View
	Pod     model.PodRef
	// Identity is the pod's SPIFFE ID.
	Identity string
	// ClosedPorts are the sorted watched ports on which nothing listens at the address.
	ClosedPorts []uint16
	// Ports are the sorted ports that headless Services lead to. All other ports are raw TCP.
	Ports []PodPort
}

// Views describes all Services, in key order.
func (e *Engine) Views() []View {
	out := make([]View, 0, len(e.services))
	for _, key := range slices.SortedFunc(maps.Keys(e.services), model.ServiceKey.Compare) {
		out = append(out, e.describeService(e.services[key]))
	}
	return out
}

// View describes one Service.
func (e *Engine) View(key model.ServiceKey) (View, bool) {
	s := e.services[key]
	if s == nil {
		return View{}, false
	}
	return e.describeService(s), true
}

// LookupAddress describes the Service or the pod that has an address.
func (e *Engine) LookupAddress(ip netip.Addr) (AddressView, bool) {
	switch a := e.addresses[ip]; {
	case a != nil && len(a.services) > 0:
		return AddressView{Service: new(e.describeService(a.findService()))}, true
	case a != nil && len(a.records) > 0:
		r := a.records[0]
		return AddressView{Pod: r.pod, Identity: r.identity.Value(), ClosedPorts: r.listClosedPorts(ip), Ports: e.Pods.listPodPorts(a)}, true
	}
	return AddressView{}, false
}

// summarizeService returns a View without its ports and UnmatchedSelector.
func (e *Engine) summarizeService(s *model.KubeService) View {
	return View{
		Key: s.Key, ClusterIPs: s.ClusterIPs, ExternalName: s.ExternalName, HasSelector: s.HasSelector, Selector: s.Selector,
		Labeled: e.isLabeled(s.Key.Namespace), Reason: e.findReason(s), NetworkKey: s.NetworkKey, Object: e.copyWithForwards(s), Affinity: e.findAffinity(s),
		Identities: s.Identities,
	}
}

func (e *Engine) describeService(s *model.KubeService) View {
	v := e.summarizeService(s)
	if len(s.ClusterIPs) > 0 && !e.slicesOf[s.Key].hasEndpoints() && !findUnusable(s).isLeftToNetwork() {
		v.UnmatchedSelector = s.Selector
	}
	for _, p := range s.Ports {
		v.Ports = append(v.Ports, e.resolvePort(s, p))
	}
	if v.Reason == Headless {
		e.Pods.addMembers(&v)
	}
	return v
}

// findReason returns why the mesh does not carry a Service, or "" if it does.
func (e *Engine) findReason(s *model.KubeService) Reason {
	switch reason := findUnusable(s); {
	case reason != ExternalName && reason != Headless && !e.isLabeled(s.Key.Namespace):
		return NotLabeled
	case reason != "":
		return reason
	case !e.expectsMeshPods(s, e.slicesOf[s.Key]):
		return NoMeshEndpoints
	case e.findAffinity(s).IsPlaintext():
		return SessionAffinity
	}
	return ""
}

// expectsMeshPods includes a Service without pods, so that the first connection to its first pod has mutual TLS.
func (e *Engine) expectsMeshPods(s *model.KubeService, l sliceList) bool {
	return l.hasMeshPods() || s.HasSelector && !l.hasEndpoints() || e.failingOver[s.Key] != nil
}

// findUnusable returns Spec.Unusable.
func findUnusable(s *model.KubeService) Reason {
	switch optedOut, _ := s.ParseOptOut(); {
	case s.ExternalName != "":
		return ExternalName
	case len(s.ClusterIPs) == 0:
		return Headless
	case len(s.Ports) == 0:
		return NoTCPPorts
	case s.OtherProxy:
		return OtherProxy
	case optedOut:
		return OptedOut
	case s.NetworkKey == model.IdledKey:
		return Idled
	case s.NetworkKey != "":
		return Global
	}
	return ""
}
