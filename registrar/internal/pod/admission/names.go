package admission

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/portolan-mesh/portolan/api/annotation"
	"github.com/portolan-mesh/portolan/api/authority"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// DescribeAccess returns the input of annotation.ResolveAccess for an attached pod. The namespace's keys for one service
// are selected by the stored names, so that a changed label changes nothing.
func DescribeAccess(pod model.Pod, w model.Workload) annotation.AccessSource {
	// Errors in other keys must not delay a revocation.
	listed, _ := parsePorts(w.Annotations)
	if !ListsPorts(w.Annotations) {
		listed.Ports = nil
	}
	aliases := pod.Aliases
	if aliases == nil {
		aliases = ListAliases(w, pod.Service.Name)
	}
	components := pod.Components
	if components == nil {
		components = w.Components
	}
	names := slices.Concat(components, []string{pod.Services.Name, pod.Service.Name})
	return annotation.AccessSource{
		Pod: w.Annotations, Namespace: w.NamespaceAccess, Aliases: aliases,
		Names: slices.DeleteFunc(names, func(name string) bool { return name == "" }),
		Ports: slices.Concat(w.ContainerPorts, listNumbers(pod.Ports), listNumbers(listed.Ports)),
	}
}

// PredictPod returns the name and the ports that an unattached pod would get if it joined now.
func PredictPod(w model.Workload) model.Pod {
	cfg, _ := annotation.Parse(w.Annotations) // an invalid pod does not join, whatever its rule is
	if named, _ := decideMembership(cfg, &w); !named && (w.Services.Asks || isDeniedMeshName(w)) {
		return model.Pod{
			Service:  model.ServiceKey{Name: chooseDisplayName(cmp.Or(w.AppNames...), w.Account)},
			Services: model.PodServices{Reported: cmp.Or(w.Components...)},
		}
	}
	return model.Pod{Service: model.ServiceKey{Name: cmp.Or(cfg.Service, w.Account)}, Ports: cfg.Ports}
}

// ListComponents returns the value of model.Pod.Components, which is never nil.
func ListComponents(w model.Workload) []string { return append([]string{}, w.Components...) }

// KeepNames gives a running pod's new configuration the names that it has stored.
func KeepNames(pod *model.Pod, stored model.Pod) {
	if stored.Aliases != nil {
		pod.Aliases = stored.Aliases
	}
	if stored.Components != nil {
		pod.Components = stored.Components
	}
}

// ChooseReported returns the value of model.PodServices.Reported. A pod with a mesh hostname has the name of that service, under
// which the calls to its hostname count.
func ChooseReported(pod model.Pod) string {
	if !pod.Unnamed {
		return ""
	}
	return cmp.Or(pod.Components...)
}

// ListAliases returns every name that a pod could have besides its current name, the most specific first. The
// ServiceAccount default is not among them, because unrelated workloads share it. The result is never nil.
func ListAliases(w model.Workload, current string) []string {
	aliases := []string{}
	names := append([]string{w.Annotations[annotation.KeyService]}, w.AppNames...)
	if w.Account != model.DefaultAccount {
		names = append(names, w.Account)
	}
	for _, name := range names {
		if name = authority.ToLabel(name); name != "" && name != current && !slices.Contains(aliases, name) {
			aliases = append(aliases, name)
		}
	}
	return aliases
}

// checkOverriddenKey returns a problem if a pod's mesh name comes from its ServiceAccount, and the key for that name
// replaces another rule that the pod would have without a mesh name. Nobody has chosen that name, and the replaced key
// is not reported as unused while other pods still match it.
func checkOverriddenKey(pod model.Pod, w model.Workload) []model.Problem {
	applied := annotation.KeyAllowPrefix + pod.Service.Name
	rule, hasKey := w.NamespaceAccess[applied]
	if _, isChosen := w.Annotations[annotation.KeyService]; isChosen || !hasKey {
		return nil
	}
	source := DescribeAccess(pod, w)
	for _, alias := range source.Aliases {
		key := annotation.KeyAllowPrefix + alias
		if other, ok := w.NamespaceAccess[key]; !ok {
			continue
		} else if other == rule || source.Selects(key) {
			return nil
		}
		// It is a warning, because the components of one chart often share a label, and each has its own key.
		return []model.Problem{{
			Reason: model.ReasonOverriddenKey, Severity: model.SeverityWarning,
			Cause: fmt.Sprintf("the pod is named after its ServiceAccount, so %s applies to it instead of %s", applied, key),
			Fix:   fmt.Sprintf("set %s to %s or %s in its template", annotation.KeyService, alias, pod.Service.Name),
		}}
	}
	return nil
}

// UnknownNamespaceKey is the problem of one of annotation.NamespaceAccess.Unknown.
func UnknownNamespaceKey(key string) model.Problem {
	return model.Problem{Reason: model.ReasonUnusedKey, Key: key, Cause: key + " is an unknown key and has no effect", Fix: annotation.SuggestAccessKey(key)}
}

// chooseDisplayName returns the name that an Unnamed pod has in the metrics and in its namespace's access keys.
func chooseDisplayName(preferred, fallback string) string {
	return cmp.Or(authority.ToLabel(preferred), authority.ToLabel(fallback))
}
