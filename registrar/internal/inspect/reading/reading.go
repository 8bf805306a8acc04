package reading

import (
	"cmp"
	"slices"
	"time"

	"github.com/portolan-mesh/portolan/registrar/internal/inspect/status"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/traffic"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
	"github.com/portolan-mesh/portolan/registrar/internal/portpair"
	"github.com/portolan-mesh/portolan/registrar/internal/setting"
)

// Reading is what the registrar of one node reports, as JSON. Field names are stable.
type Reading struct {
	Node string `json:"node"`
	// Time is omitted if the node does not respond.
	Time time.Time `json:"time,omitzero"`
	// Started is when the registrar started. A registrar of v0.6.0 omits it.
	Started time.Time `json:"started,omitzero"`
	// Problems lists what is wrong on the node.
	Problems []string `json:"problems,omitempty"`
	// PodProblems holds the problems of the node's pods, by namespace/name.
	PodProblems map[string][]string `json:"podProblems,omitempty"`
	// Access holds the access rules of the node's pods, by namespace/name. Pods without a rule are omitted.
	Access map[string]status.Access `json:"access,omitempty"`
	// Plaintext counts the connections from outside the mesh to the node's pods.
	Plaintext []status.PlaintextCount `json:"plaintext,omitempty"`
	// Uncounted names the pods that Plaintext omits, as namespace/name.
	Uncounted []string `json:"uncounted,omitempty"`
	// Bypasses are the plaintext connections of the node's pods that are older than the label.
	Bypasses []status.Bypass `json:"bypasses,omitempty"`
	// Unreachable lists the addresses to which the connections of the node's pods are refused.
	Unreachable []status.Unreachable `json:"unreachable,omitempty"`
	// Usage says what each of the node's pods asks of Envoy.
	Usage []model.PodUsage `json:"usage,omitempty"`
	// Unmarked lists the Service ports without a protocol that the node's pods have called.
	Unmarked []status.UnmarkedPort `json:"unmarked,omitempty"`
	// Workloads lists the node's pods, including pods that serve no port.
	Workloads []Workload `json:"workloads,omitempty"`
	// Services lists all services of the mesh. It is nil if they were not requested.
	Services []Service `json:"services,omitzero"`
	// ByPodSince is the time since which Envoy has counted Counters.ByPod without a pause. It is zero if counting
	// could not be started.
	ByPodSince time.Time `json:"byPodSince,omitzero"`
	traffic.Counters
}

// Workload is a pod of the node. The console needs it to find a pod for a name in the metrics.
type Workload struct {
	// Pod is namespace/name.
	Pod     string `json:"pod"`
	Address string `json:"address"`
	// Names are the names under which metrics report the pod, as namespace/name. The pod's service is first, and its
	// ServiceAccount is last.
	Names []string `json:"names"`
	// ReportedName is the name in Names under which the pod counts the calls to Kubernetes Services.
	ReportedName string `json:"reportedName,omitempty"`
	// Ports are the TCP ports that the pod's containers declare. Mesh adds those that have had connections.
	Ports []uint16 `json:"ports,omitempty"`
	// Unnamed is set if the pod can call only Kubernetes Services and pod addresses.
	Unnamed bool `json:"unnamed,omitempty"`
}

// Service is a mesh service or a Kubernetes Service that the mesh carries. If both have the same name, they are one
// Service, because the metrics of their calls have the same labels.
type Service struct {
	// Key is namespace/name, or name@mesh for a service of another mesh.
	Key string `json:"service"`
	// Names are the service's hostnames, with the preferred name first.
	Names []string `json:"names"`
	// Addresses are the service's VIPs and ClusterIPs.
	Addresses []string `json:"addresses"`
	Default   uint16   `json:"default"`
	Ports     []Port   `json:"ports"`
	Pods      []Pod    `json:"pods"`
	// Routes has an entry for the Kubernetes Service and for the mesh hostname, if they are parents of routes.
	Routes []status.RouteParent `json:"routes,omitempty"`
}

// IsHeadless reports whether the service's ports belong to a headless Service.
func (s Service) IsHeadless() bool { return len(s.Ports) > 0 && s.Ports[0].Headless }

// FindSettings returns the settings of one of the service's ports.
func (s Service) FindSettings(number uint16) setting.Summary {
	if i := slices.IndexFunc(s.Ports, func(p Port) bool { return p.Number == number }); i >= 0 {
		return s.Ports[i].Summary
	}
	return setting.Summary{}
}

// ListPairs returns the distinct numbers of the pods' ports. A port without pods has no pair, because its target is unknown.
func (s Service) ListPairs() (out []portpair.Pair) {
	for _, pod := range s.Pods {
		for _, p := range pod.Ports {
			if pair := p.BuildPair(s.Key); !slices.Contains(out, pair) {
				out = append(out, pair)
			}
		}
	}
	return out
}

// Port is a port of a service. Pods counts the pods that advertise it, and Ready counts the pods that get requests.
type Port struct {
	Number   uint16 `json:"port"`
	Protocol string `json:"protocol"`
	Pods     int    `json:"pods"`
	Ready    int    `json:"ready"`
	// Headless is set if clients call the pods by IP, ready or not. Number is then the pods' own port, as in the metrics.
	Headless bool `json:"headless,omitempty"`
	// Shared is set if the requests to one of those pods count under another headless Service.
	Shared bool `json:"shared,omitempty"`
	// Routed is set if routes decide where all requests go, so that the port itself needs no pods.
	Routed bool `json:"routed,omitempty"`
	setting.Summary
	// Peer is the other mesh that gets the calls while the port has failed over. Imported is set if that is the normal state,
	// because the Service has no selector.
	Peer     string `json:"peer,omitempty"`
	Imported bool   `json:"imported,omitempty"`
}

// IsDown reports whether the port depends on pods, of which none is ready.
func (p Port) IsDown() bool {
	return p.Pods > 0 && p.Ready == 0 && !p.Routed && !p.Headless && p.Peer == ""
}

// Pod is a pod of a service. Its name is namespace/name.
type Pod struct {
	Name    string    `json:"pod"`
	Node    string    `json:"node"`
	Address string    `json:"address"`
	Ports   []PodPort `json:"ports"`
	// Plaintext is set for an endpoint of a Kubernetes Service that does not use the mesh.
	Plaintext bool `json:"plaintext,omitempty"`
}

// PodPort is a port of a pod with its health.
type PodPort struct {
	Number uint16 `json:"port"`
	Health string `json:"health"`
	// Target is the pod's own port, if Number is a port of a Kubernetes Service.
	Target uint16 `json:"targetPort,omitempty"`
}

// BuildPair returns the port's two numbers, which are equal for a mesh hostname.
func (p PodPort) BuildPair(service string) portpair.Pair {
	return portpair.Pair{Service: service, Port: p.Number, Target: cmp.Or(p.Target, p.Number)}
}
