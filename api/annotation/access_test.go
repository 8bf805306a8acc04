package annotation

import (
	"errors"
	"maps"
	"slices"
	"strings"
	"testing"
)

type keys = map[string]string

func TestResolveAccess(t *testing.T) {
	t.Parallel()
	const a, b = "ns/shop/sa/a", "ns/shop/sa/b"
	for _, tt := range []struct {
		name           string
		pod, namespace keys
		rule, dryRun   string
		// origin is the origin of the entry for port 8080.
		origin string
	}{
		{name: "no rule", pod: keys{KeyStrict: "False"}, origin: "the default"},
		{name: "strict", pod: keys{KeyStrict: " TRUE\n"}, rule: "*=mesh", origin: KeyStrict + " on the pod"},
		{
			name: "a pod cannot undo strict", pod: keys{KeyStrict: "false"}, namespace: keys{KeyStrict: "true"},
			rule: "*=mesh", origin: KeyStrict + " on the namespace",
		},
		{
			name: "the pod precedes the namespace", pod: keys{KeyStrict: "true", KeyAllow: "8080=mesh"}, namespace: keys{KeyAllow: "*=none"},
			rule: "8080=mesh; *=none", origin: KeyAllow + " on the pod",
		},
		{
			name: "the service precedes the pod", pod: keys{KeyAllow: "8080=mesh; 9090=mesh"}, namespace: keys{KeyAllowPrefix + "payments": "8080=" + a},
			rule: "8080=" + a + "; 9090=mesh", origin: KeyAllowPrefix + "payments on the namespace",
		},
		{
			name: "the first name wins", namespace: keys{KeyAllowPrefix + "payments": "8080=" + a, KeyAllowPrefix + "renamed": "*=" + b},
			rule: "8080=" + a + "; *=" + b, origin: KeyAllowPrefix + "payments on the namespace",
		},
		{name: "an invalid key of another service", namespace: keys{KeyAllowPrefix + "orders": "bad"}, origin: "the default"},
		{name: "plaintext for an undeclared port", pod: keys{KeyAllow: "9100=10.0.0.0/8"}, rule: "9100=10.0.0.0/8", origin: "the default"},
		{name: "unknown keys without a restriction", pod: keys{KeyStrict: "false", "inbound.aether.io/alow": "x"}, origin: "the default"},
		{
			name: "a dry run replaces only its own key", pod: keys{KeyAllow: "8080=" + a + " " + b + "; 9090=none", KeyDryRun: "8080=" + a}, namespace: keys{KeyStrict: "true"},
			rule: "8080=" + a + " " + b + "; 9090=none; *=mesh", dryRun: "8080=" + a + "; *=mesh", origin: KeyAllow + " on the pod",
		},
		{name: "a dry run alone", namespace: keys{KeyDryRunPrefix + "payments": "*=none"}, dryRun: "*=none", origin: "the default"},
	} {
		got, err := ResolveAccess(AccessSource{Pod: tt.pod, Namespace: tt.namespace, Names: []string{"payments", "renamed"}, Ports: []uint16{8080, 9090}})
		if origin := got.Rule.Find(8080).Origin.String(); err != nil || got.Rule.String() != tt.rule || got.DryRun.String() != tt.dryRun || origin != tt.origin {
			t.Errorf("%s: got %q from %s, dry run %q, %v; want %q from %s, dry run %q", tt.name, got.Rule, origin, got.DryRun, err, tt.rule, tt.origin, tt.dryRun)
		}
	}
}

func TestResolveAccessErrors(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		pod, namespace keys
		want           string
	}{
		{pod: keys{KeyAllow: "9090=shop/a"}, want: `inbound.aether.io/allow="9090=shop/a": "shop/a": not a caller; write ns/<namespace>/sa/<name>, a CIDR or mesh`},
		{pod: keys{KeyAllow: ""}, want: `inbound.aether.io/allow="": empty value; write "*=none" to refuse everybody, or remove the key`},
		{pod: keys{KeyAllow: "9900=mesh"}, want: `inbound.aether.io/allow="9900=mesh": the pod does not declare port 9900; correct the number, or add a containerPort`},
		{pod: keys{KeyStrict: "yes"}, want: `inbound.aether.io/strict="yes": neither "true" nor "false"; write "true" to refuse plaintext`},
		{pod: keys{KeyStrict: "true", "inbound.aether.io/alow": "*=none"}, want: `inbound.aether.io/alow="*=none": unknown key; write inbound.aether.io/allow`},
		{pod: keys{KeyStrict: "true", KeyAllowPrefix + "a": "*=none"}, want: `allow.inbound.aether.io/a="*=none": unknown key; move it to the namespace`},
		{namespace: keys{KeyAllowPrefix + "payments": "80="}, want: `allow.inbound.aether.io/payments="80=": on the namespace: "80=": no callers; list them, or write "none"`},
		{
			namespace: keys{KeyStrict: "true", KeyAllowPrefix + "Payments": "*=none"},
			want:      `allow.inbound.aether.io/Payments="*=none": on the namespace: unknown key; write allow.inbound.aether.io/payments`,
		},
		{
			namespace: keys{KeyStrict: "true", KeyDryRunPrefix + "db_v2.eu": "*=none"},
			want:      `dry-run.inbound.aether.io/db_v2.eu="*=none": on the namespace: unknown key; write dry-run.inbound.aether.io/db-v2-eu`,
		},
		{
			namespace: keys{KeyStrict: "true", KeyAllowPrefix + "_": "*=none"},
			want:      `allow.inbound.aether.io/_="*=none": on the namespace: unknown key; remove it, or correct its spelling`,
		},
	} {
		got, err := ResolveAccess(AccessSource{Pod: tt.pod, Namespace: tt.namespace, Names: []string{"payments"}, Ports: []uint16{9090}})
		if _, ok := errors.AsType[Errors](err); !ok || err.Error() != tt.want || got.Rule != nil {
			t.Errorf("got %q and %v, want the error %s", got.Rule, err, tt.want)
		}
	}
}

// A dry run refuses nobody, so a mistake in it must not keep a pod from starting or a rule from changing.
func TestInvalidDryRun(t *testing.T) {
	t.Parallel()
	got, err := ResolveAccess(AccessSource{Pod: keys{KeyAllow: "*=mesh", KeyDryRun: "*=none"}, Namespace: keys{KeyDryRun: "bad"}})
	if err != nil || got.Rule.String() != "*=mesh" || got.DryRun != nil || len(got.DryRunErrors) != 1 {
		t.Errorf("got %+v, %v, want the rule, no dry run and one error for it", got, err)
	}
}

func TestHasRule(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		key, value         string
		onPod, onNamespace bool
	}{
		{KeyStrict, "true", true, true},
		{KeyStrict, "ture", true, true},
		{KeyStrict, " False", false, false},
		{KeyAllow, "", true, true},
		{KeyAllowPrefix + "payments", "*=none", false, true},
		{KeyDryRun, "*=none", false, false},
		{"inbound.aether.io/alow", "*=none", false, false},
	} {
		if annotations := (keys{tt.key: tt.value}); HasRule(annotations, false) != tt.onPod || HasRule(annotations, true) != tt.onNamespace {
			t.Errorf("%v: want %t on a pod and %t on a namespace", annotations, tt.onPod, tt.onNamespace)
		}
	}
}

func TestParseNamespaceAccess(t *testing.T) {
	t.Parallel()
	got := ParseNamespaceAccess(keys{KeyAllow: "*=none", KeyDryRunPrefix + "a": "1=mesh", KeyAllowPrefix + "b": "bad", "inbound.aether.io/x": "", "other": ""})
	if valid := slices.Sorted(maps.Keys(got.Rules)); !slices.Equal(valid, []string{KeyDryRunPrefix + "a", KeyAllow}) || len(got.Errors) != 2 || len(got.Unknown) != 1 {
		t.Errorf("got %+v, want two rules, two errors and one unknown key", got)
	}
	if got := ParseNamespaceAccess(keys{"inbound.aether.io/x": ""}); got.Errors != nil || len(got.Unknown) != 1 {
		t.Errorf("got %+v, want only an unknown key", got)
	}
}

// Every message fits on one line, and a pod whose own keys ask for a rule either gets one or an error.
func FuzzResolveAccess(f *testing.F) {
	f.Add(KeyAllow, "8080=mesh", KeyAllowPrefix+"payments", "*=none")
	f.Add(KeyStrict, "true", KeyDryRunPrefix+strings.Repeat("a", 63), "80="+strings.Repeat("1", 99))
	f.Add(KeyDryRun, "*=none", KeyAllow, "80=ns/"+strings.Repeat("A", 99))
	f.Fuzz(func(t *testing.T, podKey, podValue, namespaceKey, namespaceValue string) {
		name, _ := CutServiceKey(namespaceKey)
		source := AccessSource{Pod: keys{podKey: podValue}, Namespace: keys{namespaceKey: namespaceValue}, Names: []string{name}, Ports: []uint16{8080}}
		got, err := ResolveAccess(source)
		errs, _ := errors.AsType[Errors](err)
		for _, e := range slices.Concat(errs, got.DryRunErrors) {
			if len(e.Error()) >= maxLine || strings.Contains(e.Error(), "\n") {
				t.Errorf("not one short line: %q", e)
			}
		}
		if HasRule(source.Pod, false) && err == nil && len(got.Rule) == 0 {
			t.Errorf("%v gives neither a rule nor an error", source.Pod)
		}
	})
}

// The key of the first alias that has one applies, unless the pod's own name has a key. A dry run under a more specific
// name shows what that key would do, and leaves the rule alone. An alias never widens the pod's own rule.
func TestAliases(t *testing.T) {
	t.Parallel()
	const allow, try = KeyAllowPrefix, KeyDryRunPrefix
	for _, tt := range []struct {
		pod, namespace keys
		rule, dryRun   string
		unused         []string
	}{
		{pod: keys{KeyAllow: "80=ns/a/sa/db"}, namespace: keys{allow + "account": "*=anyone"}, rule: "80=ns/a/sa/db; *=anyone"},
		{pod: keys{KeyAllow: "*=none"}, namespace: keys{allow + "account": "80=mesh"}, rule: "80=none; *=none"},
		{pod: keys{KeyAllow: "80=mesh 10.0.0.0/8; 81=mesh"}, namespace: keys{allow + "app": "80=ns/a/sa/b 10.1.0.0/16"}, rule: "80=ns/a/sa/b 10.1.0.0/16; 81=mesh"},
		{pod: keys{KeyAllow: "80=ns/a/sa/*; 81=anyone"}, namespace: keys{allow + "app": "80=ns/a/sa/b; *=none"}, rule: "80=ns/a/sa/b; 81=none; *=none"},
		{pod: keys{KeyAllow: "81=anyone"}, namespace: keys{allow + "app": "80=none", KeyAllow: "*=none"}, rule: "80=none; 81=anyone; *=none"},
		{pod: keys{KeyAllow: "80=mesh"}, namespace: keys{allow + "app": "80=ns/a/sa/b 10.1.0.0/16"}, rule: "80=ns/a/sa/b"},
		{pod: keys{KeyAllow: "80=ns/a/sa/c"}, namespace: keys{allow + "app": "80=ns/a/sa/b"}, rule: "80=none"},
		{pod: keys{KeyStrict: "true"}, namespace: keys{allow + "account": "*=anyone"}, rule: "*=mesh"},
		{pod: keys{KeyStrict: "true", KeyAllow: "81=anyone"}, namespace: keys{allow + "app": "80=ns/a/sa/b 10.1.0.0/16"}, rule: "80=ns/a/sa/b; 81=anyone; *=mesh"},
		{pod: keys{KeyAllow: "80=mesh; 80 /a=none"}, namespace: keys{allow + "app": "*=anyone"}, rule: "80=mesh; 80 /a=none; *=anyone"},
		{pod: keys{KeyAllow: "80=ns/a/sa/b"}, namespace: keys{allow + "app": "80=none; 80 /a=mesh"}, rule: "80=none; 80 /a=ns/a/sa/b"},
		{pod: keys{KeyAllow: "80=mesh; 80 /a=none"}, namespace: keys{allow + "own": "80=mesh"}, rule: "80=mesh"},
		{pod: keys{KeyAllow: "80=none"}, namespace: keys{allow + "own": "80=mesh"}, rule: "80=mesh"},
		{namespace: keys{allow + "app": "80=mesh", KeyAllow: "*=none"}, rule: "80=mesh; *=none"},
		{namespace: keys{allow + "app": "80=mesh", allow + "account": "*=anyone"}, rule: "80=mesh", unused: []string{allow + "account"}},
		{namespace: keys{allow + "own": "80=none", allow + "app": "x"}, rule: "80=none", unused: []string{allow + "app"}},
		{namespace: keys{allow + "app": "80=mesh; 81=mesh", try + "own": "80=none"}, rule: "80=mesh; 81=mesh", dryRun: "80=none"},
		{namespace: keys{allow + "account": "80=mesh", try + "account": "80=none"}, rule: "80=mesh", dryRun: "80=none"},
		{namespace: keys{allow + "own": "80=mesh", try + "app": "80=none", allow + "other": "*=none"}, rule: "80=mesh", unused: []string{try + "app", allow + "other"}},
	} {
		source := AccessSource{Pod: tt.pod, Ports: []uint16{80, 81}, Namespace: tt.namespace, Names: []string{"own"}, Aliases: []string{"app", "account"}}
		if got, err := ResolveAccess(source); err != nil || got.Rule.String() != tt.rule || got.DryRun.String() != tt.dryRun {
			t.Errorf("%v: got %q and the dry run %q (%v)", tt.namespace, got.Rule, got.DryRun, err)
		}
		for key := range tt.namespace {
			if source.Selects(key) == slices.Contains(tt.unused, key) {
				t.Errorf("%v: Selects(%s) is %t", tt.namespace, key, source.Selects(key))
			}
		}
	}
}
