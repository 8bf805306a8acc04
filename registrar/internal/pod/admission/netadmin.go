package admission

import (
	"fmt"

	"github.com/portolan-mesh/portolan/api/annotation"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// Envoy connects to an application from inside its pod. Those connections skip the packet rules that the pod applies to
// its network interface, such as a firewall or a redirect to an authenticating sidecar. A namespace's label therefore does
// not bring in a pod that can have such rules.

// needsOwnOptIn reports whether a pod joins only by its own annotation or label. A pod that asks for aether.io/services
// has already opened all its ports to the mesh.
func needsOwnOptIn(w model.Workload) bool { return w.NetAdmin != "" && !w.Services.Own }

// isDeniedMeshName reports whether only needsOwnOptIn keeps a pod from the mesh name that its namespace's label asks for.
func isDeniedMeshName(w model.Workload) bool {
	return needsOwnOptIn(w) && w.OptIn == annotation.Joined && !w.OwnOptIn && annotation.OptIn(w.Annotations) == annotation.Unset &&
		!w.HostNetwork
}

// describeNetAdmin returns why the namespace's label with this key does not apply to the pod, and the fix.
func describeNetAdmin(w model.Workload, key string) model.Problem {
	return model.Problem{
		Cause: fmt.Sprintf("its container %s is privileged or has NET_ADMIN, and calls through the mesh would bypass any firewall or redirect that it sets up", annotation.Quote(w.NetAdmin)),
		Fix:   fmt.Sprintf("if it has none, label the pod %[1]s=true; %[1]s=false keeps it out, but also exempts it from access rules", key),
	}
}

// attachesForRule reports whether a pod that needsOwnOptIn keeps out is attached anyway, because it has an access rule.
// It then stays in model.ServicesStandby, where its packet filter applies but no call goes through the mesh.
func (r Rules) attachesForRule(w model.Workload) bool {
	if !needsOwnOptIn(w) || !w.Services.Asks && !isDeniedMeshName(w) || !isRestricted(w) {
		return false
	}
	// Any other obstacle to the listeners still counts. NetworkPolicies do not, because nothing calls the listeners.
	w.NetAdmin, w.OptIn, w.Isolation = "", annotation.Unset, model.Isolation{}
	w.Services = model.WorkloadServices{Asks: true, ContainerPorts: w.ContainerPorts}
	verdict, _ := r.DecideServices(w)
	return verdict == Join
}

// DecideRunning is like DecideServices for an attached pod. A pod that already uses the mesh keeps doing so despite
// needsOwnOptIn. Otherwise an upgrade would turn its calls into plaintext, which access rules refuse.
func (r Rules) DecideRunning(given model.Pod, w model.Workload) (Verdict, []model.Problem) {
	if given.Services.State != model.ServicesOn {
		return r.DecideServices(w)
	}
	r.ProbeServices = nil // the pod stays whatever the result, and the repair of its capture reports a failure
	if !needsOwnOptIn(w) {
		return r.DecideServices(w)
	}
	why := describeNetAdmin(w, annotation.KeyServices)
	w.NetAdmin = ""
	verdict, wrong := r.DecideServices(w)
	if verdict == Join {
		wrong = append(wrong, withEffect(model.ReasonPending, "the running pod uses the mesh for Kubernetes Services, but its replacement will not", why))
	}
	return verdict, wrong
}

// checkOnlyFiltered returns the problem of a running pod that is attached only for its rule, or nil for any other pod.
func (r Rules) checkOnlyFiltered(given model.Pod, w model.Workload) []model.Problem {
	if !given.Unnamed || given.Services.State == model.ServicesOn || !r.attachesForRule(w) {
		return nil
	}
	key := annotation.KeyManaged
	if w.Services.Asks {
		key = annotation.KeyServices
	}
	p := withEffect(model.ReasonUnmeshed, `the pod's access rule applies, but all its callers use plaintext, so only addresses and "anyone" admit them`, describeNetAdmin(w, key))
	p.Severity = model.SeverityWarning // a pod with its own firewall has no other way to keep its rule
	return []model.Problem{p}
}
