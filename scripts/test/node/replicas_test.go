package node

import (
	"fmt"
	"maps"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/portolan-mesh/portolan/scripts/harness/load"
	"github.com/portolan-mesh/portolan/scripts/harness/node"
	"github.com/portolan-mesh/portolan/scripts/harness/nodetest"
	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

// A Service has a healthy, a slow and a failing pod. The node counts each pod's requests for top and the console, but not
// for Prometheus, and drops the statistics of a deleted pod.
func TestReplicas(t *testing.T) {
	c := startServicesCluster(t)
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
	load.Get(t, client, "-c", "16", "-rate", "24", "http://"+s.Address(80)+"/")

	type call struct {
		Caller, Service, Port string
		Failures              map[string]int
	}
	wait.Within(t, readyTimeout, func() string {
		got := map[string]bool{}
		for _, call := range nodetest.QueryRegistrar[struct{ ByPod []call }](t, c.node, "console", "--node").ByPod {
			got[call.Caller+">"+call.Service+":"+call.Port] = call.Failures["server error"] > 0
		}
		if !maps.Equal(got, map[string]bool{"shop/client>:": false, ">shop/web-1:8080": false, ">shop/web-2:8080": false, ">shop/web-3:8080": true}) {
			return fmt.Sprint("the flows and whether they fail: ", got)
		}
		return ""
	})
	nodetest.AwaitMetric(t, 1, "portolan_requests_total")
	if page := scrapeMetrics(t, "http://"+strings.TrimPrefix(nodetest.MetricsFlag, "--metrics-address=")+"/metrics"); strings.Contains(page, "_by_pod") {
		t.Errorf("Prometheus gets statistics by pod:\n%s", page)
	}
	if !testing.Short() { // Envoy publishes latencies every 5 seconds
		url := startConsole(t, c.node)
		awaitPage(t, url, `failing pod shop/web-3 100% of its requests fail`, `slow pod shop/web-2 its p95 is \d{3,4} ms`)
		awaitPage(t, url+"service?name=shop/web", `shop/web-1 \S* ?\S+ 80 healthy [0-9.]+/s none [0-9.]+ ms`)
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
