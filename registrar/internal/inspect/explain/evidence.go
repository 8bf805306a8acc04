package explain

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/portolan-mesh/portolan/registrar/internal/inspect/status"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/text"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/traffic"
	"github.com/portolan-mesh/portolan/registrar/internal/record/outcome"
)

// Evidence holds the latest calls to the port that Envoy counted for the pods of the caller's service on its node.
type Evidence struct {
	// Time is when the calls were sampled, up to 30 seconds after they completed.
	Time   time.Time `json:"time,omitzero"`
	Calls  uint64    `json:"calls"`
	Failed uint64    `json:"failed"`
	// Limited counts the requests over a rate limit, which are not among Calls.
	Limited uint64 `json:"limited,omitempty"`
	// Failures counts the failed calls by kind.
	Failures map[outcome.Failure]uint64 `json:"failures,omitempty"`
	// RawTCP is set if any of the calls that did not fail is a raw TCP connection, inside which errors cannot be seen.
	RawTCP bool `json:"rawTCP,omitempty"`
	// Silent is set if the calls that did not fail are raw TCP connections that closed without data from the server.
	Silent bool `json:"silent,omitempty"`
	// Delayed counts the connections that closed while an HTTP port waited for their first request. They are not among Failed.
	Delayed uint64 `json:"delayed,omitempty"`
	// Undated is set if the calls may be much older than Time, because Envoy counted them before the registrar's first sample.
	Undated bool `json:"undated,omitempty"`
	// Change is what has changed since these calls, so that their failures may no longer apply.
	Change string `json:"change,omitempty"`
	// Refusal is the reason for which the mesh has refused calls. It is set only if Calls is 0.
	Refusal string `json:"refusal,omitempty"`
	// Problem is why Envoy's counters could not be read.
	Problem string `json:"problem,omitempty"`
}

const repeatCall = "repeat the call and run explain again"

// checkEvidence judges a call for which no step has failed by what happened to real calls.
func (f Facts) checkEvidence(t callTarget) []finding {
	if f.Evidence.Calls > 0 {
		return []finding{t.judgeCalls(f.Evidence)}
	}
	if f.Evidence.Limited > 0 || slices.ContainsFunc(t.endpoints, func(e endpoint) bool { return e.inbound.Limited > 0 }) { // checkLimits has reported them
		return nil
	}
	var peer finding
	if t.peer != "" { // this is no doubt, because scripts rely on the exit status and no command could ever learn more
		peer = finding{step: accessStep, cause: fmt.Sprintf("only the mesh %s knows whether its access rules admit %s", t.peer, f.Caller.SPIFFE)}
	}
	return []finding{peer, f.judgeWithoutCalls(t)}
}

func (t callTarget) judgeCalls(e Evidence) finding {
	s := e.describe().observe("%s failed, but %s", e.formatShare(e.Failed), t.describeChange(e))
	switch failure, lasting := t.findLastingFailure(e); {
	case e.Delayed > 0:
		s = s.fail(e.formatShare(e.Delayed)+" "+outcome.DelayDescription, "if the server sends first, "+t.fixes.declareTCP)
		s.result = callsFailed
		return s.observe("%s sent no request to an HTTP port", e.formatShare(e.Delayed))
	case e.Failed == 0:
		return t.judgeSuccesses(e)
	case e.Failed >= e.Calls && lasting > 0:
		fix, _ := t.suggestFix(e, failure)
		s = s.fail(fmt.Sprintf("%s from %s to %s failed, because %s", e.formatCalls(), t.caller.Pod, t.description, failure.Describe()), fix)
		s.result, s.namesTarget = callsFailed, t.namesService
		return s
	case e.Failed >= e.Calls:
		return s.doubtUntilRepeated(e.formatFailed()+", but "+t.describeChange(e), "")
	case failure.IsRejection(): // the other requests succeed, but the same request fails every time
		return s.doubt(e.formatFailed(), t.fixes.choose(failure))
	case lasting > e.Calls/2 && failure != outcome.InjectedFault: // the few successes may have come before the failures, or after them
		return s.doubtUntilRepeated(e.formatFailed(), "")
	}
	s.hint, s.needsNewCall = t.suggestFix(e, e.findMostFrequent())
	return s.warn(e.formatFailed(), "").observe("%s failed", e.formatShare(e.Failed))
}

// suggestFix returns the advice for calls that have failed although no step has.
func (t callTarget) suggestFix(e Evidence, failure outcome.Failure) (advice string, needsNewCall bool) {
	switch fix := t.blameFault(failure); {
	case fix != "":
		return fix, false
	case failure == outcome.NoMatchingRule && t.isRouted:
		return addFinalRule, false
	case failure == outcome.InvalidRoute && t.isRouted:
		return "run `kubectl portolan check`, which names the rule and its fix", false
	case t.isLasting(e, failure), e.Change == "" && failure.IsFromApplication(): // a new call would not tell the pods apart
		return t.fixes.choose(failure), false
	}
	return t.describeChange(e) + ", so " + repeatCall, true
}

// judgeSuccesses describes calls of which none has failed. A server that sends nothing is normal for one-way protocols
// and port checks, but it is also the only sign of another mesh's access rule.
func (t callTarget) judgeSuccesses(e Evidence) finding {
	s, silent := e.describe(), e.formatCalls()+" closed without data from the server"
	s.mention, s.observation = ifWorks, newSentence(silent)
	switch {
	case e.Silent && t.peer != "":
		return s.doubt(silent, "ask the operators of the mesh "+t.peer+" whether an access rule denies the caller")
	case e.Silent:
		return s.remark(silent + ", so this result is based on the configuration")
	case e.RawTCP:
		return s.remark(e.formatCalls()+" connected; the mesh cannot see errors inside raw TCP").observe("%s connected", e.formatCalls())
	}
	return s.remark(e.formatCalls()+" succeeded").observe("%s succeeded", e.formatCalls())
}

// judgeWithoutCalls says what a verdict rests on if no call was counted. The log may still have calls that the mesh
// refused, or that an earlier Envoy counted.
func (f Facts) judgeWithoutCalls(t callTarget) finding {
	const unconfirmed = ", and no successful call was observed"
	s, basis := finding{step: evidenceStep, mention: ifWorks}, "the configuration"
	switch last := len(f.Failures) - 1; {
	case f.Evidence.Problem != "":
		return s.doubt("recent calls could not be read: "+f.Evidence.Problem, "").suggest(runAgain).observe("the recent calls to %s could not be read", t.label)
	case f.Evidence.Refusal != "":
		preparation := ""
		if t.flows.Peer != "" {
			preparation = fmt.Sprintf("make sure that the access rule in %s admits %s, and then ", t.peer, f.Caller.SPIFFE)
		}
		return s.doubtUntilRepeated("earlier calls were refused ("+outcome.DescribeReason(f.Evidence.Refusal)+")"+unconfirmed, preparation).
			observe("earlier calls were refused%s", unconfirmed)
	case last >= 0:
		verb := "failed"
		if f.Failures[last].isRefusal() {
			verb = "was refused"
		}
		return s.doubtUntilRepeated(fmt.Sprintf("the last logged call %s at %s (%s)%s", verb, f.Failures[last].Time.Format(timeFormat), f.Failures[last].Result, unconfirmed), "").
			observe("an earlier call %s%s", verb, unconfirmed)
	case f.Path.IsOpen():
		basis += " and a test connection"
	}
	if t.flows.onlyTCP {
		basis += "; an open connection to a pod IP counts only after a few seconds"
	}
	return s.remark("no recent call was seen, so this result is based on " + basis).observe("no recent call was seen").
		suggest("to confirm the result, make the call and run explain again")
}

// findLastingFailure returns the most frequent failure whose cause the other steps cannot see, and the number of all
// such failures. The other steps have already found that the remaining causes are gone.
func (t callTarget) findLastingFailure(e Evidence) (most outcome.Failure, count uint64) {
	for _, failure := range traffic.SortByCount(e.Failures) {
		if t.isLasting(e, failure) {
			most, count = cmp.Or(most, failure), count+e.Failures[failure]
		}
	}
	return most, count
}

func (t callTarget) isLasting(e Evidence, failure outcome.Failure) bool {
	// A Kubernetes Service passes raw TCP, so NotHTTP belongs to the mesh service with the same name.
	return e.Change == "" && !t.countsOtherPods() &&
		(failure == outcome.InjectedFault && t.blameFault(failure) != "" ||
			failure.IsFromApplication() || failure.IsRejection() || failure == outcome.ProtocolError || failure == outcome.NotHTTP && t.fixes.notHTTP != "")
}

// countsOtherPods reports whether the evidence includes calls to pods that this call cannot reach.
func (t callTarget) countsOtherPods() bool { return t.direct && !t.coversAllPods }

// describeChange says why failed calls do not prove that the next call fails.
func (t callTarget) describeChange(e Evidence) string {
	switch {
	case e.Change != "":
		return e.Change
	case t.countsOtherPods():
		return "the count includes calls to other pods"
	case e.findMostFrequent() == outcome.InjectedFault:
		return "no pod aborts the caller's requests now"
	}
	return "no current cause was found"
}

// choose returns the fix for a lasting failure.
func (f fixes) choose(failure outcome.Failure) string {
	switch {
	case f.guess != "":
		return f.guess
	case failure == outcome.UnsupportedRequest:
		return f.declareTCP
	case failure == outcome.InvalidRequest:
		return "correct the client, or " + f.declareTCP
	case failure == outcome.Timeout:
		return text.JoinParts(", or ", f.application, "raise the route's timeouts")
	case failure == outcome.NotHTTP:
		return f.notHTTP
	case failure == outcome.ProtocolError || failure == outcome.ConnectionClosed:
		return f.protocol
	}
	return f.application
}

// suggestTCP returns the fix for a client that sends TLS or raw TCP to a pod's HTTP port.
func suggestTCP(number uint16) string {
	return "use plain HTTP, which the mesh encrypts, or " + status.SuggestTCPAnnotation(number)
}

func (e Evidence) formatCalls() string {
	noun := "call"
	if e.Limited > 0 {
		noun = "admitted call"
	}
	if e.Calls == 1 {
		return "the last " + noun
	}
	return fmt.Sprintf("the last %d %ss", e.Calls, noun)
}

// formatShare names n of the calls.
func (e Evidence) formatShare(n uint64) string {
	if n < e.Calls {
		return fmt.Sprintf("%d of %s", n, e.formatCalls())
	}
	return e.formatCalls()
}

// findMostFrequent returns "" if the kinds of the failures are not known.
func (e Evidence) findMostFrequent() outcome.Failure {
	return cmp.Or(traffic.SortByCount(e.Failures)...)
}

// formatFailed says how many calls failed, and the most frequent reason.
func (e Evidence) formatFailed() string {
	message := e.formatShare(e.Failed) + " failed"
	if failure := e.findMostFrequent(); failure != "" {
		message += " (" + failure.Describe() + ")"
	}
	return message
}

func (e Evidence) describe() finding {
	result := "succeeded"
	switch {
	case e.Silent:
		result = "connected but received no data"
	case e.RawTCP:
		result = "connected"
	}
	s := finding{step: evidenceStep}.setText(e.addSampleTime(fmt.Sprintf("%d of %d %s", e.Calls-min(e.Failed+e.Delayed, e.Calls), e.Calls, result)))
	for _, failure := range traffic.SortByCount(e.Failures) {
		s.notes = append(s.notes, fmt.Sprintf("%d failed: %s", e.Failures[failure], failure.Describe()))
	}
	if e.Undated && e.Failed+e.Delayed > 0 {
		s.notes = append(s.notes, "these calls may predate the registrar's start")
	}
	return s
}

func (e Evidence) addSampleTime(message string) Line {
	return Line{Before: message, Aside: " (sampled at " + e.Time.Format(timeFormat) + ")"}
}

// FormatAccount returns the namespace/ServiceAccount in a SPIFFE ID, as the metrics report it.
func FormatAccount(spiffe string) string {
	_, path, _ := strings.Cut(spiffe, "/ns/")
	return strings.Replace(path, "/sa/", "/", 1)
}
