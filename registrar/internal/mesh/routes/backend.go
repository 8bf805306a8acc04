package routes

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/portolan-mesh/portolan/api/port"
	"github.com/portolan-mesh/portolan/registrar/internal/mesh/services"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// resolver checks the references of one route for one parent.
type resolver struct {
	set    *Set
	lookup LookupFunc
	route  model.RouteKey
	parent model.RouteTarget

	// reason belongs to the first of the problems.
	reason   Reason
	problems []string
}

// resolveRules returns copies of the rules, as model.RoutedRule describes them, and the condition ResolvedRefs.
func (r *resolver) resolveRules(rules []model.RouteRule) ([]model.RouteRule, Condition) {
	out := slices.Clone(rules)
	for i, rule := range rules {
		if rule.Problem != "" {
			r.addProblem(Condition{Reason: InvalidKind, Message: rule.Problem})
		}
		out[i].Backends, out[i].Mirrors = nil, nil
		for _, b := range rule.Backends {
			if b.Problem = r.resolve(b.BackendRef); b.Weight > 0 {
				out[i].Backends = append(out[i].Backends, b)
			} else if b.Problem == "" {
				out[i].IdleBackends = append(out[i].IdleBackends, b)
			}
		}
		for _, m := range rule.Mirrors {
			if isUsable := r.resolve(m.BackendRef) == ""; isUsable && m.PerMillion > 0 {
				out[i].Mirrors = append(out[i].Mirrors, m)
			} else if isUsable {
				out[i].IdleMirrors = append(out[i].IdleMirrors, m)
			}
		}
	}
	if len(r.problems) > 0 {
		return out, Condition{Reason: r.reason, Message: joinProblems(r.problems)}
	}
	return out, Condition{Reason: ResolvedRefs, Message: "No reference is unresolved"}
}

// resolve records and returns a reference's problem, or returns "".
func (r *resolver) resolve(ref model.BackendRef) string {
	c := r.findProblem(ref)
	if c.Reason != "" {
		r.addProblem(c)
	}
	return c.Message
}

func (r *resolver) addProblem(c Condition) {
	r.reason, r.problems = cmp.Or(r.reason, c.Reason), append(r.problems, c.Message)
}

func (r *resolver) findProblem(ref model.BackendRef) Condition {
	namespace := ref.Target.Service.Namespace
	switch {
	case ref.Problem != "":
		return Condition{Reason: InvalidKind, Message: ref.Problem}
	case ref.Target.Kind != r.parent.Kind:
		// The listener for mesh hostnames does not dial from the caller's network namespace, as Services require.
		return newCondition(InvalidKind, "%s.kind: a %s cannot be a backend of %s; use a %s", ref.Field, ref.Target.Kind, r.parent, r.parent.Kind)
	case r.route.Namespace == r.parent.Service.Namespace && namespace != r.route.Namespace && !r.set.isGranted(r.route, ref.Target):
		// Such a route makes the pods of all namespaces call the backend with their own identities.
		return newCondition(RefNotPermitted, "%s.namespace: %q has not granted access to %s; create a ReferenceGrant there from %s in %s to this %s",
			ref.Field, namespace, ref.Target, r.route.Kind, r.route.Namespace, ref.Target.Kind)
	case ref.Target.Kind == model.MeshTarget:
		return Condition{}
	}
	spec := r.lookup(ref.Target.Service)
	i := slices.IndexFunc(spec.Ports, func(p services.PortSpec) bool { return p.Number == ref.Port })
	named := fmt.Sprintf("%s.port: %d", ref.Field, ref.Port)
	switch {
	case !spec.Exists:
		return newCondition(BackendNotFound, "%s.name: %s does not exist; create it, or correct the name", ref.Field, ref.Target)
	case !spec.Unusable.AllowsBackend() && (spec.Unusable != services.Headless || ref.Target != r.parent):
		return newCondition(InvalidKind, "%s.name: %s %s", ref.Field, ref.Target, describeUnusable(spec.Unusable))
	case i < 0:
		return newCondition(BackendNotFound, "%s is not a TCP port of %s; use %s", named, ref.Target, listPorts(spec.Ports))
	case spec.Ports[i].Protocol == port.TCP:
		return newCondition(UnsupportedProtocol, "%s of %s is declared as raw TCP; %s", named, ref.Target, markAsHTTP)
	}
	return Condition{}
}
