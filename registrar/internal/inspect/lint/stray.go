package lint

import (
	"fmt"
	"maps"
	"slices"

	"github.com/portolan-mesh/portolan/api/annotation"
)

// stray is a pod's key on an object that has no pod template.
type stray struct {
	object
	placedKey
}

// checkStrays reports the strays that no pod has too.
func (l *Linter) checkStrays() {
	onPods := map[[2]string]bool{}
	for _, p := range l.pods {
		for _, f := range slices.Concat(p.labels.fields, p.annotations.fields) {
			onPods[[2]string{f.key, f.value.text}] = true
		}
	}
	for _, s := range l.strays {
		switch {
		case onPods[[2]string{s.key, s.value.text}]:
		case !annotation.IsPodKey(s.key) && !annotation.IsNamespaceKey(s.key):
			l.checkUnknownKey(s.object, s.field)
		default:
			severity, message := judgeStray(s.ref.Kind, s.key)
			l.add(s.object, s.line, severity, message)
		}
	}
}

// judgeStray describes one of the mesh's keys on a kind of object from which the mesh does not read it.
func judgeStray(kind, key string) (Severity, string) {
	severity, fix := Error, "move it to the pod template"
	switch {
	case key == annotation.KeyFailover:
		fix = moveToService
	case !annotation.IsPodKey(key):
		fix = "move it to the Namespace's annotations"
	case kind == "Service" && key == annotation.KeyServices:
		fix = `label the Namespace or the pod template instead; a Service can only opt out, with the value "false" in a label`
	case isSwitchKey(key):
		fix = "label the Namespace or the pod template instead"
	case key == annotation.KeyRateLimit:
		fix += ", or annotate the Namespace with " + annotation.KeyRateLimitPrefix + "NAME"
	case key == annotation.KeyFault:
		fix = useFaultCommand
	case annotation.IsBalancingKey(key):
		fix = "make it an annotation of a Service or a pod template"
	}
	if !slices.Contains([]string{"Service", "ServiceAccount", "Namespace"}, kind) {
		severity, fix = Warning, fix+", unless a controller copies it to pods"
	}
	return severity, fmt.Sprintf("%s has no effect on this %s: %s", formatKey(key), kind, fix)
}

// FindStrays returns the keys of a Service, a ServiceAccount or a Namespace that belong on another object. A key is
// harmless if one of the others, which are the pod templates and the Namespace, has it with the same value.
func FindStrays(ref Ref, own Metadata, others []Metadata) (found []Finding) {
	keys := map[string]string{}
	maps.Copy(keys, own.Annotations)
	if ref.Kind == "Service" { // the registrars validate them
		maps.DeleteFunc(keys, func(key, _ string) bool { return annotation.IsServiceKey(key) })
	}
	if ref.Kind == "Namespace" { // the registrars report the rest
		maps.DeleteFunc(keys, func(key, _ string) bool { return annotation.IsNamespaceKey(key) || isSwitchKey(key) })
	} else {
		for key, text := range own.Labels {
			if ref.Kind != "Service" || !isServiceLabel(key, text) { // the registrars validate that label too
				keys[key] = text
			}
		}
	}
	for _, key := range slices.Sorted(maps.Keys(keys)) {
		hasKey := func(m Metadata) bool { text, ok := m.lookup(key); return ok && text == keys[key] }
		if (annotation.IsPodKey(key) || annotation.IsNamespaceKey(key) || key == annotation.KeyFailover) && !slices.ContainsFunc(others, hasKey) {
			severity, message := judgeStray(ref.Kind, key)
			found = append(found, Finding{Severity: severity, Object: ref, Message: message})
		}
	}
	return found
}
