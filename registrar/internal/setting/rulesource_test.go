package setting_test

import (
	"testing"

	"github.com/portolan-mesh/portolan/api/access"
	"github.com/portolan-mesh/portolan/api/annotation"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
	"github.com/portolan-mesh/portolan/registrar/internal/setting"
)

// One command admits several callers. There is none if it would admit others, discard an edit, or have no effect.
func TestMergeGrants(t *testing.T) {
	t.Parallel()
	type keys = map[string]string
	const web, alias = annotation.KeyAllowPrefix + "web", annotation.KeyAllowPrefix + "app"
	const a, annotate = "spiffe://td/ns/shop/sa/a", "kubectl annotate --overwrite namespace shop "
	for name, tt := range map[string]struct {
		pod, namespace keys
		caller, want   string
	}{
		"second caller":    {nil, keys{web: "80=ns/shop/sa/b; *=none"}, a, annotate + "'" + web + "=80=ns/shop/sa/a ns/shop/sa/b; *=none'"},
		"bare pod":         {keys{annotation.KeyAllow: "80=none"}, nil, a, "kubectl -n shop annotate --overwrite pod web-1 inbound.aether.io/allow=80=ns/shop/sa/a"},
		"alias":            {nil, keys{alias: "90=none", annotation.KeyAllow: "*=none"}, a, annotate + "'" + alias + "=80=ns/shop/sa/a; 90=none'"},
		"limited alias":    {keys{annotation.KeyAllow: "80=none"}, keys{alias: "80=none"}, a, ""},
		"already admitted": {nil, keys{web: "80=mesh ns/shop/sa/a"}, a, ""},
		"invalid":          {nil, keys{web: "80=nobody"}, a, ""},
		"pattern as an ID": {nil, keys{web: "80=none"}, "spiffe://other/*", ""},
		"entry in an ID":   {nil, keys{web: "80=none"}, "spiffe://other/a; 90=anyone", ""},
	} {
		w := setting.Workload{
			Pod: tt.pod, Namespace: tt.namespace, Names: []string{"web"}, Aliases: []string{"app"}, Ports: []uint16{80},
			Object: model.ObjectRef{Kind: "Pod", Namespace: "shop", Name: "web-1"},
		}
		admission := setting.Admission{Call: access.Call{Port: 80, Caller: access.Caller{ID: tt.caller}, TrustDomain: "td"}}
		var got string
		for _, edit := range setting.MergeGrants([]setting.Grant{{Admission: admission, Source: w.SelectRuleSource()}}) {
			got += edit.Command
		}
		if got != tt.want {
			t.Errorf("%s: got %q, want %q", name, got, tt.want)
		}
	}
}

// One command gives all ports an entry, and admits no further local caller.
func TestFormatOpening(t *testing.T) {
	t.Parallel()
	type keys = map[string]string
	const web, alias, annotate = annotation.KeyAllowPrefix + "web", annotation.KeyAllowPrefix + "app", "kubectl annotate --overwrite namespace shop "
	for name, tt := range map[string]struct {
		pod, namespace keys
		want           string
	}{
		"no rule":         {nil, nil, annotate + "'" + web + "=80=anyone; 81=anyone'"},
		"strict":          {nil, keys{annotation.KeyStrict: "true"}, annotate + "'" + web + "=80=mesh; 81=mesh'"},
		"other ports":     {nil, keys{web: "90=none", annotation.KeyAllow: "91=none"}, annotate + "'" + web + "=80=anyone; 81=anyone; 90=none'"},
		"alias":           {nil, keys{alias: "90=none"}, annotate + "'" + alias + "=80=anyone; 81=anyone; 90=none'"},
		"the pod's rule":  {keys{annotation.KeyAllow: "90=none"}, nil, "kubectl -n shop annotate --overwrite pod web-1 'inbound.aether.io/allow=80=anyone; 81=anyone; 90=none'"},
		"undeclared port": {keys{annotation.KeyAllow: "90=none", annotation.KeyStrict: "true"}, nil, annotate + "'" + web + "=80=mesh; 81=mesh'"},
		"invalid":         {nil, keys{web: "90=nobody"}, ""},
	} {
		w := setting.Workload{
			Pod: tt.pod, Namespace: tt.namespace, Names: []string{"web"}, Aliases: []string{"app"}, Ports: []uint16{80, 90},
			Object: model.ObjectRef{Kind: "Pod", Namespace: "shop", Name: "web-1"},
		}
		if got := w.SelectRuleSource().FormatOpening([]uint16{80, 81}); got != tt.want {
			t.Errorf("%s: got %q, want %q", name, got, tt.want)
		}
	}
}
