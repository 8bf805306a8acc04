package routes

import (
	"fmt"
	"slices"

	"github.com/portolan-mesh/portolan/registrar/internal/mesh/services"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// The client of a headless Service chooses the pod, often because only that pod has its data. The routes of such a parent change a
// request, but never its destination.

// dialedPodNote ends the condition Accepted for a headless parent.
const dialedPodNote = ". The Service is headless, so the route never sends a request to another pod than the one that the client dialed"

func (p parent) isHeadless() bool { return p.spec.Unusable == services.Headless }

// findUnusable returns why the Service cannot be a parent, or "".
func (p parent) findUnusable() services.Reason {
	switch {
	case !p.isHeadless():
		return p.spec.Unusable
	case p.spec.IsOptedOut:
		return services.OptedOut
	case len(p.spec.Ports) == 0:
		return services.NoTCPPorts
	}
	return ""
}

// refuseOtherPods refuses a route that asks for anything but the dialed pod and port of a headless parent. Rejected: failing only
// the requests of such a rule, because a route that is shared with a Service with a ClusterIP would then break the pods' own calls.
func (p parent) refuseOtherPods(a *attachment) {
	if !p.isHeadless() || len(a.ports) == 0 {
		return
	}
	var problems []string
	for i, rule := range a.route.Rules {
		if len(rule.Backends) == 0 && rule.Redirect == nil {
			problems = append(problems, fmt.Sprintf("spec.rules[%d] has no backend; add backendRefs: [%s]", i, a.formatAsBackend()))
		}
		for _, b := range rule.Backends {
			if problem := a.compareWithParent(b.BackendRef); problem != "" {
				problems = append(problems, problem)
			}
		}
		for _, m := range rule.Mirrors {
			problems = append(problems, m.Field+": a mirror would send copies to other pods; remove the filter")
		}
	}
	if len(problems) > 0 {
		a.refuse(newCondition(UnsupportedValue, "spec.parentRefs[%d]: %s is headless, so its requests must reach the pod and port that the client dialed. %s",
			a.ref.Index, p.RouteTarget, joinProblems(problems)))
	}
}

// compareWithParent returns how a backend differs from the ports to which the route applies, or "".
func (a *attachment) compareWithParent(ref model.BackendRef) string {
	switch {
	case ref.Problem != "":
		return ref.Problem
	case ref.Target != a.ref.Target:
		return fmt.Sprintf("%s.name: %s is not the parent; use %s", ref.Field, ref.Target, a.formatAsBackend())
	case slices.ContainsFunc(a.ports, func(number uint16) bool { return number != ref.Port }):
		return fmt.Sprintf("%s.port: %d is not the only port to which the route applies; use one route for each port, with the same port in parentRefs", ref.Field, ref.Port)
	}
	return ""
}
