// Package model contains the value types that the registrar's packages
// exchange: what a pod serves (Endpoint), its SPIFFE identity (Identity) and
// its service (ServiceKey). A value is not changed after it was passed to
// another package; a change is a new value with a higher Generation.
package model

import (
	"net/netip"
	"strconv"
	"strings"
	"time"

	"github.com/portolan-mesh/portolan/api/port"
)

// AttachmentKey identifies one interface of one sandbox. All local state is
// keyed by it, never by the pod's name: two sandboxes of one pod exist side by
// side for a while.
type AttachmentKey struct {
	// ContainerID is CNI_CONTAINERID.
	ContainerID string
	// IfName is CNI_IFNAME.
	IfName string
}

// KeyOf reads a key from a message of the mesh's own protocols. The message may be nil.
func KeyOf(m interface {
	GetContainerId() string
	GetIfname() string
},
) AttachmentKey {
	return AttachmentKey{ContainerID: m.GetContainerId(), IfName: m.GetIfname()}
}

// String returns containerID-ifname, the file name of the netns pin.
func (k AttachmentKey) String() string { return k.ContainerID + "-" + k.IfName }

// Compare orders keys by their string form.
func (k AttachmentKey) Compare(o AttachmentKey) int {
	if len(k.ContainerID) == len(o.ContainerID) && k.ContainerID != o.ContainerID {
		return strings.Compare(k.ContainerID, o.ContainerID) // the usual case needs no allocation
	}
	return strings.Compare(k.String(), o.String())
}

// ServiceKey names a service.
type ServiceKey struct {
	// Namespace is a DNS label.
	Namespace string
	// Name is a DNS label; see OfPod for the exception.
	Name string
	// Peer is the mesh that an imported service comes from. Name is then a hostname and Namespace is empty. Peer is
	// empty for services in this mesh.
	Peer string `json:",omitempty"`
	// Kube is set in the key of an exported Kubernetes Service, which can have the same name as an exported mesh hostname.
	Kube bool `json:",omitempty"`
}

// String returns namespace/name, name@peer of an imported service, or namespace/name.svc if Kube is set.
func (k ServiceKey) String() string {
	if k.Peer != "" {
		return k.Name + "@" + k.Peer
	}
	if k.Kube {
		return k.Namespace + "/" + k.Name + kubeSuffix
	}
	return k.Namespace + "/" + k.Name
}

// OfPod returns the key for a single pod of the service, named hostname.service. Only imported services otherwise
// have a dot in their name.
func (k ServiceKey) OfPod(hostname string) ServiceKey {
	k.Name = hostname + "." + k.Name
	return k
}

// Whole returns the service that a per-pod key belongs to. Any other key is returned unchanged.
func (k ServiceKey) Whole() ServiceKey {
	if _, service, ok := strings.Cut(k.Name, "."); ok && k.Peer == "" {
		k.Name = service
	}
	return k
}

// ServerName is the SNI that selects a port of the service on connections without
// an authority that names the service. It contains the service, so that a pod
// that got a reused address refuses it even if it has the same account and serves
// the same port. It contains the class of the protocol, so that raw TCP never
// reaches an HTTP port, or the reverse.
func (k ServiceKey) ServerName(p port.Port) string {
	name := strconv.Itoa(int(p.Number)) + "." + k.Whole().Name + "." + k.Namespace
	if p.Protocol.Class() == port.ClassHTTP {
		return "http." + name
	}
	return name
}

// HTTPDestination is the prefix of the cluster names for HTTP requests that are routed by the address that the
// application dialed, not by their authority. The address follows it.
const HTTPDestination = "http://"

// Compare orders keys by namespace, then name, then Kube, then peer.
func (k ServiceKey) Compare(o ServiceKey) int {
	switch {
	case k.Namespace < o.Namespace:
		return -1
	case k.Namespace > o.Namespace:
		return 1
	case k.Name < o.Name:
		return -1
	case k.Name > o.Name, k.Kube && !o.Kube:
		return 1
	case o.Kube && !k.Kube:
		return -1
	}
	return strings.Compare(k.Peer, o.Peer)
}

// Identity holds the parts of a workload's SPIFFE ID.
type Identity struct {
	// TrustDomain without scheme.
	TrustDomain string
	// Namespace of the account.
	Namespace string
	// Account is the service account.
	Account string
}

// SPIFFE returns spiffe://<trust-domain>/ns/<namespace>/sa/<account>.
func (i Identity) SPIFFE() string {
	return "spiffe://" + i.TrustDomain + "/ns/" + i.Namespace + "/sa/" + i.Account
}

// Health is whether an endpoint may receive traffic.
type Health uint8

// The zero value is Unhealthy, so that a record without a health never
// receives traffic.
const (
	// Unhealthy endpoints receive no traffic.
	Unhealthy Health = iota
	// Healthy endpoints receive traffic.
	Healthy
	// Draining endpoints finish their open requests and receive no new ones.
	Draining
)

// String returns the lower-case name.
func (h Health) String() string {
	switch h {
	case Healthy:
		return "healthy"
	case Draining:
		return "draining"
	case Unhealthy:
	}
	return "unhealthy"
}

// Reserved endpoint metadata keys, which subset annotations cannot set. They are metadata and not separate fields
// because an API server with an older CRD would drop a new field, and the registrar would keep rewriting it.
const (
	// HostnameKey holds the hostname of a pod that has a per-pod mesh name.
	HostnameKey = "pod"
	// ExportKey holds Pod.ExportTo, separated by commas.
	ExportKey = "aether.io/export-to"
	// ListeningKey marks the listening ports of a pod that has a hostname and is not Ready; see
	// ListeningFlags. The ports themselves stay Unhealthy, so that a registrar that does not know
	// this key sends them no traffic.
	ListeningKey = "aether.io/listening"
	// ServicesKey marks a pod that accepts calls to Kubernetes Services and to its address over mutual TLS. The
	// value lists its closed ports; see FormatClosedPorts.
	ServicesKey = "aether.io/services"
	// PortModeKey holds the PortMode of the pod's node, once the pod has the listeners and rules for it. check and explain
	// read it. A v0.6.0 registrar also needs it in each record, or it concludes that the pod accepts only port 15009.
	PortModeKey = "aether.io/services-port"
	// OwnerKey holds Workload.Owner of a pod whose service is named after DefaultAccount. It lets each node detect
	// unrelated workloads in that service without listing the pods of other nodes.
	OwnerKey = "aether.io/owner"
)

// PortStatus is one served port and its health.
type PortStatus struct {
	port.Port
	// Health of this port alone.
	Health Health
}

// TCPPort is a raw TCP port at its service's address, which clients dial.
type TCPPort struct {
	netip.AddrPort
	// Closed is set if no pod is healthy on the port, so connections are refused.
	Closed bool
}

// TCPCapture says how a pod's capture recognizes the raw TCP ports.
type TCPCapture struct {
	// Mapped is true if the pod's rules use the node's port map.
	Mapped bool
	// Ports are the elements of the pod's own sets if Mapped is false. The list is immutable.
	Ports []TCPPort
	// SkipSets makes a verification of the capture ignore the sets' elements, which are expensive to read.
	SkipSets bool
}

// Locality is the topology of a node.
type Locality struct {
	// Region, may be empty.
	Region string
	// Zone, may be empty.
	Zone string
}

// Endpoint is one pod with all its ports. There is one record per pod, and
// everything that Envoy gets about a service is computed from these records.
type Endpoint struct {
	// UID identifies the record permanently: containerID-ifname, or the name of
	// the object that it was read from.
	UID string
	// Generation grows with every change; only one process writes a record. The
	// highest generation wins.
	Generation uint64
	// Since is when the pod was added, by its node's clock. If two records claim the same address, a pod on the
	// reader's node wins, then a healthy pod, then the newer pod. The zero time is older than any other.
	Since time.Time
	// Service is the service the pod belongs to.
	Service ServiceKey
	// Identity is the SPIFFE identity that its inbound certificate carries.
	Identity Identity
	// Addresses of both families, the primary first. Never empty.
	Addresses []netip.Addr
	// Default is the default port's number; one of Ports.
	Default uint16
	// Ports are all ports served, ascending by number. Empty for a pod that
	// only calls others.
	Ports []PortStatus
	// Weight is 1-65535.
	Weight uint32
	// Locality of the pod's node.
	Locality Locality
	// Metadata are the subset keys and values, and the reserved keys.
	Metadata map[string]string
	// PodName, PodUID, Node and ContainerID are for logs and for the status command.
	PodName     string
	PodUID      string
	Node        string
	ContainerID string
}

// DefaultMeshNamespace is where the manifests put the mesh's own Kubernetes objects.
const DefaultMeshNamespace = "portolan-system"
