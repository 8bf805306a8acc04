package kubectl

import (
	"cmp"
	"context"
	"encoding/json"
	"maps"
	"net/url"
	"slices"

	discoveryv1 "k8s.io/api/discovery/v1"

	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// routeRef is a route's reference to a parent or a backend.
type routeRef struct {
	Kind      string `json:"kind"`
	Namespace string `json:"namespace"`
	Name      string `json:"name"`
}

// routeTargets is the part of a route's spec that says where its requests go.
type routeTargets struct {
	ParentRefs []routeRef `json:"parentRefs"`
	Rules      []struct {
		BackendRefs []routeRef `json:"backendRefs"`
		Filters     []struct {
			RequestMirror struct {
				BackendRef routeRef `json:"backendRef"`
			} `json:"requestMirror"`
		} `json:"filters"`
	} `json:"rules"`
}

// listRouteBackends returns the backends and mirrors of the routes whose parent is not a Gateway.
func (c *Cluster) listRouteBackends(ctx context.Context) (map[model.ServiceKey]bool, error) {
	backends := map[model.ServiceKey]bool{}
	visit := func(route *GatewayRoute) {
		var spec routeTargets
		if json.Unmarshal(route.Spec, &spec) != nil || !slices.ContainsFunc(spec.ParentRefs, func(p routeRef) bool { return p.Kind != "Gateway" }) {
			return
		}
		for _, rule := range spec.Rules {
			for _, filter := range rule.Filters {
				rule.BackendRefs = append(rule.BackendRefs, filter.RequestMirror.BackendRef)
			}
			for _, ref := range rule.BackendRefs {
				backends[model.ServiceKey{Namespace: cmp.Or(ref.Namespace, route.Metadata.Namespace), Name: ref.Name}] = true
			}
		}
	}
	for _, resource := range []string{"httproutes", "grpcroutes"} {
		crd, err := c.FindGatewayCRD(ctx, resource)
		if err == nil && crd != nil && len(crd.Served) > 0 {
			err = c.VisitGatewayRoutes(ctx, resource, slices.Sorted(maps.Keys(crd.Served))[0], visit)
		}
		if err != nil {
			return nil, err
		}
	}
	return backends, nil
}

// listManualServices returns the Services that have an EndpointSlice which does not come from their selector.
func (c *Cluster) listManualServices(ctx context.Context) (map[model.ServiceKey]bool, error) {
	manual := map[model.ServiceKey]bool{}
	query := url.Values{"labelSelector": {discoveryv1.LabelManagedBy + "!=endpointslice-controller.k8s.io"}}
	err := visitObjects(ctx, c, "/apis/discovery.k8s.io/v1/endpointslices", query, func(o *Object) {
		manual[model.ServiceKey{Namespace: o.Metadata.Namespace, Name: o.Metadata.Labels[discoveryv1.LabelServiceName]}] = true
	})
	return manual, err
}
