package wire_test

import (
	"fmt"
	"net/http"
	"strings"
	"testing"

	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/resource"
	"github.com/portolan-mesh/portolan/registrar/internal/mesh/routes/routestest"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// A retry stays with the backend that the weights chose, and counts under that backend and its rule. It succeeds only if the
// caller gets neither a failure nor the status that was retried. A header cannot claim retries.
func TestWireRetriedRequests(t *testing.T) {
	t.Parallel()
	m := newKubeMesh(t, false)
	const retry = "retry: {codes: [429, 503], attempts: 2, backoff: 1ms}"
	m.xds.Set(resource.ServiceRoutes(buildServiceHosts(t, routestest.New(t, model.HTTPRoute, "default/r", "{SERVICE, name: web}",
		`{`+retry+`, backendRefs: [{name: web, port: 80}, {name: canary, port: 80}]},`+
			`{name: direct, matches: [{path: {value: /direct}}], `+retry+`, backendRefs: [{name: canary, port: 80}]}`), 1)...))
	caller, server, app := m.addUnnamedPod("client", "client"), m.addUnnamedPod("web-1", "web"), new(faultyApp)
	server.ServeHTTP(t, ":8080", http.HandlerFunc(func(http.ResponseWriter, *http.Request) {}))
	server.ServeHTTP(t, ":8081", http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if app.findCounter("first "+r.URL.Path).Add(1) == 1 {
			w.WriteHeader(http.StatusServiceUnavailable)
			return
		}
		app.ServeHTTP(w, r)
	}))
	m.setKubeBackend("web", m.endpointAt(server, 8080))
	m.setKubeBackend("canary", m.endpointAt(server, 8081))
	client := caller.Client(m, m.clusterIP(1, httpPort).String(), false)

	claimAttempts := func(r *http.Request) { r.Header.Set("X-Envoy-Attempt-Count", "3") }
	var toCanary int64
	for i := range 40 {
		path := fmt.Sprint("/split/status-200/", i)
		got := describeResult(m.sendRequest(client, "web", withTarget(path), claimAttempts))
		attempts := app.findCounter("first " + path).Load()
		if got != "200" || attempts != 0 && attempts != 2 {
			t.Errorf("%s: got %q after %d attempts at the canary, want 200 after none or both", path, got, attempts)
		}
		toCanary += attempts / 2
	}
	for _, status := range []string{"404", "429", "500", "503"} {
		m.sendRequest(client, "web", withTarget("/direct/status-"+status))
	}
	const series = `route_retried_requests_total{reporter="source",source_namespace="default",source_service="client",destination_namespace="default",` +
		`destination_service="canary",port="80",protocol="http",route="default/r/%s",code="%d",grpc_status="",flags="%s",reason="",succeeded="%t"} %d`
	want := []string{
		fmt.Sprintf(series, "0", 200, "-", true, toCanary),
		fmt.Sprintf(series, "direct", 404, "-", true, 1),
		fmt.Sprintf(series, "direct", 429, "URX", false, 1),
		fmt.Sprintf(series, "direct", 500, "-", false, 1),
		fmt.Sprintf(series, "direct", 503, "URX", false, 1),
	}
	m.awaitCallMetrics(want...)
	if page := m.readCallMetrics(); strings.Count(page, "route_retried_requests_total{") != len(want) {
		t.Errorf("requests without a retry have series:\n%s", page)
	}
}
