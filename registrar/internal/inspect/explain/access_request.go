package explain

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/portolan-mesh/portolan/api/access"
	"github.com/portolan-mesh/portolan/api/annotation"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/text"
)

// judgeRequest is judgeEntry for a port with request entries.
func (t callTarget) judgeRequest(d endpoint, e access.Entry, call access.Call) finding {
	if lookupScheme(t.scheme).needsTCP && !call.IsRawTCP && d.transport != Plaintext {
		return finding{
			text: "accepts only HTTP because of the paths in " + describeEntry(e), result: denied,
			cause:  fmt.Sprintf("%s:// on port %d, because the paths in %s make it an HTTP port", t.scheme, e.Port, describeEntry(e)),
			advice: "use plain HTTP, which the mesh encrypts, or remove the paths",
		}.observeSentence(newSentence(t.scheme + "://").addMinor(fmt.Sprint(" on port ", e.Port)))
	}
	switch decision := (access.Rule{e}).Decide(call); {
	case decision.Result == access.DependsOnRequest:
		dependence := describeDependence(e, call)
		return finding{text: "depends on the request: " + dependence}.doubt("admits only some requests: "+dependence, "explain a URL with the path that the pod gets").
			observe("admits only some requests from %s", t.caller.Pod)
	case decision.Request != nil:
		return t.judgeByEntry(d, decision, call)
	case decision.Result == access.Allowed:
		return finding{text: "admitted by every entry of " + describeEntry(e)}
	default:
		return t.denyUnjudged(d, decision, call)
	}
}

// judgeByEntry describes a request that one of the port's entries has decided.
func (t callTarget) judgeByEntry(d endpoint, decision access.Decision, call access.Call) finding {
	r := *decision.Request
	entry := quoteEntry(r.Format(call.Port), decision.Entry.Origin)
	if decision.Result == access.Allowed {
		return finding{text: t.request.describe() + " is admitted by " + entry}
	}
	var fix string
	if !isExactSpelling(r, call) {
		entry, fix = entry+", which also covers similar spellings", "use that entry's spelling, and explain the call again"
	} else if miss, ok := findNearMiss(decision, call); ok {
		entry += fmt.Sprintf(" (%q nearly matches, but %s)", shortenEntry(miss.entry.Format(call.Port)), miss.difference)
		fix = miss.fix
	}
	denial := t.describeDenial(d, entry, fix)
	denial.text, denial.cause = t.request.describe()+" is "+denial.text, t.request.describe()+" from "+denial.cause
	return denial.observeSentence(denial.observation.prepend(t.request.describe() + " from "))
}

// isExactSpelling reports whether the entry admits the request of a caller that it lists.
func isExactSpelling(r access.RequestEntry, call access.Call) bool {
	r.Callers = access.Callers{Mesh: true}
	return r.Path == "" || access.Rule{access.Entry{Port: call.Port}.WithRequests([]access.RequestEntry{r, {}})}.Decide(call).Result == access.Allowed
}

// denyUnjudged describes a denied call that would need every entry of the port, or that no entry admits. It never advises
// adding the caller to every entry, which would open the paths that the rule is meant to close.
func (t callTarget) denyUnjudged(d endpoint, decision access.Decision, call access.Call) finding {
	var what, fix string
	e := decision.Entry
	switch {
	case d.transport == Plaintext:
		what, fix = "plaintext", "call through the mesh"
	case call.IsRawTCP:
		what, fix = "raw TCP", "if the port serves plain HTTP, remove =tcp from "+annotation.KeyPorts+"; otherwise remove the paths"
	case decision.IsAmbiguous && call.OverridesMethod && e.HasMethods():
		what, fix = "a request that overrides its method", "remove the header"
	case decision.IsAmbiguous:
		what, fix = "an ambiguous path, such as one with a dot segment,", "normalize the path"
	default:
		entry := describeEntry(e)
		denial := t.describeDenial(d, entry, "")
		denial.text = "denied by every entry of " + entry
		return denial
	}
	i := slices.IndexFunc(e.Requests, func(r access.RequestEntry) bool { return !r.Callers.Allows(call.Caller, call.TrustDomain) })
	cause := describeEntry(e)
	if i >= 0 {
		cause = quoteEntry(e.Requests[i].Format(e.Port), e.Origin)
	}
	cause += " (" + what + " must pass every entry of the port)"
	return t.describeDenial(d, cause, fix)
}

// describeDependence lists the entries that admit the caller, and those that deny it.
func describeDependence(e access.Entry, call access.Call) string {
	var admitted, denied []string
	for _, r := range e.Requests {
		if name := cmp.Or(r.Name(), "all other requests"); r.Callers.Allows(call.Caller, call.TrustDomain) {
			admitted = append(admitted, name)
		} else {
			denied = append(denied, name)
		}
	}
	if len(denied) == 0 { // see access.Callers.Intersect
		denied = []string{"ambiguous requests"}
	}
	return fmt.Sprintf("%s denies %s, and admits %s", e.Origin, text.JoinNames(denied), text.JoinNames(admitted))
}
