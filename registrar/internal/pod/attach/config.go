package attach

import (
	"context"
	"log/slog"
	"net/netip"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	bolt "go.etcd.io/bbolt"

	cniv1 "github.com/portolan-mesh/portolan/api/cni/v1"
	"github.com/portolan-mesh/portolan/plugins/capture"
	"github.com/portolan-mesh/portolan/registrar/internal/mesh/publisher/exportedpods"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
	"github.com/portolan-mesh/portolan/registrar/internal/pod/problems"
	"github.com/portolan-mesh/portolan/registrar/internal/pod/rulecache"
)

// Mesh is what the publisher offers for local pods.
type Mesh interface {
	problems.Endpoints
	// AwaitReady waits until Envoy is connected and the registry is synced. The error names what is missing.
	AwaitReady(ctx context.Context) error
	// Missing returns what AwaitReady would wait for, or "".
	Missing() string
	// CheckReady is like Missing, but returns an error or nil.
	CheckReady() error
	// AddPod builds the pod's clusters and listeners.
	AddPod(pod model.Pod)
	// RemovePod removes the pod's listeners and then its clusters.
	RemovePod(key model.AttachmentKey)
	// AwaitListeners waits until Envoy has acknowledged the pod's listeners.
	AwaitListeners(ctx context.Context, key model.AttachmentKey) error
	// AwaitSecrets waits until Envoy has acknowledged the secrets that the pod's listeners use. Call it once they are
	// listening.
	AwaitSecrets(ctx context.Context, key model.AttachmentKey) error
	// AwaitWithdrawn waits until Envoy has acknowledged the service's load assignments without the endpoint.
	AwaitWithdrawn(ctx context.Context, service model.ServiceKey, uid string) error
	// AwaitServices waits until the kernel's map of Kubernetes Services and pod addresses is complete. Call it after
	// AddPod. The error names what is missing.
	AwaitServices(ctx context.Context) error
	// AccessProblem returns why Envoy does not enforce the pod's current access rule, or "".
	AccessProblem(key model.AttachmentKey) model.Problem
	// TCPPorts returns the current (VIP, port) pairs for raw TCP. The list is immutable.
	TCPPorts() []model.TCPPort
	// IsPortMapReady reports whether the node's port map holds these pairs.
	IsPortMapReady() bool
}

// Registry is where endpoints are published.
type Registry interface {
	Publish(ctx context.Context, ep model.Endpoint) error
	Withdraw(ctx context.Context, uid string, generation uint64) error
	// AwaitStored waits until other nodes can read a record that was published.
	AwaitStored(ctx context.Context, uid string) error
}

// Identities issues certificates.
type Identities interface {
	// Ensure returns once the identity has a certificate that the mesh can serve to Envoy.
	Ensure(ctx context.Context, id model.Identity) error
	// Release drops one reference to the identity.
	Release(id model.Identity)
}

// Tap serves the live view of each pod. Its methods do not block.
type Tap interface {
	// SetPod adds or updates a pod. readyFor is as in Readiness.
	SetPod(pod model.Pod, readyFor func() time.Duration)
	RemovePod(key model.AttachmentKey)
}

// Outside counts the calls that leave the mesh. Its failures never fail an ADD.
type Outside interface {
	// SetPod adds or updates a pod. It does not block.
	SetPod(pod model.Pod)
	// AwaitPod waits briefly until the pod's calls are counted.
	AwaitPod(ctx context.Context, key model.AttachmentKey)
	// RemovePod reads the pod's counts for the last time, and closes the sockets in its network namespace.
	RemovePod(key model.AttachmentKey)
	// FindProblem returns why the pod's calls are not counted or named, or nil.
	FindProblem(key model.AttachmentKey) error
}

// Names is the mesh DNS.
type Names interface {
	// CheckReady returns the reason why mesh DNS is not ready, or nil if it is ready.
	CheckReady() error
	SetPod(pod model.Pod)
	RemovePod(key model.AttachmentKey)
	// AwaitPod waits until the pod's DNS sockets are open.
	AwaitPod(ctx context.Context, key model.AttachmentKey) error
}

// PortState describes the listening sockets in a pod's network namespace.
type PortState struct {
	// Inbound, OutboundHTTP and OutboundTCP are the mesh's own listeners.
	Inbound, OutboundHTTP, OutboundTCP bool
	// Listening are the pod's ports on which Envoy can reach the application, in ascending order.
	Listening []uint16
	// ServiceListeners are the mesh's ports for Kubernetes Services that are listening.
	ServiceListeners []uint16
	// MarkedPortUsed is true if port 15007 is listening at any of the pod's addresses. ServiceListeners requires all of them.
	MarkedPortUsed bool
	// Closed are the pod's containerPorts and target ports on which nothing listens, by address.
	Closed []netip.AddrPort
	// AssumesOpen is true if Closed ignores a port, because it listens on demand or is flapping.
	AssumesOpen bool
	// Hops says where the pod's applications are dialed, as in model.Pod.
	Hops map[uint16]model.Hop
	// Misbound describes the ports that listen only on addresses that Envoy cannot reach.
	Misbound []string
	// Listeners describes all ports on which the applications listen. It is empty unless one of the pod's ports is
	// unreachable.
	Listeners string
}

// Readiness watches listen tables.
type Readiness interface {
	// Watch calls fn with the first state and with every change, until Forget. readyFor returns how long the pod has
	// been Ready. It is nil for a pod that is always Ready.
	Watch(pod model.Pod, readyFor func() time.Duration, fn func(PortState)) error
	// Kick polls the pod's table immediately, if the pod is watched.
	Kick(key model.AttachmentKey)
	Forget(key model.AttachmentKey)
}

// Rules programs the capture rules in a pod's network namespace.
type Rules interface {
	// PlanTCPPorts returns a function that sets the elements of a pod's sets to exactly ports. known is their previous
	// value, or nil if that is unknown. The function can be called for any number of pods.
	PlanTCPPorts(known, ports []model.TCPPort) func(model.Pod) error
	// Ensure reprograms the whole capture if any part of it is missing, and reports whether it had to.
	Ensure(pod model.Pod, tcp model.TCPCapture) (bool, error)
	// EnsureMarker is like Ensure for the rules for mutual TLS on an application's own port.
	EnsureMarker(pod model.Pod, m capture.Marker) (bool, error)
	// VerifyMarker reports whether the pod has exactly those rules.
	VerifyMarker(pod model.Pod, m capture.Marker) bool
	// AddSources makes addresses that belong to no interface usable as source addresses in the pod.
	AddSources(pod model.Pod, addrs []netip.Addr) error
	// Remove removes the pod's capture. It succeeds if the pod has no capture or no network namespace.
	Remove(pod model.Pod) error
}

// Connections drains and resets the connections to a pod's addresses.
type Connections interface {
	// Refuse makes the pod refuse new connections. It succeeds if the pod has no network namespace.
	Refuse(pod model.Pod) error
	// Connected reports whether the pod's inbound listener has connections. It returns false if the pod has no network
	// namespace.
	Connected(pod model.Pod) (bool, error)
	// AwaitIdle waits until those connections are closed or ctx is canceled, and reports whether none is left.
	AwaitIdle(ctx context.Context, pod model.Pod) (idle bool, err error)
	// Disconnect resets the remaining connections and refuses new ones.
	Disconnect(pod model.Pod) error
	// ResetServiceCalls resets the pod's own connections to HTTP and gRPC ports of Kubernetes Services. It waits a few
	// seconds for each to become idle. It succeeds if the pod has no network namespace.
	ResetServiceCalls(pod model.Pod) error
	// DisconnectOutbound resets the connections that Envoy has opened inside the pod, to servers and to the application.
	DisconnectOutbound(pod model.Pod) error
}

// Pins manages the plugin's pins of network namespaces and the notes beside them.
type Pins interface {
	// Gone reports whether the runtime has removed the pod's network namespace, which means that the runtime's path is
	// missing or refers to a different namespace than the pin.
	Gone(pod model.Pod) bool
	// Unpin removes the pin and the note of a pod that Envoy does not know.
	Unpin(key model.AttachmentKey) error
	// RemoveNote removes the note. sweepPins removes the pin later.
	RemoveNote(key model.AttachmentKey) error
	// RemovePin removes a pin by its file name.
	RemovePin(name string) error
}

// Workloads are this node's pods in the Kubernetes API.
type Workloads interface {
	// Lookup returns a pod. If the pod is not known yet, it waits until ctx is canceled.
	Lookup(ctx context.Context, namespace, name, uid string) (model.Workload, error)
	// Known is like Lookup but does not wait.
	Known(namespace, name, uid string) (w model.Workload, ok bool)
	// IsLabeled asks the API server whether a label asks for the mesh.
	IsLabeled(ctx context.Context, namespace, name string) (bool, error)
	// Pods returns all pods of the node. ok is false until the initial list is complete.
	Pods() (pods []model.Workload, ok bool)
}

// Sandboxes are the pods that the container runtime runs on this node.
type Sandboxes interface {
	// List returns every running sandbox that has its own network namespace, as an ADD request without annotations. The
	// netns is the runtime's path, or empty if the runtime reports none.
	List(ctx context.Context) ([]*cniv1.AddRequest, error)
}

// Plaintext finds and resets the connections that the mesh should have carried. The resets return the number of connections.
type Plaintext interface {
	// InstalledAt returns when the mesh was installed in the cluster. ok is false until that is known.
	InstalledAt() (at time.Time, ok bool)
	// TakeNewDestinations returns the Service ports and, with port 0, the pod IPs that were in the mesh from their creation, and
	// that the node has learned since the last call. The values say when it learned them.
	TakeNewDestinations() map[netip.AddrPort]time.Time
	// ResetOutgoing resets the pod's own connections to the selected addresses, if the mesh would carry new ones.
	ResetOutgoing(pod model.Pod, selects func(netip.AddrPort) bool) (int, error)
	// ResetIncoming resets the plaintext connections that the pod has accepted from other pods of the mesh.
	ResetIncoming(pod model.Pod) (int, error)
}

// Config configures a Manager.
type Config struct {
	DB          *bolt.DB
	Log         *slog.Logger
	Node        string
	TrustDomain string
	// ServiceRanges are the VIP ranges. A pod IP must not fall inside them.
	ServiceRanges model.Ranges
	// Locality is the node's locality at startup.
	Locality model.Locality
	// NetnsDir holds pins and notes. SpoolDir holds the requests that the plugin could not deliver.
	NetnsDir, SpoolDir string
	// DrainWait limits how long Del waits for callers to stop using the pod and for their requests to finish.
	DrainWait time.Duration
	// SweepInterval is how often orphans, the spool and captures are checked.
	SweepInterval time.Duration
	// Now is the clock.
	Now func() time.Time
	// Probe returns an error if the kernel lacks a feature that the mesh needs. Sweeps call it again until it succeeds,
	// because a module can be loaded later. It may be nil.
	Probe func() error
	// ProbeServices is like Probe for the features that Kubernetes Services need. It is called whenever a pod asks for
	// them, so it must cache its result. It may be nil.
	ProbeServices func() error
	// PortMode is the node's value of services.port.
	PortMode model.PortMode
	// OnLimitChange is called when a pod is added, before Envoy gets its listeners, and when a pod's connection limit has
	// changed. It may call the Manager, and may be nil.
	OnLimitChange func(model.AttachmentKey)
	// Metrics registers the metrics. It may be nil.
	Metrics prometheus.Registerer
	// RuleBudget may be nil.
	RuleBudget RuleBudget

	Mesh       Mesh
	Registry   Registry
	Identities Identities
	Names      Names
	Tap        Tap                 // may be nil
	Outside    Outside             // may be nil
	Exported   *exportedpods.Queue // may be nil
	Readiness  Readiness

	Rules       Rules
	Filters     Filters
	Connections Connections
	Pins        Pins
	// RuleCache is the cache that Rules and Filters use. Each sweep tells it the pods. It may be nil.
	RuleCache *rulecache.Cache

	// Workloads, Sandboxes and Reporter are nil in standalone mode. In that mode every pod is Ready, its account is its
	// service, and the Manager does not search for pods that run outside the mesh.
	Workloads Workloads
	Sandboxes Sandboxes
	Reporter  problems.Reporter
	// IsListed reports whether a pod that is not known from the Kubernetes API is labeled, or may have an access rule. It is
	// required with Workloads.
	IsListed func(req *cniv1.AddRequest) bool
	// Plaintext may be nil.
	Plaintext Plaintext
	// Answers finds ports with the wrong protocol. If it is nil, they are not reported.
	Answers problems.ProtocolChecker
	// Targets finds closed target ports of Kubernetes Services. If it is nil, they are not reported.
	Targets problems.Targets
	// Bypass lists the namespaces whose pods never join, such as the mesh's own and the cluster's system namespaces.
	Bypass []string
}

func (c *Config) notifyLimitChange(key model.AttachmentKey) {
	if c.OnLimitChange != nil {
		c.OnLimitChange(key)
	}
}
