package annotation

import (
	"strings"
	"testing"
)

// Every key has an effect or an error as a label, and so has every switch as an annotation of a Namespace.
func TestEveryKeyHasAPlace(t *testing.T) {
	t.Parallel()
	for _, key := range append(ownKeys(), KeyMetadataPrefix+"version", KeyAllowPrefix+"db", KeyDryRunPrefix+"db") {
		for _, onNamespace := range []bool{false, true} {
			set := keys{key: "true"}
			if found := FindMisplaced(set, nil, onNamespace); (len(found) == 0) != IsLabelKey(key) {
				t.Errorf("the label %s (on a Namespace: %t): %v", key, onNamespace, found)
			}
			if found := FindMisplaced(set, set, onNamespace); len(found) > 0 {
				t.Errorf("%s in both places: %v", key, found)
			}
		}
	}
}

// An error says where the key belongs.
func TestFindMisplaced(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		labels, annotations keys
		onNamespace         bool
		want                string
	}{
		{keys{KeyPorts: "80"}, keys{KeyPorts: "81"}, false, `endpoint.aether.io/ports="80": it has no effect as a label; make it an annotation`},
		{keys{KeyFailover: "mesh-a"}, nil, true, "it has no effect as a label; annotate the Service"},
		{keys{KeyPorts: "80"}, nil, true, "annotate the pod templates"},
		{keys{KeyAllowPrefix + "db": "none"}, nil, false, "annotate the namespace"},
		{keys{"aether.io/service": "true"}, nil, true, "unknown label; write aether.io/services"},
		{keys{"inbound.aether.io/mode": "on"}, nil, false, "unknown label; remove it"},
		{nil, keys{KeyServices: "true"}, true, "make it a label"},
		{nil, keys{"ratelimit.endpoint.aether.io/db": "80=1"}, true, "unknown annotation; write rate-limit.endpoint.aether.io/db"},
		{nil, keys{"rate-limits.aether.io/db": "80=1"}, true, "write rate-limit.endpoint.aether.io/db"},
		{nil, keys{KeyRateLimitPrefix + "My_DB": "80=1"}, true, "write rate-limit.endpoint.aether.io/my-db"},
		{keys{"ratelimit.endpoint.aether.io/db": "80"}, nil, true, "unknown label; write rate-limit.endpoint.aether.io/db"},
		{nil, keys{KeyRateLimitPrefix + "db": "80=1", "rate-limit.example.com/db": "1"}, true, ""},
		{keys{"aether.io/team-of-this-pod": "a", "app": "b"}, keys{KeyServices: "true"}, false, ""},
	} {
		if got := FindMisplaced(tt.labels, tt.annotations, tt.onNamespace).Error(); !strings.Contains(got, tt.want) || tt.want == "" && got != "" {
			t.Errorf("%v, %v: got %q, want %q", tt.labels, tt.annotations, got, tt.want)
		}
	}
}

// "false" in one place does not undo "true" in the other.
func TestMergeStrictLabel(t *testing.T) {
	t.Parallel()
	strict := func(value string) keys { return keys{KeyStrict: value} }
	for _, tt := range []struct {
		annotations, labels keys
		want                string
	}{
		{nil, nil, ""}, {nil, strict("true"), "true"}, {strict("False"), strict("true"), "true"}, {strict("true"), strict("false"), "true"},
	} {
		if got := MergeStrictLabel(tt.annotations, tt.labels)[KeyStrict]; got != tt.want {
			t.Errorf("%v and the label %v: got %q", tt.annotations, tt.labels, got)
		}
	}
}
