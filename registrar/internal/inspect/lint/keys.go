package lint

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"strconv"
	"strings"

	"github.com/portolan-mesh/portolan/api/annotation"
)

const moveToService = "move it to the Service's annotations"

// maxKeyBytes is the longest key that Kubernetes accepts: a prefix, a slash and a name.
const maxKeyBytes = 253 + 1 + 63

// isMeshKey reports whether key is one of the mesh's keys, or a misspelling of one.
func isMeshKey(key string) bool { return annotation.Own(key) || suggestKey(key) != "" }

// isSwitchKey reports whether key decides if a pod joins the mesh. A Namespace can have it only as a label.
func isSwitchKey(key string) bool {
	return key == annotation.KeyManaged || key == annotation.KeyServices
}

// suggestKey returns the key that a misspelled key probably stands for, or "".
func suggestKey(key string) string {
	lower := strings.ToLower(key)
	// The test for a part of "aether" spares most foreign keys the search.
	if len(key) > maxKeyBytes || !strings.Contains(lower, "aet") && !strings.Contains(lower, "er.io") {
		return ""
	}
	if meant := cmp.Or(annotation.Meant(key), annotation.MeantRateLimitKey(key)); meant != "" || !annotation.Own(key) {
		return meant
	}
	domain, name, _ := strings.Cut(lower, "/")
	first, _, _ := strings.Cut(domain, ".")
	for _, prefix := range []string{annotation.KeyAllowPrefix, annotation.KeyDryRunPrefix, annotation.KeyMetadataPrefix} {
		if strings.HasPrefix(prefix, first+".") && prefix+name != key {
			return prefix + name
		}
	}
	for _, subdomain := range []string{"endpoint.", "inbound.", "config.", "capture.", ""} {
		if meant := annotation.Meant(subdomain + "aether.io/" + name); meant != "" {
			return meant
		}
	}
	return ""
}

// checkUnknownKey reports a key that has no meaning on any object.
func (l *Linter) checkUnknownKey(o object, f field) {
	severity, fix := Warning, "check its spelling"
	switch meant := suggestKey(f.key); {
	case f.key == annotation.KeyFailover:
		l.add(o, f.line, Error, f.key+" has no effect here: "+moveToService)
		return
	case meant == annotation.KeyFailover && o.ref.Kind != "Service":
		severity, fix = Error, "annotate the Service with "+meant
	case meant != "":
		fix = "write " + meant
		if annotation.Own(f.key) || !isSwitchKey(meant) { // other.io/managed is as close to a key as a typo is
			severity = Error
		}
	case annotation.IsAccessKey(f.key): // its author believes that a rule is in force
		severity = Error
	}
	l.add(o, f.line, severity, "nothing reads "+formatKey(f.key)+": "+fix)
}

// formatKey quotes a key unless it is short and printable.
func formatKey(key string) string {
	if len(key) > maxKeyBytes || strconv.Quote(key) != `"`+key+`"` || strings.Contains(key, " ") {
		return annotation.Quote(key)
	}
	return key
}

// keySet holds the mesh's keys among the labels or the annotations of one object.
type keySet struct {
	fields []field
	// values has the known keys with scalar values.
	values map[string]string
	lines  map[string]int
}

// readKeys reads the labels or the annotations in metadata. It reports unknown keys, and values that are not strings.
func (l *Linter) readKeys(o object, metadata *value, section string) keySet {
	set := keySet{values: map[string]string{}, lines: map[string]int{}}
	for _, f := range metadata.get(section).listFields() {
		switch {
		case !isMeshKey(f.key):
		case !annotation.IsPodKey(f.key) && !annotation.IsNamespaceKey(f.key):
			l.checkUnknownKey(o, f)
		default:
			l.addKey(o, &set, f)
		}
	}
	return set
}

// addKey adds a known key to a set, and reports a value that is not a string.
func (l *Linter) addKey(o object, set *keySet, f field) {
	if f.value.kind == typeList || f.value.kind == typeMap {
		l.add(o, f.line, Error, fmt.Sprintf("the value of %s is a %s, and Kubernetes accepts only strings: write one string in quotes", formatKey(f.key), f.value.kind))
		return
	}
	if f.value.kind == typeNumber || f.value.kind == typeBoolean {
		l.add(o, f.line, Error, fmt.Sprintf("the value of %s is a %s, and Kubernetes accepts only strings: write %s", formatKey(f.key), f.value.kind, annotation.Quote(f.value.text)))
	}
	set.fields, set.values[f.key], set.lines[f.key] = append(set.fields, f), f.value.text, f.line
}

// has reports whether the set has the key of f with the same value.
func (s keySet) has(f field) bool {
	text, ok := s.values[f.key]
	return ok && text == f.value.text
}

// mergeStrictLabel adds an object's strict label to the values of its annotations.
func (s *keySet) mergeStrictLabel(labels keySet) {
	merged := annotation.MergeStrictLabel(s.values, labels.values)
	if !maps.Equal(merged, s.values) {
		s.values, s.lines[annotation.KeyStrict] = merged, labels.lines[annotation.KeyStrict]
	}
}

// addErrors reports each annotation.Error in err on the line of its key.
func (l *Linter) addErrors(o object, set keySet, err error) {
	list, ok := errors.AsType[annotation.Errors](err)
	if one, isOne := errors.AsType[*annotation.Error](err); isOne && !ok {
		list = annotation.Errors{one}
	}
	for _, e := range list {
		l.add(o, set.lines[e.Key], Error, e.Error())
	}
}

// checkSwitches validates aether.io/managed and aether.io/services in a set.
func (l *Linter) checkSwitches(o object, set keySet) {
	if text, ok := set.values[annotation.KeyManaged]; ok {
		_, err := annotation.ParseManaged(text)
		l.addErrors(o, set, err)
	}
	if text, ok := set.values[annotation.KeyServices]; ok {
		_, err := annotation.ParseServices(text)
		l.addErrors(o, set, err)
	}
}
