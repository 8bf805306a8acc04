package explain

import (
	"cmp"
	"fmt"
	"net/http"
	"slices"
	"strings"

	"github.com/portolan-mesh/portolan/registrar/internal/inspect/status"
	"github.com/portolan-mesh/portolan/registrar/internal/mesh/routes"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// Routing holds the Gateway API routes that apply to the caller on the called port. The registrar does not get the request,
// so it reports all rules and all their backends.
type Routing struct {
	Scope model.RouteScope `json:"scope"`
	// Backends holds the facts of a call to each backend and mirror, by status.NameBackend. It is incomplete if there are very many.
	Backends map[string]*Facts `json:"backends,omitempty"`
	// LostBalancing describes the port's load balancing keys that a backend lacks, by status.NameBackend.
	LostBalancing map[string]string `json:"lostBalancing,omitempty"`
	// Problem is why Envoy may have other rules.
	Problem string `json:"problem,omitempty"`
	// MirrorsOff is set if Envoy is too old to apply mirrors.
	MirrorsOff bool `json:"mirrorsOff,omitempty"`
}

// RefusedRoute is a route that is not accepted, and the message of its condition.
type RefusedRoute struct {
	Route   string `json:"route"`
	Message string `json:"message"`
}

// describeRefusedRoutes mentions the routes that have no effect, because the user may expect the call to follow them.
func describeRefusedRoutes(refused []RefusedRoute) finding {
	if len(refused) == 0 {
		return finding{}
	}
	s := finding{step: "routes", text: status.FormatCount(len(refused), "route") + " not accepted"}
	for _, r := range refused[:min(len(refused), maxListedRules)] {
		s.notes = append(s.notes, status.Escape(r.Route+": "+r.Message))
	}
	return s.remark(status.Escape(refused[0].Route) + " is not accepted, and has no effect")
}

// RoutingIgnored is Evidence.Problem for a port with routes. It keeps a kubectl plugin that ignores Facts.Routing from
// confirming that the call reaches the port's own pods.
const RoutingIgnored = "routes send this port's requests to backends, which an older kubectl plugin cannot explain"

// maxListedRules limits the rules that a step lists.
const maxListedRules = 10

// FindRouteParent returns the service of this mesh for which Envoy chooses an endpoint, or the zero value. number is the
// called port, or 0 if routes cannot apply.
func (f Facts) FindRouteParent() (parent model.RouteTarget, number uint16) {
	t := newCallTarget(f)
	return t.parent, t.routablePort
}

func newRouteTarget(kind model.TargetKind, service string) model.RouteTarget {
	namespace, name, _ := strings.Cut(service, "/")
	return model.RouteTarget{Kind: kind, Service: model.ServiceKey{Namespace: namespace, Name: name}}
}

// explainUnrouted returns why the port's routes do not apply to the call, or "" if they do.
func (t callTarget) explainUnrouted() string {
	switch {
	case t.bypassesEnvoy:
		return "the call bypasses the mesh"
	case lookupScheme(t.scheme).needsTCP:
		return t.scheme + ":// sends TLS or raw TCP"
	case t.selectsPods():
		return "the request selects pods"
	}
	return ""
}

// ListDestinations returns the facts whose endpoints get the request: those of the backends and mirrors of the rule that it
// matches, or f itself if no route applies.
func ListDestinations(f *Facts) (out []*Facts) {
	if !newCallTarget(*f).isRouted {
		return []*Facts{f}
	}
	rule, ok := routes.FindRule(f.Routing.Scope, f.Request.complete(f.Caller, f.Call))
	if !ok {
		return nil
	}
	for _, b := range slices.Concat(rule.Rule.Backends, ListMirrors(rule.Rule)) {
		if facts := f.Routing.Backends[status.NameBackend(b)]; facts != nil && !slices.Contains(out, facts) {
			out = append(out, facts)
		}
	}
	return out
}

// traceRule finds the rule that the request matches, and traces each of its backends.
func (tr *tracer) traceRule(f Facts, t callTarget) {
	s, subject := finding{step: ruleStep, namesTarget: t.namesService}, fmt.Sprintf("%s from %s to %s", f.Request.describe(), f.Caller.Pod, t.description)
	routed, ok := routes.FindRule(f.Routing.Scope, f.Request.complete(f.Caller, f.Call))
	if !ok {
		tr.add(describeUnmatched(f, s, subject))
		return
	}
	rule := status.DescribeRule(routed)
	name := fmt.Sprintf("rule %s of %s", rule.Name, rule.Route)
	s.text, s.notes = fmt.Sprintf("%s matches %s (%s)", f.Request.describe(), name, rule.Match), slices.Concat(rule.Actions, listRuleNotes(f, routed))
	failure := "gets 500"
	if routed.Route.Kind == model.GRPCRoute {
		failure = "gets the gRPC status Unavailable"
	}
	switch r := routed.Rule; {
	case r.Problem != "":
		tr.add(s.fail(fmt.Sprintf("%s %s from %s: %s", subject, failure, name, status.Escape(r.Problem)), ""))
	case r.Redirect != nil:
		tr.add(s.doubt(fmt.Sprintf("%s gets a redirect (%d %s) from %s", subject, r.Redirect.Status, http.StatusText(r.Redirect.Status), name), "explain the URL in its Location header"))
	case len(r.Backends) == 0:
		tr.add(s.fail(fmt.Sprintf("%s %s, because %s has no backend with a weight", subject, failure, name), "add backendRefs, or raise a weight"))
	default:
		tr.add(s)
		traces := make([]*tracer, len(rule.Backends))
		for i, b := range rule.Backends {
			traces[i] = f.Routing.traceBackend(b, f.Request.forward(r), failure)
		}
		tr.addBackends(t, subject+" matches "+name, rule.Backends, traces)
		tr.add(f.Routing.checkMirrors(r, f.Request.forward(r))...)
	}
}

func listRuleNotes(f Facts, matched model.RoutedRule) (notes []string) {
	if len(matched.Rule.Mirrors) > 0 && f.Routing.MirrorsOff {
		notes = append(notes, "the Envoy on "+f.Node+" is too old to apply mirrors")
	}
	if namespace := f.Routing.Scope.Namespace; namespace != "" {
		notes = append(notes, "the route applies only to callers in "+namespace)
	}
	if f.Request.isEmpty() && len(f.Routing.Scope.Rules) > 1 {
		notes = append(notes, "other requests may match other rules: "+suggestRequest(f.Routing.Scope))
	}
	return notes
}

func suggestRequest(scope model.RouteScope) string {
	if len(scope.Rules) > 0 && scope.Rules[0].Route.Kind == model.GRPCRoute {
		return "describe the call with a URL that ends in /SERVICE/METHOD, and with --header"
	}
	return "describe the request with a URL, --method and --header"
}

// describeUnmatched completes the finding on a request that matches no rule.
func describeUnmatched(f Facts, s finding, subject string) finding {
	for _, r := range f.Routing.Scope.Rules {
		s.notes = append(s.notes, fmt.Sprintf("rule %s of %s: %s", r.Rule.Name, r.Route, status.DescribeMatch(r.Match)))
	}
	s.text, s.notes = f.Request.describe()+" matches no rule", limitNotes(s.notes, maxListedRules)
	cause := subject + " gets 404, because it matches no rule of the port's routes"
	if f.Request.isEmpty() { // the application may never send GET /
		return s.doubt(cause, suggestRequest(f.Routing.Scope))
	}
	return s.fail(cause, "correct the request, or add a rule")
}

// traceBackend traces one backend's share. failure says what a request gets if the backend is unresolved.
func (r *Routing) traceBackend(b status.RouteBackend, request Request, failure string) *tracer {
	tr, s := &tracer{}, finding{step: "backend", text: b.Name + " gets " + b.Share}
	if lost := r.LostBalancing[b.Name]; lost != "" {
		s.notes = []string{lost}
	}
	switch facts := r.Backends[b.Name]; {
	case b.Problem != "":
		tr.add(s.fail("the caller "+failure+": "+b.Problem, ""))
	case facts == nil:
		tr.add(s.doubt("it was not checked, because the port has too many backends", "explain a call to it"))
	default:
		backend := *facts
		backend.Request = request
		tr.add(s)
		tr.traceCall(backend)
	}
	return tr
}

func checkBackendPods(f Facts, t callTarget) finding {
	switch s, service := (finding{step: podsStep}), f.Service; {
	case service == nil:
		return s.fail(f.explainUnknownName())
	case f.HasSelector && len(f.Pods) == 0:
		return s.fail("its selector matches no pod of "+service.Name, "start such a pod, or correct the route's header")
	case service.Route == nil:
		return s.fail(f.explainMissingPort())
	case service.Route.Protocol == tcp:
		return s.fail(t.description+" is declared as raw TCP", "use an HTTP port as the backend")
	}
	return f.checkPods(t)
}

// addBackends adds the rows of all backends, and the findings of the backend that does worst.
func (tr *tracer) addBackends(t callTarget, subject string, backends []status.RouteBackend, traces []*tracer) {
	preface := finding{step: ruleStep, mention: asPreface, namesTarget: t.namesService}
	var shares []string
	worst, worstRank := 0, 0
	for i, one := range traces {
		a := one.conclude()
		for _, s := range a.Steps {
			isShared := s.Fault == "" && (s.Name == certificateStep || s.Name == envoyStep)
			if !isShared || !slices.ContainsFunc(tr.steps, func(o Step) bool { return o.Name == s.Name }) {
				tr.steps = append(tr.steps, s)
			}
		}
		if rank := rankAnswer(a); rank > worstRank {
			worst, worstRank = i, rank
		}
		if tr.transport = cmp.Or(tr.transport, a.Transport); a.Transport != "" && a.Transport != tr.transport {
			tr.transport = Mixed
		}
		if a.DryRunDenied {
			preface.result = dryRunDenied
		}
		shares = append(shares, backends[i].Share+" to "+backends[i].Name)
	}
	tr.findings = append(tr.findings, traces[worst].findings...)
	if tr.findFailedStep() != "" {
		tr.add(preface.remark(fmt.Sprintf("%s, and the %s that it sends to %s fail", subject, backends[worst].Share, backends[worst].Name)))
		return
	}
	tr.add(preface.remark(subject + ", which sends " + status.JoinNames(shares)))
	if len(traces) > 1 {
		tr.add(finding{step: ruleStep, cause: "the other backends pass the same checks", mention: ifWorks})
	}
}

// rankAnswer is higher the more an answer needs attention.
func rankAnswer(a Answer) int {
	switch {
	case a.fails():
		return 3
	case a.Unknown:
		return 2
	case a.DryRunDenied || a.Transport == Plaintext || a.Transport == Mixed:
		return 1
	case slices.ContainsFunc(a.Steps, func(s Step) bool { return s.Name == evidenceStep && len(s.Notes) > 0 }): // some calls failed
		return 1
	}
	return 0
}
