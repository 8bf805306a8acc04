package setting

import (
	"strings"
	"testing"

	"github.com/portolan-mesh/portolan/api/annotation"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// A key without pods names the key that would select them. Only a caller that knows all workloads reports a key without such
// a clue, and only that report mentions removing the key.
func TestReviewUnusedKey(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct{ partial, complete string }{
		"web-svc":    {"", ""},
		"site":       {"", ""}, // a fallback name
		"web":        {"the workload web have another name; if the key is for them, write PREFIXweb-svc", "write PREFIXweb-svc"},
		"front":      {"the Service front have another name; if the key is for them, write PREFIXweb-svc", "write PREFIXweb-svc"},
		"wbe-svc":    {"a similar name; if the key is for them, write PREFIXweb-svc", "write PREFIXweb-svc"},
		"cart-v2":    {"", "or remove the key"},
		"cart":       {"", "merge it into PREFIXcart-v1"}, // its pods have their own key
		"shared":     {"fallback name shared have a key for another name", "merge it into PREFIXcart-v1"},
		"legacy":     {"Pod legacy-1 has that name, but is not in the mesh", "is not in the mesh"},
		"web-sv":     {"", ""}, // the name of a Service without pods
		"failedover": {"", ""}, // the name in its selector
		"report":     {"", "or remove the key"},
	} {
		for _, prefix := range []string{annotation.KeyAllowPrefix, annotation.KeyDryRunPrefix, annotation.KeyRateLimitPrefix} {
			keys := map[string]string{prefix + name: "", prefix + "cart-v1": ""}
			newWorkload := func(name, alias, owner, service string) Workload {
				return Workload{
					Namespace: keys, Names: []string{name}, Aliases: []string{alias},
					Object: model.ObjectRef{Kind: "Pod", Name: name + "-1"}, Owner: "Deployment " + owner, Forwards: []model.Forward{{Service: service}},
				}
			}
			n := Namespace{
				Name: "shop", Annotations: keys,
				Workloads: []Workload{newWorkload("web-svc", "site", "web", "front"), newWorkload("cart-v1", "shared", "cart-v1", "cart")},
			}
			for _, service := range []string{"front", "cart", "legacy"} {
				n.Services = append(n.Services, model.KubeService{Key: model.ServiceKey{Name: service}})
			}
			n.Services = append(n.Services, model.KubeService{Key: model.ServiceKey{Name: "web-sv"}, Selector: "app=failedover,tier=1"})
			for scope, want := range map[Scope]string{AllPods: tt.partial, AllWorkloads: tt.complete} {
				n.Scope = scope
				p, isUnused := n.ReviewUnusedKey(prefix+name, []Workload{newWorkload("legacy", "", "legacy", "legacy")})
				if isUnused != (want != "") || !strings.Contains(p.String(), strings.ReplaceAll(want, "PREFIX", prefix)) {
					t.Errorf("%s%s in scope %d: got %q (%t), want %q", prefix, name, scope, p, isUnused, want)
				}
			}
		}
	}
}

func TestIsTypo(t *testing.T) {
	t.Parallel()
	for pair, want := range map[[2]string]bool{
		{"web", "wbe"}: true, {"payments", "payment"}: true, {"payments", "paymints"}: true, {"cart", "ccart"}: true,
		{"web", "web"}: false, {"web-v1", "web-v2"}: false, {"web", "web2"}: false, {"db", "da"}: false, {"cart", "cash"}: false,
	} {
		if got := IsTypo(pair[0], pair[1]); got != want {
			t.Errorf("%q: got %t", pair, got)
		}
	}
}
