package collect

import (
	"cmp"
	"fmt"
	"maps"
	"slices"

	"github.com/portolan-mesh/portolan/api/annotation"
	"github.com/portolan-mesh/portolan/api/port"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/status"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/text"
	"github.com/portolan-mesh/portolan/registrar/internal/mesh/routes"
	"github.com/portolan-mesh/portolan/registrar/internal/mesh/services"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// listRoutes describes the routes of all parents.
func (s *Sources) listRoutes() []status.RouteParent {
	results := s.Routes.List()
	if len(results) == 0 {
		return nil
	}
	return describeRoutes(results, s.Kube.Service, s.Registry.Snapshot())
}

// describeRouteWatch returns status.Document.RoutesProblem.
func (s *Sources) describeRouteWatch() string {
	return text.OneLine(text.ErrorText(s.checkRouteWatch()))
}

func (s *Sources) checkRouteWatch() error {
	if err := s.Routes.CheckWatch(); err != nil {
		return fmt.Errorf("changes to routes do not reach this node: %w", err)
	}
	return nil
}

// routeJudge finds the problems of routes that depend on pods, which their conditions therefore omit. Its texts are the
// same on all nodes.
type routeJudge struct {
	lookup  func(model.ServiceKey) (services.View, bool)
	records map[model.ServiceKey][]model.Endpoint
}

func newRouteJudge(lookup func(model.ServiceKey) (services.View, bool), records []model.Endpoint) routeJudge {
	j := routeJudge{lookup: lookup, records: map[model.ServiceKey][]model.Endpoint{}}
	for _, ep := range records {
		if len(ep.Ports) > 0 {
			j.records[ep.Service] = append(j.records[ep.Service], ep)
		}
	}
	return j
}

func describeRoutes(results []routes.Result, lookup func(model.ServiceKey) (services.View, bool), records []model.Endpoint) (out []status.RouteParent) {
	j := newRouteJudge(lookup, records)
	for _, r := range results {
		out = append(out, j.describeParent(r))
	}
	return out
}

func (j routeJudge) describeParent(r routes.Result) status.RouteParent {
	out := status.RouteParent{Kind: string(r.Parent.Kind), Service: text.Escape(r.Parent.Service.String()), Rejection: text.Escape(text.OneLine(r.Rejection))}
	for _, s := range r.Statuses {
		if s.MissingBackends != "" {
			out.Warnings = append(out.Warnings, model.Problem{Cause: text.Escape(fmt.Sprintf("%s: %s", s.Route, s.MissingBackends))})
		}
		if r.Unlabeled { // another mesh may own the Service
			out.Notes = append(out.Notes, text.Escape(fmt.Sprintf("%s is ignored, because the namespace of %s lacks the label %s", s.Route, r.Parent, annotation.KeyServices)))
			continue
		}
		if !s.Accepted.IsTrue() {
			out.Warnings = append(out.Warnings, warnOfRoute(fmt.Sprintf("%s is not accepted (%s)", s.Route, s.Accepted.Reason), s.Accepted.Message))
		}
		if !s.ResolvedRefs.IsTrue() {
			out.Warnings = append(out.Warnings, warnOfRoute(fmt.Sprintf("%s has an unresolved reference (%s)", s.Route, s.ResolvedRefs.Reason), s.ResolvedRefs.Message))
		}
	}
	for _, number := range slices.Sorted(maps.Keys(r.Ports)) {
		isTCP, unserved := j.isRawTCP(r.Parent, number), j.describeUnserved(r.Parent, number)
		for _, scope := range r.Ports[number] {
			if !isTCP {
				out.Warnings = append(out.Warnings, slices.Concat(slices.Collect(maps.Values(j.reviewRoutedSettings(r.Parent, number, scope)))...)...)
			}
			for _, rule := range scope.Rules {
				if isTCP {
					out.Warnings = append(out.Warnings, j.explainRawTCP(r.Parent, number, rule.Route))
					continue
				}
				if unserved != "" {
					out.Notes = append(out.Notes, fmt.Sprintf("%s: %s", rule.Route, unserved))
				}
				described := j.describeRule(&out, rule)
				described.Port, described.Callers = number, scope.Namespace
				out.Rules = append(out.Rules, described)
			}
		}
	}
	slices.SortFunc(out.Warnings, func(a, b model.Problem) int { return cmp.Compare(a.String(), b.String()) })
	out.Warnings = slices.Compact(out.Warnings)
	out.Notes = slices.Compact(slices.Sorted(slices.Values(out.Notes)))
	return out
}

// warnOfRoute returns a warning whose detail is the message of a route's condition, which names the field and the fix.
func warnOfRoute(cause, message string) model.Problem {
	return model.Problem{Cause: text.Escape(cause), Detail: text.Escape(message)}
}

// describeUnserved returns a note if no pod has the port of a mesh hostname that is a parent. That is allowed, but it is also
// the only sign of a wrong name or port.
func (j routeJudge) describeUnserved(parent model.RouteTarget, number uint16) string {
	pods := j.records[parent.Service]
	switch {
	case parent.Kind != model.MeshTarget:
	case len(pods) == 0:
		return fmt.Sprintf("its parent %s has no pods; if it should have some, correct the name", parent)
	case number != routes.OtherPorts && !slices.ContainsFunc(pods, func(ep model.Endpoint) bool { return hasPort(ep, number) }):
		return fmt.Sprintf("no pod of its parent %s has port %d; for a URL without a port, name the pods' default port", parent, number)
	}
	return ""
}

func hasPort(ep model.Endpoint, number uint16) bool {
	return slices.ContainsFunc(ep.Ports, func(p model.PortStatus) bool { return p.Number == number })
}

const (
	declaredAsTCP = "its pods declare the port as raw TCP"
	removeTCP     = "if it serves HTTP or gRPC without TLS, remove =tcp from their " + annotation.KeyPorts
)

// explainRawTCP returns the warning for a route on a port for which isRawTCP is true.
func (j routeJudge) explainRawTCP(parent model.RouteTarget, number uint16, route model.RouteKey) model.Problem {
	why := model.Problem{Cause: declaredAsTCP, Fix: removeTCP}
	if parent.Kind == model.KubeTarget {
		v, _ := j.lookup(parent.Service)
		if p, _ := findPort(v, number); len(p.Members) > 0 && !p.Members[0].IsListedTCP && len(p.Members[0].Conflicts) > 0 {
			other := p.Members[0].Conflicts[0]
			why = model.Problem{Cause: fmt.Sprintf("port %d of the Service %s leads to the same pods as raw TCP", other.Number, other.Service), Fix: "mark that port as HTTP too"}
		}
	}
	why.Cause = fmt.Sprintf("%s does not apply to port %d of %s, because %s", route, number, parent, why.Cause)
	return why
}

// isRawTCP reports whether pods have made a parent's port raw TCP.
func (j routeJudge) isRawTCP(parent model.RouteTarget, number uint16) bool {
	if parent.Kind == model.KubeTarget {
		v, _ := j.lookup(parent.Service)
		p, ok := findPort(v, number)
		return ok && p.Protocol == port.TCP
	}
	majority := 0
	for _, ep := range j.records[parent.Service] {
		for _, p := range ep.Ports {
			if p.Number == number && p.Protocol == port.TCP {
				majority++
			} else if p.Number == number {
				majority--
			}
		}
	}
	return majority > 0
}

// describeRule converts a rule, and adds the findings about its backends and mirrors to the parent.
func (j routeJudge) describeRule(parent *status.RouteParent, rule model.RoutedRule) status.RouteRule {
	out := status.DescribeRule(rule)
	judge := func(role string, b model.RouteBackend) string {
		problem, isPlaintext := j.judgeBackend(b)
		subject := fmt.Sprintf("%s: the %s %s", rule.Route, role, status.NameBackend(b))
		if problem.Cause != "" {
			parent.Warnings = append(parent.Warnings, model.Problem{Cause: subject + " cannot serve requests, because " + problem.Cause, Fix: problem.Fix})
		}
		if isPlaintext {
			parent.Notes = append(parent.Notes, subject+" has endpoints outside the mesh, which get plaintext")
		}
		return problem.String()
	}
	for i := range out.Backends {
		if b := rule.Rule.Backends[i]; b.Problem == "" { // otherwise the condition has the problem
			out.Backends[i].Problem = judge("backend", b)
		}
	}
	for _, m := range rule.Rule.Mirrors {
		judge("mirror", model.RouteBackend{BackendRef: m.BackendRef})
	}
	return out
}

// judgeBackend returns why no pod can serve a backend's requests, or the zero value.
func (j routeJudge) judgeBackend(b model.RouteBackend) (problem model.Problem, isPlaintext bool) {
	if b.Target.Kind == model.MeshTarget {
		return j.judgeMeshBackend(b), false
	}
	v, _ := j.lookup(b.Target.Service)
	p, ok := findPort(v, b.Port)
	// It has changed since the routes were compiled, a peer serves it, or its clients choose the pod.
	if !ok || p.Failover.IsActive() || v.Reason == services.Headless {
		return model.Problem{}, false
	}
	ready := slices.DeleteFunc(slices.Clone(p.Endpoints), func(e services.EndpointView) bool {
		return !e.Ready || e.State != services.MutualTLS && e.State != services.Plaintext
	})
	switch {
	case v.UnmatchedSelector != "":
		return status.DescribeUnmatched(v.Key.String(), v.UnmatchedSelector), false
	case len(ready) == 0:
		return model.Problem{Cause: "it has no ready endpoint that listens on the target port", Fix: suggestExplain}, false
	}
	return model.Problem{}, slices.ContainsFunc(ready, func(e services.EndpointView) bool { return e.State == services.Plaintext })
}

const suggestExplain = "run `explain` for details, or remove it from the route"

func (j routeJudge) judgeMeshBackend(b model.RouteBackend) model.Problem {
	all := j.records[b.Target.Service]
	selected := slices.DeleteFunc(slices.Clone(all), func(ep model.Endpoint) bool { return !matchesSelector(ep, b.Selector) })
	var ports []model.PortStatus
	for _, ep := range selected {
		ports = append(ports, ep.Ports...)
	}
	ports = slices.DeleteFunc(ports, func(p model.PortStatus) bool { return p.Number != b.Port })
	switch {
	case len(all) == 0:
		return model.Problem{Cause: "no pod in the mesh belongs to that service", Fix: "start its pods, or correct the name"}
	case len(selected) == 0:
		return model.Problem{Cause: "its selector matches no pod", Fix: "start such a pod, or correct the header"}
	case len(ports) == 0:
		return model.Problem{Cause: "none of its pods advertises the port", Fix: "correct the port, or add it to their " + annotation.KeyPorts}
	case j.isRawTCP(b.Target, b.Port):
		return model.Problem{Cause: declaredAsTCP, Fix: removeTCP}
	case !slices.ContainsFunc(ports, func(p model.PortStatus) bool { return p.Health == model.Healthy }):
		return model.Problem{Cause: "it has no ready pod", Fix: suggestExplain}
	}
	return model.Problem{}
}

func matchesSelector(ep model.Endpoint, selector map[string]string) bool {
	for key, want := range selector {
		value, ok := ep.Metadata[key]
		if key == "pod" {
			value, ok = ep.PodName, true
		}
		if !ok || value != want {
			return false
		}
	}
	return true
}

func findPort(v services.View, number uint16) (services.PortView, bool) {
	i := slices.IndexFunc(v.Ports, func(p services.PortView) bool { return p.Number == number })
	if i < 0 {
		return services.PortView{}, false
	}
	return v.Ports[i], true
}

// routedPorts holds the ports whose routes apply to all callers, so that the parent needs no pods for them.
type routedPorts map[[2]string][]uint16

func indexRoutedPorts(parents []status.RouteParent) routedPorts {
	out := routedPorts{}
	for _, p := range parents {
		for _, r := range p.Rules {
			if key := [2]string{p.Kind, p.Service}; r.Callers == "" && !slices.Contains(out[key], r.Port) {
				out[key] = append(out[key], r.Port)
			}
		}
	}
	return out
}

func (x routedPorts) has(kind model.TargetKind, service string, number uint16) bool {
	ports := x[[2]string{string(kind), service}]
	return slices.Contains(ports, number) || slices.Contains(ports, routes.OtherPorts)
}

// coversService reports whether routes decide where all requests to a Service go.
func (x routedPorts) coversService(v services.View) bool {
	isLeft := func(p services.PortView) bool { return !x.has(model.KubeTarget, v.Key.String(), p.Number) }
	return len(v.Ports) > 0 && !slices.ContainsFunc(v.Ports, isLeft)
}

func hasRoutedPort(v services.View) bool {
	return slices.ContainsFunc(v.Ports, func(p services.PortView) bool { return p.Routed })
}
