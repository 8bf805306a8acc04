package lint

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/portolan-mesh/portolan/api/annotation"
)

// placedKey is one of the mesh's keys, with the path of the map that contains it.
type placedKey struct {
	field
	path string
}

func (k placedKey) describePlace() string { return cmp.Or(formatKey(k.path), "the top level") }

// findKeys returns the mesh's keys anywhere in v, whose path is given, except in the values of skip and in the fields
// that only refer to keys.
func findKeys(v *value, path string, skip []*value) (found []placedKey) {
	if slices.Contains(skip, v) {
		return nil
	}
	for _, f := range v.listFields() {
		switch {
		case isMeshKey(f.key):
			found = append(found, placedKey{f, path})
		case !slices.Contains([]string{"selector", "matchLabels", "nodeSelector", "managedFields", "status"}, f.key):
			found = append(found, findKeys(f.value, joinPath(path, f.key), skip)...)
		}
	}
	for _, item := range v.listItems() {
		found = append(found, findKeys(item, path, skip)...)
	}
	return found
}

// joinPath appends a key to a path. It truncates the result, so that the cost of a walk does not depend on the lengths of
// the parents' keys.
func joinPath(path, key string) string {
	path = strings.TrimPrefix(path+"."+key, ".")
	return path[:min(len(path), maxKeyBytes)]
}

// Metadata holds the labels and annotations of an object or of a pod template.
type Metadata struct {
	Labels      map[string]string
	Annotations map[string]string
}

// lookup returns the value of a key that the mesh would read from a pod with this metadata.
func (m Metadata) lookup(key string) (string, bool) {
	if text, ok := m.Annotations[key]; ok || !annotation.IsLabelKey(key) {
		return text, ok
	}
	text, ok := m.Labels[key]
	return text, ok
}

// FindMisplaced returns the mesh's keys that are on a workload of a built-in kind instead of on its pod template.
func FindMisplaced(ref Ref, own, template Metadata) (found []Finding) {
	for _, section := range []struct {
		path   string
		values map[string]string
	}{{"metadata.annotations", own.Annotations}, {"metadata.labels", own.Labels}} {
		for _, key := range slices.Sorted(maps.Keys(section.values)) {
			if !annotation.Own(key) {
				continue
			}
			k := placedKey{field{key: key, value: &value{text: section.values[key]}}, section.path}
			if severity, message := judgeMisplaced(k, templatePath(ref.Kind), template); message != "" {
				found = append(found, Finding{Severity: severity, Object: ref, Message: message})
			}
		}
	}
	return found
}

// judgeMisplaced describes a key that is outside the metadata of the pod template at a path. The message is empty if the
// template has the key too, as it does when Kustomize or Helm adds common annotations.
func judgeMisplaced(k placedKey, path string, template Metadata) (Severity, string) {
	key, section, severity := k.key, "annotations", Error
	if !annotation.IsPodKey(key) && !annotation.IsNamespaceKey(key) {
		if key = cmp.Or(suggestKey(key), key); !annotation.Own(k.key) && isSwitchKey(key) || !annotation.IsPodKey(key) {
			severity = Warning // the key may belong to another tool
		}
	}
	if annotation.IsLabelKey(key) && strings.HasSuffix(k.path, "labels") {
		section = "labels"
	}
	problem := fmt.Sprintf("%s has no effect in %s, because the mesh reads only pods", formatKey(k.key), k.describePlace())
	target := joinPath(path, "metadata."+section)
	if path == "" {
		problem = fmt.Sprintf("%s has no effect in %s", formatKey(k.key), k.describePlace())
	}
	if key == annotation.KeyFailover {
		return Error, fmt.Sprintf("%s has no effect in %s: annotate the Service with %s", formatKey(k.key), k.describePlace(), key)
	}
	if annotation.IsNamespaceKey(key) && !annotation.IsPodKey(key) {
		return Error, problem + ": move it to the Namespace's annotations"
	}
	if text, ok := template.Annotations[k.key]; ok && key != k.key && text == k.value.text {
		return "", "" // the template's copy is reported as unknown
	}
	text, ok := template.lookup(key)
	switch {
	case ok && text == k.value.text:
		return "", ""
	case key == annotation.KeyFault:
		return severity, problem + ": " + useFaultCommand
	case ok:
		return Warning, fmt.Sprintf("%s, and they have the value %s: remove it, or change the pod template", problem, annotation.Quote(text))
	case key == annotation.KeyManaged && annotation.OptIn(template.Annotations) == annotation.OptIn(map[string]string{key: k.value.text}):
		severity = Warning // the pods join anyway
	}
	if key != k.key {
		target += " as " + formatKey(key)
	}
	return severity, problem + ": move it to " + target
}
