package explain

import "slices"

// tracer runs the steps on a call's path in order, and collects their findings.
type tracer struct {
	// steps has the rows of all backends of a route, but findings has only the backend that does worst.
	steps     Steps
	findings  []finding
	transport Transport
	// hasRule is set once the trace has reached the port's routes. otherLeads are the leads of the backends that only
	// other rules use.
	hasRule    bool
	otherLeads []finding
	// hasOpenBackend is set if one of the rule's backends does not fail the call.
	hasOpenBackend bool
}

// add records findings, and reports whether the call has passed all steps so far. A step that runs only in that case can
// rely on the earlier steps.
func (tr *tracer) add(findings ...finding) bool {
	for _, f := range findings {
		tr.steps, tr.findings = tr.steps.add(f), append(tr.findings, f)
	}
	return tr.findFailedStep() == ""
}

func (tr *tracer) findFailedStep() string {
	if i := slices.IndexFunc(tr.findings, finding.fails); i >= 0 {
		return tr.findings[i].step
	}
	return ""
}

func (tr *tracer) conclude() Answer {
	a := formatVerdict(tr.findings)
	if a.Steps = tr.steps; a.fails() {
		a.Partial = tr.hasOpenBackend || slices.ContainsFunc(tr.findings, func(f finding) bool { return f.isPartial })
	} else {
		a.Transport, a.RawTCP = tr.transport, slices.ContainsFunc(tr.findings, func(f finding) bool { return f.isRawTCP })
	}
	return a
}

// traceCall runs all steps of a call, or of a route's backend.
func (tr *tracer) traceCall(f Facts) {
	if f = f.withholdAdvice(); f.Evidence.Problem == RoutingIgnored { // only a registrar of v0.6.0 sends it
		f.Evidence.Problem = ""
	}
	t := newCallTarget(f)
	t.trace(tr, f, t)
	if f.Routing != nil && !f.IsBackend && !t.isRouted {
		tr.add(finding{step: ruleStep, text: "the port's routes do not apply, because " + t.explainUnrouted()})
	}
	if !f.IsBackend && !t.bypassesEnvoy {
		tr.add(checkConnectionLimit(f.Caller))
	}
	tr.add(f.describeInvalidFailover(), t.checkHeaders(), t.checkMisplaced(f.Misplaced, tr.findFailedStep()), t.describeMeaning(f.Call), describeRefusedRoutes(f.RefusedRoutes))
}

// traceHostname traces a call to a mesh hostname or a VIP.
func (tr *tracer) traceHostname(f Facts, t callTarget) {
	if f.IsBackend {
		tr.tracePods(f, t, f.checkBackendPods(t))
		tr.add(f.describeFailures()...)
		return
	}
	if f.isOutsideHost() {
		tr.add(f.describeCaller(), f.describeOutsideHost())
		return
	}
	canCall := tr.add(f.describeReading(), f.checkCaller()) && tr.add(f.checkDataPlane())
	if canCall && t.bypassesEnvoy {
		tr.add(f.checkOwnName(), checkRuntime(f.Caller.RuntimeClass), f.checkAmbiguity())
		return
	}
	switch hasRoute := canCall && tr.add(f.checkName()) && tr.add(f.checkCapture()) && tr.add(f.checkRoute(t)); {
	case hasRoute && t.isRouted:
		tr.traceRoutes(f, t)
	case hasRoute:
		tr.tracePods(f, t, f.checkPods(t))
	case t.isRouted:
		return
	}
	tr.add(f.describeFailures()...)
}

// tracePods continues from the step that has looked at the pods of a mesh hostname.
func (tr *tracer) tracePods(f Facts, t callTarget, pods finding) {
	if tr.add(pods) && tr.traceConnection(f, t) {
		tr.add(finding{step: podsStep, cause: f.Caller.Pod + " reaches " + t.description}.observe("%s reaches %s", f.Caller.Pod, t.label))
		tr.reviewCall(f, t)
	}
}

// traceKube traces a call to a Kubernetes Service or a pod IP. The mesh cannot see whether a call works that it does not
// carry, so the result of such a call is unknown.
func (tr *tracer) traceKube(f Facts, t callTarget) {
	switch {
	case f.IsBackend:
		tr.traceEndpoints(f, t)
	case f.Caller.Waits:
		tr.add(f.checkCaller())
		return
	case !tr.add(f.describeKubeCaller(), f.checkKubeTarget()) || !tr.add(f.checkKubePort()):
		if f.Kube.Incomplete != "" && !t.isRouted {
			tr.add(finding{step: targetStep}.doubt("the information on "+f.Node+" may be incomplete: "+f.Kube.Incomplete, "").suggest(runAgain).
				observe("the information on %s may be incomplete", f.Node))
		}
		return
	case f.Kube.lacksClusterIP():
		tr.add(f.Kube.Service.describeAlias())
		return
	case t.bypassesEnvoy:
		tr.transport = Plaintext
		tr.add(t.describeBypass(f.Kube.explainBypass(f.Caller, f.Call)))
		if tr.add(f.checkBypassedFailover(t)) && tr.add(t.checkAccess()...) {
			tr.add(append(t.checkLimits(Evidence{}), t.checkFaults())...)
		}
		return
	case !tr.add(f.checkKubeCapture()):
		if t.isRouted {
			return
		}
	case t.isRouted:
		tr.traceRoutes(f, t)
	default:
		tr.traceEndpoints(f, t)
	}
	if len(f.selectBypasses()) > 0 && tr.transport == MutualTLS {
		tr.transport = Mixed
	}
	tr.add(f.describeBypasses())
	tr.add(f.describeFailures()...)
}

// traceEndpoints continues from the caller's Envoy to the endpoints of a Kubernetes Service, or to a pod IP.
func (tr *tracer) traceEndpoints(f Facts, t callTarget) {
	if t.peer != "" {
		tr.traceFailover(f, t)
	} else if tr.add(f.checkKubeEndpoints(t)) && tr.traceConnection(f, t) {
		transport, reach, doubt := f.describeCarried(t)
		tr.transport = transport
		tr.add(reach, doubt)
		tr.reviewCall(f, t)
		tr.add(f.checkStandby())
	}
}

// traceConnection runs the steps between the caller's Envoy and the endpoints, and reports whether all have passed.
func (tr *tracer) traceConnection(f Facts, t callTarget) bool {
	return tr.add(f.describeBalancing(t), f.checkCertificate()) && tr.add(f.checkConfiguration()) && tr.add(t.checkPath(f.Path, f.Node))
}

// reviewCall adds the evidence about a call that the mesh carries to its endpoints.
func (tr *tracer) reviewCall(f Facts, t callTarget) {
	tr.add(f.describeRawTCP(t, tr.transport), f.checkRefusal(), checkRuntime(f.Caller.RuntimeClass), f.checkAmbiguity(), t.reviewPath(f.Path, f.Node))
	if tr.add(t.checkAccess()...) && tr.add(t.checkLimits(f.Evidence)...) && tr.add(t.describeSettings(), t.checkFaults()) {
		tr.add(append(f.checkEvidence(t), f.NextCall.describe(), t.checkOlderRaw(f.Kube))...)
	}
}

// traceRoutes continues from the route table to the rule that the request matches, and from there to each backend.
func (tr *tracer) traceRoutes(f Facts, t callTarget) {
	tr.hasRule = true
	tr.traceRule(f, t)
	tr.traceOtherBackends(f)
	tr.add(describeRouteErrors(t, selectOwnFailures(f.Routing, f.Evidence)), checkRuntime(f.Caller.RuntimeClass), f.checkAmbiguity())
	if f.Routing.Problem != "" {
		tr.transport = ""
		tr.add(finding{step: ruleStep, result: outdated, cause: f.Routing.Problem, hint: "run `kubectl portolan check` for the state of the routes"}.
			observe("Envoy on %s may not have the port's current routes", f.Node))
	}
}
