package collect

import (
	"cmp"
	"slices"

	"github.com/portolan-mesh/portolan/api/annotation"
	"github.com/portolan-mesh/portolan/api/authority"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/audit"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// ExplainKeys returns the result for each name in source, which describes the pod w.
func ExplainKeys(source annotation.AccessSource, w model.Workload) audit.KeyChoice {
	var names []audit.PodName
	for _, name := range slices.Concat(source.Names, source.Aliases) {
		if slices.ContainsFunc(names, func(n audit.PodName) bool { return n.Name == name }) {
			continue
		}
		key, result := annotation.FormatKey(annotation.KeyAllowPrefix, name), audit.KeyLimited
		switch _, isSet := source.Namespace[key]; {
		case !isSet:
			result = audit.KeyNotSet
		case !source.Selects(key):
			result = audit.KeyIgnored
		case slices.Contains(source.Names, name):
			result = audit.KeyApplies
		}
		names = append(names, audit.PodName{Name: name, Source: findNameSource(name, w), Key: result})
	}
	// Pods that differ only in names without an effect share one choice in the report.
	for len(names) > 1 && names[len(names)-1].Key == audit.KeyNotSet {
		names = names[:len(names)-1]
	}
	_, others := annotation.SplitNames(source.Names)
	return audit.KeyChoice{Names: names, Main: cmp.Or(others...)}
}

// findNameSource returns the value of audit.PodName.Source. A running pod keeps its names, so it may no longer have the source.
func findNameSource(name string, w model.Workload) string {
	matches := func(value string) bool { return authority.ToLabel(value) == name }
	switch {
	case slices.Contains(w.Components, name):
		return "labels app.kubernetes.io/name and app.kubernetes.io/component"
	case matches(w.Annotations[annotation.KeyService]):
		return "annotation " + annotation.KeyService
	case w.HasNameLabel && matches(w.AppNames[0]):
		return "label app.kubernetes.io/name"
	case slices.ContainsFunc(w.AppNames, matches):
		return "app label"
	case matches(w.Account):
		return "ServiceAccount"
	}
	return "former label or annotation"
}
