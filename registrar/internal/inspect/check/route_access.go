package check

import (
	"fmt"
	"slices"

	"github.com/portolan-mesh/portolan/api/access"
)

// RouteAccess is a fact about the access rule of a pod behind a routed port. Only the pod's own node knows its rule.
type RouteAccess struct {
	// Parent names the routed port. Either Restricted or OpenBackend is set.
	Parent string `json:"parent"`
	// Restricted is a path that a pod of the parent or of a backend closes to some callers in the mesh.
	Restricted string `json:"restricted,omitempty"`
	// OpenBackend is a backend with a pod that admits every request from the mesh.
	OpenBackend string `json:"openBackend,omitempty"`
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

// listOpenPaths warns of each path that is restricted on some pods behind a routed port, and open on a backend.
func listOpenPaths(facts []RouteAccess) (warnings []string) {
	restricted := map[string][]string{}
	for _, f := range facts {
		if f.Restricted != "" && !slices.Contains(restricted[f.Parent], f.Restricted) {
			restricted[f.Parent] = append(restricted[f.Parent], f.Restricted)
		}
	}
	for _, f := range facts {
		for _, path := range restricted[f.Parent] {
			if f.OpenBackend != "" {
				warnings = append(warnings, fmt.Sprintf("%s: an access rule restricts %s, but a route sends requests to the backend %s, "+
					"which has a pod that admits every caller in the mesh: give its pods the same rule", f.Parent, path, f.OpenBackend))
			}
		}
	}
	return sortDistinct(warnings)
}
