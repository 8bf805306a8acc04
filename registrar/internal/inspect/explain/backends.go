package explain

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/portolan-mesh/portolan/registrar/internal/inspect/status"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/text"
	"github.com/portolan-mesh/portolan/registrar/internal/mesh/routes"
)

// ListDestinations returns the facts whose endpoints get the request: those of the backends and mirrors of the rule that it
// matches, or f itself if no route applies. It adds the other backends that the answer covers.
func (f *Facts) ListDestinations() []*Facts {
	if !newCallTarget(*f).isRouted {
		return []*Facts{f}
	}
	out := f.listMatchedBackends()
	for _, s := range f.listOtherBackends() {
		out = append(out, s.facts)
	}
	return out
}

// listOtherBackends returns the backends of other rules at which calls have failed or were refused. There are none if
// the user has described a request.
func (f *Facts) listOtherBackends() []sample {
	matched := f.listMatchedBackends()
	return slices.DeleteFunc(f.listSamples(), func(s sample) bool {
		return s.backend == "" || s.Failed+s.Limited == 0 && s.Refusal == "" || slices.Contains(matched, s.facts)
	})
}

// traceOtherBackends adds the rows of those backends. They do not change the result.
func (tr *tracer) traceOtherBackends(f Facts) {
	for _, s := range f.listOtherBackends() {
		one := f.Routing.traceBackend(status.RouteBackend{Name: s.backend, Share: "other requests"}, Request{}, "")
		tr.addBackendSteps(s.backend, one.steps)
		tr.otherLeads = append(tr.otherLeads, chooseLead(one.findings))
	}
}

// addBackendSteps adds the rows of one backend. The first of them gets the worst result, so that it is never folded away
// from the rows below it.
func (tr *tracer) addBackendSteps(name string, steps Steps) {
	first := len(tr.steps)
	tr.steps = append(tr.steps, steps[0])
	for _, s := range steps[1:] {
		isShared := s.Fault == "" && (s.Name == certificateStep || s.Name == envoyStep)
		if !isShared || !slices.ContainsFunc(tr.steps, func(o Step) bool { return o.Name == s.Name }) {
			s.Backend = name
			tr.steps = append(tr.steps, s)
			tr.steps[first].Result = tr.steps[first].Result.chooseWorse(s.Result)
		}
	}
}

func (f *Facts) listMatchedBackends() (out []*Facts) {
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

// traceBackend traces one backend's share. failure says what a request gets if the backend is unresolved.
func (r *Routing) traceBackend(b status.RouteBackend, request Request, failure string) *tracer {
	tr, s := &tracer{}, finding{step: "backend", text: b.Name + " gets " + b.Share}
	switch facts := r.Backends[b.Name]; {
	case b.Problem != "":
		tr.add(s.fail("the caller "+failure, b.Problem).observe("a request for an unresolved backend %s", failure))
	case facts == nil:
		tr.add(s.doubt("it was not checked, because the port has too many backends", "explain a call to it").observe("a backend was not checked, because the port has too many"))
	default:
		backend := *facts
		backend.Request = request
		tr.add(s)
		tr.traceCall(backend)
	}
	if lost := r.LostBalancing[b.Name]; lost != "" {
		tr.add(finding{step: "balancing", result: warned, notes: []string{lost}})
	}
	if b.Share != "" && b.Share != "100%" {
		for i, f := range tr.findings {
			tr.findings[i].scope = describeBackend(b.Name, r.Backends[b.Name]).addMinor(" (gets "+b.Share+")").join(": ", f.scope)
		}
	}
	return tr
}

// nameBackend replaces the kind in a result of status.NameBackend, as in "backend shop/web:80".
func nameBackend(name string) string { return "backend " + name[strings.Index(name, " ")+1:] }

// describeBackend is like nameBackend. The result counts as naming the port in facts, which may be nil.
func describeBackend(name string, facts *Facts) sentence {
	s := newSentence(nameBackend(name))
	if facts != nil {
		s.names = []string{newCallTarget(*facts).label}
	}
	return s
}

func (f Facts) checkBackendPods(t callTarget) finding {
	switch s, service := (finding{step: podsStep}), f.Service; {
	case service == nil:
		return failUnknownName(s, f)
	case f.HasSelector && len(f.Pods) == 0:
		return s.fail("its selector matches no pod of "+service.Name, "start such a pod, or correct the route's header").
			observe("a backend's selector matches no pod of %s", service.Name)
	case service.Route == nil:
		return failMissingPort(s, f)
	case service.Route.Protocol == tcp:
		return s.observe("%s is declared as raw TCP", t.description).failAsObserved("use an HTTP port as the backend")
	}
	return f.checkPods(t)
}

// addBackends adds the rows of all backends, and the findings of the backend that does worst.
func (tr *tracer) addBackends(preface finding, backends []status.RouteBackend, traces []*tracer) {
	subject := preface.cause
	var shares []string
	worst, worstRank := 0, 0
	for i, one := range traces {
		a := one.conclude()
		tr.addBackendSteps(backends[i].Name, a.Steps)
		if rank := rankAnswer(a); rank > worstRank {
			worst, worstRank = i, rank
		}
		if tr.transport = cmp.Or(tr.transport, a.Transport); a.Transport != "" && a.Transport != tr.transport {
			tr.transport = Mixed
		}
		tr.hasOpenBackend = tr.hasOpenBackend || !a.fails()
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
	tr.add(preface.remark(subject + ", which sends " + text.JoinNames(shares)))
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
	case slices.ContainsFunc(a.Steps.NotPassed(), func(s Step) bool { return s.Name == limitStep || s.Name == faultStep || s.Name == failoverStep }):
		return 1
	}
	return 0
}
