package admission

import (
	"fmt"
	"slices"

	"github.com/portolan-mesh/portolan/api/access"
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
	} else if why := describeBypass(pod, w.Isolation); !why.IsZero() {
		warn(model.ReasonIngressBypassed, why)
	}
	if !pod.Unnamed && w.Isolation.Egress != "" {
		warn(model.ReasonEgressBypassed, model.Problem{
			Cause: fmt.Sprintf("NetworkPolicy %s does not apply to the pod's calls to mesh hostnames, which leave from its node", w.Isolation.Egress),
			Fix:   "restrict them with access rules on the servers, or call Kubernetes Services instead",
		})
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

// describeBypass names a port that mesh hostnames keep open past the pod's policies, because no entry of its access rule
// decides it. It returns the zero value if there is none.
func describeBypass(pod model.Pod, i model.Isolation) model.Problem {
	policy := i.Plugin
	if i.Ingress != "" {
		policy = "NetworkPolicy " + i.Ingress
	}
	for _, p := range pod.Ports {
		decides := func(e access.Entry) bool { return e.Port == p.Number || e.Port == access.OtherPorts }
		if policy != "" && !slices.ContainsFunc(pod.Access.Rule, decides) {
			return model.Problem{
				Cause: fmt.Sprintf("calls to the pod's mesh hostnames come from nodes, so callers that a policy such as %s denies can still reach its port %d", policy, p.Number),
				Fix:   "give it an access rule for all ports in " + annotation.KeyAllow + ", which can end in '*=anyone' if all may call them",
			}
		}
	}
	return model.Problem{}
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
	case refuses:
		return model.Problem{Cause: "the pod refuses calls to its mesh hostnames, because they come from nodes and would bypass NetworkPolicy " + w.Isolation.Ingress, Fix: fix}
	}
	return model.Problem{
		Cause: fmt.Sprintf("calls to the pod's mesh hostnames come from nodes and can bypass NetworkPolicy %s, so it will refuse them once services.port is %s",
			w.Isolation.Ingress, model.PortModeTarget),
		Fix: fix,
	}
}
