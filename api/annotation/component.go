package annotation

import (
	"crypto/sha256"
	"encoding/hex"
	"slices"
	"strings"

	"github.com/portolan-mesh/portolan/api/authority"
)

const (
	// componentSeparator is valid in a key's name, but not in a DNS label or a ServiceAccount. A component's name therefore
	// equals no other name, and cannot be mistaken for service.namespace.
	componentSeparator = "_"
	// maxKeyName is the longest text that Kubernetes accepts after a key's slash.
	maxKeyName = 63
)

// NameComponent returns the name of the pods with these values of the labels app.kubernetes.io/name and
// app.kubernetes.io/component, such as seaweedfs_master. It returns "" if one is missing. A name that would not fit into a key
// is shortened, and ends with a digest of both values.
func NameComponent(app, component string) string {
	app, component = authority.ToLabel(app), authority.ToLabel(component)
	if app == "" || component == "" {
		return ""
	}
	name := app + componentSeparator + component
	if len(name) <= maxKeyName {
		return name
	}
	digest := sha256.Sum256([]byte(name))
	suffix := "-" + hex.EncodeToString(digest[:4])
	room := maxKeyName - len(componentSeparator) - len(suffix)
	shorten := func(label string, length int) string { return strings.TrimRight(label[:min(len(label), length)], "-") }
	app = shorten(app, max(room/2, room-len(component)))
	return app + componentSeparator + shorten(component, room-len(app)) + suffix
}

// IsComponentName reports whether name has the form of a result of NameComponent.
func IsComponentName(name string) bool {
	app, component, _ := strings.Cut(name, componentSeparator)
	return len(name) <= maxKeyName && authority.ValidLabel(app) && authority.ValidLabel(component)
}

// CutComponent returns the part of a component's name that it shares with the other components, and any other name unchanged.
// That part is incomplete if NameComponent has shortened it.
func CutComponent(name string) string {
	app, _, _ := strings.Cut(name, componentSeparator)
	return app
}

// ValidName reports whether a workload can have this name.
func ValidName(name string) bool { return authority.ValidLabel(name) || IsComponentName(name) }

// FormatKey returns the Namespace's key for the pods with a name. prefix is KeyAllowPrefix, KeyDryRunPrefix or
// KeyRateLimitPrefix, and is replaced if the name is a component's.
func FormatKey(prefix, name string) string {
	if IsComponentName(name) {
		return findComponentPrefix(prefix) + name
	}
	return prefix + name
}

// findComponentPrefix returns the counterpart of a prefix for components, or "".
func findComponentPrefix(prefix string) string {
	switch prefix {
	case KeyAllowPrefix:
		return KeyComponentAllowPrefix
	case KeyDryRunPrefix:
		return KeyComponentDryRunPrefix
	case KeyRateLimitPrefix:
		return KeyComponentRateLimitPrefix
	}
	return ""
}

// CutKey is the reverse of FormatKey. ok is false for every other key.
func CutKey(key, prefix string) (name string, ok bool) {
	_, name, _ = strings.Cut(key, "/")
	if !ValidName(name) || FormatKey(prefix, name) != key {
		return "", false
	}
	return name, true
}

// SplitKey is like CutKey for all three prefixes.
func SplitKey(key string) (prefix, name string, ok bool) {
	for _, prefix := range listNamePrefixes() {
		if name, ok := CutKey(key, prefix); ok {
			return prefix, name, true
		}
	}
	return "", "", false
}

func listNamePrefixes() []string {
	return []string{KeyAllowPrefix, KeyDryRunPrefix, KeyRateLimitPrefix}
}

// suggestComponentKey returns the key that is meant by an unknown key whose prefix resembles one for components, or "".
func suggestComponentKey(key string) string {
	domain, name, _ := strings.Cut(lowerASCII(key), "/")
	if dotted := strings.Replace(name, ".", componentSeparator, 1); IsComponentName(dotted) {
		name = dotted
	}
	for _, prefix := range listNamePrefixes() {
		kind, _, _ := strings.Cut(prefix, ".")
		isSimilar := editDistance(domain+"/", findComponentPrefix(prefix)) <= maxEditDistance ||
			Own(key) && strings.Contains(domain, "component") && slices.Contains(strings.Split(domain, "."), kind)
		if isSimilar && ValidName(name) {
			return FormatKey(prefix, name)
		}
	}
	return ""
}

// formatCorrection returns the fix for a misspelled key. An underscore in its name may come from a label, or from a component's name.
func formatCorrection(key, meant string) string {
	_, name, _ := strings.Cut(key, "/")
	if prefix, corrected, ok := SplitKey(meant); ok && IsComponentName(name) && corrected != name {
		return "write " + FormatKey(prefix, name) + " for a component, or " + meant
	}
	return "write " + meant
}

// SplitNames separates the names of components from a pod's other names.
func SplitNames(names []string) (components, others []string) {
	end := 0
	for end < len(names) && IsComponentName(names[end]) {
		end++
	}
	return names[:end:end], names[end:]
}
