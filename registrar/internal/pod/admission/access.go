package admission

import (
	"errors"
	"fmt"

	"github.com/portolan-mesh/portolan/api/annotation"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
	"github.com/portolan-mesh/portolan/registrar/internal/setting"
)

// ErrRuleRefused marks the error of an ADD for a pod whose access rule exceeds a share of Envoy's memory.
var ErrRuleRefused = errors.New("the node has no room for the pod")

// notEnforced is the effect of a pod whose access rule has no effect.
const notEnforced = "the pod's access rule is not enforced"

// ResolveAccess returns the access rule that an attached pod's current annotations and namespace ask for.
func ResolveAccess(pod model.Pod, w model.Workload) (annotation.Access, error) {
	return annotation.ResolveAccess(DescribeAccess(pod, w))
}

// PredictAccess is like ResolveAccess for a pod that is not attached to this node. It returns the rule that the pod would
// get if it joined now.
func PredictAccess(w model.Workload) (annotation.Access, error) {
	return ResolveAccess(PredictPod(w), w)
}

// isRestricted reports whether a pod's rule refuses any caller. An invalid rule counts.
func isRestricted(w model.Workload) bool {
	resolved, err := PredictAccess(w)
	return err != nil || resolved.Rule.Restricts()
}

// UpdateAccess returns a running pod's access after a change of w, and the problems of its rule. The pod keeps its last
// valid rule, but not its dry run, which would describe outdated annotations.
func UpdateAccess(pod model.Pod, w model.Workload) (model.PodAccess, []model.Problem) {
	out := setting.Resolve(DescribeWorkload(pod, w), pod.Access) // Edits reports the errors
	out.Isolated = decideIsolated(w, pod.Access.Isolated)
	resolved, err := ResolveAccess(pod, w)
	if err != nil {
		out.DryRun = nil
		effect := "the pod keeps its last valid access rule"
		if !out.Unknown && !out.Rule.Restricts() {
			effect = "the pod still accepts every caller because its access rule is invalid"
		}
		return out, explainError(model.ReasonInvalidAccess, effect+", and gets no new ports", err)
	}
	out.Rule = resolved.Rule
	out.DryRun = resolved.DryRun
	out.Unknown = false
	return out, checkDryRun(resolved)
}

func checkDryRun(resolved annotation.Access) []model.Problem {
	if len(resolved.DryRunErrors) == 0 {
		return nil
	}
	return explainError(model.ReasonInvalidAccess, "the dry run has no effect", resolved.DryRunErrors)
}

// addAccess completes a decision with the pod's access rule, or returns why the pod must not start.
func (r Rules) addAccess(d Decision, w model.Workload) (Decision, error) {
	if !d.Meshed {
		if err := r.rejectOpenStart(w, d.Reason); err != nil {
			return Decision{Workload: d.Workload}, err
		}
		return d, nil
	}
	resolved, err := ResolveAccess(d.Pod, w)
	d.Pod.Access = model.PodAccess{Rule: resolved.Rule, DryRun: resolved.DryRun, Unknown: err != nil, Isolated: decideIsolated(w, true)}
	d.Meshed, d.AccessProblems = err == nil, checkDryRun(resolved)
	d.Pod.Access = setting.Resolve(DescribeWorkload(d.Pod, w), d.Pod.Access)
	if d.Workload == nil { // otherwise Edits reports them
		d.AccessProblems = append(d.AccessProblems, reviewSettings(d.Pod, w, d.Services, true)...)
	}
	return d, err
}

// rejectOpenStart returns an error if a pod that does not join the mesh has an access rule, and therefore must not
// start. why is the reason why it does not join. Pods that opt out may start, and so may pods that never asked for the
// mesh and have only their namespace's rule.
func (r Rules) rejectOpenStart(w model.Workload, why model.Problem) error {
	cfg, invalid := annotation.Parse(w.Annotations)
	asks := w.Services.Asks || !w.Services.Invalid.IsZero() || !w.OptInProblem.IsZero() || isDeniedMeshName(w)
	switch {
	case w.HostNetwork || w.Ending == model.Finished || cfg.Managed == annotation.Out || w.OptIn == annotation.Out && !asks:
		return nil
	case !asks && annotation.HasRule(w.Annotations, false):
		key := annotation.KeyAllow
		if _, ok := w.Annotations[key]; !ok {
			key = annotation.KeyStrict
		}
		return &annotation.Error{
			Key: key, Value: w.Annotations[key], Problem: "the pod does not opt in to the mesh",
			Fix: "add " + annotation.KeyPorts + " or the label " + annotation.KeyServices + "=true, or remove the key",
		}
	case !asks:
		return nil
	}
	if resolved, err := PredictAccess(w); err != nil || !resolved.Rule.Restricts() {
		return err
	}
	switch verdict, wrong := r.DecideServices(w); {
	case verdict != Undecided || invalid != nil:
		return fmt.Errorf("the pod has an access rule and cannot join the mesh: %w", why)
	case len(wrong) == 0:
		why = describePending()
	}
	return notYetError{why.WithEffect("the pod has an access rule and cannot join the mesh yet")}
}

// checkAccessOutside returns the problems of an unattached pod's access rule. joins says whether the pod would be
// attached without the rule.
func (r Rules) checkAccessOutside(w model.Workload, joins bool) []model.Problem {
	if joins {
		if _, err := PredictAccess(w); err != nil {
			return explainError(model.ReasonInvalidAccess, "the pod cannot join the mesh", err)
		}
		return nil
	}
	cfg, _ := annotation.Parse(w.Annotations) // checkOutside reports the error
	asks, why := decideMembership(cfg, &w)
	if asks {
		if w.Running && isRestricted(w) {
			return []model.Problem{{Reason: model.ReasonNotEnforced, Cause: notEnforced, Detail: "an invalid annotation keeps the pod out of the mesh"}}
		}
		return nil
	}
	if _, wrong := r.DecideServices(w); len(wrong) > 0 {
		why = wrong[0]
	}
	switch err := r.rejectOpenStart(w, why); {
	case errors.Is(err, ErrNotYet) && w.Isolation.Pending && w.Isolation.Error == "":
		return nil // a moment later it is adopted
	case err != nil:
		found := model.ListProblems(err)
		for i := range found {
			found[i].Reason = model.ReasonNotEnforced
		}
		return found
	case annotation.HasRule(w.Annotations, false) && isRestricted(w):
		return []model.Problem{withEffect(model.ReasonNotEnforced, notEnforced, why)}
	}
	return nil
}

// EnforcementFailed is the problem of an attached pod whose packet filter does not match its access rule.
func EnforcementFailed(err error) model.Problem {
	return explainFailure(model.ReasonNotEnforced, "the pod's access rule is not fully enforced, and the registrar is retrying", err)
}
