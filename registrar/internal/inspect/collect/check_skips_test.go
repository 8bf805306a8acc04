package collect

import (
	"context"
	"errors"
	"net/netip"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"

	"github.com/portolan-mesh/portolan/api/annotation"
	"github.com/portolan-mesh/portolan/api/port"
	auditcollect "github.com/portolan-mesh/portolan/registrar/internal/inspect/audit/collect"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/check"
	"github.com/portolan-mesh/portolan/registrar/internal/mesh/routes"
	"github.com/portolan-mesh/portolan/registrar/internal/mesh/services"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
	"github.com/portolan-mesh/portolan/registrar/internal/pod/inbound"
)

// indexWebEndpoints returns the endpoints of shop/web, whose pod is 10.1.0.1 and whose target ports exceed its ports by 8000.
// Port 80 has a route for all callers, port 81 only for the namespace edge, port 82 has none, and port 83 is raw TCP.
func indexWebEndpoints() map[netip.AddrPort][]skippablePort {
	view := services.View{Key: model.ServiceKey{Namespace: "shop", Name: "web"}}
	for number, protocol := range map[uint16]port.Protocol{80: port.HTTP, 81: port.HTTP, 82: port.HTTP, 83: port.TCP} {
		target := netip.AddrPortFrom(netip.MustParseAddr("10.1.0.1"), 8000+number)
		view.Ports = append(view.Ports, services.PortView{Number: number, Protocol: protocol, Routed: number != 82, Endpoints: []services.EndpointView{{Target: target}}})
	}
	scope := func(callers, namespace string) model.PortRoutes {
		return model.PortRoutes{{Namespace: callers, Rules: []model.RoutedRule{{Route: model.RouteKey{Kind: "HTTPRoute", Namespace: namespace, Name: "web"}}}}}
	}
	return indexSkippable([]routes.Result{
		{Parent: model.RouteTarget{Kind: model.KubeTarget, Service: view.Key}, Ports: map[uint16]model.PortRoutes{80: scope("", "shop"), 81: scope("edge", "edge"), 83: scope("", "shop")}},
		{Parent: model.RouteTarget{Kind: model.MeshTarget, Service: view.Key}, Ports: map[uint16]model.PortRoutes{81: scope("", "shop")}},
	}, []services.View{view})
}

// A call skips a route only if it reaches a routed port's endpoint and the route is for its namespace. Plaintext counts
// only if it was admitted recently or is connected, and comes from outside the mesh.
func TestFindSkips(t *testing.T) {
	t.Parallel()
	now, address := time.Date(2026, 1, 2, 12, 0, 0, 0, time.UTC), netip.MustParseAddr
	newPod := func(namespace, name string) auditcollect.Pod {
		return auditcollect.Pod{Namespace: namespace, Name: name + "-1", Services: model.PodServices{State: model.ServicesOn, Name: name}}
	}
	server := newPod("shop", "web")
	server.Addresses = []netip.Addr{address("10.1.0.1")}
	server.Traffic.Clients = []inbound.Client{
		{Address: address("10.0.0.1"), Port: 8080, LastAdmitted: now.Add(-time.Minute)},
		{Address: address("10.0.0.2"), Port: 8080, LastAdmitted: now.Add(-time.Minute)},
		{Address: address("10.0.0.3"), Port: 8080, LastAdmitted: now.Add(-3 * time.Minute)},
		{Address: address("10.0.0.4"), Port: 8080, LastRefused: now},
		{Address: address("10.0.0.5"), Port: 8081, LastAdmitted: now},
		{Address: address("10.1.0.9"), Port: 8080, LastAdmitted: now},
	}
	server.Connected = []inbound.Client{{Address: address("::ffff:10.0.0.2"), Port: 8080}}
	f := skipFinder{endpoints: indexWebEndpoints(), now: now, isMeshed: func(a netip.Addr) bool { return a == address("10.1.0.9") }}
	f.listDialed = func(p model.Pod) (dialed []netip.AddrPort, err error) {
		if p.Name == "web-1" {
			return nil, errors.New("no conntrack")
		}
		for _, to := range []string{"10.1.0.1:8080", "10.1.0.1:8081", "10.1.0.1:8082", "10.1.0.1:8083", "10.1.0.2:8080"} {
			dialed = append(dialed, netip.MustParseAddrPort(to))
		}
		return dialed, nil
	}
	const all = "shop/web:80 (HTTPRoute shop/web)"
	want := check.SkipFacts{Unread: []string{"shop/web-1"}, Found: []check.RouteSkip{
		{Target: all, Address: address("10.0.0.1"), Seen: now.Add(-time.Minute)},
		{Target: all, Address: address("10.0.0.2"), Seen: now},
		{Target: all, Caller: "edge/traefik"},
		{Target: "shop/web:81 (HTTPRoute edge/web)", Caller: "edge/traefik"},
		{Target: all, Caller: "ops/scraper"},
	}}
	pods := []auditcollect.Pod{server, newPod("ops", "scraper"), newPod("edge", "traefik"), newPod("edge", "traefik")}
	if diff := cmp.Diff(want, f.findSkips(t.Context(), pods), cmpopts.EquateComparable(check.RouteSkip{})); diff != "" {
		t.Error(diff)
	}

	unreadable := newPod("ops", "scraper")
	unreadable.Err = errors.New("no table")
	if diff := cmp.Diff([]string{"ops/scraper-1"}, f.findSkips(t.Context(), []auditcollect.Pod{unreadable}).Unread); diff != "" {
		t.Errorf("a pod whose plaintext clients cannot be read: %s", diff)
	}

	ctx, expire := context.WithCancel(t.Context())
	f.listDialed = func(model.Pod) ([]netip.AddrPort, error) { expire(); return nil, nil }
	if diff := cmp.Diff([]string{"ops/scraper-1"}, f.findSkips(ctx, pods[1:3]).Unread); diff != "" {
		t.Errorf("a timeout must spare the controller: %s", diff)
	}
}

// A call to a pod IP skips every setting of a Service that is in effect. It loses nothing if a setting is off, or if the mesh
// does not carry the Service.
func TestSkippedSettings(t *testing.T) {
	t.Parallel()
	target := netip.MustParseAddrPort("10.1.0.1:8080")
	balance := func(value string) services.PortView {
		byPort, _ := annotation.ParseBalancing(map[string]string{annotation.KeyLoadBalancing: value})
		return services.PortView{Balancing: byPort.Find(80), Sticky: model.NewStickiness(byPort.Find(80))}
	}
	const prefix = "calls from edge/traefik to pod IPs skip the settings of shop/web:80 "
	for _, tt := range []struct {
		port   services.PortView
		reason services.Reason
		want   string
	}{
		{balance("cookie:id"), "", prefix + "(sticky by cookie id)"},
		{services.PortView{Failover: &services.Failover{Peer: "east"}}, "", prefix + "(failover to east (standby))"},
		{balance("round-robin"), "", ""},
		{balance("cookie:id"), services.NotLabeled, ""},
	} {
		tt.port.Number = 80
		tt.port.Protocol = port.HTTP
		tt.port.Endpoints = []services.EndpointView{{Target: target}}
		view := services.View{Key: model.ServiceKey{Namespace: "shop", Name: "web"}, Reason: tt.reason, Ports: []services.PortView{tt.port}}
		f := skipFinder{endpoints: indexSkippable(nil, []services.View{view}), listDialed: func(model.Pod) ([]netip.AddrPort, error) { return []netip.AddrPort{target}, nil }}
		controller := auditcollect.Pod{Namespace: "edge", Services: model.PodServices{State: model.ServicesOn, Name: "traefik"}}
		got := ""
		for _, r := range (check.NodeFacts{Skips: f.findSkips(t.Context(), []auditcollect.Pod{controller})}).Check() {
			if r.Name == "skipped routes" {
				got = r.Warnings[0].Cause
			}
		}
		if got != tt.want {
			t.Errorf("got %q, want %q", got, tt.want)
		}
	}
}
