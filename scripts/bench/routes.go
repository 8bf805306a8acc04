package main

import (
	"cmp"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/portolan-mesh/portolan/api/annotation"
	"github.com/portolan-mesh/portolan/scripts/bench/internal/measure"
)

const (
	routedPorts   = 1000
	weightChanges = 20
	// memoryRestarts is the number of samples of the registrar's memory, which depends on when the last collection ran.
	memoryRestarts = 3
	// pollInterval leaves the CPU to the processes that apply a change.
	pollInterval = 2 * time.Millisecond

	// The aims.
	maxRoutedCost  = 1.05
	maxWeightDelay = 1500 * time.Millisecond
	maxRoutesMB    = 30
)

// formatRoute returns a route with three rules for port 80 of a Service. The first rule splits the requests that have
// the header from newCanaryCaller, and the others lead to the parent. stableWeight is a percentage.
func formatRoute(parent, stable, canary string, stableWeight int) string {
	return fmt.Sprintf(`---
apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
metadata: {name: %[2]s, namespace: %[1]s}
spec:
  parentRefs: [{group: "", kind: Service, name: %[2]s, port: 80}]
  rules:
  - matches: [{headers: [{name: x-canary, value: "true"}]}]
    backendRefs: [{name: %[3]s, port: 80, weight: %[5]d}, {name: %[4]s, port: 80, weight: %[6]d}]
  - matches: [{path: {type: PathPrefix, value: /reports}}]
    timeouts: {request: 5s}
    backendRefs: [{name: %[2]s, port: 80}]
  - backendRefs: [{name: %[2]s, port: 80}]
`, labeled, parent, stable, canary, stableWeight, 100-stableWeight)
}

// newCanaryCaller returns a caller whose requests match the first rule of formatRoute.
func newCanaryCaller(netns string) *caller {
	c := newCaller(netns, true)
	c.header = http.Header{"X-Canary": {"true"}}
	return c
}

// startRoutesCluster is like startCluster, with Gateway API's CRDs.
func startRoutesCluster(tb testing.TB, r *rig, workers int) *cluster {
	tb.Helper()
	c := startControlPlane(tb, r)
	c.Server.InstallGatewayAPI(tb)
	c.CreateNamespace(tb, labeled, annotation.KeyServices)
	c.startNode(tb, r, workers)
	return c
}

// addServedService adds a Service with one pod, and returns its URL.
func (c *cluster) addServedService(tb testing.TB, name string) string {
	tb.Helper()
	p := c.addPod(tb, labeled, name, nil)
	server, err := serveInNamespace(tb.Context(), p.Netns, 8080)
	must(tb, err)
	tb.Cleanup(func() { _ = server.Close() })
	return "http://" + c.createService(tb, name, p).Address(80) + "/"
}

// measureRoutedRequest compares a request that a route splits between two Services with a request to a Service without
// a route. The route's parent has no pods, so only requests that match the first rule succeed.
func measureRoutedRequest(tb testing.TB, r *rig) []measure.Figure {
	tb.Helper()
	c := startRoutesCluster(tb, r, 1)
	addPath := func(name, url string) *requestPath {
		client := newCanaryCaller(c.addPod(tb, labeled, name+"-client", nil).Netns)
		awaitOK(tb, client, url)
		return &requestPath{name: name, client: client, url: url, proxy: c.node.Envoy.Pid()}
	}
	for _, backend := range []string{"stable", "canary"} {
		addPath(backend, c.addServedService(tb, backend))
	}
	c.Server.Apply(tb, formatRoute("web", "stable", "canary", 90))
	routed := addPath("routed", "http://"+c.createService(tb, "web").Address(80)+"/")
	plain, plainAgain := addPath("plain-a", c.addServedService(tb, "plain-a")), addPath("plain-b", c.addServedService(tb, "plain-b"))
	must(tb, measureInTurns(tb.Context(), requestSamples, requestsPerTurn, routed, plain, plainAgain))
	const what = "Envoy's CPU time for a request through a Service"
	return []measure.Figure{
		compareControl(what+", control: a second Service without a route", plainAgain, plain),
		compareSamples(what+" with a header match and weights", routed.cpu, "a Service without a route", plain.cpu, maxRoutedCost),
	}
}

// routedNode is a node in a cluster with routedPorts Services, of which only web is called.
type routedNode struct {
	*cluster

	client *caller
	url    string
}

// measureManyRoutes compares a cluster in which one Service has a route with a cluster in which all of them do.
func measureManyRoutes(tb testing.TB, r *rig) []measure.Figure {
	tb.Helper()
	n := &routedNode{cluster: startRoutesCluster(tb, r, 2)}
	n.addFleetRange(tb)
	others := fleet{0, routedPorts - 1}
	others.writeRecords(tb, n.cluster, true)
	others.createServices(tb, n.cluster)
	n.addServedService(tb, "stable")
	n.createService(tb, "empty")
	n.client, n.url = newCanaryCaller(n.addPod(tb, labeled, "client", nil).Netns), "http://"+n.createService(tb, "web").Address(80)+"/"
	n.Server.Apply(tb, formatRoute("web", "stable", "empty", 100))
	delaysOne, one := n.measureWeightChanges(tb, 1), n.measureMemory(tb, 1)

	var manifests strings.Builder
	for i := range others.end {
		manifests.WriteString(formatRoute(fleetName(i), fleetName(i), fleetName((i+1)%others.end), 90))
	}
	n.Server.Apply(tb, manifests.String())
	delaysAll, all := n.measureWeightChanges(tb, routedPorts), n.measureMemory(tb, routedPorts)

	size := fmt.Sprintf("%d routed ports with three rules each: ", routedPorts)
	added := all.registrar - one.registrar + all.envoy - one.envoy
	return []measure.Figure{
		{
			OK: slices.Max(delaysAll) <= maxWeightDelay, What: size + "a write of a weight until requests follow it, in consecutive changes",
			Measured: formatDelays(delaysAll), Compared: "one routed port (" + formatDelays(delaysOne) + ")", Aim: "<= " + maxWeightDelay.String(),
		},
		{
			OK: added <= maxRoutesMB, What: size + "memory that the routes add to a node",
			Measured: fmt.Sprintf("%.0f MB (%s)", added, all), Compared: fmt.Sprintf("the same Services with one route (%s)", one),
			Aim: fmt.Sprintf("<= %d MB", maxRoutesMB),
		},
	}
}

func formatDelays(delays []time.Duration) string {
	return fmt.Sprintf("median %s, maximum %s", measure.Millis(measure.P50(delays)), measure.Millis(slices.Max(delays)))
}

// awaitRoutes waits until the node has all Services and this number of routes.
func (n *routedNode) awaitRoutes(tb testing.TB, routes int) {
	tb.Helper()
	n.awaitMetric(tb, "portolan_registry_lists_total", 1)
	n.awaitMetric(tb, "portolan_destinations", (routedPorts-1)*(1+podsPerService))
	n.awaitMetric(tb, "portolan_routed_services", routes)
	awaitOK(tb, n.client, n.url)
}

// measureWeightChanges returns the delays of changes that follow each other immediately. This is the worst case, because
// the registrar paces the updates of a large table.
func (n *routedNode) measureWeightChanges(tb testing.TB, routes int) (delays []time.Duration) {
	tb.Helper()
	n.awaitRoutes(tb, routes)
	for range weightChanges / 2 {
		delays = append(delays, n.moveRequests(tb)...)
	}
	return delays
}

// moveRequests moves all requests to the backend without pods and back, and returns both delays.
func (n *routedNode) moveRequests(tb testing.TB) (delays []time.Duration) {
	tb.Helper()
	for _, step := range []struct{ weight, status int }{{0, http.StatusServiceUnavailable}, {100, http.StatusOK}} {
		begin := time.Now()
		n.Server.Apply(tb, formatRoute("web", "stable", "empty", step.weight))
		for {
			status, _, err := n.client.get(tb.Context(), n.url)
			must(tb, err)
			if status == step.status {
				break
			}
			if time.Since(begin) > closeTimeout {
				tb.Fatalf("with the weight %d, requests still get %d instead of %d", step.weight, status, step.status)
			}
			time.Sleep(pollInterval)
		}
		delays = append(delays, time.Since(begin))
	}
	return delays
}

// measureMemory returns the median of several restarts of the registrar, each followed by changes of a weight. Envoy
// keeps running, so its memory includes what the earlier updates have left.
func (n *routedNode) measureMemory(tb testing.TB, routes int) memory {
	tb.Helper()
	var samples []memory
	for range memoryRestarts {
		n.restartRegistrar(tb)
		n.awaitRoutes(tb, routes)
		n.moveRequests(tb)
		samples = append(samples, n.readMemory(tb))
	}
	slices.SortFunc(samples, func(a, b memory) int { return cmp.Compare(a.registrar+a.envoy, b.registrar+b.envoy) })
	return samples[len(samples)/2]
}
