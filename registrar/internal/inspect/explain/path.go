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
func (t callTarget) checkPath(report *netpath.Report, node string) Step {
	s := Step{Name: "path", Text: "no test connection was attempted"}
	if report == nil || len(report.Attempts) == 0 {
		s.Notes = t.describeUntried()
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
	s.Text = fmt.Sprintf("%s connects to %d of %d %s", from, len(attempts)-len(others), len(attempts), endpoints)
	if len(attempts) < report.Total {
		s.Text += fmt.Sprintf(" (sampled from %d)", report.Total)
	}
	for _, a := range others[:min(len(others), maxListedEndpoints)] {
		s.Notes = append(s.Notes, a.DescribeResult())
	}
	if rest := len(others) - maxListedEndpoints; rest > 0 {
		s.Notes = append(s.Notes, fmt.Sprintf("and %d more", rest))
	}
	s.Notes = append(s.Notes, t.describeUntried()...)
	// Calls may already avoid a pod that is gone, so qualifyPath handles that failure.
	failed := slices.DeleteFunc(netpath.ListFailures(attempts), func(a netpath.Attempt) bool { return a.Diagnosis != nil && a.Diagnosis.Gone })
	if len(failed) > 0 {
		s.Fault = fmt.Sprintf("%s cannot connect to %d of %d %s: %s", from, len(failed), len(attempts), endpoints, failed[0].DescribeFailure())
		s.Fault += t.describeLaterRefusal(failed[0].Pod)
	}
	return s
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

// qualifyPath turns a call that works into an unknown result if no test connection supports that.
func (t callTarget) qualifyPath(a Answer, report *netpath.Report, node string) Answer {
	if !a.Works || len(t.listSelected(MutualTLS)) == 0 {
		return a
	}
	if report == nil {
		return a.addDoubt("the registrar on " + node + " did not test the network path: upgrade it")
	}
	if len(report.Attempts) == 0 && report.Total > 0 {
		return a.addDoubt("the target's pods were replaced during the network test: try again")
	}
	for _, attempt := range report.Attempts {
		if attempt.Result.IsFailure() {
			return a.addDoubt(attempt.DescribeFailure())
		}
		if attempt.Result != model.DialConnected {
			return a.addDoubt(fmt.Sprintf("the network path to %s could not be tested: %s", attempt.FormatTarget(), attempt.Error))
		}
	}
	return a
}
