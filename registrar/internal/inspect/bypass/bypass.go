// Package bypass finds and resets the connections that stay in plaintext because they are older than the label.
//
// It looks at the clients' sockets. A server sees neither the dialed Service nor, behind masquerading, the client.
package bypass

import (
	"cmp"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strings"

	"github.com/portolan-mesh/portolan/api/port"
	"github.com/portolan-mesh/portolan/plugins/connection"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/explain"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/status"
	"github.com/portolan-mesh/portolan/registrar/internal/mesh/services"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
	"github.com/portolan-mesh/portolan/registrar/internal/pod/inbound"
)

// Finder inspects the pods of this node. It is safe for concurrent use.
type Finder struct {
	Pods            func() []model.Pod
	LookupAddress   func(netip.Addr) (services.AddressView, bool)
	ListConnections connection.Lister
	// LookupWorkload is nil without Kubernetes.
	LookupWorkload func(namespace, name, uid string) (model.Workload, bool)
}

// Selector selects client pods. An empty field selects all.
type Selector struct {
	Namespace string
	// Client is pod/NAME, or a value of status.Bypass.Workload.
	Client string
}

// Selects reports whether the selector selects a pod with this result of FindWorkload.
func (s Selector) Selects(p model.Pod, workload string) bool {
	return (s.Namespace == "" || s.Namespace == p.Namespace) && slices.Contains([]string{"", workload, "pod/" + p.Name}, s.Client)
}

// CompactSandboxes keeps one of each sandbox's attachments, which share their sockets. The pods must be in key order.
func CompactSandboxes(pods []model.Pod) []model.Pod {
	return slices.CompactFunc(pods, func(a, b model.Pod) bool { return a.Key.ContainerID == b.Key.ContainerID })
}

// List returns the connections of the selected pods.
func (f Finder) List(s Selector) status.BypassReport {
	return f.visitPods(s, func(string, []connection.Open) error { return nil })
}

// Reset resets the connections of the selected pods, and returns them.
func (f Finder) Reset(s Selector) status.BypassReport { return f.visitPods(s, inbound.ResetUncaptured) }

// ResetOutgoing resets one pod's connections to the selected addresses, and returns their number. It needs only LookupAddress and
// ListConnections.
func (f Finder) ResetOutgoing(p model.Pod, selects func(netip.AddrPort) bool) (int, error) {
	if p.Services.State != model.ServicesOn {
		return 0, nil
	}
	found, _, err := f.findConnections(p, selects)
	if len(found) == 0 {
		return 0, err
	}
	return len(found), inbound.ResetUncaptured(p.Netns, found)
}

// ResetIncoming is like ResetOutgoing for the plaintext connections that the pod has accepted from pods of the mesh. Their own
// nodes cannot tell which connections to a ClusterIP lead to this pod.
func (f Finder) ResetIncoming(p model.Pod) (int, error) {
	if p.Services.State != model.ServicesOn {
		return 0, nil
	}
	return inbound.Filter{MeshPorts: append(p.Services.ListInboundPorts(), port.MeshInbound)}.ResetFrom(p.Netns, func(client netip.Addr) bool {
		view, ok := f.LookupAddress(client)
		return ok && view.Service == nil
	})
}

func (f Finder) visitPods(s Selector, visit func(netns string, found []connection.Open) error) (report status.BypassReport) {
	for _, p := range CompactSandboxes(f.Pods()) {
		workload := f.FindWorkload(p)
		if p.Services.State != model.ServicesOn || !s.Selects(p, workload) {
			continue
		}
		found, targets, err := f.findConnections(p, func(netip.AddrPort) bool { return true })
		if len(found) > 0 {
			err = visit(p.Netns, found)
		}
		if err != nil {
			report.Problems = append(report.Problems, fmt.Sprintf("pod %s/%s may have plaintext connections: %v", p.Namespace, p.Name, err))
			continue
		}
		report.Pods++
		for _, b := range targets {
			b.Namespace, b.Pod, b.Workload, b.Caller = p.Namespace, p.Name, workload, p.Namespace+"/"+p.ReportedName()
			report.Found = append(report.Found, b)
		}
	}
	return report
}

// findConnections returns a pod's connections to the selected addresses, and their targets in the order of their addresses.
func (f Finder) findConnections(p model.Pod, selects func(netip.AddrPort) bool) (found []connection.Open, targets []status.Bypass, err error) {
	carried := map[netip.AddrPort]*status.Bypass{}
	found, err = inbound.ListUncaptured(f.ListConnections, p.Netns, func(to netip.AddrPort) bool {
		if _, ok := carried[to]; !ok && selects(to) {
			carried[to] = f.describeTarget(p, to)
		}
		return carried[to] != nil
	})
	for _, c := range found {
		carried[c.Remote].Connections++
	}
	for _, to := range slices.SortedFunc(maps.Keys(carried), netip.AddrPort.Compare) {
		if b := carried[to]; b != nil && b.Connections > 0 {
			targets = append(targets, *b)
		}
	}
	return found, targets, err
}

// IsCarried reports whether the mesh would carry a new connection from the pod to a Kubernetes Service or a pod IP. It needs only
// LookupAddress.
func (f Finder) IsCarried(p model.Pod, to netip.AddrPort) bool {
	return p.Services.State == model.ServicesOn && f.describeTarget(p, to) != nil
}

// describeTarget returns nil unless the mesh would carry a new connection from the pod to the address. A pod IP also
// matches Envoy's own connections to a Service's endpoint that has joined the mesh since.
func (f Finder) describeTarget(p model.Pod, to netip.AddrPort) *status.Bypass {
	if slices.Contains(p.Addresses, to.Addr()) || slices.Contains(p.ExcludePorts, to.Port()) ||
		slices.ContainsFunc(p.ExcludeRanges, func(r netip.Prefix) bool { return r.Contains(to.Addr()) }) {
		return nil
	}
	switch view, ok := f.LookupAddress(to.Addr()); {
	case !ok:
	case view.Service != nil:
		if view.Service.Carried() && slices.ContainsFunc(view.Service.Ports, func(v services.PortView) bool { return v.Number == to.Port() }) {
			return &status.Bypass{Address: to, Service: view.Service.Key.String()}
		}
	case to.Port() != port.ServicesInbound && to.Port() != port.MeshInbound:
		return &status.Bypass{Address: to, Service: explain.FormatAccount(view.Identity), ServerPod: view.Pod.Namespace + "/" + view.Pod.Name}
	}
	return nil
}

// FindWorkload returns the value of status.Bypass.Workload.
func (f Finder) FindWorkload(p model.Pod) string {
	if f.LookupWorkload == nil {
		return ""
	}
	w, _ := f.LookupWorkload(p.Namespace, p.Name, cmp.Or(p.RuntimeUID, p.UID))
	// The API server does not validate the name in an owner reference, and it becomes part of a command.
	text := strings.Replace(w.Owner, " ", "/", 1)
	if owner, ok := explain.ParseWorkload(text); ok && owner.CanRestart() && explain.ValidateCaller(text) == nil {
		return owner.String()
	}
	return ""
}
