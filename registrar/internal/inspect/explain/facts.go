package explain

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/portolan-mesh/portolan/registrar/internal/inspect/netpath"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// Facts are what the registrar of the caller's node knows about a call. They are exchanged as
// JSON, so that a command on another machine can add what the registrars of other nodes know
// before it explains the call.
type Facts struct {
	// Node is the caller's node, and Time is when the facts were collected.
	Node string    `json:"node"`
	Time time.Time `json:"time"`
	// Namespace contains the mesh's own pods. It is empty without Kubernetes.
	Namespace string `json:"namespace,omitempty"`
	// Signer is true if the mesh's own signer, which runs in Namespace, issues the pods' certificates.
	Signer bool `json:"signer,omitempty"`
	Call   Call `json:"call"`
	// Missing lists the data plane components that are not running on the node, each with its fix.
	Missing []string `json:"missing,omitempty"`
	Caller  Caller   `json:"caller"`
	// Service is the service with the called name, or nil. Similar lists services with the same name in other
	// namespaces.
	Service *Service `json:"service,omitempty"`
	Similar []string `json:"similar,omitempty"`
	// Kube is set instead of Service and Pods for a call to a Kubernetes Service or a pod's address.
	Kube *Kube `json:"kubernetes,omitempty"`
	// Pods are the service's pods, including pods that would belong to it if they joined the mesh.
	Pods []Pod `json:"pods,omitempty"`
	// Balancing is nil if the called port has no balancing annotations.
	Balancing *Balancing `json:"balancing,omitempty"`
	// Rejected are the resources for this call that Envoy rejects, with its reasons.
	Rejected []string `json:"rejected,omitempty"`
	// Path holds the test connections to the call's endpoints.
	Path *netpath.Report `json:"path,omitempty"`
	// Unreachable is true if the mesh refuses the caller's new connections to the service's port, because no endpoint responds.
	Unreachable bool `json:"unreachable,omitempty"`
	// Evidence is zero if no call was counted within an hour.
	Evidence Evidence `json:"evidence,omitzero"`
	// Misplaced are the keys that keep the caller or the target out of the mesh, because their pods do not get them.
	Misplaced []Misplaced `json:"misplaced,omitempty"`
	// Failures are the most recent failures of this call, oldest first.
	Failures []Failure `json:"failures,omitempty"`
	// LogGap is why Failures may lack calls that Envoy has counted as failed.
	LogGap string `json:"-"`
	// FailedAt counts the application's recent errors in the log, by the address of the endpoint.
	FailedAt map[netip.Addr]int `json:"-"`
	// PodFlows are the called pods' own calls. A Follower sets NextCall.
	PodFlows []PodFlow `json:"podFlows,omitempty"`
	NextCall *NextCall `json:"nextCall,omitempty"`
	// RefusedPorts are the ports of a called pod that may have refused the caller recently.
	RefusedPorts []uint16 `json:"refusedPorts,omitempty"`
	// RouteFailures has the caller's failed requests by rule, and the failed requests that the node's endpoints have received from any caller.
	RouteFailures []RouteFailure `json:"routeFailures,omitempty"`
	// Routing is nil unless routes apply to the caller on the called port. The other fields describe the port's own pods.
	Routing *Routing `json:"routing,omitempty"`
	// RefusedRoutes are the target's routes that would concern the caller if they were accepted.
	RefusedRoutes []RefusedRoute `json:"refusedRoutes,omitempty"`
	// Request selects one of the rules in Routing.
	Request Request `json:"-"`
	// IsBackend is set for the facts in Routing.Backends. HasSelector is set if Pods omits the pods that the route does not select.
	IsBackend   bool `json:"isBackend,omitempty"`
	HasSelector bool `json:"hasSelector,omitempty"`
}

// Learn merges what another node's registrar knows about the service's pods on that node.
func (f *Facts) Learn(there Facts) {
	f.RouteFailures = append(f.RouteFailures, selectServed(there.RouteFailures)...)
	f.PodFlows = append(f.PodFlows, there.PodFlows...)
	if f.Kube != nil {
		f.Kube.learn(there)
	}
	for i := range f.Pods {
		n := slices.IndexFunc(there.Pods, func(p Pod) bool { return p.UID == f.Pods[i].UID })
		if f.Pods[i].Node == there.Node && n >= 0 {
			f.Pods[i].Fault, f.Pods[i].RuntimeClass = there.Pods[n].Fault, there.Pods[n].RuntimeClass
			f.Pods[i].Access = cmp.Or(there.Pods[n].Access, f.Pods[i].Access)
		}
	}
}

// Query asks the registrar on Node to explain Call for Pod.
type Query struct {
	Node string `json:"node"`
	Pod  string `json:"pod"`
	Call string `json:"call"`
}

// ListQueries returns a query for each pod that gets the call or has a closed port, whose result Learn takes. The pod
// calls itself, because a registrar explains only calls from its node's pods. The pods that fail come first.
func (f Facts) ListQueries() []Query {
	var out []Query
	t := newCallTarget(f)
	for _, e := range f.sortByFailures(t.endpoints) {
		if (e.needsQuery || e.selected && f.Evidence.Failed > 0) && e.Node != "" && e.Pod != "" {
			out = append(out, Query{e.Node, e.Pod, t.fullName})
		}
	}
	return out
}

// Port returns the port that the call is routed to, or the requested port if there is no route.
func (f Facts) Port() uint16 {
	if f.Service != nil && f.Service.Route != nil {
		return f.Service.Route.Port
	}
	return f.Call.Port
}

// DialsService reports whether the call may connect to this port of a ClusterIP or a VIP.
func (f Facts) DialsService(at netip.AddrPort) bool {
	var addresses []netip.Addr
	switch {
	case f.IsBackend || at.Port() != f.Call.Port || f.Call.Address.IsValid() && f.Call.Address != at.Addr():
	case f.Service != nil:
		addresses = f.Service.Addresses
	case f.Kube != nil && f.Kube.Service != nil && !f.Kube.Direct:
		addresses = f.Kube.Service.ClusterIPs
	}
	return slices.Contains(addresses, at.Addr())
}

// Caller is the pod that calls.
type Caller struct {
	// Pod is namespace/name.
	Pod    string `json:"pod"`
	SPIFFE string `json:"spiffe,omitempty"`
	// Addresses are the source addresses of its plaintext connections. They are empty if they are not known.
	Addresses []netip.Addr `json:"addresses,omitempty"`
	// RuntimeClass is empty for the default runtime of its node.
	RuntimeClass string `json:"runtimeClass,omitempty"`
	// Fault is why the pod cannot call anything in the mesh, and how to fix it.
	Fault string `json:"fault,omitempty"`
	// Waits is true if the pod asks for the mesh and has not started, so that it makes no call at all.
	Waits bool `json:"waits,omitempty"`
	// Services is true if the pod uses the mesh for Kubernetes Services. Otherwise ServicesOff says why it does not.
	Services    bool   `json:"kubernetesServices,omitempty"`
	ServicesOff string `json:"kubernetesServicesOff,omitempty"`
	// Unnamed is true if the pod is attached only for Kubernetes Services.
	Unnamed bool `json:"unnamed,omitempty"`
	// ClusterDomain is the cluster's DNS domain, if the pod's search domains show it.
	ClusterDomain string `json:"clusterDomain,omitempty"`
	// OwnName is the pod's own mesh name, if it has one.
	OwnName string `json:"ownName,omitempty"`
	// NoNames is true if the pod's DNS queries do not reach mesh DNS.
	NoNames bool `json:"noNames,omitempty"`
	// ExcludePorts and ExcludeRanges bypass the mesh.
	ExcludePorts  []uint16       `json:"excludePorts,omitempty"`
	ExcludeRanges []netip.Prefix `json:"excludeRanges,omitempty"`
	// Capture is what is missing from the pod's capture rules, and how to fix it.
	Capture string `json:"capture,omitempty"`
	// ReachedLimit is the pod's connection limit if the pod has reached it.
	ReachedLimit uint32 `json:"reachedLimit,omitempty"`
	// ByDestination is true if requests are routed by destination address, regardless of their Host.
	ByDestination bool `json:"byDestination,omitempty"`
	// CertificateEnds is the certificate's expiry time. It is zero without a certificate.
	CertificateEnds time.Time `json:"certificateEnds"`
}

func (c Caller) namespace() string {
	namespace, _, _ := strings.Cut(c.Pod, "/")
	return namespace
}

// Service is the service that is called.
type Service struct {
	// Name is namespace/name. Peer is the mesh that exports the service, and is empty for a local service.
	Name      string       `json:"name"`
	Peer      string       `json:"peer,omitempty"`
	Addresses []netip.Addr `json:"addresses"`
	// Default is the default port. Ports lists all ports in the annotation's syntax.
	Default uint16 `json:"default"`
	Ports   string `json:"ports"`
	// Unready is true if no port of the service has a pod that gets calls.
	Unready bool `json:"unready,omitempty"`
	// Merged is the problem and its fix if unrelated workloads form the service by accident.
	Merged string `json:"merged,omitempty"`
	// Route is where the call leads; nil if it is refused.
	Route *Route `json:"route,omitempty"`
}

// servesTCP reports whether this is a tcp port of the service.
func (s Service) servesTCP(port uint16) bool {
	return slices.Contains(strings.Split(s.Ports, ","), fmt.Sprintf("%d=%s", port, tcp))
}

// ParentName returns the service's name. If s stands for a single pod, it returns the name of that pod's service and
// true.
func (s Service) ParentName() (name string, single bool) {
	namespace, name, _ := strings.Cut(s.Name, "/")
	whole := model.ServiceKey{Namespace: namespace, Name: name, Peer: s.Peer}.Whole()
	if s.Peer != "" || whole.Name == name {
		return s.Name, false
	}
	return whole.String(), true
}

// Route is the port of the service to which a call leads.
type Route struct {
	Port     uint16 `json:"port"`
	Protocol string `json:"protocol"`
	// Cluster is the name of the port's Envoy cluster.
	Cluster string `json:"cluster"`
	// Plaintext is true for an imported port that is called without TLS.
	Plaintext bool `json:"plaintext,omitempty"`
}

// Pod is a pod that serves the port, or could.
type Pod struct {
	// Name is namespace/name.
	Name    string     `json:"name"`
	Node    string     `json:"node,omitempty"`
	Address netip.Addr `json:"address"`
	// IngressPort is set if Address is the ingress of another mesh.
	IngressPort uint16 `json:"ingressPort,omitempty"`
	// UID identifies the pod's record. It is empty for a pod outside the mesh.
	UID string `json:"uid,omitempty"`
	// RuntimeClass is empty for the default runtime of its node, or if it is not known.
	RuntimeClass string `json:"runtimeClass,omitempty"`
	// Outside is true if the pod is not in the mesh.
	Outside bool `json:"outside,omitempty"`
	// Ports lists the advertised ports in the annotation's syntax.
	Ports string `json:"ports,omitempty"`
	// Protocol and Health describe the called port. They are empty if the pod does not advertise it.
	Protocol string `json:"protocol,omitempty"`
	Health   string `json:"health,omitempty"`
	// Assigned is true if the pod is in the load assignment. Rival is another pod that owns the same address.
	Assigned bool   `json:"assigned,omitempty"`
	Rival    string `json:"rival,omitempty"`
	// Unmanaged is true if no registrar is Ready on the pod's node.
	Unmanaged bool `json:"unmanaged,omitempty"`
	// Fault is a problem that only the pod's own node knows, with its fix: why the pod is not in the mesh, gets no
	// requests, lacks the port, or cannot respond.
	Fault string `json:"fault,omitempty"`
	// Access is nil if the pod gets no requests, or if its access rule is not known.
	Access *PortAccess `json:"access,omitempty"`
}
