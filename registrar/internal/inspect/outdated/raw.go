package outdated

import (
	"errors"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strings"

	"github.com/portolan-mesh/portolan/api/port"
	"github.com/portolan-mesh/portolan/plugins/connection"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/bypass"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/status"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
	"github.com/portolan-mesh/portolan/registrar/internal/pod/inbound"
)

// Destinations is the kernel's destination map. The registrar's own view can be a second ahead of it, and a connection that is
// reset in that second would return as raw TCP.
type Destinations interface {
	Find(at netip.AddrPort) (model.Destination, error)
	ReadObservations() (map[netip.AddrPort]model.Observation, error)
}

// rawTarget is a port of a Service or a pod.
type rawTarget struct{ namespace, text string }

// ListRawNamespaces returns the sorted namespaces whose HTTP ports have raw TCP connections from this node.
func (f Finder) ListRawNamespaces() (namespaces, problems []string) {
	var report status.BypassReport
	for _, g := range f.listRawGroups(bypass.Selector{}, &report) {
		namespaces = append(namespaces, g.target.namespace)
	}
	slices.Sort(namespaces)
	return slices.Compact(namespaces), report.Problems
}

// listRawGroups returns the connections that a listener for raw TCP has accepted, although the listener for HTTP would get them
// now. That listener also passes other protocols, so no connection is listed again after its reset.
//
// A selector without a client also selects the callers of its namespace's ports, wherever they run.
func (f Finder) listRawGroups(s bypass.Selector, report *status.BypassReport) (groups []group) {
	observed, _ := f.Destinations.ReadObservations() // they only spare connections, and check reports the error
	for _, p := range bypass.CompactSandboxes(f.Pods()) {
		isSelected := s.Selects(p, f.FindWorkload(p))
		if p.Services.State != model.ServicesOn || !isSelected && s.Client != "" {
			continue
		}
		byTarget, err := f.findRaw(p, observed)
		if err != nil {
			report.Problems = append(report.Problems, fmt.Sprintf("pod %s/%s may have raw TCP connections to HTTP ports: %v", p.Namespace, p.Name, err))
		}
		for _, target := range slices.SortedFunc(maps.Keys(byTarget), compareTargets) {
			if isSelected || target.namespace == s.Namespace {
				groups = append(groups, group{Pod: &p, Accepted: byTarget[target], target: target})
			}
		}
	}
	return groups
}

func compareTargets(a, b rawTarget) int { return strings.Compare(a.text, b.text) }

// ListRawAddresses returns the HTTP ports to which a pod has raw TCP connections, in any order. It omits what it cannot read,
// which ListRawNamespaces reports.
func (f Finder) ListRawAddresses(p model.Pod) []netip.AddrPort {
	if p.Services.State != model.ServicesOn {
		return nil
	}
	observed, _ := f.Destinations.ReadObservations()
	byDialed, _ := f.groupRaw(p, observed)
	return slices.Collect(maps.Keys(byDialed))
}

// groupRaw returns Envoy's end of one pod's connections, by the dialed address. It spares a port on which this node has seen only
// other protocols, because a reset would gain nothing there.
func (f Finder) groupRaw(p model.Pod, observed map[netip.AddrPort]model.Observation) (map[netip.AddrPort][]connection.Open, error) {
	byDialed, err := inbound.GroupRedirected(p.Netns, port.ServicesTCP, port.ServicesPod)
	for dialed := range byDialed {
		destination, findErr := f.Destinations.Find(dialed)
		err = errors.Join(err, findErr)
		if seen := observed[dialed]; destination != model.ToServiceHTTP || seen.Other > 0 && seen.HTTP1+seen.HTTP2 == 0 {
			delete(byDialed, dialed)
		}
	}
	return byDialed, err
}

// findRaw is like groupRaw, but joins the addresses of each Service or pod.
func (f Finder) findRaw(p model.Pod, observed map[netip.AddrPort]model.Observation) (map[rawTarget][]connection.Open, error) {
	byDialed, err := f.groupRaw(p, observed)
	out := map[rawTarget][]connection.Open{}
	for dialed, accepted := range byDialed {
		view, _ := f.LookupAddress(dialed.Addr())
		target := rawTarget{view.Pod.Namespace, fmt.Sprintf("pod %s/%s:%d", view.Pod.Namespace, view.Pod.Name, dialed.Port())}
		if view.Service != nil {
			target = rawTarget{view.Service.Key.Namespace, fmt.Sprintf("%s:%d", view.Service.Key, dialed.Port())}
		}
		out[target] = append(out[target], accepted...)
	}
	return out, err
}
