package explain

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/portolan-mesh/portolan/registrar/internal/inspect/status"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/text"
	"github.com/portolan-mesh/portolan/registrar/internal/mesh/routes"
	"github.com/portolan-mesh/portolan/registrar/internal/record/outcome"
)

// sampleWindow is how much older than the newest sample another sample or a logged failure may be, and still count
// among the same calls. It spans two periodic samples.
const sampleWindow = time.Minute

const worksBut = "the call works, but "

// The limits of Answer.Summary and of finding.observation.
const maxSummaryWords, maxObservationWords = 20, 15

// chooseLead returns the finding whose observation and advice open the answer: the first with the worst result.
func chooseLead(findings []finding) (lead finding) {
	var success sentence
	var hint, warning string
	var raw finding
	for _, f := range findings {
		switch {
		case f.isRawTCP:
			raw = f
		case f.mention == asReplacement:
			lead.cause, lead.observation, lead.advice = f.cause, f.observation, f.advice
			lead.isOverLimit, lead.needsNewCall = f.isOverLimit, f.needsNewCall
		case f.result == outdated:
			return f
		case f.mention == asPreface: // a route's backends share one observation
			success, hint = f.observation, cmp.Or(f.hint, hint)
		case f.result > lead.result && f.cause != "":
			lead = f
		case f.result == passed && f.observation.full != "":
			success = success.join("; ", f.observation)
			if !raw.isRawTCP || f.step != evidenceStep { // another call would confirm nothing
				hint = cmp.Or(hint, f.hint)
			}
		case f.result == warned && f.step != lastFailuresStep && f.step != failingRoutesStep: // those calls are over
			warning = cmp.Or(warning, "review the warning in the step `"+f.step+"`")
		}
	}
	opening := worksBut
	if raw.isRawTCP {
		opening, success = connectsBut, raw.observation.or(success)
	}
	if warning != "" {
		warning = opening + warning
	}
	switch lead.observation = lead.observation.or(newSentence(lead.cause)); {
	case lead.result == passed:
		return finding{observation: success, hint: cmp.Or(hint, warning, raw.hint, "nothing needs to change in the mesh; if calls are slow, see `top --by pod` or the console")}
	case lead.scope.full != "":
		lead.core, lead.observation = lead.observation, lead.scope.join(": ", lead.observation)
	case lead.result < doubtful:
		lead.opening = opening
	}
	return lead
}

// sample is the latest calls to one port: the called port, or a backend of its routes.
type sample struct {
	Evidence
	facts *Facts
	// backend is the port's name in Routing.Backends. It is empty for the called port.
	backend string
}

// listSamples returns the latest calls that concern the explained call. If the user has not described a request, those
// are the calls to all backends, and the calls that the routes sent to none.
func (f *Facts) listSamples() (out []sample) {
	if !newCallTarget(*f).isRouted {
		return []sample{{Evidence: f.Evidence, facts: f}}
	}
	rules := f.Routing.Scope.Rules
	if f.Request.isEmpty() {
		out = append(out, sample{Evidence: selectOwnFailures(f.Routing, f.Evidence), facts: f})
	} else if rule, ok := routes.FindRule(f.Routing.Scope, f.Request.complete(f.Caller, f.Call)); ok {
		rules = append(rules[:0:0], rule)
	} else {
		return nil
	}
	seen := map[string]bool{} // the subsets of a port share its counters
	for _, rule := range rules {
		for _, b := range rule.Rule.Backends {
			if name := status.NameBackend(b); f.Routing.Backends[name] != nil && !seen[b.String()] {
				seen[b.String()], out = true, append(out, sample{f.Routing.Backends[name].Evidence, f.Routing.Backends[name], name})
			}
		}
	}
	return out
}

// sumSamples returns the totals of the newest samples, and the sample with the most failures.
func sumSamples(samples []sample) (total Evidence, worst sample) {
	for _, s := range samples {
		if s.Calls+s.Limited > 0 && s.Time.After(total.Time) {
			total.Time = s.Time
		}
	}
	for _, s := range samples {
		if !s.isAmong(total) {
			continue
		}
		total.Calls, total.Failed = total.Calls+s.Calls, total.Failed+s.Failed
		total.Limited += s.Limited
		if s.Failed > worst.Failed {
			worst = s
		}
	}
	return total, worst
}

// isAmong reports whether the totals include the sample.
func (s sample) isAmong(total Evidence) bool {
	return s.Change == "" && total.Time.Sub(s.Time) <= sampleWindow
}

// summarize returns the observation and the advice that open the answer, and the totals of the latest calls. Failures
// that were observed come before anything that was only inferred, except for a problem of the request that the user
// has described.
func (tr *tracer) summarize(f Facts) (lead finding, total Evidence) {
	lead = chooseLead(tr.findings)
	samples := f.listSamples()
	total, worst := sumSamples(samples)
	if total.Failed == 0 {
		if total.Limited > 0 && len(samples) > 1 && lead.isOverLimit {
			lead = countLimited(lead, total, samples)
		}
		for _, backend := range tr.otherLeads {
			if backend.isBlocked() && !lead.fails() {
				lead = backend
			}
		}
		return lead, total
	}
	// Denied calls are not among the failed calls, so that count cannot introduce a denial.
	if lead.isBlocked() && (!f.Request.isEmpty() || f.Call.Scheme != "") || lead.result == outdated || lead.result == denied {
		return lead, total
	}
	if tr.hasRule { // lead is about one rule, which may get no calls
		lead = finding{}
		if worst.backend != "" {
			lead = chooseLead(f.Routing.traceBackend(status.RouteBackend{Name: worst.backend}, Request{}, "").findings)
		}
	}
	switch next := f.findNextCall().describe(); {
	case lead.result != failed && next.cause != "":
		lead = next
	case lead.result != failed:
		lead = describeSample(worst)
	case worst.backend != "":
		if t := newCallTarget(*worst.facts); !lead.observation.mentions(t.label, t.description) {
			lead = lead.addBackend(worst)
		}
	}
	lead.opening = fmt.Sprintf("%d of %s failed: ", total.Failed, text.FormatCount(int(max(total.Calls, total.Failed)), "call"))
	return lead, total
}

// countLimited makes the lead count the calls over a rate limit among the calls to all backends.
func countLimited(lead finding, total Evidence, samples []sample) finding {
	lead = lead.observeSentence(total.describeLimited())
	lead.core = lead.observation
	if lead.result < doubtful {
		lead.opening = worksBut
	}
	if i := slices.IndexFunc(samples, func(s sample) bool { return s.Limited == total.Limited }); i >= 0 {
		lead = lead.addBackend(samples[i])
	}
	return lead
}

// describeSample describes the most frequent failure, with a request from the log if it has one.
func describeSample(s sample) finding {
	t, failure := newCallTarget(s.facts.withholdAdvice()), cmp.Or(s.findMostFrequent(), "the cause was not recorded")
	out := finding{observation: newSentence(failure.Describe())}
	out.advice, out.needsNewCall = t.suggestFix(s.Evidence, failure)
	if failure != outcome.InjectedFault && t.blameFault(failure) != "" {
		out = out.observe("an injected delay outlasts the timeout")
	}
	logged := findExample(s, failure)
	if failure == outcome.NoMatchingRule && t.isRouted {
		return out.observe("%s matches no rule of %s, and gets 404", cmp.Or(logged.formatRequest(), "the request"), nameRoutes(s.facts.Routing))
	}
	i := slices.IndexFunc(t.endpoints, func(e endpoint) bool { return e.Pod != "" && e.address.Addr() == logged.server })
	switch {
	case logged.Method != "" && failure == outcome.ServerError && i >= 0 && t.peer == "":
		namespace, pod, _ := strings.Cut(t.endpoints[i].Pod, "/")
		out = out.observe("%s returned %s from %s", logged.formatRequest(), logged.status, pod)
		if slices.ContainsFunc(s.facts.Failures, logged.isRepeatedElsewhere) { // one pod's name would suggest a broken replica
			out = out.observe("%s returned %s from several pods of %s", logged.formatRequest(), logged.status, t.label)
		}
		if !out.needsNewCall && t.fixes.guess == "" && t.fixes.application != "" { // the advice is to check the application
			out.generalAdvice = out.advice
			out.advice += fmt.Sprintf(": kubectl -n %s logs %s", namespace, pod)
		}
	case logged.Method != "" && failure == outcome.ServerError:
		out = out.observe("%s returned %s from %s", logged.formatRequest(), logged.status, t.label)
	case logged.Method != "":
		out.observation = out.observation.add(" (" + logged.formatRequest() + ")")
	case s.backend != "":
		out.observation = out.observation.addAside(formatSentence("backend %s", t.label))
	}
	return out
}

// findExample returns the request that the log has most often with this failure, and the newest among equals.
func findExample(s sample, failure outcome.Failure) (example Failure) {
	counts := map[string]int{}
	for _, f := range s.facts.Failures {
		if f.kind == failure && s.Time.Sub(f.Time) <= sampleWindow {
			if counts[f.formatRequest()]++; counts[f.formatRequest()] >= counts[example.formatRequest()] {
				example = f
			}
		}
	}
	return example
}
