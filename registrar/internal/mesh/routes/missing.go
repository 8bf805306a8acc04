package routes

import (
	"fmt"
	"slices"
	"strconv"

	"github.com/portolan-mesh/portolan/registrar/internal/mesh/routes/convert"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// describeMissingBackends returns Status.MissingBackends. Linkerd sends the requests of such rules to the parent, so
// routes that come from there often have them.
func (a *attachment) describeMissingBackends(awaitsLabel bool) string {
	failure := "get 500"
	if a.route.Key.Kind == model.GRPCRoute {
		failure = "get the gRPC status Unavailable"
	}
	switch {
	case awaitsLabel && a.ref.Problem == "":
		failure = fmt.Sprintf("will %s once namespace %s has the label aether.io/services", failure, a.ref.Target.Service.Namespace)
	case !a.status.Accepted.IsTrue():
		return ""
	}
	var problems []string
	for i, rule := range a.route.Rules {
		switch hasWeight := slices.ContainsFunc(rule.Backends, func(b model.RouteBackend) bool { return b.Weight > 0 }); {
		case hasWeight || rule.Redirect != nil || rule.Problem != "": // ResolvedRefs has the Problem
		case len(rule.Backends) > 0:
			problems = append(problems, fmt.Sprintf("spec.rules[%d].backendRefs: every weight is 0, so the rule's requests %s; raise a weight, or add backendRefs", i, failure))
		default:
			problems = append(problems, fmt.Sprintf("spec.rules[%d] has no backend, so its requests %s; add backendRefs, such as [%s] for the parent's pods",
				i, failure, a.formatAsBackend()))
		}
	}
	return joinProblems(problems)
}

// formatAsBackend returns the YAML of a backendRef that names the parent.
func (a *attachment) formatAsBackend() string {
	target, number := a.ref.Target, "PORT"
	if a.ref.Port != 0 {
		number = strconv.Itoa(int(a.ref.Port))
	}
	fields := "name: " + target.Service.Name + ", port: " + number
	if target.Service.Namespace != a.route.Key.Namespace {
		fields = "namespace: " + target.Service.Namespace + ", " + fields
	}
	if target.Kind == model.MeshTarget {
		fields = fmt.Sprintf("group: %s, kind: %s, %s", convert.MeshGroup, target.Kind, fields)
	}
	return "{" + fields + "}"
}
