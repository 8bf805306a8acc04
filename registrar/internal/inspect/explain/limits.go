package explain

import (
	"fmt"
	"slices"

	"github.com/portolan-mesh/portolan/api/annotation"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/status"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/text"
	"github.com/portolan-mesh/portolan/registrar/internal/setting"
)

const limitStep = "rate limit"

// PortLimits holds a port's rate limits and its fault. They cover all callers, because another node reports them for a call of
// its own pod.
type PortLimits struct {
	Enforced annotation.RateLimits `json:"enforced,omitempty"`
	// Tried are the entries that the dry run evaluates.
	Tried annotation.RateLimits `json:"tried,omitempty"`
	// Fault may have expired.
	Fault *annotation.Fault `json:"fault,omitempty"`
	// Settings are the port's other settings, which have no separate step.
	Settings setting.Rows `json:"settings,omitempty"`
	// Problem is why they have no effect.
	Problem string `json:"problem,omitempty"`
	// IsPredicted is set if they come from the annotations of another node's pod. Only that node knows whether it applies them.
	IsPredicted bool `json:"isPredicted,omitempty"`
}

// selectLimits returns nil if the port has no settings.
func selectLimits(a status.Access, number uint16) *PortLimits {
	l := PortLimits{Enforced: a.Limits.Enforced(number), Tried: a.Limits.Tried(number), Fault: a.Faults.Find(number), Problem: a.LimitsProblem}
	l.Settings = a.Settings.SelectPort(number).Select(func(r setting.Row) bool { return r.Key != annotation.KeyRateLimit && r.Key != annotation.KeyFault })
	if len(l.Enforced)+len(l.Tried)+len(l.Settings) == 0 && l.Fault == nil {
		return nil
	}
	return &l
}

// getLimits returns the zero value if the port has none, or if they are not known.
func (a *PortAccess) getLimits() PortLimits {
	if a == nil || a.Limits == nil {
		return PortLimits{}
	}
	return *a.Limits
}

// isLimited reports whether an enforced rate limit makes the port an HTTP port.
func (a *PortAccess) isLimited() bool { return len(a.getLimits().Enforced) > 0 }

// HasLimits reports whether a pod that gets the call is known to have a setting on the port, such as a rate limit.
func (f Facts) HasLimits() bool {
	return slices.ContainsFunc(newCallTarget(f).listDestinations(), func(d endpoint) bool { return *d.rule != nil && (*d.rule).Limits != nil })
}

// explainMiss returns why a pod's limits and fault miss the call, and the fix. cause is empty if they apply.
func (t callTarget) explainMiss(d endpoint) (cause, advice string) {
	switch a := *d.rule; {
	case a.getLimits().Problem != "":
		return "the node has no room for it", a.getLimits().Problem
	case d.transport == Plaintext:
		return "the call is plaintext", "call through the mesh"
	case d.servesHTTP || a.hasRequests() || a.isLimited():
	case d.isTunneled && t.direct:
		return "the call is raw TCP", "if the port serves plain HTTP, list it in " + annotation.KeyPorts
	case d.isTunneled || lookupScheme(t.scheme).needsTCP:
		return "the call is raw TCP", "if the port serves plain HTTP, set appProtocol on the Service's port, or list the port in " + annotation.KeyPorts
	}
	return "", ""
}

// checkLimits names the entries that limit the caller, and reports the latest calls that exceeded them.
func (t callTarget) checkLimits(e Evidence) []finding {
	s, notes := finding{step: limitStep}, podNotes{}
	var limiting annotation.RateLimits
	destinations := t.listDestinations()
	for _, d := range destinations {
		all := (*d.rule).getLimits()
		enforced, tried := all.Enforced.ForCaller(t.caller.SPIFFE, t.caller.trustDomain()), all.Tried.ForCaller(t.caller.SPIFFE, t.caller.trustDomain())
		tried = slices.DeleteFunc(tried, func(l annotation.RateLimit) bool { return !l.DryRun })
		miss, fix := t.explainMiss(d)
		var mistake, mistakeFix string
		if len(all.Enforced) > 0 && d.transport != Plaintext && d.isTunneled {
			mistake, mistakeFix = setting.ExplainLimitedPort(d.address.Port())
		}
		switch {
		case len(all.Enforced) > 0 && d.transport != Plaintext && lookupScheme(t.scheme).needsTCP:
			return []finding{s.fail(fmt.Sprintf("%s:// fails at %s, because %s makes port %d an HTTP port", t.scheme, d.Pod, describeLimits(all.Enforced[:1]), d.address.Port()),
				removeLimit).observe("a rate limit makes port %d of %s an HTTP port, so %s:// fails", d.address.Port(), d.Pod, t.scheme)}
		case len(all.Enforced) > 0 && d.transport != Plaintext && d.declaredTLS.Port != 0:
			cause, advice := setting.ExplainLimitedTLS(d.declaredTLS)
			return []finding{s.fail(d.Pod+" has "+describeLimits(all.Enforced[:1])+", but "+cause, advice).observe("%s", cause)}
		case mistake != "":
			s = s.doubt(d.Pod+" has "+describeLimits(all.Enforced[:1])+", but "+mistake, mistakeFix).observe("%s", mistake)
		case len(enforced) > 0 && miss != "":
			s = s.warn("the rate limit of "+d.Pod+" does not apply, because "+miss, "").suggest(fix).observe("the rate limit does not apply, because %s", miss)
		case len(tried) > 0 && miss != "":
			s = s.warn("the rate limit's dry run at "+d.Pod+" misses the call, because "+miss, "").suggest(fix).observe("a dry run misses it, because %s", miss)
		case len(enforced) > 0:
			limiting = enforced
		}
		if len(enforced) > 0 {
			notes.add(d.Pod, describeLimits(enforced))
		}
		if len(tried) > 0 {
			notes.add(d.Pod, "the dry run tries "+describeLimits(tried))
		}
		if len(all.Enforced) > 0 && d.isTunneled && d.transport != Plaintext {
			notes.add(d.Pod, "the rate limit makes the port an HTTP port, so TLS and raw TCP fail")
		}
		if e.Limited == 0 { // the caller's node cannot see the responses inside raw TCP
			e.Calls, e.Limited = d.inbound.Calls, d.inbound.Limited
		}
	}
	if s.notes = notes.format(); len(s.notes) > 0 {
		s.text = "in requests per second for each pod"
	}
	switch {
	case e.Limited > 0:
		return []finding{s, t.judgeLimited(e, limiting)}
	case s.result == passed && len(limiting) > 0:
		s.cause, s.mention = "it is rate limited by "+describeLimits(limiting), ifWorks
	}
	return []finding{s}
}

const removeLimit = "use plain HTTP, which the mesh encrypts, or remove the port's rate limit"

// judgeLimited describes calls that have exceeded a limit. The next call may pass, so they never fail the answer.
func (t callTarget) judgeLimited(e Evidence, limiting annotation.RateLimits) finding {
	s := finding{step: limitStep, observation: e.describeLimited(), isOverLimit: true}
	var advice string
	switch {
	case t.fixes.guess != "":
		advice = t.fixes.guess
	case t.peer != "":
		advice = "send fewer requests, or ask the operators of the mesh " + t.peer + " to raise the limit"
	case len(limiting) > 0:
		advice = "send fewer requests, or raise " + describeLimits(limiting)
	case t.hasUnknownRule():
		advice = "send fewer requests, or raise the limit in " + annotation.KeyRateLimit + " or in the namespace's key"
	default:
		advice, s.needsNewCall = "the caller has no rate limit now, so "+repeatCall, true
	}
	cause := s.observation.full
	if e.Calls == 0 {
		return s.doubt(cause, advice)
	}
	return s.warn(cause, advice)
}

func (e Evidence) describeLimited() sentence {
	return newSentence(Evidence{Calls: e.Calls + e.Limited}.formatShare(e.Limited) + " exceeded a rate limit").addMinor(", and got 429")
}

func (t callTarget) hasUnknownRule() bool {
	return slices.ContainsFunc(t.listDestinations(), func(d endpoint) bool { return *d.rule == nil })
}

// describeLimits returns one or two entries with their origins.
func describeLimits(limits annotation.RateLimits) string {
	if last := len(limits) - 1; limits[0].Origin != limits[last].Origin {
		return describeLimits(limits[:last]) + " and " + describeLimits(limits[last:])
	}
	return quoteEntry(limits.String(), limits[0].Origin)
}

// describeSettings names the settings of the called pods that have no separate step.
func (t callTarget) describeSettings() finding {
	s, notes := finding{step: "settings"}, podNotes{}
	for _, d := range t.listDestinations() {
		rows := (*d.rule).getLimits().Settings
		if len(rows) == 0 {
			continue
		}
		for _, message := range append([]string{rows.String()}, rows.ListNotes()...) {
			notes.add(d.Pod, message)
		}
		if rows.NeedsAttention() {
			s.result = warned
		}
	}
	s.notes = notes.format()
	return s
}

// podNotes lets the pods with the same text share a note.
type podNotes struct {
	texts []string
	pods  [][]string
}

func (n *podNotes) add(pod, message string) {
	if !slices.Contains(n.texts, message) {
		n.texts, n.pods = append(n.texts, message), append(n.pods, nil)
	}
	i := slices.Index(n.texts, message)
	n.pods[i] = append(n.pods[i], pod)
}

func (n *podNotes) format() (notes []string) {
	for i, message := range n.texts {
		notes = append(notes, text.JoinNames(n.pods[i])+": "+message)
	}
	return notes
}
