package routes_test

import (
	"testing"

	"github.com/portolan-mesh/portolan/registrar/internal/mesh/routes"
)

// A route with a headless parent is accepted only if all of its requests reach the dialed pod and port. Otherwise it has no effect.
func TestHeadlessParent(t *testing.T) {
	t.Parallel()
	const (
		onHTTP, toItself = "{SERVICE, name: headless, port: 80}", "backendRefs: [{name: headless, port: 80}]"
		staysWithPod     = "never sends a request to another pod"
	)
	for _, tt := range []struct {
		parent, rule string
		reason       routes.Reason
		message      string
	}{
		{onHTTP, toItself + ", timeouts: {request: 1s}, retry: {attempts: 2}", routes.Accepted, staysWithPod},
		{onHTTP, "backendRefs: [{name: headless, port: 80, weight: 9}, {name: headless, port: 80}]", routes.Accepted, staysWithPod},
		{onHTTP, "filters: [{type: RequestRedirect, requestRedirect: {scheme: https}}]", routes.Accepted, staysWithPod},
		{"{SERVICE, name: headless, port: 3000}", "backendRefs: [{name: headless, port: 3000}]", routes.Accepted, staysWithPod},
		{"{SERVICE, name: headless, namespace: ops, port: 80}", "backendRefs: [{name: headless, namespace: ops, port: 80}]", routes.Accepted, "in namespace shop. The Service is headless"},
		{"{SERVICE, name: headless, port: 3000}", "backendRefs: [{name: v1, port: 3000}]", routes.UnsupportedValue, "Service shop/v1 is not the parent; use {name: headless, port: 3000}"},
		{onHTTP, "backendRefs: [{name: headless, port: 80}, {name: v1, port: 80, weight: 0}]", routes.UnsupportedValue, "backendRefs[1].name"},
		{onHTTP, "backendRefs: [{name: headless, port: 9090}]", routes.UnsupportedValue, "port: 9090 is not the only port"},
		{"{SERVICE, name: headless}", toItself, routes.UnsupportedValue, "port: 80 is not the only port"},
		{onHTTP, "timeouts: {request: 1s}", routes.UnsupportedValue, "add backendRefs: [{name: headless, port: 80}]"},
		{onHTTP, toItself + ", filters: [{type: RequestMirror, requestMirror: {backendRef: {name: v1, port: 80}}}]", routes.UnsupportedValue, "a mirror would send copies"},
		{"{SERVICE, name: headless-out, port: 80}", "backendRefs: [{name: headless-out, port: 80}]", routes.UnsupportedValue, "has opted out"},
	} {
		r, isAccepted := compile(nil, newRoute(t, "shop/r", tt.parent, "{"+tt.rule+"}")), tt.reason == routes.Accepted
		checkCondition(t, tt.parent+tt.rule, r.Statuses[0].Accepted, tt.reason, tt.message)
		if (len(r.Ports) == 1) != isAccepted || !isAccepted && len(r.Claimed) > 0 || isAccepted && !r.Statuses[0].ResolvedRefs.IsTrue() {
			t.Errorf("%s, %s: %+v", tt.parent, tt.rule, r)
		}
	}
}
