package collect

import (
	"net/netip"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/portolan-mesh/portolan/api/access"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/check"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/kubectl"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/status"
	"github.com/portolan-mesh/portolan/registrar/internal/mesh/routes"
	"github.com/portolan-mesh/portolan/registrar/internal/mesh/services"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// A path that is restricted on a route's parent and open on its canary gets a warning, even if the pods are on different
// nodes.
func TestOpenCanary(t *testing.T) {
	t.Parallel()
	const stableRule = "8080=mesh; 8080 /admin=ns/ops/sa/cli"
	key := func(name string) model.ServiceKey { return model.ServiceKey{Namespace: "shop", Name: name} }
	addresses := map[string]netip.Addr{"web": netip.MustParseAddr("10.0.0.1"), "canary": netip.MustParseAddr("10.0.0.2")}
	var records []model.Endpoint
	for name, address := range addresses {
		records = append(records, model.Endpoint{Service: key(name), Addresses: []netip.Addr{address}, Ports: []model.PortStatus{{Number: 8080}}})
	}
	judge := newRouteJudge(func(key model.ServiceKey) (services.View, bool) {
		return services.View{Ports: []services.PortView{{Number: 80, Endpoints: []services.EndpointView{{Target: netip.AddrPortFrom(addresses[key.Name], 8080)}}}}}, true
	}, records)
	for kind, number := range map[model.TargetKind]uint16{model.KubeTarget: 80, model.MeshTarget: 8080} {
		for _, tt := range []struct {
			canaryRule, prefix string
			weight             uint32
			warns              bool
		}{
			{"*=anyone", "/", 1, true},
			{"8080=mesh", "/", 1, true},
			{stableRule, "/", 1, false},
			{"8080=ns/shop/sa/web", "/", 1, true},
			{"8080=ns/ops/sa/cli", "/", 1, false},
			{"*=anyone", "/admin/users", 1, true},
			{"*=anyone", "/", 0, false},
			{"*=anyone", "/static", 1, false},
		} {
			backend := model.RouteBackend{Target: model.RouteTarget{Kind: kind, Service: key("canary")}, Port: number, Weight: tt.weight}
			rule := model.RoutedRule{Match: model.RouteMatch{Path: model.TextMatch{Type: model.MatchPrefix, Value: tt.prefix}}, Rule: &model.RouteRule{Backends: []model.RouteBackend{backend}}}
			routed := []routes.Result{{Parent: model.RouteTarget{Kind: kind, Service: key("web")}, Ports: map[uint16]model.PortRoutes{number: {{Rules: []model.RoutedRule{rule}}}}}}
			cluster := check.ClusterFacts{API: &kubectl.Cluster{Program: filepath.Join(t.TempDir(), "kubectl")}} // missing, because routes need no API
			for name, text := range map[string]string{"web": stableRule, "canary": tt.canaryRule} {
				parsed, err := access.Parse(text, access.Origin{})
				if err != nil {
					t.Fatal(err)
				}
				pod := model.Pod{Namespace: "shop", Service: key(name), Addresses: []netip.Addr{addresses[name]}, Access: model.PodAccess{Rule: parsed}}
				facts := check.NodeFacts{Status: status.Document{Routes: []status.RouteParent{{}}}, RouteAccess: judge.listAccess(routed, []model.Pod{pod}, time.Time{})}
				cluster.Nodes = append(cluster.Nodes, check.NodeReport{Results: facts.Check()})
			}
			merged := cluster.Check(t.Context())
			var texts []string
			for _, f := range merged[slices.IndexFunc(merged, func(r check.Result) bool { return r.Name == "routes" })].Warnings {
				texts = append(texts, f.String())
			}
			got := strings.Join(texts, "\n")
			if tt.warns != (got != "") || tt.warns && (!strings.Contains(got, ": the access rule of shop/web refuses GET /admin") || !strings.Contains(got, status.NameBackend(backend)) || strings.Contains(got, "\n")) {
				t.Errorf("%s, %+v: got the warnings %q", kind, tt, got)
			}
		}
	}
}
