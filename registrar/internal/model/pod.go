package model

import (
	"cmp"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/portolan-mesh/portolan/api/annotation"
	"github.com/portolan-mesh/portolan/api/port"
)

// Pod is one local attachment in the mesh, with the settings that the
// registrar read from the CNI request and the pod's annotations. It is stored
// with them, so that a newer registrar with a stricter parser does not remove
// a running pod from the mesh.
type Pod struct {
	// Key identifies the attachment.
	Key AttachmentKey
	// Network is the conflist's name. A CNI GC covers the attachments of one network.
	Network string
	// Netns is where the plugin mounted the network namespace; Envoy, the mesh DNS
	// and the readiness checks open this path.
	Netns string
	// RuntimeNetns is the namespace's path in the CNI request. When it no longer exists, the pod has terminated.
	RuntimeNetns string
	// Addresses of both families, the primary first. Never empty.
	Addresses []netip.Addr
	// Namespace, Name and UID are the pod's own.
	Namespace string
	Name      string
	UID       string
	// RuntimeUID is the pod's UID in the container runtime. For a static pod it differs from UID, which belongs to
	// the mirror pod and changes when the kubelet recreates it. It is empty if the CNI request did not contain it.
	RuntimeUID string
	// Service is the service that the pod belongs to.
	Service ServiceKey
	// Aliases are the other names that select the namespace's access keys; see annotation.AccessSource. They are stored,
	// so that editing a label does not remove a running pod's rule. It is nil without Kubernetes, and stored data may lack it.
	Aliases []string `json:",omitzero"`
	// Components is Workload.Components, and is stored for the same reason. It is nil without Kubernetes, and in the records
	// of v0.6.0. Service never has such a name, because v0.6.0 selects keys by it, and mesh hostnames contain it.
	Components []string `json:",omitzero"`
	// Hostname is the first label of the pod's own mesh name; empty if it has none.
	Hostname string `json:",omitempty"`
	// Identity is the workload identity its certificates carry.
	Identity Identity
	// Default is the default port's number, 0 for a pod that only calls others.
	Default uint16
	// Ports are the ports served, ascending; empty for a pod that only calls others.
	Ports []port.Port
	// Weight is the load-balancing weight, 1-65535.
	Weight uint32
	// Balancing is the result of annotation.SelectBalancing. The map is never modified.
	Balancing map[string]string `json:",omitempty"`
	// ExportTo lists the other meshes that may call the service, by this mesh's names for them, if the
	// configuration of those peers allows it.
	ExportTo []string `json:",omitempty"`
	// Metadata are the subset keys and values.
	Metadata map[string]string
	// Upstreams are the services that Envoy gets before the pod's first request,
	// as written in the annotation: one or two labels each.
	Upstreams []string
	// ByDestination is set if HTTP requests are routed by the address that the pod dialed, not by their Host
	// header.
	ByDestination bool
	// MaxConnections limits the pod's outbound connections; 0 means the default. It can change while the pod runs.
	MaxConnections uint32 `json:",omitempty"`
	// OnDemandPorts are never listed as closed in ServicesKey.
	OnDemandPorts []annotation.PortRange `json:",omitempty"`
	// ExcludePorts and ExcludeRanges are destinations that are never captured.
	ExcludePorts  []uint16
	ExcludeRanges []netip.Prefix
	// ResolvConf is what is known of the pod's resolv.conf.
	ResolvConf ResolvConf
	// DNSServers are the nameservers in the result of the previous CNI plugin, if
	// it has any. Kubernetes does not use them.
	DNSServers []netip.Addr
	// Since is when the attachment was created.
	Since time.Time
	// Hops holds the hop of each port for which it is decided. Stored data may lack it, and all ports are then
	// dialed on loopback. The map is never modified.
	Hops map[uint16]Hop
	// Services is the pod's part in calls to Kubernetes Services and pod addresses.
	Services PodServices `json:",omitzero"`
	// Unnamed is set if the pod is attached only because of aether.io/services. It has no mesh name and no Ports,
	// it cannot call mesh names, and its DNS queries are not captured. Service is then only a name for display.
	Unnamed bool `json:",omitempty"`
	// Access says who may call the pod's ports.
	Access PodAccess `json:",omitzero"`
}

// ReportedName returns the pod's name in the metrics of Kubernetes Services and in reports about access rules.
func (p Pod) ReportedName() string { return cmp.Or(p.Services.ReportedName(), p.Service.Name) }

// ListCountedNames returns the names under which Envoy counts the pod's calls: ReportedName, and the service of its mesh hostname.
func (p Pod) ListCountedNames() []string {
	if p.Unnamed {
		return []string{p.ReportedName()}
	}
	return slices.Compact([]string{p.ReportedName(), p.Service.Name})
}

// HasRecord reports whether the pod is published in the registry.
func (p Pod) HasRecord() bool { return len(p.Ports) > 0 || p.Services.HasListeners() }

// RecordUID returns the pod UID for the pod's record. Normally this is the UID of the API object, which owns the
// record. A static pod's object is only a mirror, which can be missing for minutes while the pod runs. Its record
// therefore uses the runtime's UID, without hyphens so that it does not look like an object's UID.
func (p Pod) RecordUID() string {
	if p.Static() {
		return strings.ReplaceAll(p.RuntimeUID, "-", "")
	}
	return p.UID
}

// Static reports whether the pod is a static pod: the kubelet runs it from a file on
// the node, and its API object is only a mirror.
func (p Pod) Static() bool { return p.RuntimeUID != "" && p.RuntimeUID != p.UID }

// Own returns the pod's first address in each family, primary first. Envoy uses them as both source and destination
// when it dials the pod's applications.
func (p Pod) Own() []netip.Addr {
	var out []netip.Addr
	for _, a := range p.Addresses {
		linkLocal := a.Is6() && a.IsLinkLocalUnicast() // means nothing without an interface
		if !linkLocal && !slices.ContainsFunc(out, func(o netip.Addr) bool { return o.Is4() == a.Is4() }) {
			out = append(out, a)
		}
	}
	return out
}

// IPv6 reports whether the pod has an IPv6 address that is not link-local.
func (p Pod) IPv6() bool {
	for _, a := range p.Addresses {
		if a.Is6() && !a.Is4In6() && !a.IsLinkLocalUnicast() {
			return true
		}
	}
	return false
}

// IPv4 reports whether the pod has an IPv4 address. A link-local address counts, because some networks assign
// nothing else to pods that reach IPv4 through their node.
func (p Pod) IPv4() bool { return slices.ContainsFunc(p.Addresses, netip.Addr.Is4) }

// MeshDNS reports whether the pod's DNS queries are redirected to the mesh DNS. They are not if the pod serves port
// 53, excludes it from capture, or is Unnamed.
func (p Pod) MeshDNS() bool {
	const dns = 53
	serves := slices.ContainsFunc(p.Ports, func(pt port.Port) bool { return pt.Number == dns })
	return !p.Unnamed && !serves && !slices.Contains(p.ExcludePorts, dns)
}

// Mismatch is a port whose application does not speak the declared protocol.
type Mismatch struct {
	// Port as the pod declares it.
	Port port.Port
	// Speaks is the protocol that the application actually speaks, or Unknown.
	Speaks port.Protocol
}
