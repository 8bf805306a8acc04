package setting_test

import (
	"testing"

	"github.com/portolan-mesh/portolan/api/access"
	"github.com/portolan-mesh/portolan/api/annotation"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
	"github.com/portolan-mesh/portolan/registrar/internal/setting"
)

// A caller is admitted to one component, although the shared key has refused it.
func TestAdmissionToComponent(t *testing.T) {
	t.Parallel()
	w := setting.Workload{
		Namespace: map[string]string{annotation.KeyAllowPrefix + "fs": "80=ns/shop/sa/b; *=none"}, Names: []string{"fs_master", "fs"},
		Object: model.ObjectRef{Kind: "Pod", Namespace: "shop", Name: "master-0"},
	}
	admission := setting.Admission{Call: access.Call{Port: 80, Caller: access.Caller{ID: "spiffe://td/ns/shop/sa/a"}, TrustDomain: "td"}}
	got := setting.MergeGrants([]setting.Grant{{Admission: admission, Source: w.SelectRuleSource()}})
	if want := "kubectl annotate --overwrite namespace shop 'component.allow.aether.io/fs_master=80=ns/shop/sa/a ns/shop/sa/b'"; len(got) != 1 || got[0].Command != want {
		t.Errorf("got %+v, want %q", got, want)
	}
}

// A caller that Flagger's primary has refused is also admitted to the canary, whose key the primary reads.
func TestAdmissionToComponentOfPrimary(t *testing.T) {
	t.Parallel()
	w := setting.Workload{
		Namespace: map[string]string{annotation.KeyAllowPrefix + "web": "80=none"}, Names: []string{"web-primary_api", "web_api", "web-primary", "web"},
		Object: model.ObjectRef{Kind: "Pod", Namespace: "shop", Name: "web-primary-0"},
	}
	admission := setting.Admission{Call: access.Call{Port: 80, Caller: access.Caller{ID: "spiffe://td/ns/shop/sa/a"}, TrustDomain: "td"}}
	got := setting.MergeGrants([]setting.Grant{{Admission: admission, Source: w.SelectRuleSource()}})
	if want := "kubectl annotate --overwrite namespace shop component.allow.aether.io/web_api=80=ns/shop/sa/a"; len(got) != 1 || got[0].Command != want {
		t.Errorf("got %+v, want %q", got, want)
	}
}

func TestUnusedComponentKey(t *testing.T) {
	t.Parallel()
	const write = "if the key is for them, write "
	for key, want := range map[string]string{
		"allow.inbound.aether.io/store":               "",
		"component.allow.aether.io/store_master":      "",
		"component.allow.aether.io/store_idle":        "",
		"component.allow.aether.io/store_mastr":       write + "component.allow.aether.io/store_master",
		"allow.inbound.aether.io/store-master":        write + "component.allow.aether.io/store_master",
		"rate-limit.endpoint.aether.io/store-leader":  write + "component.rate-limit.aether.io/store_master",
		"allow.inbound.aether.io/stor":                write + "allow.inbound.aether.io/store",
		"component.dry-run.aether.io/store_elsewhere": "use a name from `kubectl portolan access -n shop`, or remove the key if its workload is gone for good",
	} {
		keys := map[string]string{key: "80=none"}
		n := setting.Namespace{
			Name: "shop", Annotations: keys, Scope: setting.AllWorkloads,
			Workloads: []setting.Workload{{Namespace: keys, Names: []string{"store_master", "store"}, Owner: "StatefulSet store-leader"}},
			Services:  []model.KubeService{{Selector: "app.kubernetes.io/component=idle,app.kubernetes.io/name=store"}},
		}
		if p, _ := n.ReviewUnusedKey(key, nil); p.Fix != want {
			t.Errorf("%s: got %q, want %q", key, p.Fix, want)
		}
	}
}
