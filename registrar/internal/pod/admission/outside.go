package admission

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/portolan-mesh/portolan/api/annotation"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// Outside returns whether an unattached pod should be attached, and the problems of its annotations and labels. For a
// pod that is not running yet, the kubelet reports the failed ADD.
func (r Rules) Outside(w model.Workload) (meshed bool, wrong []Problem) {
	if slices.Contains(r.Bypass, w.Namespace) {
		return false, checkBypassed(w)
	}
	meshed, wrong = checkOutside(w)
	verdict, outOfServices := r.DecideServices(w)
	joins := meshed || verdict == Join || r.attachesForRule(w)
	ofAccess := r.checkAccessOutside(w, joins)
	return joins && len(ofAccess) == 0, slices.Concat(wrong, checkMisplaced(w), outOfServices, ofAccess)
}

// checkOutside implements Outside for the mesh name of a pod whose namespace is not bypassed.
func checkOutside(w model.Workload) (meshed bool, wrong []Problem) {
	cfg, err := annotation.Parse(w.Annotations)
	meshed, why := decideMembership(cfg, &w)
	keys := slices.DeleteFunc(slices.Sorted(maps.Keys(w.Annotations)), func(key string) bool { return key == annotation.KeyServices })
	switch {
	case meshed && err != nil:
		if w.Running {
			wrong = append(wrong, notInMesh(err.Error()))
		}
		return false, wrong
	case meshed && len(cfg.Unknown) > 0: // its ADD reports the same problem
		wrong = append(wrong, Problem{ReasonUnknown, unknownKeys(cfg.Unknown)})
	case meshed:
	case cfg.Meshed: // a hostNetwork pod
		wrong = append(wrong, Problem{ReasonUnmeshed, why})
	case isDeniedMeshName(w):
		wrong = append(UnknownKeys(cfg.Unknown), Problem{ReasonUnmeshed, noMeshName + why})
	case w.Services.Asks && !w.HostNetwork: // Edits reports the rest once the pod is attached
		wrong = UnknownKeys(cfg.Unknown)
	case w.Running && w.OptInProblem != "" && why == w.OptInProblem: // a bad label does not fail the ADD
		wrong = append(wrong, notInMesh(why))
	case w.Running && len(cfg.Unknown) > 0: // its ADD may never have reached the registrar
		wrong = append(wrong, Problem{ReasonUnknown, unknownKeys(cfg.Unknown) + "; " + notInMesh(why).Message})
	case annotation.HasRule(w.Annotations, false): // checkAccessOutside reports it
	case w.Running && len(keys) > 0 && cfg.Managed == annotation.Unset && w.OptIn == annotation.Unset:
		// The pod has mesh annotations, but none of them opts it in.
		if !w.HostNetwork { // the reason for a hostNetwork pod already names a fix
			why += "; add " + annotation.KeyPorts
		}
		wrong = append(wrong, Problem{ReasonUnmeshed, fmt.Sprintf("the pod is not in the mesh, although it has the annotation %s: %s",
			strings.Join(keys, " and "), why)})
	}
	return meshed, wrong
}

// checkBypassed returns the problem of a pod in a bypassed namespace. It has one only if it asks for the mesh, or has
// its own access rule.
func checkBypassed(w model.Workload) []Problem {
	if annotation.HasRule(w.Annotations, false) {
		return []Problem{{ReasonNotEnforced, notEnforced + explainBypassed(w.Namespace)}}
	}
	cfg, _ := annotation.Parse(w.Annotations) // only the opt-in matters here
	if asks, _ := decideMembership(cfg, &w); !asks && !w.Services.Own {
		return nil
	}
	return []Problem{{ReasonUnmeshed, fmt.Sprintf("the pod is not in the mesh, although it opts in: %s", explainBypassed(w.Namespace))}}
}

func describeBypassed(namespace string) string { return "namespace " + namespace + " is bypassed" }

func explainBypassed(namespace string) string {
	return describeBypassed(namespace) + "; run the pod in another namespace, or remove this namespace from the setting bypassNamespaces"
}

// WhyOutside returns why an unattached pod is not in the mesh, and how to fix that. meshed is true if the pod asks for
// the mesh and nothing in it keeps it out. ports is the value to suggest for the ports annotation.
func (r Rules) WhyOutside(w model.Workload, ports string) (why string, meshed bool) {
	pod := func(verb string) string { return fmt.Sprintf("kubectl -n %s %s pod %s", w.Namespace, verb, w.Name) }
	cfg, err := annotation.Parse(w.Annotations)
	asks, why := decideMembership(cfg, &w)
	switch {
	case slices.Contains(r.Bypass, w.Namespace):
		return explainBypassed(w.Namespace), false
	case asks && err != nil:
		return err.Error(), false
	case asks:
		if _, err := PredictAccess(w); err != nil {
			return err.Error(), false
		}
		return "it has not joined yet; check its events: " + pod("describe"), true
	case w.HostNetwork || w.Ending == model.Finished || isDeniedMeshName(w) || w.OptInProblem != "" && why == w.OptInProblem:
		return why, false
	case cfg.Managed == annotation.Out || w.OptIn == annotation.Out:
		return why + "; to add it to the mesh: " + pod("annotate --overwrite") + " " + annotation.KeyManaged + "=true", false
	case len(cfg.Unknown) > 0:
		return unknownKeys(cfg.Unknown), false
	}
	return why + "; to add it to the mesh: " + pod("annotate") + " " + annotation.KeyPorts + "=" + ports, false
}
