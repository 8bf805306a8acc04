package admission

import (
	"fmt"
	"slices"
	"strings"

	"github.com/portolan-mesh/portolan/api/annotation"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// WhyNoServices returns the reason and the fix for a pod that does not use the mesh for Kubernetes Services. reported
// are the pod's current problems.
func (r Rules) WhyNoServices(w model.Workload, reported []Problem) string {
	verdict, found := r.DecideServices(w)
	switch {
	case slices.Contains(r.Bypass, w.Namespace):
		return explainBypassed(w.Namespace)
	case w.HostNetwork:
		return "it uses the node's network"
	case len(found) > 0 && verdict != Join:
		return strings.TrimPrefix(found[0].Message, notUsingServices)
	case w.Services.OptOut != "":
		return "it has " + w.Services.OptOut + "=false"
	case !w.Services.Asks:
		return fmt.Sprintf("its namespace lacks the label: kubectl label namespace %s --overwrite %s=true", w.Namespace, annotation.KeyServices)
	}
	for _, p := range reported {
		if p.Reason == ReasonUnmeshed || p.Reason == ReasonInvalid || p.Reason == ReasonInvalidAccess {
			return strings.TrimPrefix(p.Message, notUsingServices)
		}
	}
	return fmt.Sprintf("it has not joined yet; check its events: kubectl -n %s describe pod %s", w.Namespace, w.Name)
}
