package status

import (
	"net/netip"
	"time"

	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// Document is what `registrar status -o json` prints. Field names are stable.
type Document struct {
	Version     string       `json:"version"`
	Node        string       `json:"node"`
	Started     time.Time    `json:"started"`
	Ready       bool         `json:"ready"`
	Missing     string       `json:"missing,omitempty"`
	Registry    Registry     `json:"registry"`
	Envoy       []Envoy      `json:"envoy"`
	NACKs       []NACK       `json:"nacks"`
	DNS         DNS          `json:"dns"`
	Unknown     int          `json:"unknownNames"`
	Attachments []Attachment `json:"attachments"`
	// Outside are the pods outside the mesh that have a problem.
	Outside  []OutsidePod `json:"outside"`
	Services []Service    `json:"services"`
	// ServicesPort is the value of services.port that is in force.
	ServicesPort model.PortMode `json:"servicesPort,omitempty"`
	// SettingsProblem is why a changed setting is not in force, and the fix. The registrar's pod is then not Ready, although
	// the node works with the previous value.
	SettingsProblem string `json:"settingsProblem,omitempty"`
	// KubeServices are the Kubernetes Services of the namespaces with the label aether.io/services.
	KubeServices []KubeService `json:"kubernetesServices,omitempty"`
	// KubeServicesProblem is why this node may handle calls to Kubernetes Services with outdated data, and the fix.
	KubeServicesProblem string `json:"kubernetesServicesProblem,omitempty"`
	// Routes describes the HTTPRoutes and GRPCRoutes by parent. RoutesProblem is why they may be outdated, and the fix.
	Routes        []RouteParent `json:"routes,omitempty"`
	RoutesProblem string        `json:"routesProblem,omitempty"`
	// TelemetryProblem is why logs or spans do not reach the collector, and the fix.
	TelemetryProblem string `json:"telemetryProblem,omitempty"`
	// OldEnvoys lists the Envoys that only keep their connections, the oldest first.
	OldEnvoys []OldEnvoy `json:"oldEnvoys,omitempty"`
	// Bypasses is omitted if no pod uses the mesh for Services.
	Bypasses BypassReport `json:"bypasses,omitzero"`
	// Unreachable lists the addresses to which the connections of this node's pods are refused.
	Unreachable []Unreachable `json:"unreachable,omitempty"`
	// Excesses lists the namespaces that exceed their share of a resource.
	Excesses []model.Excess `json:"excesses,omitempty"`
	// Federation is omitted if federation is disabled.
	Federation *Federation `json:"federation,omitempty"`
}

// Registry is the state of the endpoint registry.
type Registry struct {
	Backend  string `json:"backend"`
	Problem  string `json:"problem,omitempty"`
	SetAside string `json:"setAside,omitempty"`
}

// NACK is an xDS resource that Envoy rejects.
type NACK struct {
	Kind   string    `json:"kind"`
	Name   string    `json:"name"`
	Reason string    `json:"reason"`
	At     time.Time `json:"at"`
	Count  int       `json:"count"`
}

// DNS is the state of the connection to mesh DNS.
type DNS struct {
	Connected bool   `json:"connected"`
	Problem   string `json:"problem,omitempty"`
	Names     int    `json:"names"`
	Pods      int    `json:"pods"`
}

// Attachment is a pod on this node that is in the mesh.
type Attachment struct {
	Attachment string       `json:"attachment"`
	Namespace  string       `json:"namespace"`
	Pod        string       `json:"pod"`
	Service    string       `json:"service"`
	SPIFFE     string       `json:"spiffe"`
	Addresses  []netip.Addr `json:"addresses"`
	State      string       `json:"state"`
	Ports      []PodPort    `json:"ports"`
	Misbound   []string     `json:"misbound,omitempty"`
	// Listeners describes all ports on which the applications listen. It is set only while one of Ports is unreachable.
	Listeners string `json:"listeners,omitempty"`
	// Component is the pod's name in metrics and tables, if that is the name of a component.
	Component string `json:"component,omitempty"`
	// Unnamed is true if the pod uses the mesh only for Kubernetes Services. Service is then empty.
	Unnamed bool `json:"unnamed,omitempty"`
	// KubeServices is "on" if the pod uses the mesh for Kubernetes Services, and "standby" while it starts to or after
	// it has stopped.
	KubeServices string `json:"kubernetesServices,omitempty"`
	// Access is omitted for a pod without an access rule.
	Access Access `json:"access,omitzero"`
	// Problems include the problems that the pod's events report.
	Problems []Problem `json:"problems,omitempty"`
}

// Attached is the State of an attachment that is neither being set up nor leaving.
const Attached = "attached"

// OutsidePod is a pod on this node that is not in the mesh.
type OutsidePod struct {
	Namespace string    `json:"namespace"`
	Pod       string    `json:"pod"`
	Problems  []Problem `json:"problems"`
}

// Problem is something that is wrong with a pod.
type Problem struct {
	Reason string `json:"reason"`
	// Message has its parts and its severity only in the registrar, which runs the checks.
	Message model.Problem `json:"message"`
}

// PodPort is a port that a pod advertises.
type PodPort struct {
	Port      uint16 `json:"port"`
	Protocol  string `json:"protocol"`
	Listening bool   `json:"listening"`
	// Loopback is true if the application listens only on loopback, where Envoy connects to
	// it.
	Loopback bool `json:"loopback,omitempty"`
}

// Service is a service that the registrar knows.
type Service struct {
	Name      string          `json:"name"`
	Service   string          `json:"service"`
	Spellings []string        `json:"spellings"`
	VIPs      []netip.Addr    `json:"vips"`
	Default   uint16          `json:"default"`
	Step      string          `json:"step"`
	Ports     []ServicePort   `json:"ports"`
	Conflicts []model.Problem `json:"conflicts,omitempty"`
	// SharedIdentity contains a warning for each ServiceAccount that the service shares with other services.
	SharedIdentity []model.Problem `json:"sharedIdentity,omitempty"`
}

// ServicePort is a port of a service, with the number of pods in each state.
type ServicePort struct {
	Port       uint16 `json:"port"`
	Protocol   string `json:"protocol"`
	Advertised int    `json:"advertised"`
	Healthy    int    `json:"healthy"`
	Draining   int    `json:"draining"`
	LeftOut    int    `json:"leftOut"`
}
