package collect

import (
	"fmt"
	"net/netip"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/portolan-mesh/portolan/api/access"
	"github.com/portolan-mesh/portolan/api/annotation"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/check"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/kubectl"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/status"
	"github.com/portolan-mesh/portolan/registrar/internal/mesh/routes"
	"github.com/portolan-mesh/portolan/registrar/internal/mesh/services"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
	"github.com/portolan-mesh/portolan/registrar/internal/setting"
)

// A backend gets one warning for the parent's keys that it does not set to any value.
func TestLostBalancing(t *testing.T) {
	t.Parallel()
	const algorithm, slowStart, ejectAfter = annotation.KeyLoadBalancing, annotation.KeySlowStart, annotation.KeyEjectAfter
	type keys = map[string]string
	all := keys{algorithm: "least-request", slowStart: "30s", ejectAfter: "5"}
	target := func(name string) model.RouteTarget {
		return model.RouteTarget{Kind: model.KubeTarget, Service: model.ServiceKey{Namespace: "shop", Name: name}}
	}
	rule := model.RoutedRule{Rule: &model.RouteRule{Backends: []model.RouteBackend{{Target: target("v2"), Port: 80, Weight: 1}}}}
	result := routes.Result{Parent: target("web"), Ports: map[uint16]model.PortRoutes{80: {{Rules: []model.RoutedRule{rule, rule}}}}}
	for _, tt := range []struct {
		parent, backend keys
		pods            int
		want            string
	}{
		{all, nil, 1, "to Service shop/v2:80 skip the settings of Service shop/web:80: the backend lacks least-request, slow start over 30s, ejection after 5"},
		{all, keys{algorithm: "round-robin", slowStart: "1m"}, 1, "lacks ejection after 5 consecutive failures; set " + ejectAfter + " for the backend too"},
		{all, keys{algorithm: "least-request", slowStart: "off", ejectAfter: "off"}, 1, ""},
		{keys{algorithm: "round-robin", ejectAfter: "off", slowStart: "81=30s"}, nil, 1, ""},
		{nil, all, 1, ""},
		{all, nil, 0, ""},
	} {
		lookup := func(key model.ServiceKey) (services.View, bool) {
			byPort, _ := annotation.ParseBalancing(map[string]keys{"web": tt.parent, "v2": tt.backend}[key.Name])
			endpoints := slices.Repeat([]services.EndpointView{{State: services.MutualTLS, Ready: true}}, tt.pods)
			return services.View{Key: key, Ports: []services.PortView{{Number: 80, Balancing: byPort.Find(80), Endpoints: endpoints}}}, true
		}
		got := listWarnings(result, lookup, "skip the settings")
		if len(got) != min(len(tt.want), 1) || !strings.Contains(strings.Join(got, ""), tt.want) {
			t.Errorf("%+v: got %q", tt, got)
		}
	}
}

// Session affinity makes a backend's keys ineffective. It must not hide them, or the advice would be to set them again.
func TestBackendWithAffinity(t *testing.T) {
	t.Parallel()
	byPort, _ := annotation.ParseBalancing(map[string]string{
		annotation.KeyLoadBalancing: "least-request", annotation.KeySlowStart: "off", annotation.KeyEjectAfter: "5",
	})
	endpoints := []services.EndpointView{{State: services.MutualTLS, Ready: true}}
	ports := map[string]services.PortView{
		"web": {Number: 80, Balancing: byPort.Find(80), Endpoints: endpoints},
		"v1":  {Number: 80, Overridden: byPort.Find(80), Endpoints: endpoints},
	}
	lookup := func(key model.ServiceKey) (services.View, bool) {
		return services.View{Key: key, Ports: []services.PortView{ports[key.Name]}}, true
	}
	if got := listWarnings(splitWeb(1), lookup, "skip the settings"); len(got) > 0 {
		t.Errorf("got %q", got)
	}
	const want = "least-request (ineffective), ejection after 5 consecutive failures (ineffective), slow start off"
	if got := setting.DescribeService(convertServicePort(services.View{}, ports["v1"], nil)).String(); got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}

// listWarnings returns the warnings of a parent that contain a text.
func listWarnings(result routes.Result, lookup func(model.ServiceKey) (services.View, bool), text string) (out []string) {
	for _, w := range describeRoutes([]routes.Result{result}, lookup, nil)[0].Warnings {
		if strings.Contains(w.String(), text) {
			out = append(out, w.String())
		}
	}
	return out
}

// splitWeb returns the routes of shop/web:80, with one rule that has these weights for shop/v1, shop/v2 and so on.
func splitWeb(weights ...uint32) routes.Result {
	target := func(name string) model.RouteTarget {
		return model.RouteTarget{Kind: model.KubeTarget, Service: model.ServiceKey{Namespace: "shop", Name: name}}
	}
	rule := model.RoutedRule{Route: model.RouteKey{Kind: "HTTPRoute", Namespace: "shop", Name: "canary"}, Rule: &model.RouteRule{}}
	for i, weight := range weights {
		rule.Rule.Backends = append(rule.Rule.Backends, model.RouteBackend{Target: target(fmt.Sprint("v", i+1)), Port: 80, Weight: weight})
	}
	return routes.Result{Parent: target("web"), Ports: map[uint16]model.PortRoutes{80: {{Rules: []model.RoutedRule{rule}}}}}
}

// Weights defeat the sticky sessions of the parent or of a backend, but only if several backends get requests.
func TestWeightsSplitSessions(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		service, value string
		weights        []uint32
		want           int
	}{
		{"web", "header:x-user", []uint32{9, 1}, 1},
		{"v2", "header:x-user", []uint32{9, 1}, 1},
		{"web", "header:x-user", []uint32{9, 0}, 0},
		{"web", "least-request", []uint32{9, 1}, 0},
	} {
		lookup := func(key model.ServiceKey) (services.View, bool) {
			p := services.PortView{Number: 80}
			if key.Name == tt.service {
				byPort, _ := annotation.ParseBalancing(map[string]string{annotation.KeyLoadBalancing: tt.value})
				p.Balancing = byPort.Find(80)
				p.Sticky = model.NewStickiness(p.Balancing)
			}
			return services.View{Key: key, Ports: []services.PortView{p}}, true
		}
		const want = "HTTPRoute shop/canary sends the requests of one session to several pods, although they are sticky by header x-user"
		if got := listWarnings(splitWeb(tt.weights...), lookup, want); len(got) != tt.want {
			t.Errorf("%+v: got %q", tt, got)
		}
	}
}

// A canary that escapes its parent's rate limit gets a warning, even if the pods are on different nodes. The parent selects
// the pod of v1.
func TestCanaryWithoutLimit(t *testing.T) {
	t.Parallel()
	stable, canary := netip.MustParseAddr("10.0.0.1"), netip.MustParseAddr("10.0.0.2")
	judge := newRouteJudge(func(key model.ServiceKey) (services.View, bool) {
		address := map[string]netip.Addr{"web": stable, "v1": stable, "v2": canary}[key.Name]
		return services.View{Ports: []services.PortView{{Number: 80, Endpoints: []services.EndpointView{{Target: netip.AddrPortFrom(address, 8080)}}}}}, true
	}, nil)
	const warning = "requests that a route sends to Service shop/v2:80 skip the settings of Service shop/web:80: the backend lacks rate limit 8080=5: " +
		"set " + annotation.KeyRateLimit + " for the backend too"
	for _, tt := range []struct {
		ofStable, ofCanary string
		weight             uint32
		want               string
	}{
		{"8080=5", "9090=5", 1, warning},
		{"8080=5", "8080=50", 1, ""},
		{"8080=5", "8080=5 dry-run", 1, ""},
		{"8080=5 dry-run", "9090=5", 1, ""},
		{"9090=5", "8080=5", 1, ""},
		{"8080=5", "9090=5", 0, ""},
	} {
		cluster := check.ClusterFacts{API: &kubectl.Cluster{Program: filepath.Join(t.TempDir(), "kubectl")}} // missing, because routes need no API
		for address, value := range map[netip.Addr]string{stable: tt.ofStable, canary: tt.ofCanary} {
			limits, _ := annotation.ParseRateLimits(value, access.Origin{}, nil)
			pods := []model.Pod{{Addresses: []netip.Addr{address}, Access: model.PodAccess{Limits: limits}}}
			facts := check.NodeFacts{
				Status: status.Document{Routes: []status.RouteParent{{}}}, RouteAccess: judge.listAccess([]routes.Result{splitWeb(9, tt.weight)}, pods, time.Time{}),
			}
			cluster.Nodes = append(cluster.Nodes, check.NodeReport{Results: facts.Check()})
		}
		merged := cluster.Check(t.Context())
		got := ""
		for _, f := range merged[slices.IndexFunc(merged, func(r check.Result) bool { return r.Name == "routes" })].Warnings {
			got += f.String()
		}
		if got != tt.want {
			t.Errorf("%+v: got %q", tt, got)
		}
	}
}
