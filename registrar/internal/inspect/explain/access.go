package explain

import (
	"cmp"
	"fmt"
	"net/http"
	"slices"

	"github.com/portolan-mesh/portolan/api/access"
	"github.com/portolan-mesh/portolan/api/annotation"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/text"
	"github.com/portolan-mesh/portolan/registrar/internal/setting"
)

// maxEntryLength limits the text of an entry, which can have hundreds of callers.
const maxEntryLength = 160

// checkAccess checks the access rules of the pods that get the call. It reports nothing if the pods are known to have
// no rule for the port.
func (t callTarget) checkAccess() []finding {
	destinations := t.listDestinations()
	if t.peer != "" || !slices.ContainsFunc(destinations, endpoint.mayHaveRule) { // only a peer knows its own rules
		return nil
	}
	byResult := map[result][]finding{}
	var notes podNotes
	for _, d := range destinations {
		r := t.judgeCall(d, d.Pod)
		if rule := *d.rule; rule != nil && rule.Invalid != "" {
			r.text += "; " + rule.Invalid
		}
		notes.add(d.Pod, r.text)
		byResult[r.result] = append(byResult[r.result], r)
	}
	denials, doubts := byResult[denied], byResult[doubtful]
	s := finding{step: accessStep, text: fmt.Sprintf("%d of %d pods admit the caller", len(destinations)-len(denials)-len(doubts), len(destinations))}
	s.notes = notes.format()
	if i := slices.IndexFunc(destinations, func(d endpoint) bool { return *d.rule != nil && (*d.rule).Invalid != "" }); i >= 0 {
		s = s.observe("the access annotations of %s are invalid", destinations[i].Pod)
		s = s.warn(s.observation.full, "").suggest("correct them; `kubectl portolan check` shows the mistake and the fix")
	}
	if len(doubts) > 0 {
		s.text += fmt.Sprintf(", %d unknown", len(doubts))
		s = s.doubt(doubts[0].cause, doubts[0].advice)
		s.observation, s.hint, s.needsOtherNode = doubts[0].observation, doubts[0].hint, doubts[0].needsOtherNode
	}
	switch warnings := byResult[dryRunDenied]; {
	case len(denials) > 0:
		s.result, s.cause, s.advice = denied, denials[0].cause, denials[0].advice
		s.observation = denials[0].observation
		if len(denials) > 1 && len(denials) == len(t.endpoints) && t.log.service != "" { // one pod's name would suggest that the others differ
			s.observation = t.judgeCall(destinations[0], t.log.service).observation
		}
		if len(denials) < len(destinations) {
			s.scope = newSentence("some calls are denied")
			s.isPartial = true
			s.cause = fmt.Sprintf("calls are denied at %d of %d pods: %s", len(denials), len(destinations), s.cause)
			// Only an idempotent request is retried after the mesh's own 403.
			if t.request.isIdempotent && t.request.countRetries(http.StatusForbidden) >= len(denials) && len(doubts) == 0 {
				s.result, s.scope, s.isPartial = warned, newSentence(retriesSucceed), false
				s.cause = retriesSucceed + ", because " + s.cause
			}
		}
	case len(warnings) > 0:
		return []finding{s, {
			step: accessStep, result: dryRunDenied, observation: warnings[0].observation,
			cause: warnings[0].cause, advice: warnings[0].advice,
		}}
	}
	return []finding{s}
}

func (d endpoint) mayHaveRule() bool {
	rule := *d.rule
	return rule == nil || rule.Problem != "" || rule.Refusal != "" || rule.Invalid != "" || rule.DryRun != nil || rule.Entry.Origin != access.Origin{}
}

// judgeCall returns what one pod's access rule does with the call. The text omits the pod's name, so that pods with the
// same result can share a line. The observation of a denial has name in place of the pod's name.
func (t callTarget) judgeCall(d endpoint, name string) finding {
	rule := *d.rule
	switch {
	case rule == nil:
		return finding{text: "the access rule is unknown"}.doubt(
			fmt.Sprintf("only the registrar on %s knows the access rule of %s (`kubectl portolan explain` queries that registrar)", cmp.Or(d.Node, "its node"), d.Pod), "").
			referToOtherNode().observe("only the registrar on %s knows the access rule of %s", cmp.Or(d.Node, "its node"), d.Pod)
	case rule.Problem != "":
		return finding{text: rule.Problem}.doubt(d.Pod+": "+rule.Problem, "").suggest("run `kubectl portolan check` for the state of that node").
			observe("%s may enforce another access rule than it declares", d.Pod)
	case rule.Refusal != "":
		return finding{text: "refuses calls to its mesh hostnames", result: denied, cause: d.Pod, advice: rule.Refusal}.observe("%s refuses calls to its mesh hostnames", name)
	}
	r, subject := t.judgeEntry(d, rule.Entry, false), formatSentence("the access rule of %s ", d.Pod)
	if r.result == doubtful {
		r.cause, r.observation = subject.full+r.cause, subject.join("", r.observation)
		return r
	}
	if r.text += t.caller.describeMasquerading(d, rule.Entry); r.result == denied {
		r.cause, r.observation = subject.full+"denies "+r.cause, formatSentence("the access rule of %s denies ", name).join("", r.observation)
		return r
	}
	if rule.DryRun == nil {
		return r
	}
	tried := t.judgeEntry(d, *rule.DryRun, true)
	if tried.result == doubtful {
		r.text += "; the dry run " + tried.text
	} else {
		r.text += "; in the dry run, " + tried.text
	}
	if tried.result == denied {
		r.result, r.cause, r.advice = dryRunDenied, "the dry run of "+d.Pod+" would deny "+tried.cause, tried.advice
		r.observation = formatSentence("the dry run of %s would deny ", d.Pod).join("", tried.observation)
	}
	return r
}

// judgeEntry returns what the entry of a rule or a dry run does with the call. The cause and the observation of a
// denial name what is denied, and for a doubt they lack their subject.
func (t callTarget) judgeEntry(d endpoint, e access.Entry, isDryRun bool) finding {
	call, entry := t.request.addTo(t.caller.describeCall(d)), describeEntry(e)
	call.IsRawTCP = (*d.rule).IsTCP
	var r finding
	switch {
	case call.Caller == access.Caller{} && len(e.Callers.Ranges) > 0:
		return finding{text: "depends on the source address under " + entry}.doubt(
			"admits plaintext only from some addresses, and the call's source address is unknown: "+entry, "").
			suggest("compare the caller's address with that entry, or call through the mesh").
			observe("admits plaintext only from some addresses")
	case len(e.Requests) > 0:
		r = t.judgeRequest(d, e, call)
	case access.Rule{e}.Decide(call).Result == access.Allowed:
		return finding{text: "admitted by " + entry}
	default:
		r = t.describeDenial(d, entry, "")
	}
	if r.result == denied && r.advice == "" {
		r.advice = t.suggestAdmission(d, e, call, isDryRun)
	}
	return r
}

// describeMasquerading qualifies a result that depends on the source address.
func (c Caller) describeMasquerading(d endpoint, e access.Entry) string {
	if d.transport != Plaintext || len(e.Callers.Ranges) == 0 {
		return ""
	}
	return fmt.Sprintf(", unless the network masquerades the source address %s", c.identifyAt(d).Address)
}

// describeDenial names the caller, the port and the cause of the denial. fix is empty if the rule must change.
func (t callTarget) describeDenial(d endpoint, cause, fix string) finding {
	who := "plaintext from " + t.caller.Pod
	if d.transport != Plaintext {
		who = t.caller.identifyAt(d).Format(t.caller.trustDomain())
	}
	if d.obstacle != "" { // the caller's own address would change when its pod is replaced
		fix = "the caller has no identity, because " + d.obstacle + "; change that, or admit the pod range"
	}
	return finding{
		text: "denied by " + cause, result: denied, cause: fmt.Sprintf("%s on port %d because of %s", who, d.address.Port(), cause), advice: cmp.Or(t.fixes.guess, fix),
	}.observeSentence(newSentence(who).addMinor(fmt.Sprint(" on port ", d.address.Port())))
}

// suggestAdmission returns the edit that admits the call, and leaves other callers, paths, ports and services as they are.
func (t callTarget) suggestAdmission(d endpoint, e access.Entry, call access.Call, isDryRun bool) string {
	admitting, ok := setting.AdmitCall(e, call)
	switch {
	case call.Caller == access.Caller{}:
		return "call through the mesh, or admit the caller's source address to this port"
	case !ok && call.Path == "" && len(e.Requests) > 0:
		return "explain a URL with the path that the pod gets, to see the command that admits it"
	case !ok:
		return "no entry can be added for only this call, so review the port's entries"
	}
	advice, admission := "admit it", setting.Admission{Call: call, IsDryRun: isDryRun}
	if d.transport == Plaintext {
		advice = "call through the mesh, or admit its address"
	}
	for _, other := range t.listDestinations() {
		if rule := *other.rule; rule != nil && isDryRun {
			admission.Entries = append(admission.Entries, *cmp.Or(rule.DryRun, &rule.Entry))
		} else if rule != nil {
			admission.Entries = append(admission.Entries, rule.Entry)
		}
	}
	if command := t.formatAdmission(d, admission); command != "" {
		return advice + command
	}
	place := "a rule"
	if isDryRun {
		place = "a dry run"
	}
	advice += fmt.Sprintf(": write %q in %s for only this service", admitting, place)
	if !e.Origin.OnNamespace && e.Port != call.Port && !d.byHostname && d.transport != Plaintext { // otherwise the entry is invalid
		advice += ", whose pods must declare that containerPort"
	}
	return advice
}

// formatAdmission returns the end of the advice with the command, or "". The command also admits the caller to the other ports
// that have refused it under the same key, because a command for each port would undo the others.
func (t callTarget) formatAdmission(d endpoint, a setting.Admission) string {
	grants := []setting.Grant{{Admission: a, Source: (*d.rule).Source}}
	for _, number := range t.refusedPorts {
		other := setting.Grant{Source: (*d.rule).Source, Call: access.Call{Port: number, Caller: a.Call.Caller, TrustDomain: a.Call.TrustDomain}}
		if number != a.Call.Port && !a.IsDryRun && d.transport != Plaintext && other.IsRefused() {
			grants = append(grants, other)
		}
	}
	edits := setting.MergeGrants(grants)
	if len(edits) == 0 || edits[0].Grants[0] != 0 {
		return ""
	}
	var others []string
	for _, i := range edits[0].Grants[1:] {
		others = append(others, fmt.Sprint("port ", grants[i].Call.Port))
	}
	if len(others) == 0 {
		return ": " + edits[0].Command
	}
	return ", here and on " + text.JoinNames(others) + ": " + edits[0].Command
}

// describeEntry returns an entry with its origin.
func describeEntry(e access.Entry) string {
	if e.Origin.Key == "" || e.Origin.Key == annotation.KeyStrict { // the user did not write the entry
		return e.Origin.String()
	}
	return quoteEntry(e.String(), e.Origin)
}

func quoteEntry(entry string, origin access.Origin) string {
	return fmt.Sprintf("%q in %s", shortenEntry(entry), origin)
}

func shortenEntry(entry string) string {
	if len(entry) > maxEntryLength {
		return entry[:maxEntryLength] + "..."
	}
	return entry
}
