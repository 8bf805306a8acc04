package node

import (
	"fmt"
	"net/http"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/portolan-mesh/portolan/api/annotation"
	"github.com/portolan-mesh/portolan/scripts/harness/load"
	"github.com/portolan-mesh/portolan/scripts/harness/node"
	"github.com/portolan-mesh/portolan/scripts/harness/nodetest"
	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

// A Service has a healthy, a slow and a failing pod, whose failures a route retries. The node counts each pod's requests for top
// and the console, but not for Prometheus, and drops the statistics of a deleted pod.
func TestReplicas(t *testing.T) {
	c := startControlPlane(t)
	c.Server.InstallGatewayAPI(t)
	c.CreateNamespace(t, shop, annotation.KeyServices)
	c.startNode(t)
	addReplica := func(name string, delay time.Duration, status int) *node.Pod {
		p := c.add(t, name)
		server := &http.Server{ReadHeaderTimeout: readyTimeout, Handler: http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			time.Sleep(delay)
			w.WriteHeader(status)
		})}
		listener := listenIn(t, p, 8080)
		go func() { _ = server.Serve(listener) }()
		return p
	}
	healthy, slow := addReplica("web-1", 0, http.StatusOK), addReplica("web-2", time.Second, http.StatusOK)
	failing, client := addReplica("web-3", 0, http.StatusInternalServerError), c.addBuyer(t)
	s := c.addService(t, "web", healthy, slow, failing)
	c.Server.Apply(t, `{apiVersion: gateway.networking.k8s.io/v1, kind: HTTPRoute, metadata: {name: web, namespace: shop}, spec: {
		parentRefs: [{group: "", kind: Service, name: web}], rules: [{retry: {codes: [500], attempts: 1}, backendRefs: [{name: web, port: 80}]}]}}`)
	load.Get(t, client, "-c", "16", "-rate", "24", "http://"+s.Address(80)+"/")
	url, runPlugin := startConsole(t, c.node), installPlugin(t, c.node)

	for args, pattern := range map[string]string{
		"--by=pod": `(?s)\nweb-3 +\S+ +80→8080 +[0-9.]+ +100\.0 .*\nclient +\S+( +-){6} +[1-9].*\nweb-1 +\S+ +80→8080 +[0-9.]+ +0 `,
		"--routes": `\nweb +shop +80→8080 +web spec.rules\[0\] +[0-9.]+ +[0-9.]+ +[1-9][0-9.]+ +[1-9][0-9.]+ .*\n  .*retries hide failures of web`,
	} {
		wait.Within(t, readyTimeout, func() string {
			if out := runPlugin("top", "-n", shop, "--interval=1s", args); !regexp.MustCompile(pattern).Match(out) {
				return fmt.Sprintf("top %s:\n%s", args, out)
			}
			return ""
		})
	}
	nodetest.AwaitMetric(t, 1, "portolan_requests_total")
	if page := scrapeMetrics(t, "http://"+strings.TrimPrefix(nodetest.MetricsFlag, "--metrics-address=")+"/metrics"); strings.Contains(page, "_by_pod") {
		t.Errorf("Prometheus gets statistics by pod:\n%s", page)
	}
	if !testing.Short() { // Envoy publishes latencies every 5 seconds
		awaitPage(t, url, `failing pod shop/web-3 100% of its requests fail`, `slow pod shop/web-2 its p95 is \d{3,4} ms`)
		awaitPage(t, url+"service?name=shop/web", `shop/web-1 \S* ?\S+ 80→8080 healthy [0-9.]+/s 0 [0-9.]+ ms`)
	}

	s.SetEndpoints(t, healthy, slow)
	c.DeletePod(t, failing)
	wait.Within(t, readyTimeout, func() string {
		stats, err := c.node.EnvoyAdmin(t.Context(), "/stats?filter=_by_pod")
		if err != nil || strings.Contains(stats, "web-3") || !strings.Contains(stats, "web-1") {
			return fmt.Sprint("Envoy has ", stats, err)
		}
		return ""
	})
}
