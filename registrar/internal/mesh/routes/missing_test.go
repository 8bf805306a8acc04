package routes_test

import (
	"strings"
	"testing"

	"github.com/portolan-mesh/portolan/registrar/internal/mesh/routes/routestest"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// A rule that can only fail is reported with its fix, even before the label. Gateway API's conformance test
// HTTPRouteNoBackendRefs requires both of its conditions to stay true.
func TestMissingBackends(t *testing.T) {
	t.Parallel()
	const timeout = "{timeouts: {request: 1s}}"
	for _, tt := range []struct {
		kind                model.RouteKind
		parent, rules, want string
	}{
		{model.HTTPRoute, payHTTP, toV1 + "," + timeout, "spec.rules[1] has no backend, so its requests get 500; add backendRefs, such as [{name: pay, port: 80}]"},
		{model.HTTPRoute, wholePay, "", "spec.rules[0] has no backend, so its requests get 500; add backendRefs, such as [{name: pay, port: PORT}]"},
		{model.GRPCRoute, "{SERVICE, name: pay, port: 9090}", "{}", "get the gRPC status Unavailable; add backendRefs, such as [{name: pay, port: 9090}]"},
		{model.HTTPRoute, "{MESH, name: pay}", timeout, "[{group: endpoint.aether.io, kind: MeshService, name: pay, port: PORT}]"},
		{model.HTTPRoute, payHTTP, "{backendRefs: [{name: v1, port: 80, weight: 0}]}", "spec.rules[0].backendRefs: every weight is 0"},
		{model.HTTPRoute, payHTTP, "{filters: [{type: RequestMirror, requestMirror: {backendRef: {name: v1, port: 80}}}]}", "add backendRefs"},
		{
			model.HTTPRoute, "{SERVICE, name: pay, namespace: outside, port: 80}", timeout,
			"will get 500 once namespace outside has the label aether.io/services; add backendRefs, such as [{namespace: outside, name: pay, port: 80}]",
		},
		{model.HTTPRoute, payHTTP, "{backendRefs: [{name: v1, port: 80, weight: 0}, {name: v2, port: 80}]}", ""},
		{model.HTTPRoute, payHTTP, "{filters: [{type: RequestRedirect, requestRedirect: {scheme: https}}]}", ""},
		{model.HTTPRoute, "{SERVICE, name: ghost}", timeout, ""},
		{model.HTTPRoute, "{SERVICE, name: headless, namespace: outside}", timeout, ""},
	} {
		r := compile(nil, routestest.New(t, tt.kind, "shop/r", tt.parent, tt.rules))
		s := r.Statuses[0]
		if !strings.Contains(s.MissingBackends, tt.want) || (s.MissingBackends == "") != (tt.want == "") {
			t.Errorf("%s with %s: got %q, want %q", tt.parent, tt.rules, s.MissingBackends, tt.want)
		}
		if tt.want != "" && !r.Unlabeled && (!s.Accepted.IsTrue() || !s.ResolvedRefs.IsTrue()) {
			t.Errorf("%s with %s: a condition is false: %+v", tt.parent, tt.rules, s)
		}
	}
}
