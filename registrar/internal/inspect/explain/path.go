package explain

import (
	"fmt"
	"slices"

	"github.com/portolan-mesh/portolan/registrar/internal/inspect/netpath"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// ListPathTargets returns the connections that Envoy opens for the call, without results. It omits connections
// without TLS, because a test of those would reach the application.
func (f Facts) ListPathTargets() []netpath.Attempt {
	var out []netpath.Attempt
	for _, e := range newCallTarget(f).listSelected(MutualTLS) {
		out = append(out, e.tunnel)
	}
	return out
}

// checkPath checks that the network lets Envoy on the caller's node connect to the call's endpoints.
func (t callTarget) checkPath(report *netpath.Report, node string) finding {
	s := finding{step: pathStep, text: "no test connection was attempted"}
	if report == nil || len(report.Attempts) == 0 {
		s.notes = t.describeUntried()
		return s
	}
	attempts := report.Attempts
	from, endpoints := node, "pods"
	if attempts[0].From != "" {
		from = attempts[0].From
	}
	if attempts[0].Peer != "" {
		endpoints = "ingresses"
	} else {
		endpoints += " on " + netpath.FormatPorts(attempts)
	}
	others := slices.DeleteFunc(slices.Clone(attempts), func(a netpath.Attempt) bool { return a.Result == model.DialConnected })
	s.text = fmt.Sprintf("%s connects to %d of %d %s", from, len(attempts)-len(others), len(attempts), endpoints)
	if len(attempts) < report.Total {
		s.text += fmt.Sprintf(" (sampled from %d)", report.Total)
	}
	for _, a := range others {
		s.notes = append(s.notes, a.DescribeResult())
	}
	s.notes = append(limitNotes(s.notes, maxListedEndpoints), t.describeUntried()...)
	// Calls may already avoid a pod that is gone, so reviewPath handles that failure.
	blocked := slices.DeleteFunc(netpath.ListFailures(attempts), func(a netpath.Attempt) bool { return a.Diagnosis != nil && a.Diagnosis.Gone })
	if len(blocked) == 0 {
		return s
	}
	s = s.observe("%s cannot connect to %d of %d endpoints of %s", from, len(blocked), len(attempts), t.label)
	if t.peer != "" && t.meshOptional {
		s = s.observe("%s cannot connect to %s, which serves %s", from, blocked[0].FormatTarget(), t.label)
	}
	return s.fail(fmt.Sprintf("%s cannot connect to %d of %d %s: %s", from, len(blocked), len(attempts), endpoints, blocked[0].DescribeSymptom()),
		blocked[0].SuggestFix()+t.describeLaterRefusal(blocked[0].Pod))
}

// describeLaterRefusal says that an unreachable pod would refuse the call anyway, or returns "". The same policy usually
// causes both, and opening the port would not be enough.
func (t callTarget) describeLaterRefusal(pod string) string {
	for _, d := range t.listDestinations() {
		if rule := *d.rule; d.Pod == pod && rule != nil && rule.Refusal != "" {
			return "; in addition, " + rule.Refusal
		}
	}
	return ""
}

// describeUntried returns a note if the call has endpoints without TLS.
func (t callTarget) describeUntried() []string {
	if len(t.listSelected(Plaintext)) == 0 {
		return nil
	}
	return []string{"plaintext endpoints are not tested, because the connection would reach the application"}
}

// reviewPath doubts a call unless test connections support it.
func (t callTarget) reviewPath(report *netpath.Report, node string) finding {
	s := finding{step: pathStep, mention: ifWorks}
	switch {
	case len(t.listSelected(MutualTLS)) == 0:
		return s
	case report == nil:
		return s.doubt("the registrar on "+node+" did not test the network path", "try again")
	case len(report.Attempts) == 0 && report.Total > 0:
		return s.doubt("the target's pods were replaced during the network test", "try again")
	}
	for _, attempt := range report.Attempts {
		if attempt.Result.IsFailure() {
			return s.doubt(attempt.DescribeSymptom(), attempt.SuggestFix()).observe("a test connection to an endpoint of %s failed", t.label)
		}
		if attempt.Result != model.DialConnected {
			return s.doubt(fmt.Sprintf("the network path to %s could not be tested: %s", attempt.FormatTarget(), attempt.Error), "").
				suggest(runAgain).observe("the network path to %s could not be tested", t.label)
		}
	}
	return s
}
