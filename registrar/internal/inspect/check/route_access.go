package check

import (
	"fmt"
	"maps"
	"slices"

	"github.com/portolan-mesh/portolan/api/access"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/routeaccess"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/text"
	"github.com/portolan-mesh/portolan/registrar/internal/setting"
)

// RouteAccess is a fact about the access rule or the settings of a pod behind a routed port. Only the pod's own node knows them.
type RouteAccess struct {
	// Parent names the routed port. One of the other fields is set.
	Parent string `json:"parent"`
	// Port allows an exact comparison with the parent's rule. The other two fields also compare the backends with each other.
	Port *routeaccess.Port `json:"port,omitempty"`
	// Restricted is a path that a pod of the parent or of a backend closes to some callers in the mesh.
	Restricted string `json:"restricted,omitempty"`
	// OpenBackend is a backend with a pod that admits every request from the mesh.
	OpenBackend string          `json:"openBackend,omitempty"`
	Settings    *RoutedSettings `json:"settings,omitempty"`
}

// RoutedSettings holds the settings of a node's pods behind a routed port.
type RoutedSettings struct {
	// ByBackend has an entry for each backend with pods on the node, and the key "" for the parent's pods.
	ByBackend map[string]setting.Rows `json:"byBackend"`
}

// listLostSettings warns of each backend whose pods all lack a setting that the parent's pods have. It needs the facts of
// all nodes.
func listLostSettings(facts []RouteAccess) (warnings []Finding) {
	byParent := map[string]map[string]setting.Rows{}
	for _, f := range facts {
		if f.Settings == nil {
			continue
		}
		if byParent[f.Parent] == nil {
			byParent[f.Parent] = map[string]setting.Rows{}
		}
		for backend, rows := range f.Settings.ByBackend {
			byParent[f.Parent][backend] = append(byParent[f.Parent][backend], rows...)
		}
	}
	for _, name := range slices.Sorted(maps.Keys(byParent)) {
		parent := setting.RoutedPort{Name: name, Settings: byParent[name][""]}
		for _, backend := range slices.Sorted(maps.Keys(byParent[name])) {
			if p, ok := setting.ReviewBackend(parent, setting.RoutedPort{Name: backend, Settings: byParent[name][backend]}); ok {
				warnings = append(warnings, listFindings(p)...)
			}
		}
	}
	return warnings
}

// DescribeRouteAccess returns the facts about the entry of a pod of a route's backend, or of its parent.
func DescribeRouteAccess(parent, backend string, isBackend bool, e access.Entry) (out []RouteAccess) {
	if isBackend && e.Callers.AllowsEveryIdentity() {
		return []RouteAccess{{Parent: parent, OpenBackend: backend}}
	}
	for _, r := range e.Requests {
		if r.Path != "" && !r.Callers.AllowsEveryIdentity() {
			out = append(out, RouteAccess{Parent: parent, Restricted: r.Path})
		}
	}
	return out
}

// listRouteGaps warns of each backend that admits a request that its route's parent refuses, and of the open paths of the others.
func listRouteGaps(facts []RouteAccess) (warnings []Finding) {
	var ports []routeaccess.Port
	for _, f := range facts {
		if f.Port != nil {
			ports = append(ports, *f.Port)
		}
	}
	isReported := map[RouteAccess]bool{}
	for _, p := range routeaccess.Merge(ports) {
		for _, g := range p.ListGaps() {
			fix := "bring its endpoints into the mesh"
			if m := g.Admitting; m.Service != "" {
				fix = fmt.Sprintf("refuse it on port %d of %s too, or admit it on the parent; `kubectl portolan access -n %s %s --propose` prints rules for both",
					m.Port, m.Key(), g.Refusing.Namespace, g.Refusing.Service)
			}
			warnings = append(warnings, Finding{Cause: text.Escape(p.Parent + ": " + g.String()), Fix: text.Escape(fix)})
			isReported[RouteAccess{Parent: p.Parent, OpenBackend: g.Backend.Name}] = true
		}
	}
	return append(warnings, listOpenPaths(slices.DeleteFunc(slices.Clone(facts), func(f RouteAccess) bool { return isReported[f] }))...)
}

// listOpenPaths warns of each path that is restricted on some pods behind a routed port, and open on a backend.
func listOpenPaths(facts []RouteAccess) (warnings []Finding) {
	restricted := map[string][]string{}
	for _, f := range facts {
		if f.Restricted != "" && !slices.Contains(restricted[f.Parent], f.Restricted) {
			restricted[f.Parent] = append(restricted[f.Parent], f.Restricted)
		}
	}
	for _, f := range facts {
		for _, path := range restricted[f.Parent] {
			if f.OpenBackend != "" {
				warnings = append(warnings, Finding{
					Cause: fmt.Sprintf("%s: an access rule restricts %s, but a route sends requests to the backend %s, which has a pod that admits every caller in the mesh", f.Parent, path, f.OpenBackend),
					Fix:   "give its pods the same rule",
				})
			}
		}
	}
	return sortFindings(warnings)
}
