package admission

import (
	"slices"
	"time"

	"github.com/portolan-mesh/portolan/api/annotation"
	cniv1 "github.com/portolan-mesh/portolan/api/cni/v1"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// Rules are the mesh-wide settings that apply to every decision.
type Rules struct {
	// TrustDomain is the mesh's SPIFFE trust domain.
	TrustDomain string
	// ServiceRanges are the VIP ranges. A pod IP must not fall inside them.
	ServiceRanges model.Ranges
	// Bypass lists the namespaces whose pods never join, such as the mesh's own and the cluster's system namespaces.
	Bypass []string
	// ProbeServices returns an error if this node cannot capture connections to Kubernetes Services. It is called
	// only for a pod that would otherwise use the mesh for them. It may be nil.
	ProbeServices func() error
	// PortMode is the node's value of services.port.
	PortMode model.PortMode
}

// Decision says whether a pod joins the mesh, and with which configuration.
type Decision struct {
	// Meshed says whether the pod joins.
	Meshed bool
	// Reason explains the decision. For a pod that stays out, it may have a fix.
	Reason model.Problem
	// Pod is the pod's configuration. It is set if Meshed is true. If only an invalid access rule keeps the pod out, it
	// is set too, with Access.Unknown.
	Pod model.Pod
	// AccessProblems are the problems of the pod's dry run. Without a Workload, they include the problems of its settings.
	AccessProblems []model.Problem
	// Unknown are annotation keys under the mesh's prefixes that nothing reads.
	Unknown []string
	// Workload is the pod in the Kubernetes API, or nil in standalone mode.
	Workload *model.Workload
	// Services says whether the pod uses the mesh for Kubernetes Services.
	Services Verdict
	// StartError is set if the pod asks for that and cannot get it. A running pod stays as it is, but a new pod must not
	// start, because it would send plaintext.
	StartError error
	// NeedsSets is true if the plugin that programs the capture cannot use the node's port map. Package attach sets it.
	NeedsSets bool
	// IsStarting is true if the pod's containers wait for this ADD. Package attach sets it.
	IsStarting bool
}

// NeedsWorkload reports whether a decision depends on the pod in the Kubernetes API. It does
// not if the namespace or the runtime's copy of the annotations keeps the pod out.
func (r Rules) NeedsWorkload(req *cniv1.AddRequest) bool {
	return !slices.Contains(r.Bypass, req.GetCniArgs()[cniv1.ArgNamespace]) && runtimeOptIn(req) != annotation.Out
}

// runtimeOptIn returns what the runtime's copy of the annotations asks for.
func runtimeOptIn(req *cniv1.AddRequest) annotation.Managed {
	if !req.GetAnnotationsKnown() {
		return annotation.Unset
	}
	return annotation.OptIn(req.GetAnnotations())
}

// Decide turns a request into a decision. w is the pod in the Kubernetes API, or nil in standalone mode. Identity and
// annotations come from w, because the runtime's copy is older. now is the attachment's creation time.
//
// Decide fails for a bad annotation or an unusable name, because a pod whose ports are unknown must not run
// half-meshed. The error names the key, the value and the fix. It also fails for a pod whose access rule is invalid
// or would not be enforced. For a pod that has not started yet, the caller must also check Decision.StartError.
func (r Rules) Decide(req *cniv1.AddRequest, w *model.Workload, now time.Time) (Decision, error) {
	annotations := req.GetAnnotations()
	// The plugin also has a list of bypassed namespaces, so that such pods never wait for a registrar. The plugin's
	// list may be out of date.
	namespace := req.GetCniArgs()[cniv1.ArgNamespace]
	switch {
	case slices.Contains(r.Bypass, namespace):
		return Decision{Reason: model.Problem{Cause: describeBypassed(namespace)}}, nil
	case w != nil:
		annotations = w.Annotations
	case !req.GetAnnotationsKnown():
		return Decision{Reason: model.Problem{Cause: "the runtime passed no annotations", Fix: "declare the capability " + cniv1.CapabilityAnnotations + " in the conflist"}}, nil
	}
	asker := toWorkload(annotations, w)
	d, err := r.decideJoin(req, w, asker, now)
	if err != nil {
		return d, err
	}
	return r.addAccess(d, asker)
}

// decideJoin does the work of Decide, except for the access rule. asker is the result of toWorkload.
func (r Rules) decideJoin(req *cniv1.AddRequest, w *model.Workload, asker model.Workload, now time.Time) (Decision, error) {
	cfg, err := annotation.Parse(asker.Annotations)
	meshed, reason := decideMembership(cfg, w)
	// An invalid annotation matters only if the pod joins.
	if err != nil && meshed {
		return Decision{Workload: w}, err
	}
	verdict, wrong := r.DecideServices(asker)
	d := Decision{Reason: reason, Unknown: cfg.Unknown, Workload: w, Services: verdict}
	if verdict == Undecided {
		d.StartError = explainUndecided(asker, wrong)
	}
	switch {
	case meshed:
		if d.Pod, err = r.buildPod(req, cfg, w, now); err != nil {
			return Decision{Workload: w}, err
		}
	case verdict == Join || r.attachesForRule(asker):
		if d.Pod, err = r.buildUnnamedPod(req, cfg, w, now); err != nil {
			d.Reason = explainNoServices(model.ReasonUnmeshed, model.JoinProblems(model.ListProblems(err)))[0]
			d.Services, d.StartError = Undecided, err
			return d, nil
		}
		d.Reason = model.Problem{Cause: "attached to enforce its access rule"}
		d.Pod.Services = r.BuildServices(d.Pod, asker, model.ServicesStandby)
		if verdict == Join {
			d.Reason = model.Problem{Cause: "joined by " + annotation.KeyServices}
		}
	case len(wrong) > 0:
		d.Reason = wrong[0]
		return d, nil
	default:
		return d, nil
	}
	d.Meshed = true
	if verdict == Join {
		d.Pod.Services = r.BuildServices(d.Pod, asker, model.ServicesOn)
	}
	return d, nil
}

// decideMembership returns whether a pod joins, and why. The pod's annotations take precedence over its label, and its
// label over the namespace's label.
func decideMembership(cfg annotation.Config, w *model.Workload) (meshed bool, reason model.Problem) {
	switch {
	case w != nil && w.HostNetwork:
		return false, model.Problem{Cause: "the pod uses the node's network and has no separate ports to capture", Fix: "remove hostNetwork or the mesh's annotations from the pod"}
	case w != nil && w.Ending == model.Finished:
		return false, model.Problem{Cause: "the pod has terminated"}
	case cfg.Meshed:
		return true, model.Problem{Cause: "joined by annotation"}
	case cfg.Managed == annotation.Out:
		return false, model.Problem{Cause: annotation.KeyManaged + " is \"false\""}
	case w != nil && isDeniedMeshName(*w):
		return false, describeNetAdmin(*w, annotation.KeyManaged)
	case w != nil && w.OptIn == annotation.Joined:
		return true, model.Problem{Cause: "joined by the label " + annotation.KeyManaged}
	case w != nil && w.OptIn == annotation.Out:
		return false, model.Problem{Cause: "the label " + annotation.KeyManaged + " is \"false\""}
	case w != nil && !w.OptInProblem.IsZero():
		return false, w.OptInProblem
	}
	return false, model.Problem{Cause: "no port annotation and no " + annotation.KeyManaged}
}
