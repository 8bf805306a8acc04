package resourcetest

import (
	"net/netip"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/resource"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// buildRoutedServices returns the table for a Service port with every kind of rule, and the resources for mirrors.
func buildRoutedServices() []proto.Message {
	newBackend := func(name string, weight uint32, problem string) model.RouteBackend {
		target := model.RouteTarget{Kind: model.KubeTarget, Service: model.ServiceKey{Namespace: "shop", Name: name}}
		return model.RouteBackend{
			Target: target, Port: 80, Problem: problem, Weight: weight,
			Request: model.HeaderChanges{Remove: []string{"x-old"}, Add: []model.AddedHeader{{Name: "x-version", Value: name, Replace: true}}},
		}
	}
	key, api := model.RouteKey{Kind: model.HTTPRoute, Namespace: "shop", Name: "canary"}, model.TextMatch{Type: model.MatchPrefix, Value: "/api"}
	forward := model.RoutedRule{
		Route: key, Match: model.RouteMatch{Path: api, Method: "GET", Query: []model.TextMatch{{Name: "id", Type: model.MatchExact, Value: "1"}}},
		Rule: &model.RouteRule{
			Name: "0", Backends: []model.RouteBackend{newBackend("v1", 8, ""), newBackend("v2", 1, ""), newBackend("ghost", 1, "missing")},
			Mirrors: []model.RouteMirror{{BackendRef: newBackend("v3", 0, "").BackendRef, PerMillion: 1000}}, Rewrite: &model.PathChange{Value: "/v2"},
			Timeout: time.Minute, AttemptTimeout: time.Second, Retry: &model.RouteRetry{Attempts: 2, Codes: []uint32{503}},
		},
	}
	redirect := model.RoutedRule{
		Route: key, Match: model.RouteMatch{Path: api},
		Rule: &model.RouteRule{Name: "1", Redirect: &model.RouteRedirect{Status: 308, Scheme: "https", Path: &model.PathChange{Value: "/", IsPrefix: true}}},
	}
	host := resource.NewRoutedService(netip.MustParseAddr("10.96.0.10"), resource.RoutedPort{
		Service: model.ServiceKey{Namespace: "shop", Name: "web"},
		Number:  80, TrustDomain: TrustDomain, Routes: model.PortRoutes{{Namespace: "web", Rules: []model.RoutedRule{forward, redirect}}},
	})
	cluster, listener := resource.Mirror()
	return []proto.Message{resource.ServiceRoutes(host), resource.MirrorCluster(key.Namespace, resource.MirrorShare(1)), cluster, listener}
}
