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
func describeBlockingRule(rule, alternative string) string {
	return fmt.Sprintf("%[1]s lists TCP ports but not %[2]d, which the mesh needs until services.port is %[3]s: "+
		"move to that value (see %[4]s), or allow port %[2]d for the rule's peers, which opens all ports to them%[5]s",
		rule, port.ServicesInbound, model.PortModeTarget, portModeDocs, alternative)
}

func describeUnlisted(i model.Isolation) string {
	return "the registrar cannot list NetworkPolicies: check its ClusterRole and the API server: " + i.Error
}

// decideIsolated returns the value of model.PodAccess.Isolated. former applies while the policies are unknown.
func decideIsolated(w model.Workload, former bool) bool {
	return w.Isolation.Ingress != "" || w.Isolation.Pending && former
}

// checkPolicies returns a problem for each way in which the mesh changes what a running pod's NetworkPolicies mean.
func (r Rules) checkPolicies(pod model.Pod, w model.Workload) (found []Problem) {
	mode := r.Mode()
	if why := DescribeIsolation(pod, w, mode); why != "" {
		found = append(found, Problem{ReasonIsolated, why})
	} else if why := describeBypass(pod, w.Isolation); why != "" {
		found = append(found, Problem{ReasonIngressBypassed, why})
	}
	if !pod.Unnamed && w.Isolation.Egress != "" {
		found = append(found, Problem{ReasonEgressBypassed, fmt.Sprintf("NetworkPolicy %s does not apply to the pod's calls to mesh hostnames, "+
			"which leave from its node: restrict them with access rules on the servers, or call Kubernetes Services instead", w.Isolation.Egress)})
	}
	if pod.Services.State != model.ServicesOn || !mode.Accepts15009() {
		return found
	}
	warn := func(rule, effect string) {
		found = append(found, Problem{ReasonPortsOpened, fmt.Sprintf("%s allows port %d, through which %s: move services.port step by step to %s (see %s)",
			rule, port.ServicesInbound, effect, model.PortModeTarget, portModeDocs)})
	}
	if rule := w.Services.OpeningIngress; rule != "" && !pod.Access.Rule.Restricts() {
		warn(rule, "its peers in the mesh reach all ports of the pod")
	}
	if rule := w.Services.OpeningEgress; rule != "" && !mode.DialsTarget() {
		warn(rule, "the pod reaches all ports of its peers in the mesh")
	}
	return found
}

// describeBypass names a port that mesh hostnames keep open past the pod's policies, because no entry of its access rule
// decides it. It returns "" if there is none.
func describeBypass(pod model.Pod, i model.Isolation) string {
	policy := i.Plugin
	if i.Ingress != "" {
		policy = "NetworkPolicy " + i.Ingress
	}
	for _, p := range pod.Ports {
		decides := func(e access.Entry) bool { return e.Port == p.Number || e.Port == access.OtherPorts }
		if policy != "" && !slices.ContainsFunc(pod.Access.Rule, decides) {
			return fmt.Sprintf("calls to the pod's mesh hostnames come from nodes, so callers that a policy such as %s denies can still reach its port %d: "+
				"give it an access rule for all ports in %s, which can end in '*=anyone' if all may call them", policy, p.Number, annotation.KeyAllow)
		}
	}
	return ""
}

// DescribeIsolation says what happens to the calls to the mesh hostnames of a pod that has an ingress policy and no access
// rule, and gives the fix. It returns "" for any other pod.
func DescribeIsolation(pod model.Pod, w model.Workload, mode model.PortMode) string {
	const fix = "give it an access rule, such as " + annotation.KeyAllow + "='*=anyone'"
	refuses := pod.Access.RefusesHostnames(mode)
	switch {
	case len(pod.Ports) == 0 || len(pod.Access.Rule) > 0:
		return ""
	case refuses && w.Isolation.Error != "":
		return "the pod refuses calls to its mesh hostnames, because " + describeUnlisted(w.Isolation)
	case w.Isolation.Ingress == "":
		return ""
	case refuses:
		return fmt.Sprintf("the pod refuses calls to its mesh hostnames, because they come from nodes and would bypass NetworkPolicy %s: %s",
			w.Isolation.Ingress, fix)
	}
	return fmt.Sprintf("calls to the pod's mesh hostnames come from nodes and can bypass NetworkPolicy %s, so it will refuse them once services.port is %s: %s",
		w.Isolation.Ingress, model.PortModeTarget, fix)
}
