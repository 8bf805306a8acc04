package explain

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"github.com/portolan-mesh/portolan/registrar/internal/inspect/netpath"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/status"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
	"github.com/portolan-mesh/portolan/registrar/internal/portpair"
)

// Kube holds the facts of a call to a Kubernetes Service or to a pod's address.
type Kube struct {
	// Service is nil for a call to an address that is not a ClusterIP.
	Service *KubeService `json:"service,omitempty"`
	// Direct is true if the client connects to a pod's address, which it may have from a headless Service.
	Direct bool `json:"direct,omitempty"`
	// Endpoints are the endpoints of the Service's port, or the addresses to which the client may connect directly.
	Endpoints []KubeEndpoint `json:"endpoints,omitempty"`
	// Pairs has the numbers of all the Service's ports, or of the Services that lead to a direct call's address.
	Pairs []portpair.Pair `json:"servicePorts,omitempty"`
	// StandbyPath holds the test connections to the ingresses of a failover that is not in use.
	StandbyPath []netpath.Attempt `json:"standbyPath,omitempty"`
	// PortMode is the value of services.port on the caller's node.
	PortMode model.PortMode `json:"portMode,omitempty"`
	// Domain is the cluster domain in the called name, if it has one.
	Domain string `json:"domain,omitempty"`
	// Bypasses are the caller's plaintext connections that are older than the label, to any target.
	Bypasses status.BypassReport `json:"bypasses,omitzero"`
	// Headless is the namespace/name of the headless Service that leads to a direct call's port. RoutedPort is that Service's own
	// port if its routes apply.
	Headless   string `json:"headless,omitempty"`
	RoutedPort uint16 `json:"routedPort,omitempty"`
	// Marking is set if the called port is raw TCP, and the node's connections to it were all HTTP.
	Marking *status.Marking `json:"marking,omitempty"`
	// Incomplete is why these facts may be missing or outdated.
	Incomplete string `json:"incomplete,omitempty"`
	// OlderRaw are the HTTP ports, called or not, to which the caller has raw TCP connections from before they were marked.
	OlderRaw []netip.AddrPort `json:"olderRaw,omitempty"`
}

// KubeService is the Kubernetes Service that is called.
type KubeService struct {
	// Name is namespace/name. Hostname selects one of its pods.
	Name     string `json:"name"`
	Hostname string `json:"hostname,omitempty"`
	// Found is false if the node knows no such Service. Absent is true if the API server has confirmed that.
	Found      bool         `json:"found"`
	Absent     bool         `json:"absent,omitempty"`
	ClusterIPs []netip.Addr `json:"clusterIPs,omitempty"`
	// Ports are the TCP ports. Protocol is empty if the called port is not among them.
	Ports    []uint16 `json:"ports,omitempty"`
	Protocol string   `json:"protocol,omitempty"`
	// DeclaresTLS is set if the called port's name or appProtocol says that the application has its own TLS.
	DeclaresTLS bool `json:"declaresTLS,omitempty"`
	// UnmatchedSelector is the selector if the Service has no endpoints.
	UnmatchedSelector string `json:"unmatchedSelector,omitempty"`
	// Affinity is set for sessionAffinity: ClientIP.
	Affinity bool `json:"affinity,omitempty"`
	// NotCarried is why the mesh does not carry the Service.
	NotCarried string `json:"notCarried,omitempty"`
	// Routed is set if the called port has routes, or is called as a route's backend. The mesh then carries it even without endpoints.
	Routed bool `json:"routed,omitempty"`
	// Failover is nil unless the called port has one.
	Failover *status.Failover `json:"failover,omitempty"`
	// InvalidFailover describes the ignored entries of the Service's failover annotation.
	InvalidFailover []string `json:"invalidFailover,omitempty"`
}

// KubeEndpoint is an address and port to which a call can lead.
type KubeEndpoint struct {
	// Pod is namespace/name. It is empty if no pod is known to have the address.
	Pod    string         `json:"pod,omitempty"`
	Node   string         `json:"node,omitempty"`
	Target netip.AddrPort `json:"target"`
	SPIFFE string         `json:"spiffe,omitempty"`
	// Plaintext is true if the endpoint does not use the mesh for Services, and Cause is why, if that is known.
	Plaintext bool   `json:"plaintext,omitempty"`
	Cause     string `json:"cause,omitempty"`
	// Obstacle is why the endpoint is Plaintext although it uses the mesh for Services.
	Obstacle string `json:"obstacle,omitempty"`
	// Withheld is why the endpoint of a Service gets no calls from the caller's node.
	Withheld string `json:"withheld,omitempty"`
	// Lost is true if the endpoint is ready, and Withheld only because its ServiceEndpoint is missing.
	Lost bool `json:"lost,omitempty"`
	// Unreachable is true if the mesh refuses the caller's new connections to the pod IP, because it does not respond.
	Unreachable bool `json:"unreachable,omitempty"`
	// OnlyPortRefused is true if that refusal does not cover the pod's other ports.
	OnlyPortRefused bool `json:"onlyPortRefused,omitempty"`
	// Listening says whether an application listens on Target. It is nil if that is not known.
	Listening *bool `json:"listening,omitempty"`
	// OnDemand is set instead of Listening if nothing listens now, but the port counts as open.
	OnDemand bool `json:"onDemand,omitempty"`
	// BoundTo are the other addresses on which the port listens.
	BoundTo []netip.Addr `json:"boundTo,omitempty"`
	// Listeners describes the ports on which the pod does listen, if Target is closed. Only the pod's own node knows them.
	Listeners string `json:"listeners,omitempty"`
	// ServesHTTP is true if the pod's ports annotation lists the port as HTTP, so that its Envoy rejects anything else. The
	// pod's own node also sets it for a port with request entries or a rate limit.
	ServesHTTP bool `json:"servesHTTP,omitempty"`
	// Headless is nil unless the call is direct, and a headless Service leads to the port.
	Headless *PodPort `json:"headless,omitempty"`
	// Rejections are the callers whose latest calls to the port included TLS, raw TCP or CONNECT, or exceeded a rate limit.
	// Only the pod's own node knows them, because the caller's node sees an ordinary connection.
	Rejections []Rejection `json:"rejections,omitempty"`
	// Access is nil if the endpoint gets no calls, or if its access rule is not known.
	Access *PortAccess `json:"access,omitempty"`
}

// Rejection counts a caller's latest calls to an HTTP port, and those among them that were not HTTP or used CONNECT.
type Rejection struct {
	// Account is the caller's namespace/ServiceAccount.
	Account string `json:"account"`
	Calls   uint64 `json:"calls"`
	NotHTTP uint64 `json:"notHTTP"`
	Connect uint64 `json:"connect,omitempty"`
	// Limited counts the requests over a rate limit, which are not among Calls.
	Limited uint64 `json:"limited,omitempty"`
}

func (r Rejection) countFailed() uint64 { return r.NotHTTP + r.Connect }

// learn merges what another node's registrar knows about its own pods.
func (k *Kube) learn(there Facts) {
	if there.Kube == nil {
		return
	}
	for i := range k.Endpoints {
		e := &k.Endpoints[i]
		n := slices.IndexFunc(there.Kube.Endpoints, func(o KubeEndpoint) bool { return o.Pod == e.Pod })
		if e.Node != there.Node || n < 0 {
			continue
		}
		o := there.Kube.Endpoints[n]
		e.Cause, e.Rejections = cmp.Or(o.Cause, e.Cause), o.Rejections
		if o.Target == e.Target { // the other node may have chosen the other IP family
			e.Listening, e.BoundTo, e.Listeners = cmp.Or(o.Listening, e.Listening), o.BoundTo, o.Listeners
			e.OnDemand = o.OnDemand
		}
	}
}

// formatCall returns the call in a form that means the same in every namespace.
func (k *Kube) formatCall(c Call) string {
	if k.Service == nil {
		return k.Endpoints[0].Target.String()
	}
	return fmt.Sprintf("%s:%d", FormatKubeName(k.Service.Name, k.Service.Hostname), c.KubePort())
}

// FormatKubeName returns the name [hostname.]name.namespace.svc of the Service namespace/name.
func FormatKubeName(service, hostname string) string {
	namespace, name, _ := strings.Cut(service, "/")
	return strings.TrimPrefix(hostname+"."+name+"."+namespace+".svc", ".")
}

// KubePort returns the port to which the client connects in a call to a Kubernetes Service or a pod's address.
func (c Call) KubePort() uint16 { return cmp.Or(c.Port, httpPort) }
