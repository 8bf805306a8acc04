package collect

import (
	"cmp"
	"fmt"
	"strings"
	"testing"

	"github.com/portolan-mesh/portolan/api/port"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/reading"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/status"
	"github.com/portolan-mesh/portolan/registrar/internal/mesh/routes"
	"github.com/portolan-mesh/portolan/registrar/internal/mesh/services"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// describeRouteTo describes a route from port 80 of shop/web to one backend in shop.
func describeRouteTo(kind model.TargetKind, parent string, b model.RouteBackend) status.RouteParent {
	key := func(name string) model.ServiceKey { return model.ServiceKey{Namespace: "shop", Name: name} }
	views := map[model.ServiceKey]services.View{
		key("empty"):   {Key: key("empty"), UnmatchedSelector: "app=x", Ports: []services.PortView{{Number: 80}}},
		key("unready"): {Ports: []services.PortView{{Number: 80, Endpoints: []services.EndpointView{{State: services.MutualTLS}}}}},
		key("outside"): {Ports: []services.PortView{{Number: 80, Endpoints: []services.EndpointView{{State: services.Plaintext, Ready: true}}}}},
		key("raw"):     {Ports: []services.PortView{{Number: 80, Protocol: port.TCP}}},
	}
	record := func(name string, protocol port.Protocol, health model.Health) model.Endpoint {
		return model.Endpoint{
			Service: key(name), PodName: name + "-1", Metadata: map[string]string{"version": "v1"},
			Ports: []model.PortStatus{{Number: 80, Protocol: protocol, Health: health}},
		}
	}
	b.Target.Kind, b.Target.Service.Namespace, b.Weight = kind, "shop", 1
	rule := model.RoutedRule{Route: model.RouteKey{Kind: model.HTTPRoute, Namespace: "shop", Name: "r"}, Rule: &model.RouteRule{Backends: []model.RouteBackend{b}}}
	result := routes.Result{Parent: model.RouteTarget{Kind: kind, Service: key(cmp.Or(parent, "ready"))}, Ports: map[uint16]model.PortRoutes{80: {{Rules: []model.RoutedRule{rule, rule}}}}}
	lookup := func(key model.ServiceKey) (services.View, bool) { v, ok := views[key]; return v, ok }
	records := []model.Endpoint{record("ready", port.HTTP, model.Healthy), record("unready", port.HTTP, model.Unhealthy), record("raw", port.TCP, model.Healthy)}
	records = append(records, model.Endpoint{Service: key("other"), Ports: []model.PortStatus{{Number: 8080}}})
	return describeRoutes([]routes.Result{result}, lookup, records)[0]
}

// Each problem that depends on pods gets one finding.
func TestRouteFindings(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		kind            model.TargetKind
		parent, backend string
		port            uint16
		selector        map[string]string
		warning, note   string
	}{
		{kind: model.KubeTarget, backend: "empty", port: 80, warning: "its selector app=x matches no running pod"},
		{kind: model.KubeTarget, backend: "unready", port: 80, warning: "the backend Service shop/unready:80 cannot serve requests, because it has no ready endpoint"},
		{kind: model.KubeTarget, backend: "outside", port: 80, note: "get plaintext"},
		{kind: model.KubeTarget, parent: "raw", backend: "outside", port: 80, warning: "does not apply to port 80 of Service shop/raw"},
		{kind: model.MeshTarget, backend: "ready", port: 80, selector: map[string]string{"version": "v1", "pod": "ready-1"}},
		{kind: model.MeshTarget, backend: "ready", port: 80, selector: map[string]string{"version": "\u009b"}, warning: `(version=\u009b) cannot serve requests, because its selector`},
		{kind: model.MeshTarget, backend: "ready", port: 81, warning: "advertises the port"},
		{kind: model.MeshTarget, backend: "ghost", port: 80, warning: "no pod in the mesh"},
		{kind: model.MeshTarget, backend: "unready", port: 80, warning: "no ready pod"},
		{kind: model.MeshTarget, backend: "raw", port: 80, warning: "raw TCP"},
		{kind: model.MeshTarget, parent: "typo", backend: "ready", port: 80, note: "its parent MeshService shop/typo has no pods"},
		{kind: model.MeshTarget, parent: "other", backend: "ready", port: 80, note: "no pod of its parent MeshService shop/other has port 80"},
		{kind: model.MeshTarget, parent: "raw", backend: "ready", port: 80, warning: "does not apply to port 80"},
	} {
		ref := model.BackendRef{Target: model.RouteTarget{Service: model.ServiceKey{Name: tt.backend}}, Port: tt.port}
		got := describeRouteTo(tt.kind, tt.parent, model.RouteBackend{BackendRef: ref, Selector: tt.selector})
		if len(got.Warnings) != min(len(tt.warning), 1) || len(got.Notes) != min(len(tt.note), 1) || !strings.Contains(fmt.Sprint(got.Warnings, got.Notes), tt.warning+tt.note) {
			t.Errorf("%+v: got %q and %q", tt, got.Warnings, got.Notes)
		}
	}
}

// A false condition is a warning, unless another mesh may own the Service.
func TestRouteConditions(t *testing.T) {
	t.Parallel()
	statuses := []routes.Status{{Accepted: routes.Condition{Reason: routes.NoMatchingParent, Message: "a\x1b"}, ResolvedRefs: routes.Condition{Reason: routes.BackendNotFound, Message: "b"}}}
	got := describeRoutes([]routes.Result{{Statuses: statuses}, {Statuses: statuses, Unlabeled: true}}, nil, nil)
	if text := fmt.Sprint(got[0].Warnings); !strings.Contains(text, `(NoMatchingParent): a\x1b`) || !strings.Contains(text, "(BackendNotFound): b") {
		t.Errorf("warnings: %s", text)
	}
	if len(got[1].Warnings) > 0 || len(got[1].Notes) != 1 {
		t.Errorf("in an unlabeled namespace: %+v", got[1])
	}
}

// A port is not down for lack of ready pods if its routes apply to all callers.
func TestRoutedPortIsNotDown(t *testing.T) {
	t.Parallel()
	web := reading.Service{Key: "shop/web", Ports: []reading.Port{{Number: 80, Pods: 1}, {Number: 81, Pods: 1}}}
	got := addRoutes([]reading.Service{web}, []status.RouteParent{
		{Kind: "Service", Service: "shop/web", Rules: []status.RouteRule{{Port: 80}, {Port: 81, Callers: "ops"}}},
		{Kind: "Service", Service: "other/web", Notes: []string{"ignored"}},
	})
	if len(got) != 1 || got[0].Ports[0].IsDown() || !got[0].Ports[1].IsDown() {
		t.Errorf("got %+v", got)
	}
}
