package lint

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/portolan-mesh/portolan/registrar/internal/inspect/text"
	"github.com/portolan-mesh/portolan/registrar/internal/mesh/routes"
	"github.com/portolan-mesh/portolan/registrar/internal/mesh/routes/convert"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// gatewayGroup starts the apiVersion of Gateway API's objects.
const gatewayGroup = "gateway.networking.k8s.io/"

// unknownNamespace stands for the namespace of the objects that have none, because routes need one.
const unknownNamespace = "default"

// routeManifests holds the routes and the objects on which their conditions depend.
type routeManifests struct {
	routes  []model.Route
	sources map[model.RouteKey]routeSource
	grants  []model.Grant
	serviceManifests
}

// routeSource is where a route was written.
type routeSource struct {
	object
	document *value
}

// addGatewayObject keeps a ReferenceGrant, or a route that has a parent in a mesh.
func (l *Linter) addGatewayObject(o object, v *value) {
	isMeshParent := func(ref *value) bool {
		return slices.Contains([]model.TargetKind{model.KubeTarget, model.MeshTarget}, model.TargetKind(ref.getText("kind")))
	}
	var route model.Route
	var err error
	switch kind := model.RouteKind(o.ref.Kind); {
	case kind == "ReferenceGrant":
		var grant model.Grant
		if grant, err = decodeObject(o.ref, v, convert.Grant); err == nil {
			l.routing.grants = append(l.routing.grants, grant)
		}
	case !slices.ContainsFunc(v.get("spec", "parentRefs").listItems(), isMeshParent):
	case kind == model.HTTPRoute:
		route, err = decodeObject(o.ref, v, convert.HTTPRoute)
	case kind == model.GRPCRoute:
		route, err = decodeObject(o.ref, v, convert.GRPCRoute)
	}
	if wrong, ok := errors.AsType[*json.UnmarshalTypeError](err); ok {
		l.add(o, v.findLine(wrong.Field), Error, fmt.Sprintf("%s cannot be this %s: correct the value", bracketIndexes(wrong.Field), wrong.Value))
	} else if err != nil {
		l.add(o, v.line, Error, err.Error())
	} else if len(route.Parents) > 0 {
		l.routing.addRoute(route, routeSource{o, v})
	}
}

// bracketIndexes turns a path of encoding/json, such as spec.rules.0.name, into Kubernetes' form, spec.rules[0].name.
func bracketIndexes(path string) string {
	return regexp.MustCompile(`\.(\d+)`).ReplaceAllString(path, "[$1]")
}

// decodeObject decodes an object's spec as the API server would, and converts it.
func decodeObject[In, Out any](ref Ref, v *value, convertTyped func(*In) Out) (out Out, err error) {
	data, err := json.Marshal(map[string]any{
		"metadata": map[string]string{"namespace": cmp.Or(ref.Namespace, unknownNamespace), "name": ref.Name}, "spec": v.get("spec").toJSON(),
	})
	if err != nil {
		return out, err
	}
	var typed In
	if err := json.Unmarshal(data, &typed); err != nil {
		return out, err
	}
	return convertTyped(&typed), nil
}

func (m *routeManifests) addRoute(r model.Route, source routeSource) {
	if m.sources == nil {
		m.sources = map[model.RouteKey]routeSource{}
	}
	if _, taken := m.sources[r.Key]; taken { // variants for several environments must all be checked
		r.Key.Name += fmt.Sprintf(" (%s:%d)", source.file, source.document.line)
	}
	m.routes, m.sources[r.Key] = append(m.routes, r), source
}

// checkRoutes compiles the routes twice. A condition is an error if it is false whatever the cluster adds to the manifests,
// and a warning if it is false only with the manifests alone.
func (l *Linter) checkRoutes() {
	m := &l.routing
	if len(m.routes) == 0 {
		return
	}
	atBest, asWritten := routes.NewSet(model.SharesWarn), routes.NewSet(model.SharesEnforce) // the cluster may not enforce shares
	atBest.Apply(routes.Batch{Routes: m.routes, Grants: grantAll(m.routes)})
	asWritten.Apply(routes.Batch{Routes: m.routes, Grants: m.grants})
	specs := m.newSpecFinder(m.routes, l.namespaces)
	for _, parent := range asWritten.TakeChanged(specs.findAsWritten) {
		best, written := atBest.Compile(parent, specs.findAtBest), asWritten.Compile(parent, specs.findAsWritten)
		for i, s := range written.Statuses {
			source := m.sources[s.Route]
			if written.Unlabeled { // another mesh may own the Service, and support other values
				l.addProblem(source, Warning, s.Accepted.Message)
				l.addProblem(source, Warning, s.MissingBackends)
				continue
			}
			l.addProblem(source, Error, best.Statuses[i].MissingBackends)
			l.addWorse(source, best.Statuses[i].Accepted, s.Accepted)
			l.addWorse(source, best.Statuses[i].ResolvedRefs, s.ResolvedRefs)
		}
	}
}

func (l *Linter) addWorse(source routeSource, atBest, asWritten routes.Condition) {
	if !atBest.IsTrue() {
		l.addProblem(source, Error, atBest.Message)
	} else if !asWritten.IsTrue() {
		l.addProblem(source, Warning, asWritten.Message+" (judged by these manifests alone)")
	}
}

// addProblem reports a message at the line of the first field that it names, unless it is empty.
func (l *Linter) addProblem(source routeSource, severity Severity, message string) {
	if message == "" {
		return
	}
	path, _, _ := strings.Cut(message, " ")
	l.add(source.object, source.document.findLine(strings.TrimSuffix(path, ":")), severity, text.Escape(message))
}

// listReferences returns the backends and mirrors of a route.
func listReferences(r model.Route) (refs []model.BackendRef) {
	for _, rule := range r.Rules {
		for _, b := range rule.Backends {
			refs = append(refs, b.BackendRef)
		}
		for _, mirror := range rule.Mirrors {
			refs = append(refs, mirror.BackendRef)
		}
	}
	return refs
}

// grantAll returns grants that permit all references of the routes.
func grantAll(all []model.Route) (grants []model.Grant) {
	for _, r := range all {
		for _, ref := range listReferences(r) {
			grants = append(grants, model.Grant{
				Key:  model.GrantKey{Namespace: ref.Target.Service.Namespace, Name: strconv.Itoa(len(grants))},
				From: []model.RouteKey{{Kind: r.Key.Kind, Namespace: r.Key.Namespace}}, To: []model.RouteTarget{ref.Target},
			})
		}
	}
	return grants
}
