package annotation_test

import (
	"fmt"
	"strings"
	"testing"

	"k8s.io/apimachinery/pkg/api/validate/content"

	"github.com/portolan-mesh/portolan/api/annotation"
	"github.com/portolan-mesh/portolan/api/authority"
)

func TestNameComponent(t *testing.T) {
	t.Parallel()
	long := strings.Repeat("a", 63)
	for _, c := range []struct{ app, component, want string }{
		{"seaweedfs", "master", "seaweedfs_master"},
		{"My_App.v2", "Query_Frontend", "my-app-v2_query-frontend"},
		{"seaweedfs", "", ""},
		{"", "master", ""},
		{long[:56], "master", long[:56] + "_master"},
		// These names are stored in users' keys, so they can never change.
		{long, "master", long[:47] + "_master-9485a81d"},
		{"db", long, "db_" + long[:51] + "-021d4a11"},
	} {
		if got := annotation.NameComponent(c.app, c.component); got != c.want {
			t.Errorf("NameComponent(%q, %q) = %q, want %q", c.app, c.component, got, c.want)
		}
	}
	if a, b := annotation.NameComponent(long, long[:62]+"x"), annotation.NameComponent(long, long[:62]+"y"); a == b {
		t.Errorf("two long components are both named %s", a)
	}
}

func FuzzNameComponent(f *testing.F) {
	f.Add("seaweedfs", "master")
	f.Add(strings.Repeat("a-", 31)+"a", strings.Repeat("b.", 31)+"b")
	f.Add("a_b", "_")
	f.Fuzz(func(t *testing.T, app, component string) {
		name := annotation.NameComponent(app, component)
		if name == "" {
			return
		}
		if authority.ValidLabel(name) || !strings.HasPrefix(authority.ToLabel(app), annotation.CutComponent(name)) {
			t.Errorf("%q is a DNS label, or does not start like %q", name, app)
		}
		for _, prefix := range []string{annotation.KeyAllowPrefix, annotation.KeyDryRunPrefix, annotation.KeyRateLimitPrefix} {
			key := annotation.FormatKey(prefix, name)
			if errs := content.IsLabelKey(key); len(errs) > 0 {
				t.Errorf("Kubernetes rejects %s: %v", key, errs)
			}
			if gotPrefix, got, _ := annotation.SplitKey(key); gotPrefix != prefix || got != name {
				t.Errorf("SplitKey(%q) = %q, %q", key, gotPrefix, got)
			}
			// v0.6.0 starts no pod in a namespace with a rule and an unknown key in this domain.
			if strings.Contains(key, "inbound.aether.io/") {
				t.Errorf("v0.6.0 would not ignore %s", key)
			}
		}
	})
}

func TestComponentPrecedence(t *testing.T) {
	t.Parallel()
	const (
		own, ownDryRun       = "component.allow.aether.io/fs_master", "component.dry-run.aether.io/fs_master"
		shared, sharedDryRun = "allow.inbound.aether.io/fs", "dry-run.inbound.aether.io/fs"
		alias                = "allow.inbound.aether.io/storage"
	)
	type keys = map[string]string
	for name, c := range map[string]struct {
		namespace, pod keys
		rule, dryRun   string
	}{
		"the shared key replaces the pod's entry": {
			namespace: keys{shared: "80=anyone", alias: "81=none"}, pod: keys{annotation.KeyAllow: "80=none"}, rule: "80=anyone",
		},
		"the component's key comes first for its ports": {namespace: keys{own: "80=none", shared: "80=mesh; 81=mesh"}, rule: "80=none; 81=mesh"},
		"its wildcard covers the shared key's ports":    {namespace: keys{own: "*=none", shared: "80=mesh"}, rule: "*=none"},
		"another component's key has no effect":         {namespace: keys{"component.allow.aether.io/fs_filer": "80=none", shared: "80=mesh"}, rule: "80=mesh"},
		"an alias stays in force, and stays limited": {
			namespace: keys{own: "80=mesh", alias: "81=anyone"}, pod: keys{annotation.KeyAllow: "81=mesh"}, rule: "80=mesh; 81=mesh",
		},
		"the component's dry run":       {namespace: keys{ownDryRun: "80=none", shared: "80=mesh; 81=mesh"}, rule: "80=mesh; 81=mesh", dryRun: "80=none; 81=mesh"},
		"the shared dry run comes last": {namespace: keys{own: "80=mesh", sharedDryRun: "80=none; 81=none"}, rule: "80=mesh", dryRun: "80=mesh; 81=none"},
	} {
		got, err := annotation.ResolveAccess(annotation.AccessSource{
			Namespace: c.namespace, Pod: c.pod, Names: []string{"fs_master", "fs"}, Aliases: []string{"storage"}, Ports: []uint16{80, 81},
		})
		if err != nil || got.Rule.String() != c.rule || got.DryRun.String() != c.dryRun {
			t.Errorf("%s: got the rule %q, the dry run %q and the error %v, want %q and %q", name, got.Rule, got.DryRun, err, c.rule, c.dryRun)
		}
	}
	if !annotation.HasRule(keys{own: "80=none"}, true) || annotation.HasRule(keys{ownDryRun: "80=none"}, true) {
		t.Error("a component's rule must make new pods wait, and its dry run must not")
	}
}

func TestComponentRateLimits(t *testing.T) {
	t.Parallel()
	limits, errs := annotation.ResolveRateLimits(annotation.AccessSource{Names: []string{"fs_master", "fs"}, Namespace: map[string]string{
		"component.rate-limit.aether.io/fs_master": "80=5", "component.rate-limit.aether.io/fs_filer": "82=5", "rate-limit.endpoint.aether.io/fs": "80=9; 81=9",
	}}, nil)
	var got []string
	for _, l := range limits {
		got = append(got, fmt.Sprint(l.Port, " ", l.Origin.Key))
	}
	if want := "80 component.rate-limit.aether.io/fs_master, 81 rate-limit.endpoint.aether.io/fs"; strings.Join(got, ", ") != want || len(errs) > 0 {
		t.Errorf("got %q and %v, want %s", got, errs, want)
	}
}

func TestSuggestComponentKey(t *testing.T) {
	t.Parallel()
	for key, want := range map[string]string{
		"allow.inbound.aether.io/fs_master":        "component.allow.aether.io/fs_master for a component, or allow.inbound.aether.io/fs-master",
		"rate-limit.endpoint.aether.io/fs_master":  "component.rate-limit.aether.io/fs_master for a component, or rate-limit.endpoint.aether.io/fs-master",
		"components.allow.aether.io/fs_master":     "component.allow.aether.io/fs_master",
		"allow.component.aether.io/fs_master":      "component.allow.aether.io/fs_master",
		"component.allow.aether.io/FS.master":      "component.allow.aether.io/fs_master",
		"component.allow.aether.io/fs":             "allow.inbound.aether.io/fs",
		"component.rate-limit.aether.io/fs.master": "component.rate-limit.aether.io/fs_master",
	} {
		if got := annotation.SuggestFix(key, annotation.NamespaceAnnotation, ""); got != "write "+want {
			t.Errorf("the fix for %s is %q, want it to name %s", key, got, want)
		}
	}
}
