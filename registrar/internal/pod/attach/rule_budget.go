package attach

import (
	"fmt"

	"github.com/portolan-mesh/portolan/registrar/internal/model"
	"github.com/portolan-mesh/portolan/registrar/internal/pod/admission"
)

// RuleBudget limits Envoy's memory for access rules. Mesh.AccessProblem reports the refused rules of running pods.
type RuleBudget interface {
	// ExplainRefusedRule returns why the pod's rule does not fit, or the zero value. It also works before Mesh.AddPod.
	ExplainRefusedRule(pod model.Pod) model.Problem
	// ExplainRefusedDryRun returns why Envoy does not try the pod's dry run, or the zero value.
	ExplainRefusedDryRun(key model.AttachmentKey) model.Problem
	// ExplainRefusedLimits returns why Envoy does not apply the pod's rate limits and faults, or the zero value.
	ExplainRefusedLimits(key model.AttachmentKey) model.Problem
}

// checkRuleBudget returns an error if Envoy has no room for the rule of a pod that has not started yet. The pod would
// otherwise become Ready, and refuse calls that other pods can serve. A running pod is attached regardless, because it
// would admit everyone outside the mesh.
func checkRuleBudget(budget RuleBudget, d admission.Decision) error {
	if budget == nil || !d.IsStarting {
		return nil
	}
	if why := budget.ExplainRefusedRule(d.Pod); !why.IsZero() {
		return &Error{Kind: NotReady, Err: fmt.Errorf("%w: %w", admission.ErrRuleRefused, why)}
	}
	return nil
}

// listBudgetProblems returns the problem of a pod whose rate limits or dry run do not fit.
func listBudgetProblems(budget RuleBudget, key model.AttachmentKey) []model.Problem {
	if budget == nil {
		return nil
	}
	if why := budget.ExplainRefusedLimits(key); !why.IsZero() {
		return []model.Problem{why}
	}
	if why := budget.ExplainRefusedDryRun(key); !why.IsZero() {
		return []model.Problem{why}
	}
	return nil
}
