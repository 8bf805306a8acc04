package attach

import (
	"fmt"

	"github.com/portolan-mesh/portolan/registrar/internal/model"
	"github.com/portolan-mesh/portolan/registrar/internal/pod/admission"
)

// RuleBudget limits Envoy's memory for access rules. Mesh.AccessProblem reports the refused rules of running pods.
type RuleBudget interface {
	// ExplainRefusedRule returns why the pod's rule does not fit, or "". It also works before Mesh.AddPod.
	ExplainRefusedRule(pod model.Pod) string
	// ExplainRefusedDryRun returns why Envoy does not try the pod's dry run, or "".
	ExplainRefusedDryRun(key model.AttachmentKey) string
	// ExplainRefusedLimits returns why Envoy does not apply the pod's rate limits and faults, or "".
	ExplainRefusedLimits(key model.AttachmentKey) string
}

// checkRuleBudget returns an error if Envoy has no room for the rule of a pod that has not started yet. The pod would
// otherwise become Ready, and refuse calls that other pods can serve. A running pod is attached regardless, because it
// would admit everyone outside the mesh.
func checkRuleBudget(budget RuleBudget, d admission.Decision) error {
	if budget == nil || !d.IsStarting {
		return nil
	}
	if why := budget.ExplainRefusedRule(d.Pod); why != "" {
		return &Error{Kind: Protected, Err: fmt.Errorf("%w: %s", admission.ErrRuleRefused, why)}
	}
	return nil
}

// listBudgetProblems returns the problem of a pod whose rate limits or dry run do not fit.
func listBudgetProblems(budget RuleBudget, key model.AttachmentKey) []admission.Problem {
	if budget == nil {
		return nil
	}
	if why := budget.ExplainRefusedLimits(key); why != "" {
		return []admission.Problem{{Reason: admission.ReasonLimitsRefused, Message: why}}
	}
	if why := budget.ExplainRefusedDryRun(key); why != "" {
		return []admission.Problem{{Reason: admission.ReasonDryRunRefused, Message: why}}
	}
	return nil
}
