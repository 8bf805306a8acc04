package kubectlplugin

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/portolan-mesh/portolan/api/access"
	"github.com/portolan-mesh/portolan/api/annotation"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/audit"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/check"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// A ServiceAccount that does not exist is a warning, and fails the check if its entry refuses a caller.
func TestCheckServiceAccounts(t *testing.T) {
	const script = `
case "$*" in
*"get --raw /api/v1/serviceaccounts"*) echo '{"items": [{"metadata": {"namespace": "shop", "name": "web"}}]}' ;;
*"get --raw"*) echo '{}' ;;
*"get nodes"*) printf 'node1\nnode2\n' ;;
*"get pods"*) printf 'node1 registrar-a\nnode2 registrar-b\n' ;;
*registrar-b*) echo '[{"name": "calls", "warnings": ["the application returned an error"], "suspects": {"shop/db port 8": ["shop:80"]}}]' ;;
*) cat << 'END'
%s
END
esac`
	for _, tt := range []struct {
		rule string
		code int
		want string
	}{
		{"80=ns/shop/sa/wbe", 2, "admits ns/shop/sa/wbe, but no such ServiceAccount exists, and the entry refuses the recent calls of ns/shop/sa/web"},
		{"*=spiffe://td/ns/shpo/sa/*", 2, "admits ns/shpo/sa/*, but no such ServiceAccount exists, and the entry refuses"},
		// The refusals may be from a rule that refused more, so they do not show that the missing account matters.
		{"80=mesh; 80 /admin=ns/shop/sa/job", 0, "refuses some requests, and has recently refused ns/shop/sa/web"},
		{"80=mesh; 81=ns/shop/sa/job", 0, "callers warning: shop/db: inbound.aether.io/allow on the pod admits ns/shop/sa/job, but no such ServiceAccount exists: "},
		{"80=ns/shop/sa/* ns/shop/sa/web spiffe://other/ns/a/sa/b spiffe://td/*", 0, "callers ok"},
		{"80=none", 0, "callers warning: shop/db port 80 has an access rule that refuses ns/shop/sa/web"},
	} {
		rule, err := access.Parse(tt.rule, access.Origin{Key: annotation.KeyAllow})
		if err != nil {
			t.Fatal(err)
		}
		seen := audit.Seen{Caller: access.Caller{ID: "spiffe://td/ns/shop/sa/web"}, Refused: 1, LastRefused: time.Now()}
		service := audit.Service{Namespace: "shop", Name: "db", Rules: []audit.Rules{{Rule: rule}}, Ports: []audit.Port{{Number: 80, Callers: []audit.Seen{seen}}}}
		callers := check.CallerFacts{Report: audit.Merge(audit.Report{TrustDomain: "td", Services: []audit.Service{service}})}
		response, err := json.Marshal(check.NodeFacts{Now: seen.LastRefused, Callers: &callers, Records: []model.Endpoint{{Identity: model.Identity{Namespace: "shop", Account: "web"}}}}.Check())
		if err != nil {
			t.Fatal(err)
		}
		code, out, errText := withKubectl(t, fmt.Sprintf(script, response), "check")
		if code != tt.code || !strings.Contains(strings.Join(strings.Fields(out), " "), tt.want) {
			t.Errorf("%+v: exit status %d:\n%s%s", tt, code, out, errText)
		}
	}
}

// Nobody is advised to admit a caller whose pods and ServiceAccount have been deleted since it was refused.
func TestCheckDeletedCaller(t *testing.T) {
	t.Parallel()
	const script = `
case "$*" in
*"get --raw /api/v1/serviceaccounts"*) echo '{"items": [{"metadata": {"namespace": "shop", "name": "web"}}, {"metadata": {"namespace": "shop", "name": "job"}}]}' ;;
*"get --raw"*) echo '{}' ;;
*"get nodes"*) echo node1 ;;
*"get pods"*) echo node1 registrar-a ;;
*) cat << 'END'
%s
END
esac`
	rule, err := access.Parse("80=ns/shop/sa/web", access.Origin{Key: annotation.KeyAllow})
	if err != nil {
		t.Fatal(err)
	}
	for caller, want := range map[access.Caller]bool{
		{ID: "spiffe://td/ns/shop/sa/deleted"}: false, {ID: "spiffe://td/ns/shop/sa/job"}: true, {ID: "spiffe://other/ns/shop/sa/deleted"}: true,
	} {
		seen := audit.Seen{Caller: caller, Refused: 1, LastRefused: time.Now()}
		service := audit.Service{Namespace: "shop", Name: "db", Rules: []audit.Rules{{Rule: rule}}, Ports: []audit.Port{{Number: 80, Callers: []audit.Seen{seen}}}}
		callers := check.CallerFacts{Report: audit.Merge(audit.Report{TrustDomain: "td", Services: []audit.Service{service}})}
		response, err := json.Marshal(check.NodeFacts{Now: seen.LastRefused, Callers: &callers}.Check())
		if err != nil {
			t.Fatal(err)
		}
		code, out, errText := withKubectl(t, fmt.Sprintf(script, response), "check")
		if code != 0 || strings.Contains(out, "has an access rule that refuses") != want {
			t.Errorf("%s: exit status %d, want the refusal listed: %t\n%s%s", caller.ID, code, want, out, errText)
		}
	}
}
