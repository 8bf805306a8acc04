package annotation

import (
	"strings"
	"testing"
)

// ownKeys returns the keys of a pod whose invalid values Parse or ResolveAccess rejects, and KeyServices.
func ownKeys() []string {
	return []string{
		KeyManaged, KeyServices, KeyPort, KeyPorts, KeyOnDemandPorts, KeyService, KeyWeight, KeyExportTo, KeyUpstreams, KeyHostRouting,
		KeyMaxConnections, KeyExcludePorts, KeyExcludeRanges, KeyRedirectAll, KeyStrict, KeyAllow, KeyDryRun,
	}
}

// The fix names the right key and a place in which the mesh reads it.
func TestSuggestFix(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		key            string
		at             Place
		template, want string
	}{
		{"endpoint.aether.io/fail-over", ServiceAnnotation, "", "write endpoint.aether.io/failover"},
		{"endpoint.aether.io/fail-over", ServiceLabel, "", "make it an annotation named endpoint.aether.io/failover"},
		{"endpoint.aether.io/fail-over", 0, "spec.template.metadata", "move it to the Service's annotations as endpoint.aether.io/failover"},
		{"aether.io/slow-start", NamespaceAnnotation, "", "move it to the Service's or the pod template's annotations as endpoint.aether.io/slow-start"},
		{"aether.io/service", NamespaceAnnotation, "", "make it a label named aether.io/services"},
		{"endpoint.aether.io/colour", ServiceAnnotation, "", "check its spelling"},
		{KeyAllowPrefix + "My_DB", NamespaceAnnotation, "", "write allow.inbound.aether.io/my-db"},
		{KeyDryRunPrefix + "db", PodAnnotation, "", "move it to the Namespace's annotations, or annotate the pod template with inbound.aether.io/dry-run"},
		{KeyRateLimit, ServiceAnnotation, "", "move it to the pod template's annotations, or annotate the Namespace with rate-limit.endpoint.aether.io/NAME"},
		{KeyRateLimit, 0, "spec.template.metadata", "move it to spec.template.metadata.annotations"},
		{KeyFault, 0, "spec.template.metadata", "remove it, and run `kubectl portolan fault`"},
		{KeyServices, ServiceLabel, "", `move it to the pod template's or the Namespace's labels; a Service can only opt out, with the value "false" in a label`},
	} {
		if got := SuggestFix(tt.key, tt.at, tt.template); got != tt.want {
			t.Errorf("%s at %b: got %q, want %q", tt.key, tt.at, got, tt.want)
		}
	}
}

// Every key has an effect or an error as a label, and so has every switch as an annotation of a Namespace.
func TestEveryKeyHasAPlace(t *testing.T) {
	t.Parallel()
	for _, row := range ListKeys() {
		key := row.Key
		if row.isPrefix() {
			key += "db"
		}
		if strings.HasPrefix(key, "component.") {
			key += "_master"
		}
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
		{keys{KeyFailover: "mesh-a"}, nil, true, "it has no effect as a label; move it to the Service's annotations"},
		{keys{KeyPorts: "80"}, nil, true, "move it to the pod template's annotations"},
		{keys{KeyAllowPrefix + "db": "none"}, nil, false, "move it to the Namespace's annotations"},
		{keys{"aether.io/service": "true"}, nil, true, "unknown label; write aether.io/services"},
		{keys{"inbound.aether.io/mode": "on"}, nil, false, "unknown label; check its spelling"},
		{nil, keys{KeyServices: "true"}, true, "make it a label"},
		{nil, keys{"ratelimit.endpoint.aether.io/db": "80=1"}, true, "unknown annotation; write rate-limit.endpoint.aether.io/db"},
		{nil, keys{"rate-limits.aether.io/db": "80=1"}, true, "write rate-limit.endpoint.aether.io/db"},
		{nil, keys{KeyRateLimitPrefix + "My_DB": "80=1"}, true, "write rate-limit.endpoint.aether.io/my-db"},
		{keys{"ratelimit.endpoint.aether.io/db": "80"}, nil, true, "unknown label; make it an annotation named rate-limit.endpoint.aether.io/db"},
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
