package node

import (
	"fmt"
	"os/exec"
	"regexp"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/portolan-mesh/portolan/api/annotation"
	"github.com/portolan-mesh/portolan/scripts/harness/checktext"
	"github.com/portolan-mesh/portolan/scripts/harness/controlplane"
	"github.com/portolan-mesh/portolan/scripts/harness/explaintest"
	"github.com/portolan-mesh/portolan/scripts/harness/node"
	"github.com/portolan-mesh/portolan/scripts/harness/nodetest"
	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

const inspectedRoutes = `
apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
metadata: {name: web, namespace: shop}
spec:
  parentRefs: [{group: "", kind: Service, name: web, port: 80}]
  rules:
  - {name: good, matches: [{path: {value: /good}}], backendRefs: [{name: v1, port: 80}]}
  - {name: post, matches: [{path: {value: /good}, method: POST, headers: [{name: x-to, value: <b>}]}], backendRefs: [{name: empty, port: 80}]}
  - {name: ghost, matches: [{path: {value: /ghost}}], backendRefs: [{name: ghost, port: 80}]}
  - {name: closed, matches: [{path: {value: /closed}}], backendRefs: [{name: closed, port: 80}]}
  - {name: outside, matches: [{path: {value: /outside}}], backendRefs: [{name: outside, port: 80}]}
  - {name: moved, matches: [{path: {value: /moved}}], filters: [{type: RequestRedirect, requestRedirect: {hostname: example.org}}]}
  - {name: bare, matches: [{path: {value: /bare}}], timeouts: {request: 1s}}
  - {name: slow, matches: [{path: {value: /slow}}], backendRefs: [{name: slow, port: 80}], timeouts: {request: 500ms}}
---
apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
metadata: {name: front, namespace: shop}
spec:
  parentRefs: [{group: endpoint.aether.io, kind: MeshService, name: front, port: 8080}]
  rules:
  - backendRefs: [{group: endpoint.aether.io, kind: MeshService, name: named, port: 8080}]
  - matches: [{path: {value: /v2}}]
    backendRefs: [{group: endpoint.aether.io, kind: MeshService, name: named, port: 8080}]
    filters: [{type: RequestHeaderModifier, requestHeaderModifier: {set: [{name: x-aether-subset-version, value: v2}]}}]
---
apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
metadata: {name: typo, namespace: shop}
spec:
  parentRefs: [{group: "", kind: Service, name: web, port: 8080}]
---
apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
metadata: {name: unlabeled, namespace: default}
spec:
  parentRefs: [{group: core, kind: Service, name: books, port: 80}]
`

// The tools agree with what happens to the requests to a Service and to a mesh hostname that have routes and no pods.
func TestInspectRoutes(t *testing.T) {
	c := startControlPlane(t)
	c.Server.InstallGatewayAPI(t)
	c.CreateNamespace(t, shop, annotation.KeyServices)
	c.startNode(t)
	client := c.addEdited(t, servingPod("client"), func(p *corev1.Pod) { p.Annotations = map[string]string{annotation.KeyPorts: "none"} })
	web, v1 := c.addInspectedServices(t, client)
	c.Server.Apply(t, inspectedRoutes)
	c.Server.Apply(t, "{apiVersion: v1, kind: Service, metadata: {namespace: shop, name: web, annotations: {"+annotation.KeySlowStart+": 30s}}}")
	console := startConsole(t, c.node)
	// This comes before the calls, because those that fail make check fail for a minute.
	awaitInspected(t, c.node, "check", 0, `routes +warning: HTTPRoute shop/web has an unresolved reference \(BackendNotFound\)`,
		`routes +warning: .*Service shop/empty:80 cannot serve`, `routes +warning: .*\(version=v2\) cannot serve`, `routes +note: .*shop/outside:80 .*plaintext`,
		`routes +warning: HTTPRoute shop/web: .* get 500; add backendRefs`, `routes +warning: HTTPRoute default/unlabeled: .* will get 500 .*; add backendRefs`,
		`routes +warning: .* to Service shop/v1:80 skip the settings of Service shop/web:80: the backend lacks slow start over 30s`)

	const front = "http://front.shop.aether.internal:8080"
	for _, tt := range []struct {
		args, code string
		status     int
		verdict    string
	}{
		{web + "/good", "200", 0, `spec.rules\[\d\] of HTTPRoute shop/web.*100%.*shop/v1:80.*mutual TLS.*succeeded`},
		{"-X POST -H x-to:<b> " + web + "/good", "503", 2, `spec.rules\[\d\] .*shop/empty get 503`},
		{web + "/ghost", "500", 2, "gets 500: .*Service shop/ghost does not exist"},
		{web + "/bare", "500", 2, "gets 500, .*add backendRefs"},
		{web + "/closed", "403", 2, "shop/closed denies"},
		{web + "/outside", "200", 1, "in plaintext"},
		{web + "/moved", "302", 1, "gets a redirect"},
		{web + "/slow", "504", 2, "the route's timeout expired"},
		{web + "/other", "404", 2, "gets 404"},
		{front + "/", "200", 0, "100%.*MeshService shop/named:8080.*succeeded"},
		{front + "/v2", "503", 2, "its selector matches no pod"},
	} {
		wait.Within(t, readyTimeout, func() string {
			if got, err := client.Curl(t.Context(), strings.Fields(tt.args)...); !strings.HasPrefix(got.String(), tt.code) {
				return fmt.Sprintf("curl %s: %s (%v), want %s", tt.args, got, err, tt.code)
			}
			return ""
		})
		awaitInspected(t, c.node, "explain shop/client "+tt.args, tt.status, tt.verdict)
	}

	awaitInspected(t, c.node, "explain shop/client "+web+"/good", 0, "shop/typo is not accepted", "8080 is not a TCP port", `backend\s+lacks slow start over 30s`)
	books := c.CreateService(t, "default", "books", corev1.ServiceSpec{Ports: webPorts()[:1]}).Address(80)
	awaitInspected(t, c.node, "explain shop/client "+books, 2, `default/unlabeled: spec.rules\[0\] has no backend`)
	assertOnlyBackendsFail(t, c.node)
	awaitInspected(t, c.node, "status", 0, `Service shop/web +80 +HTTPRoute shop/web`)
	awaitPage(t, console+"service?name=shop/web", `spec.rules\[name=good\] path prefix "/good" 100% Service shop/v1:80`, `Service shop/empty:80 fails`)
	awaitPage(t, console+"refused", "matches no rule", "backend is missing")
	nodetest.AwaitMetric(t, 1, "portolan_failed_requests_total", `failure="timeout"`, `destination_service="slow"`, `code="504"`)
	assertParentFails(t, c.node, client, web, console)
	nodetest.AwaitMetric(t, 1, "portolan_route_requests_total", `route="shop/web/slow"`, `failure="timeout"`, `destination_service="slow"`)
	awaitInspected(t, c.node, "explain shop/client "+web+"/slow", 2, `shop/web spec.rules\[name=slow\]: \d+ failed \(the route's timeout expired`, "cannot read Envoy's log")
	awaitPage(t, console+"service?name=shop/slow", `80→8081 web spec.rules\[name=slow\]`)

	// The server's node counts the request entry under the pod's name and port, to which the Service leads.
	wait.Within(t, readyTimeout, func() string {
		if got, err := client.Curl(t.Context(), v1+"/status/500"); !strings.HasPrefix(got.String(), "500") {
			return fmt.Sprintf("got %s (%v), want 500", got, err)
		}
		// Earlier calls have succeeded, so it takes several errors in a row to show that the call fails.
		return describeOutput(t, c.node, output{"explain shop/client " + v1 + "/status/500", 2, `GET /status: \d+ failed \(the application returned an error`})
	})
	awaitPage(t, console+"service?name=shop/v1", "80→8080 GET /status")

	c.AnnotateNamespace(t, shop, map[string]string{annotation.KeyAllowPrefix + "named": "8080=mesh; 8080 /admin=none", annotation.KeyAllowPrefix + "closed": "*=mesh"})
	c.ApplyRoute(t, routeOnHostname("named", 8080), sendToHostname("closed", 8080))
	awaitFinding(t, c.node, `warning: MeshService shop/named:8080: the access rule of shop/named refuses GET /admin .* MeshService shop/closed:8080`)
	c.checkRulesOfBackends(t, client)
	c.checkSettingsOfBackends(t)
}

// assertParentFails asserts that the tools count a route's own 404 and 500 as failures of its parent.
func assertParentFails(t *testing.T, n *node.Node, client *node.Pod, web, console string) {
	t.Helper()
	const parent = `destination_namespace="shop",destination_service="web",port="80"`
	nodetest.AwaitMetric(t, 1, "portolan_failed_requests_total", parent, `failure="invalid route"`, `code="500"`)
	nodetest.AwaitMetric(t, 1, "portolan_failed_requests_total", parent, `failure="no matching rule"`, `code="404"`)
	nodetest.AwaitMetric(t, 1, "portolan_route_requests_total", parent, `failure="invalid route"`, `route="shop/web/ghost"`)
	nodetest.AwaitMetric(t, 1, "portolan_forwarded_requests_total", parent, `backend="shop/v1:80"`)
	nodetest.AwaitMetric(t, 1, "portolan_forwarded_requests_total", `destination_service="front"`, `backend="shop/named:8080"`)
	awaitPage(t, console+"service?all=1&name=shop/web", `80 web spec.rules\[name=ghost\]`, `80 \(no matching rule\)`, `shop/v1 ?: ?80→8080 web spec.rules\[name=good\]`)
	watcher := startTap(t, n, "client")
	_, err := client.Curl(t.Context(), web+"/other")
	must(t, err)
	watcher.awaitLine(t, `out client -> shop/web:80 GET /other 404`)
	awaitInspected(t, n, "explain shop/client "+web+"/good", 0, `route errors +requests that reached no backend`, `shop/web spec.rules\[name=ghost\]: \d+ failed`)
	wait.Within(t, readyTimeout, func() string {
		for range 5 { // more than have failed at any backend
			_, err := client.Curl(t.Context(), web+"/other")
			must(t, err)
		}
		got := nodetest.QueryRegistrar[struct{ Summary, Advice string }](t, n, "explain", "shop/client", "web.shop.svc:80")
		if !strings.Contains(got.Summary, "calls failed: the request matches no rule") || !strings.HasPrefix(got.Advice, "add a rule without matches") {
			return fmt.Sprint(got)
		}
		return ""
	})
}

// assertOnlyBackendsFail asserts that check fails for nothing but recent calls, and blames no parent for its lack of pods.
func assertOnlyBackendsFail(t *testing.T, n *node.Node) {
	t.Helper()
	out, _ := runInspected(t, n, "check") // the exit status depends on the age of the calls
	blamesParent := regexp.MustCompile(`(FAILED|warning|note): shop/(web|front)\b.*(pod|endpoint)`)
	for line := range strings.Lines(out) {
		if blamesParent.MatchString(line) || strings.Contains(line, "FAILED: ") && !strings.HasPrefix(line, "calls ") {
			t.Errorf("check reports %s", line)
		}
	}
	if !regexp.MustCompile(`(?m)^calls +(FAILED|warning): shop/empty `).MatchString(out) {
		t.Errorf("check does not report the calls to shop/empty:\n%s", out)
	}
}

// addInspectedServices adds the backends of inspectedRoutes, and returns the URLs of the Service that is its parent and of v1.
func (c *cluster) addInspectedServices(t *testing.T, client *node.Pod) (web, v1 string) {
	t.Helper()
	addAnnotated := func(name string, annotations map[string]string) *node.Pod {
		return c.addEdited(t, servingPod(name, "http:8080"), func(p *corev1.Pod) { p.Annotations = annotations })
	}
	server := addAnnotated("server", map[string]string{
		annotation.KeyPorts: "8080", annotation.KeyService: "named", annotation.KeyAllow: "8080=anyone; 8080 GET /status=anyone",
	})
	closed := addAnnotated("closed", map[string]string{annotation.KeyPorts: "8080", annotation.KeyService: "closed", annotation.KeyAllow: "8080=ns/ops/sa/admin"})
	nodetest.AwaitCaptured(t, client, server, closed)
	listenIn(t, server, 8081) // it never accepts a connection
	v1 = "http://" + c.addService(t, "v1", server).Address(80)
	c.addService(t, "closed", closed)
	c.addService(t, "outside", c.addOutsider(t, "outsider"))
	c.addService(t, "empty")
	c.CreateService(t, shop, "slow", corev1.ServiceSpec{Ports: []corev1.ServicePort{controlplane.Port("http", 80, 8081)}}).SetEndpoints(t, server)
	return "http://" + c.CreateService(t, shop, "web", corev1.ServiceSpec{Selector: map[string]string{"app": "web"}, Ports: webPorts()[:1]}).Address(80), v1
}

// awaitInspected waits until a command of the registrar has this exit status, and its output matches the patterns.
func awaitInspected(t *testing.T, n *node.Node, args string, status int, patterns ...string) {
	t.Helper()
	wait.Within(t, readyTimeout, func() string {
		out, got := runInspected(t, n, args)
		for _, pattern := range patterns {
			if got != status || !regexp.MustCompile(pattern).MatchString(out) {
				return fmt.Sprintf("%s: want the exit status %d and %q, got %d and\n%s", args, status, pattern, got, out)
			}
		}
		return ""
	})
}

// runInspected returns the output and the exit status of a command of the registrar.
func runInspected(t *testing.T, n *node.Node, args string) (out string, status int) {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), n.Binary("registrar"), append(explaintest.AddVerbose(checktext.AddVerbose(strings.Fields(args))), "--admin-socket=/run/portolan/admin.sock")...)
	text, _ := cmd.CombinedOutput() // the caller checks the exit status
	return explaintest.CutOpening(t, checktext.Unfold(string(text))), cmd.ProcessState.ExitCode()
}
