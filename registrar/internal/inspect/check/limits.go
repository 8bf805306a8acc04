package check

import (
	"fmt"
	"slices"
	"strings"

	"github.com/portolan-mesh/portolan/api/access"
	"github.com/portolan-mesh/portolan/api/annotation"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/diagnosis"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/explain"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/status"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/text"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
	"github.com/portolan-mesh/portolan/registrar/internal/setting"
)

// RecentCallsTimeout is how long a closed connection stays in LimitedPod.RawTCP.
const RecentCallsTimeout = callWarningTimeout

// LimitFacts holds the pods of a node whose Envoy applies a rate limit or a fault.
type LimitFacts struct {
	TrustDomain string
	Pods        []LimitedPod
}

// LimitedPod is a pod with a rate limit or a fault, which may have expired.
type LimitedPod struct {
	model.Pod

	// Owner is as in model.Workload.
	Owner string
	// RawTCP has the callers that have recently sent raw TCP, by port.
	RawTCP map[uint16][]string
}

// formatService names the pod's service, so that its pods share their findings.
func (p LimitedPod) formatService() string { return p.Namespace + "/" + p.ReportedName() }

// checkLimits warns of the ways around a rate limit. The check of pods reports the mistakes in its entries.
func checkLimits(f NodeFacts) *Result {
	var out Result
	hasLimits := false
	for _, p := range f.Limits.Pods {
		for _, l := range p.Access.Limits {
			hasLimits = true
			if f.Namespaces.isOnlyServicePort(p.Pod, l.Port) || f.breaksProtocol(p.Pod, l.Origin.Key) {
				continue // another check reports that, and the fixes below would keep the mistake
			}
			if !l.DryRun && p.Access.Rule.Find(l.Port).Callers.AllowsSomePlaintext() {
				out.Warnings = append(out.Warnings, Finding{
					Cause: fmt.Sprintf("%s port %d admits plaintext, which bypasses its rate limit", p.formatService(), l.Port),
					Fix:   fmt.Sprintf("unless that is intended, admit only callers in the mesh, as with \"%d=mesh\" in %s", l.Port, annotation.FormatKey(annotation.KeyAllowPrefix, p.ReportedName())),
				})
			}
			p.checkRawTCP(l.Port, "rate limit", &out)
			p.addAccount(l.Caller, l.Origin, f.Limits.TrustDomain, &out)
		}
	}
	if !hasLimits {
		return nil
	}
	return new(mergeCallers([]Result{out}, 1))
}

// breaksProtocol reports whether a pod's rate limit is on a port that does not seem to serve plain HTTP.
func (f NodeFacts) breaksProtocol(pod model.Pod, key string) bool {
	return slices.ContainsFunc(f.Status.Attachments, func(a status.Attachment) bool {
		return a.Namespace == pod.Namespace && a.Pod == pod.Name &&
			slices.ContainsFunc(a.Problems, func(p status.Problem) bool { return p.Message.Reason == model.ReasonProtocol && p.Message.Key == key })
	})
}

// isOnlyServicePort reports whether a number is the port of a pod's Service, and no port of the pod.
func (f NamespaceFacts) isOnlyServicePort(pod model.Pod, number uint16) bool {
	return slices.ContainsFunc(f.Pods, func(p NamespacePod) bool {
		return p.Namespace == pod.Namespace && p.Name == pod.Name &&
			setting.Workload{Ports: p.Ports, Forwards: p.Forwards}.IsOnlyServicePort(number)
	})
}

// checkFaults warns of each workload's active faults.
func checkFaults(f NodeFacts) *Result {
	out := Result{Evidence: &diagnosis.Evidence{}}
	for _, p := range f.Limits.Pods {
		for _, fault := range p.Access.Faults {
			if !fault.IsActive(f.Now) {
				continue
			}
			title := p.ReportedName()
			fix := "remove " + annotation.KeyFault + " from its pods"
			if w, ok := explain.ParseWorkload(strings.Replace(p.Owner, " ", "/", 1)); ok {
				title = w.Name
				fix = "run `" + explain.FormatClearCommand(p.Namespace, w) + "`"
			} else if p.Owner != "" {
				fix = "run `kubectl portolan fault -n " + p.Namespace + " -l SELECTOR --clear`"
			}
			c := f.Calls.Pods.newCause(diagnosis.Fault, p.Namespace, p.ReportedName(), title, fault.Port)
			c.Text, c.Delays = "has an injected fault", fault.Delay > 0
			c.Verdict = diagnosis.Verdict{Severity: diagnosis.Warning, Detail: fault.String(), Fix: "to end it now, " + fix}
			out.Evidence.Causes = append(out.Evidence.Causes, c)
			p.checkRawTCP(fault.Port, "fault", &out)
			p.addAccount(fault.From, setting.GetFaultOrigin(), f.Limits.TrustDomain, &out)
		}
	}
	if len(out.Evidence.Causes) == 0 {
		return nil
	}
	return new(mergeCallers([]Result{out}, 1))
}

// checkRawTCP warns of the callers that a port's rate limit or fault misses.
func (p LimitedPod) checkRawTCP(number uint16, subject string, out *Result) {
	fix := fmt.Sprintf("if the port serves plain HTTP, set appProtocol on the Service's port, or list the port in %s", annotation.KeyPorts)
	if slices.Contains(p.ListHTTPPorts(), number) {
		fix = "if they send plain HTTP, restart them, because their connections predate the port's protocol; otherwise their next connection fails, so remove the rate limit"
		if len(p.Access.Limits.Enforced(number)) == 0 {
			fix = "restart these callers, whose connections are older than the port's HTTP protocol"
		}
	} else if subject != "fault" {
		subject, fix = subject+"'s dry run", fix+"; otherwise do not enforce the limit, or these calls fail"
	}
	if callers := sortDistinct(p.RawTCP[number]); len(callers) > 0 {
		out.Warnings = append(out.Warnings, Finding{
			Cause: fmt.Sprintf("%s port %d gets raw TCP from %s, which its %s misses", p.formatService(), number, text.Escape(text.JoinNames(callers)), subject), Fix: fix,
		})
	}
}

// addAccount asks verifyAccounts whether an entry's caller exists, if it is a ServiceAccount of this mesh.
func (p LimitedPod) addAccount(caller access.Identity, origin access.Origin, trustDomain string, out *Result) {
	if accounts := listAccounts(access.Entry{Callers: access.Callers{Identities: []access.Identity{caller}}}, trustDomain); len(accounts) > 0 {
		out.Accounts = append(out.Accounts, AccountUse{Service: p.formatService(), Origin: origin, Accounts: accounts})
	}
}
