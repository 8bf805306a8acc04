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
func (r Rules) Outside(w model.Workload) (meshed bool, wrong []model.Problem) {
	if slices.Contains(r.Bypass, w.Namespace) {
		return false, checkBypassed(w)
	}
	meshed, wrong = checkOutside(w)
	verdict, outOfServices := r.DecideServices(w)
	if verdict == Undecided && !w.Running {
		outOfServices = nil // its ADD fails with the same cause
	}
	joins := meshed || verdict == Join || r.attachesForRule(w)
	ofAccess := r.checkAccessOutside(w, joins)
	return joins && len(ofAccess) == 0, slices.Concat(wrong, checkMisplaced(w), outOfServices, ofAccess)
}

// checkOutside implements Outside for the mesh name of a pod whose namespace is not bypassed.
func checkOutside(w model.Workload) (meshed bool, wrong []model.Problem) {
	cfg, err := annotation.Parse(w.Annotations)
	meshed, why := decideMembership(cfg, &w)
	keys := slices.DeleteFunc(slices.Sorted(maps.Keys(w.Annotations)), func(key string) bool { return key == annotation.KeyServices })
	switch {
	case meshed && err != nil:
		if w.Running {
			wrong = Refused(err)
		}
		return false, wrong
	case meshed && len(cfg.Unknown) > 0: // its ADD reports the same problem
		wrong = UnknownKeys(cfg.Unknown)
	case meshed:
	case cfg.Meshed: // a hostNetwork pod
		why.Reason = model.ReasonUnmeshed
		wrong = append(wrong, why)
	case isDeniedMeshName(w):
		wrong = append(UnknownKeys(cfg.Unknown), withEffect(model.ReasonUnmeshed, noMeshName, why))
	case w.Services.Asks && !w.HostNetwork: // Edits reports the rest once the pod is attached
		wrong = UnknownKeys(cfg.Unknown)
	case w.Running && why == w.OptInProblem: // a bad label does not fail the ADD
		wrong = append(wrong, withEffect(model.ReasonInvalid, notInMesh, why))
	case w.Running && len(cfg.Unknown) > 0: // its ADD may never have reached the registrar
		p := unknownKeys(cfg.Unknown)
		p.Severity = model.SeverityError
		p.Fix += "; " + why.WithEffect(notInMesh).String()
		wrong = append(wrong, p)
	case annotation.HasRule(w.Annotations, false): // checkAccessOutside reports it
	case w.Running && len(keys) > 0 && cfg.Managed == annotation.Unset && w.OptIn == annotation.Unset:
		// The pod has mesh annotations, but none of them opts it in.
		if !w.HostNetwork { // the reason for a hostNetwork pod already names a fix
			why.Fix = "add " + annotation.KeyPorts
		}
		wrong = append(wrong, withEffect(model.ReasonUnmeshed, notInMesh+", although it has the annotation "+strings.Join(keys, " and "), why))
	}
	return meshed, wrong
}

// checkBypassed returns the problem of a pod in a bypassed namespace. It has one only if it asks for the mesh, or has
// its own access rule.
func checkBypassed(w model.Workload) []model.Problem {
	if annotation.HasRule(w.Annotations, false) {
		return []model.Problem{withEffect(model.ReasonNotEnforced, notEnforced, explainBypassed(w.Namespace))}
	}
	cfg, _ := annotation.Parse(w.Annotations) // only the opt-in matters here
	if asks, _ := decideMembership(cfg, &w); !asks && !w.Services.Own {
		return nil
	}
	return []model.Problem{withEffect(model.ReasonUnmeshed, notInMesh+", although it opts in", explainBypassed(w.Namespace))}
}

func describeBypassed(namespace string) string { return "namespace " + namespace + " is bypassed" }

func explainBypassed(namespace string) model.Problem {
	return model.Problem{Cause: describeBypassed(namespace), Fix: "run the pod in another namespace, or remove this namespace from the setting bypassNamespaces"}
}

// WhyOutside returns why an unattached pod is not in the mesh, and how to fix that. meshed is true if the pod asks for
// the mesh and nothing in it keeps it out. ports is the value to suggest for the ports annotation. If that is the
// fix, why has ReasonUnmeshed and the key annotation.KeyPorts.
func (r Rules) WhyOutside(w model.Workload, ports string) (why model.Problem, meshed bool) {
	pod := func(verb string) string { return fmt.Sprintf("kubectl -n %s %s pod %s", w.Namespace, verb, w.Name) }
	cfg, err := annotation.Parse(w.Annotations)
	asks, why := decideMembership(cfg, &w)
	switch {
	case slices.Contains(r.Bypass, w.Namespace):
		return explainBypassed(w.Namespace), false
	case asks && err != nil:
		return model.JoinProblems(model.ListProblems(err)), false
	case asks:
		if _, err := PredictAccess(w); err != nil {
			return model.JoinProblems(model.ListProblems(err)), false
		}
		return describeNotJoined(w), true
	case w.HostNetwork || w.Ending == model.Finished || isDeniedMeshName(w) || why == w.OptInProblem:
		return why, false
	case cfg.Managed == annotation.Out || w.OptIn == annotation.Out:
		why.Fix = "to add it to the mesh: " + pod("annotate --overwrite") + " " + annotation.KeyManaged + "=true"
		return why, false
	case len(cfg.Unknown) > 0:
		return unknownKeys(cfg.Unknown), false
	}
	return model.Problem{
		Reason: model.ReasonUnmeshed, Key: annotation.KeyPorts, Cause: why.Cause,
		Fix: "to add it to the mesh: " + pod("annotate") + " " + annotation.KeyPorts + "=" + ports,
	}, false
}

func describeNotJoined(w model.Workload) model.Problem {
	return model.Problem{Cause: "it has not joined yet", Fix: fmt.Sprintf("check its events: kubectl -n %s describe pod %s", w.Namespace, w.Name)}
}
