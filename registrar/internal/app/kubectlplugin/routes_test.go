package kubectlplugin

import (
	"encoding/json"
	"fmt"
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/portolan-mesh/portolan/registrar/internal/app/report"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/explain"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/netpath"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// The plugin selects the rule itself, so that no part of the request reaches the cluster, and asks the node of the backend's
// pod for its access rule.
func TestExplainRoutes(t *testing.T) {
	facts := explain.Facts{
		Node: "node0", Call: explain.Call{Host: "payments.aether.internal", Port: 9090}, Time: time.Unix(1, 0), Path: &netpath.Report{},
		Caller:  explain.Caller{Pod: "shop/checkout-1", SPIFFE: "spiffe://td/ns/shop/sa/checkout", CertificateEnds: time.Unix(2, 0)},
		Service: &explain.Service{Name: "shop/payments", Addresses: []netip.Addr{netip.MustParseAddr("198.18.0.3")}, Route: &explain.Route{Port: 9090, Protocol: "http"}},
	}
	backend := facts
	backend.IsBackend, backend.Pods = true, []explain.Pod{{Name: "shop/v2-1", Node: "node1", Protocol: "http", Health: "healthy", Assigned: true}}
	ref := model.BackendRef{Target: model.RouteTarget{Kind: model.MeshTarget, Service: model.ServiceKey{Namespace: "shop", Name: "v2"}}, Port: 9090}
	facts.Routing = &explain.Routing{Backends: map[string]*explain.Facts{ref.String(): &backend}, Scope: model.RouteScope{Rules: []model.RoutedRule{{
		Match: model.RouteMatch{Path: model.TextMatch{Value: "/private"}, Method: "PUT", Headers: []model.TextMatch{{Name: "cookie", Value: "private"}}},
		Rule:  &model.RouteRule{Backends: []model.RouteBackend{{BackendRef: ref, Weight: 1}}},
	}}}}
	doc, err := json.Marshal(report.ExplainDoc{Facts: facts})
	if err != nil {
		t.Fatal(err)
	}
	const script = `
case "$*" in
*private*|*PUT*) exit 9 ;;
*"get pod checkout-1"*) printf 'shop/checkout-1 node0' ;;
*name=portolan-registrar*) printf 'node%%s registrar-%%s\n' 0 0 1 1 ;;
*registrar-0*explain*) echo '%s'; exit 1 ;;
*registrar-1*status*) echo '{"attachments": [{"namespace": "shop", "pod": "v2-1", "access": {"rule": [{"port": 9090, "origin": {"key": "allow"}}]}}]}' ;;
*exec*) echo '{}' ;;
esac`
	code, out, errText := withKubectl(t, fmt.Sprintf(script, doc), "explain", "checkout-1", "payments:9090/private", "--method=PUT", "--header=Cookie: private")
	if code != report.ExitFailure || !strings.Contains(out, "the access rule of shop/v2-1 denies") {
		t.Errorf("exit status %d, %q:\n%s", code, errText, out)
	}
}

// A route's problem appears once, although every node reports it.
func TestCheckRoutes(t *testing.T) {
	const script = `
case "$*" in
*"get --raw"*) echo '{}' ;;
*"get nodes"*) printf 'node%s\n' 1 2 ;;
*"get pods"*) printf 'node%s registrar-%s\n' 1 a 2 b ;;
*) echo '[{"name": "version"}, {"name": "routes", "warnings": ["HTTPRoute shop/web is not accepted"]}]' ;;
esac`
	if _, out, _ := withKubectl(t, script, "check"); strings.Count(out, " warning: HTTPRoute shop/web is not accepted") != 1 {
		t.Errorf("got\n%s", out)
	}
}
