package annotation

import (
	"maps"
	"slices"
	"strings"

	"github.com/portolan-mesh/portolan/api/authority"
)

// IsLabelKey reports whether the mesh reads key as a label of a pod or a Namespace.
func IsLabelKey(key string) bool { return key == KeyManaged || key == KeyServices || key == KeyStrict }

// IsPodKey reports whether the mesh reads key as an annotation of a pod.
func IsPodKey(key string) bool { return isKnownKey(key) }

// IsNamespaceKey reports whether the mesh reads key as an annotation of a Namespace.
func IsNamespaceKey(key string) bool {
	return IsForOneService(key) || slices.Contains([]string{KeyExportTo, KeyHTTPPorts, KeyAllow, KeyStrict, KeyDryRun}, key)
}

// IsForOneService reports whether key is a Namespace's access rule, dry run or rate limit for the pods of one service.
func IsForOneService(key string) bool {
	_, isRule := CutServiceKey(key)
	_, isRateLimit := CutRateLimitKey(key)
	return isRule || isRateLimit
}

// MeantRateLimitKey returns the Namespace's key for rate limits that key misspells, or "".
func MeantRateLimitKey(key string) string {
	domain, name, _ := strings.Cut(lowerASCII(key), "/")
	first, _, _ := strings.Cut(domain, ".")
	isSimilar := editDistance(domain+"/", KeyRateLimitPrefix) <= maxEditDistance || Own(key) && editDistance(first, "rate-limit") <= maxEditDistance
	if meant := KeyRateLimitPrefix + authority.ToLabel(name); isSimilar && meant != key && IsForOneService(meant) {
		return meant
	}
	return ""
}

// MergeStrictLabel returns an object's annotations, with its label KeyStrict in place of an annotation that is absent or
// "false". It does not modify its arguments.
func MergeStrictLabel(annotations, labels map[string]string) map[string]string {
	label, isLabeled := labels[KeyStrict]
	if value, ok := annotations[KeyStrict]; !isLabeled || ok && lowerASCII(trimBlanks(value)) != "false" {
		return annotations
	}
	merged := map[string]string{}
	maps.Copy(merged, annotations)
	merged[KeyStrict] = label
	return merged
}

// FindMisplaced returns an error for each key of a pod or a Namespace that is a label but must be an annotation, or the
// reverse, for each label that is a misspelled key, and for a Namespace's misspelled KeyHTTPPorts or rate limit. A key that
// is in both places with the same value is in order, because a selector may need the label.
func FindMisplaced(labels, annotations map[string]string, onNamespace bool) (found Errors) {
	isRead := IsPodKey
	if onNamespace {
		isRead = IsNamespaceKey
	}
	for _, key := range slices.Sorted(maps.Keys(labels)) {
		e := &Error{Key: key, Value: labels[key], Problem: "it has no effect as a label"}
		switch value, ok := annotations[key]; {
		case !Own(key) || IsLabelKey(key) || ok && value == e.Value:
			continue
		case isRead(key):
			e.Remedy = "make it an annotation"
		case IsPodKey(key):
			e.Remedy = "annotate the pod templates"
		case IsNamespaceKey(key):
			e.Remedy = "annotate the namespace"
		case key == KeyFailover:
			e.Remedy = "annotate the Service"
		case IsAccessKey(key) || Meant(key) != "" || MeantRateLimitKey(key) != "":
			e.Problem, e.Remedy = "unknown label", SuggestAccessKey(key)
		default:
			continue
		}
		found = append(found, e)
	}
	for _, key := range []string{KeyManaged, KeyServices} {
		if value, ok := annotations[key]; ok && onNamespace && labels[key] != value {
			found = append(found, &Error{Key: key, Value: value, Problem: "it has no effect as an annotation of a namespace", Remedy: "make it a label"})
		}
	}
	for _, key := range slices.Sorted(maps.Keys(annotations)) {
		if onNamespace && key != KeyHTTPPorts && Meant(key) == KeyHTTPPorts {
			found = append(found, &Error{Key: key, Value: annotations[key], Problem: "unknown annotation", Remedy: "write " + KeyHTTPPorts})
		}
		// ParseNamespaceAccess reports the unknown access keys.
		if onNamespace && !IsAccessKey(key) && MeantRateLimitKey(key) != "" {
			found = append(found, &Error{Key: key, Value: annotations[key], Problem: "unknown annotation", Remedy: SuggestAccessKey(key)})
		}
	}
	return found[:min(len(found), maxErrors)]
}
