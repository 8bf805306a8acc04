package admission

import (
	"fmt"

	"github.com/portolan-mesh/portolan/api/annotation"
	"github.com/portolan-mesh/portolan/api/port"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// portModeDocs is the page that explains how to change services.port.
const portModeDocs = "docs/reference/port-15009.md"

// describeBlockingRule explains a model.WorkloadServices.BlockingRule. alternative is appended to the fix.
func describeBlockingRule(rule, alternative string) model.Problem {
	return model.Problem{
		Cause: fmt.Sprintf("%s lists TCP ports but not %d, which the mesh needs until services.port is %s", rule, port.ServicesInbound, model.PortModeTarget),
		Fix:   fmt.Sprintf("move to that value (see %s), or allow port %d for the rule's peers, which opens all ports to them%s", portModeDocs, port.ServicesInbound, alternative),
	}
}

func describeUnlisted(i model.Isolation) model.Problem {
	return model.Problem{Cause: "the registrar cannot list NetworkPolicies", Detail: i.Error, Fix: "check its ClusterRole and the API server"}
}

// decideIsolated returns the value of model.PodAccess.Isolated. former applies while the policies are unknown.
func decideIsolated(w model.Workload, former bool) bool {
	return w.Isolation.Ingress != "" || w.Isolation.Pending && former
}

// checkPolicies returns a problem for each way in which the mesh changes what a running pod's NetworkPolicies mean. They
// are warnings, because each may be what the owner wants.
func (r Rules) checkPolicies(pod model.Pod, w model.Workload) (found []model.Problem) {
	mode := r.PortMode
	warn := func(reason string, p model.Problem) {
		p.Reason = reason
		p.Severity = model.SeverityWarning
		found = append(found, p)
	}
	if why := DescribeIsolation(pod, w, mode); !why.IsZero() {
		warn(model.ReasonIsolated, why)
	}
	if pod.Services.State != model.ServicesOn || mode.DialsTarget() {
		return found
	}
	warnOfOpening := func(rule, effect string) {
		warn(model.ReasonPortsOpened, model.Problem{
			Cause: fmt.Sprintf("%s allows port %d, through which %s", rule, port.ServicesInbound, effect),
			Fix:   fmt.Sprintf("change services.port to %s (see %s)", model.PortModeTarget, portModeDocs),
		})
	}
	if rule := w.Services.OpeningIngress; rule != "" && !pod.Access.Rule.Restricts() {
		warnOfOpening(rule, "its peers in the mesh reach all ports of the pod")
	}
	if rule := w.Services.OpeningEgress; rule != "" {
		warnOfOpening(rule, "the pod reaches all ports of its peers in the mesh")
	}
	return found
}

// DescribeIsolation says what happens to the calls to the mesh hostnames of a pod that has an ingress policy and no access
// rule, and gives the fix. It returns the zero value for any other pod.
func DescribeIsolation(pod model.Pod, w model.Workload, mode model.PortMode) model.Problem {
	const fix = "give it an access rule, such as " + annotation.KeyAllow + "='*=anyone'"
	refuses := pod.Access.RefusesHostnames(mode)
	switch {
	case len(pod.Ports) == 0 || len(pod.Access.Rule) > 0:
		return model.Problem{}
	case refuses && w.Isolation.Error != "":
		p := describeUnlisted(w.Isolation)
		p.Cause = "the pod refuses calls to its mesh hostnames, because " + p.Cause
		return p
	case w.Isolation.Ingress == "":
		return model.Problem{}
	}
	verb := "refuses"
	if !refuses {
		verb = fmt.Sprintf("will, once services.port is %s, refuse", model.PortModeTarget)
	}
	return model.Problem{
		Cause: fmt.Sprintf("the pod %s calls to its mesh hostnames, because port %d leads to all its ports, which NetworkPolicy %s cannot tell apart",
			verb, port.MeshInbound, w.Isolation.Ingress),
		Fix: fix,
	}
}
