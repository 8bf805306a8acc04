package resource

import (
	"cmp"
	"fmt"
	"net/netip"
	"path/filepath"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/portolan-mesh/portolan/api/access"
	"github.com/portolan-mesh/portolan/api/annotation"
	"github.com/portolan-mesh/portolan/api/authority"
	"github.com/portolan-mesh/portolan/api/port"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// Pod holds the parameters of one pod's resources. None of them depends on another pod or service.
type Pod struct {
	// ID is the attachment ID, containerID-ifname. It is part of the name of each of the pod's resources.
	ID string
	// Name is the pod's namespace and name, for the log and the statistics of its calls, and for model.NameReplicas.
	Name string
	// Netns is the path at which the pod's network namespace is mounted for Envoy.
	// A path is never used again for another network namespace, because Envoy
	// would keep the old sockets.
	Netns string
	// Identity is the pod's SPIFFE identity. Its certificate is used for inbound
	// and outbound connections.
	Identity model.Identity
	// Service is the service that the pod belongs to.
	Service model.ServiceKey
	// OwnNames are the service's lowercase hostnames, without a port. They are the namespaced name, the flat
	// name, and the pod's own name if it has one.
	OwnNames []string
	// Domain is the mesh domain.
	Domain string
	// Default is the default port, one of Ports; 0 for a pod that only calls others.
	Default uint16
	// Ports are the ports served. Empty for a pod that only calls others.
	Ports []port.Port
	// Exports are the ports that other meshes may call.
	Exports []Export
	// Addresses are the pod's addresses, one per family, primary first. Envoy uses them as both source and
	// destination when it dials the pod's applications.
	Addresses []netip.Addr
	// Loopback are the ports that listen on loopback only; Envoy dials them there.
	Loopback []uint16
	// IPv6 reports whether the pod's kernel has IPv6 sockets. Without them every
	// listener is IPv4 only.
	IPv6 bool
	// ByDestination routes requests by the address that the application dialed, not by their authority.
	ByDestination bool
	// VIPRanges are the ranges of the services' virtual addresses. Only
	// connections to them make Envoy request a cluster on demand. A connection
	// that an application opens to port 15002 itself is closed.
	VIPRanges []netip.Prefix
	// UID is the pod UID in the pod's record. Callers of a Kubernetes Service put it into the SNI. It may be empty.
	UID string
	// ServicesName is the pod's name in the metrics of ServiceListeners; see annotation.ValidName.
	ServicesName string
	// NamesDir has the files of package podnames. If it is empty, inbound calls count only under the caller's identity.
	NamesDir string
	// ListedHTTP are the ports that the pod's annotation lists as HTTP, or that have request entries or a rate limit. ServiceListeners
	// treat every connection to them as HTTP, so that no caller can forge x-forwarded-client-cert by asking for raw TCP.
	ListedHTTP []uint16
	// Marked and OnlyMarked select the inbound listeners for Services, as in model.PodServices.
	Marked, OnlyMarked bool
	// RefusesHostnames makes the access filters refuse all calls to the pod's mesh hostnames.
	RefusesHostnames bool
	// Isolated is as in model.PodAccess.
	Isolated bool
	// DryRun is the rule that the access filters only try. They ignore its ports without request entries.
	DryRun access.Rule
	// Limits and Faults are the pod's rate limits and injected faults.
	Limits annotation.RateLimits
	Faults annotation.Faults
}

// validate returns an error for parameters that would produce an incorrect or unsafe listener.
func (p Pod) validate() error {
	if err := p.validateAttachment(); err != nil {
		return err
	}
	if len(p.VIPRanges) == 0 {
		return fmt.Errorf("pod %s: no VIP range is given", p.ID)
	}
	return p.validatePorts()
}

// validateAttachment checks the parameters that every listener needs, with or without a mesh name.
func (p Pod) validateAttachment() error {
	switch {
	case p.ID == "" || !utf8.ValidString(p.ID) || strings.Contains(p.ID, "|"):
		return fmt.Errorf("pod %q: the ID is empty or not usable in a name", p.ID)
	case !filepath.IsAbs(p.Netns) || !utf8.ValidString(p.Netns):
		return fmt.Errorf("pod %s: netns path %q is not absolute", p.ID, p.Netns)
	}
	if err := validateIdentity(p.Identity); err != nil {
		return fmt.Errorf("pod %s: %w", p.ID, err)
	}
	return nil
}

func (p Pod) validatePorts() error {
	if len(p.Ports) == 0 {
		return p.validateExports()
	}
	if err := authority.ValidateDomain(p.Domain); err != nil {
		return fmt.Errorf("pod %s: %w", p.ID, err)
	}
	if !authority.ValidLabel(p.Service.Name) || !authority.ValidLabel(p.Service.Namespace) {
		return fmt.Errorf("pod %s: service %q has a part that is not a DNS label", p.ID, p.Service)
	}
	if len(p.Addresses) == 0 {
		return fmt.Errorf("pod %s: it has no address; Envoy could not dial its applications", p.ID)
	}
	if len(p.OwnNames) == 0 {
		return fmt.Errorf("pod %s: it has no host name; every request would be refused", p.ID)
	}
	for _, name := range p.OwnNames {
		if !isValidHostname(name, p.Domain) {
			return fmt.Errorf("pod %s: own name %q is not a lowercase hostname in domain %s", p.ID, name, p.Domain)
		}
	}
	seen := make(map[uint16]bool, len(p.Ports))
	for _, pt := range p.Ports {
		if pt.Number == 0 || pt.Protocol.Class() == port.ClassNone {
			return fmt.Errorf("pod %s: port %d has protocol %q; leave it out, it is not routable", p.ID, pt.Number, pt.Protocol)
		}
		if seen[pt.Number] {
			return fmt.Errorf("pod %s: port %d is listed twice", p.ID, pt.Number)
		}
		seen[pt.Number] = true
	}
	if !seen[p.Default] {
		return fmt.Errorf("pod %s: default port %d is not among its ports", p.ID, p.Default)
	}
	return p.validateExports()
}

// isValidHostname reports whether name is a service's or a pod's hostname, in lowercase and without a port.
func isValidHostname(name, domain string) bool {
	if a, err := authority.Parse(name, domain); err == nil {
		return a.HostPort(domain) == name && a.Port == 0
	}
	hostname, a, err := authority.ParsePod(name, domain)
	return err == nil && hostname+"."+a.HostPort(domain) == name && a.Port == 0
}

// validateIdentity refuses an identity whose SPIFFE ID would be a prefix or a
// part of another one.
func validateIdentity(id model.Identity) error {
	if id.TrustDomain == "" || id.Namespace == "" || id.Account == "" {
		return fmt.Errorf("identity %q has an empty part", id.SPIFFE())
	}
	if !utf8.ValidString(id.SPIFFE()) || strings.ContainsAny(id.TrustDomain+id.Namespace+id.Account, "/|% ") {
		return fmt.Errorf("identity %q has a part that a SPIFFE ID cannot carry", id.SPIFFE())
	}
	return nil
}

func (p Pod) asCaller() caller { return caller{identity: p.Identity, pod: p.Name, podID: p.ID} }

// sortedPorts returns the ports ascending by number.
func (p Pod) sortedPorts() []port.Port {
	return slices.SortedFunc(slices.Values(p.Ports), func(a, b port.Port) int { return cmp.Compare(a.Number, b.Number) })
}

// sortedNames returns OwnNames sorted and without duplicates.
func (p Pod) sortedNames() []string {
	return slices.Compact(slices.Sorted(slices.Values(p.OwnNames)))
}

// hasSingleHTTPPort reports whether the pod serves one HTTP port.
func (p Pod) hasSingleHTTPPort() bool {
	return len(p.Ports) == 1 && p.Ports[0].Protocol.Class() == port.ClassHTTP
}
