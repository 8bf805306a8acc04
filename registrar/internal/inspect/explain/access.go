package explain

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/portolan-mesh/portolan/api/access"
	"github.com/portolan-mesh/portolan/api/annotation"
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
		r := t.judgeCall(d)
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
		s = s.warn("the access annotations of "+destinations[i].Pod+" are invalid", "").suggest("correct them; `kubectl portolan check` shows the mistake and the fix")
	}
	if len(doubts) > 0 {
		s.text += fmt.Sprintf(", %d unknown", len(doubts))
		s = s.doubt(doubts[0].cause, doubts[0].advice)
		s.observation, s.hint = doubts[0].observation, doubts[0].hint
	}
	switch warnings := byResult[dryRunDenied]; {
	case len(denials) > 0:
		s.result, s.observation, s.cause, s.advice = denied, denials[0].observation, denials[0].cause, denials[0].advice
		if len(denials) < len(destinations) {
			s.cause = fmt.Sprintf("calls fail at %d of %d pods: %s", len(denials), len(destinations), s.cause)
		}
	case len(warnings) > 0:
		return []finding{s, {step: accessStep, result: dryRunDenied, observation: warnings[0].observation, cause: warnings[0].cause, advice: warnings[0].advice}}
	}
	return []finding{s}
}

func (d endpoint) mayHaveRule() bool {
	rule := *d.rule
	return rule == nil || rule.Problem != "" || rule.Refusal != "" || rule.Invalid != "" || rule.DryRun != nil || rule.Entry.Origin != access.Origin{}
}

// judgeCall returns what one pod's access rule does with the call. The text omits the pod's name, so that pods with the
// same result can share a line.
func (t callTarget) judgeCall(d endpoint) finding {
	rule := *d.rule
	switch {
	case rule == nil:
		return finding{text: "the access rule is unknown"}.doubt(
			fmt.Sprintf("only the registrar on %s knows the access rule of %s (`kubectl portolan explain` queries that registrar)", cmp.Or(d.Node, "its node"), d.Pod), "").
			suggest(askAllNodes).observe("only the registrar on %s knows the access rule of %s", cmp.Or(d.Node, "its node"), d.Pod)
	case rule.Problem != "":
		return finding{text: rule.Problem}.doubt(d.Pod+": "+rule.Problem, "").suggest("run `kubectl portolan check` for the state of that node").
			observe("%s may enforce another access rule than it declares", d.Pod)
	case rule.Refusal != "":
		return finding{text: "refuses calls to its mesh hostnames", result: denied, cause: d.Pod, advice: rule.Refusal}.observe("%s refuses calls to its mesh hostnames", d.Pod)
	}
	r, subject := t.judgeEntry(d, rule.Entry), "the access rule of "+d.Pod
	if r.result == doubtful {
		r.cause, r.observation = subject+" "+r.cause, subject+" "+r.observation
		return r
	}
	if r.text += t.caller.describeMasquerading(d, rule.Entry); r.result == denied {
		r.cause, r.observation = subject+" denies "+r.cause, subject+" denies "+r.observation
		return r
	}
	if rule.DryRun == nil {
		return r
	}
	tried := t.judgeEntry(d, *rule.DryRun)
	if tried.result == doubtful {
		r.text += "; the dry run " + tried.text
	} else {
		r.text += "; in the dry run, " + tried.text
	}
	if tried.result == denied {
		r.result, r.cause, r.advice = dryRunDenied, "the dry run of "+d.Pod+" would deny "+tried.cause, tried.advice
		r = r.observe("the dry run of %s would deny %s", d.Pod, tried.observation)
	}
	return r
}

// judgeEntry returns what the entry of a rule or a dry run does with the call. The cause and the observation of a
// denial name what is denied, and for a doubt they lack their subject.
func (t callTarget) judgeEntry(d endpoint, e access.Entry) finding {
	call, entry := t.caller.describeCall(d), describeEntry(e)
	call.Port = e.Port // the pod's node has already chosen the entry
	switch {
	case call.Caller == access.Caller{} && len(e.Callers.Ranges) > 0:
		return finding{text: "depends on the source address under " + entry}.doubt(
			"admits plaintext only from some addresses, and the call's source address is unknown: "+entry, "").
			suggest("compare the caller's address with that entry, or call through the mesh").
			observe("admits plaintext only from some addresses")
	case len(e.Requests) > 0:
		return t.judgeRequest(d, e, call)
	case access.Rule{e}.Decide(call).Result == access.Allowed:
		return finding{text: "admitted by " + entry}
	}
	return t.describeDenial(d, entry, func(word string) string { return d.suggestCaller(e, word) })
}

// describeMasquerading qualifies a result that depends on the source address.
func (c Caller) describeMasquerading(d endpoint, e access.Entry) string {
	if d.transport != Plaintext || len(e.Callers.Ranges) == 0 {
		return ""
	}
	return fmt.Sprintf(", unless the network masquerades the source address %s", c.identifyAt(d).Address)
}

// describeDenial names the caller, the port, the cause of the denial, and the fix. suggest returns the edit that admits a
// caller, which it gets as it is written in a rule.
func (t callTarget) describeDenial(d endpoint, cause string, suggest func(word string) string) finding {
	who, word, alternative := "plaintext from "+t.caller.Pod, "<source CIDR>", ", or call through the mesh"
	if caller := t.caller.identifyAt(d); caller != (access.Caller{}) {
		word = caller.Format(t.caller.trustDomain())
	}
	if d.transport != Plaintext {
		who, alternative = word, ""
	}
	if d.obstacle != "" { // the caller's own address would change when its pod is replaced
		t.fixes.guess = cmp.Or(t.fixes.guess, "the caller has no identity, because "+d.obstacle+"; change that, or admit the pod range")
	}
	return finding{
		text: "denied by " + cause, result: denied, cause: fmt.Sprintf("%s on port %d because of %s", who, d.address.Port(), cause),
		advice: cmp.Or(t.fixes.guess, "to admit it, "+suggest(word)+alternative),
	}.observe("%s on port %d", who, d.address.Port())
}

// suggestCaller returns the edit that admits one more caller to one port, and leaves other ports and other services as
// they are.
func (d endpoint) suggestCaller(e access.Entry, word string) string {
	number := d.address.Port()
	callers := e.Callers.String() + " " + word
	if e.Callers.Equal(access.Callers{}) {
		callers = word
	}
	entry, where := fmt.Sprintf("%d=%s", number, callers), e.Origin
	switch service := (*d.rule).Service; {
	case where.OnNamespace && where.Key == annotation.KeyDryRun:
		where.Key = annotation.KeyDryRunPrefix + service
	case where.OnNamespace && (where.Key == annotation.KeyAllow || where.Key == annotation.KeyStrict):
		where.Key = annotation.KeyAllowPrefix + service
	case where.Key == annotation.KeyStrict:
		where.Key = annotation.KeyAllow
	}
	switch isEditable := e.Port == number && where == e.Origin; {
	case isEditable && callers != word:
		return "add " + word + " to that entry"
	case isEditable:
		return fmt.Sprintf("change that entry to %q", entry)
	case len(entry) > maxEntryLength:
		return fmt.Sprintf("add an entry for port %d with the same callers and %s to %s", number, word, where)
	}
	if !where.OnNamespace && !d.byHostname && d.transport != Plaintext { // otherwise the entry is invalid
		return fmt.Sprintf("add the entry %q to %s, which must declare that containerPort", entry, where)
	}
	return fmt.Sprintf("add the entry %q to %s", entry, where)
}

// describeEntry returns an entry with its origin.
func describeEntry(e access.Entry) string {
	if e.Origin.Key == "" || e.Origin.Key == annotation.KeyStrict { // the user did not write the entry
		return e.Origin.String()
	}
	return quoteEntry(e.String(), e.Origin)
}

func quoteEntry(text string, origin access.Origin) string {
	return fmt.Sprintf("%q in %s", shortenEntry(text), origin)
}

func shortenEntry(text string) string {
	if len(text) > maxEntryLength {
		return text[:maxEntryLength] + "..."
	}
	return text
}
