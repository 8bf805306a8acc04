package admission

import (
	"errors"
	"fmt"

	"github.com/portolan-mesh/portolan/api/annotation"
	cniv1 "github.com/portolan-mesh/portolan/api/cni/v1"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// ErrNotYet matches an error that is not caused by the pod, so that a later ADD may succeed.
var ErrNotYet = errors.New("the pod cannot join the mesh yet")

// notYetError makes an error match ErrNotYet. It adds no text, so that the message starts with the cause.
type notYetError struct{ error }

func (e notYetError) Unwrap() []error { return []error{e.error, ErrNotYet} }

// WithoutWorkload decides on a pod that was not found in the Kubernetes API in time. why is the lookup error. A pod
// fails if its annotations ask for the mesh, or if isListed says that it is labeled or may have an access rule. Any other
// pod starts unmeshed.
func WithoutWorkload(req *cniv1.AddRequest, isListed bool, why error) (Decision, error) {
	if isListed || runtimeOptIn(req) == annotation.Joined {
		return Decision{}, notYetError{why}
	}
	return Decision{Reason: model.Problem{Cause: fmt.Sprintf("it does not opt in by annotation, and its labels are not known (%v); it will be adopted if a label opts it in", why)}}, nil
}

// explainUndecided returns Decision.StartError for a pod whose verdict is Undecided. wrong are the verdict's problems.
func explainUndecided(w model.Workload, wrong []model.Problem) error {
	switch _, err := annotation.Parse(w.Annotations); {
	case !w.Services.Invalid.IsZero():
		return w.Services.Invalid
	case err != nil:
		return err
	case len(wrong) == 0:
		return notYetError{describePending()}
	}
	return notYetError{omitEffect(wrong[0])}
}

func describePending() model.Problem {
	return model.Problem{Cause: "the registrar has not listed the NetworkPolicies"}
}

// NotStarted returns the problems of a pod whose last ADD failed. They start with the cause, because kubectl and dashboards
// shorten long events.
func NotStarted(err error) []model.Problem {
	found := model.ListProblems(err)
	for i := range found {
		p := &found[i]
		p.Reason, p.Severity = model.ReasonUnmeshed, model.SeverityError
		if errors.Is(err, ErrRuleRefused) {
			p.Reason = model.ReasonRuleRefused
		}
		if p.Detail != "" {
			p.Detail += ", so "
		}
		p.Detail += "the pod cannot start"
	}
	return found
}
