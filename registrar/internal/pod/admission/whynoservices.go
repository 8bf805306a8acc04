package admission

import (
	"fmt"
	"slices"

	"github.com/portolan-mesh/portolan/api/annotation"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// WhyNoServices returns the reason and the fix for a pod that does not use the mesh for Kubernetes Services. reported
// are the pod's current problems.
func (r Rules) WhyNoServices(w model.Workload, reported []model.Problem) model.Problem {
	verdict, found := r.DecideServices(w)
	switch {
	case slices.Contains(r.Bypass, w.Namespace):
		return explainBypassed(w.Namespace)
	case w.HostNetwork:
		return model.Problem{Cause: "it uses the node's network"}
	case len(found) > 0 && verdict != Join:
		return omitEffect(found[0])
	case w.Services.OptOut != "":
		return model.Problem{Cause: "it has " + w.Services.OptOut + "=false"}
	case !w.Services.Asks:
		return model.Problem{Cause: "its namespace lacks the label", Fix: fmt.Sprintf("kubectl label namespace %s --overwrite %s=true", w.Namespace, annotation.KeyServices)}
	}
	for _, p := range reported {
		if p.Reason == model.ReasonUnmeshed || p.Reason == model.ReasonInvalid || p.Reason == model.ReasonInvalidAccess {
			return omitEffect(p)
		}
	}
	return describeNotJoined(w)
}

// omitEffect removes the effect notUsingServices, which the callers of WhyNoServices state themselves.
func omitEffect(p model.Problem) model.Problem {
	if p.ExcludesServices {
		return model.Problem{Cause: p.Detail, Fix: p.Fix}
	}
	return p
}
