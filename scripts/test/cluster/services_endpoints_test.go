package cluster

import (
	"context"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/portolan-mesh/portolan/scripts/harness/answer"
	"github.com/portolan-mesh/portolan/scripts/harness/load"
	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

// The mesh sends a Service's calls to the same pods and ports as kube-proxy does after the label is removed. The test
// puts the nodes into zones, so it runs serially.
func TestServiceEndpointSelection(t *testing.T) {
	const namespace = "selection"
	c := newCluster(t)
	c.assignZones(t)
	echo := c.startEcho(t, namespace)
	c.apply(t, namespace, renderSelection())
	pods := echo.awaitTransport(t, mutualTLS)
	c.awaitPods(t, namespace, "app=renamed", 2)
	c.awaitPods(t, namespace, "app=mixed,role!=unready", 2)
	c.kubectl(t, "-n", namespace, "delete", "--wait=false", "pod", "leaving")
	c.kubectl(t, "-n", namespace, "wait", "--timeout=90s", "--for=jsonpath={.endpoints[0].conditions.terminating}=true",
		"endpointslices", "--selector=kubernetes.io/service-name=leaving")

	both := listServers(pods, 8080)
	own := func(caller int) []string { return both[caller : caller+1] }
	always := func(servers ...string) func(int) []string { return func(int) []string { return servers } }
	for _, want := range []transport{mutualTLS, plaintext} {
		c.setServicesLabel(t, namespace, want)
		t.Run(string(want), func(t *testing.T) {
			for _, tt := range []struct {
				name, service string
				// servers returns the servers that respond to a caller.
				servers func(caller int) []string
			}{
				{"no preference between two zones", "echo", always(both...)},
				{"internalTrafficPolicy Local", "local", own},
				{"trafficDistribution PreferClose", "close", own},
				{"PreferClose without an endpoint in one zone", "far", always("ready:8080")},
				{"ready, unready and terminating pods", "mixed", always("ready:8080")},
				{"only a terminating pod", "leaving", always("leaving:8080")},
				{"publishNotReadyAddresses", "published", always("leaving:8080", "ready:8080", "unready:8080")},
				{"a named target port with two numbers and accounts", "renamed", always("old:8080", "new:8081")},
			} {
				t.Run(tt.name, func(t *testing.T) {
					t.Parallel()
					for i := range pods {
						c.awaitResponses(t, &pods[i], "http://"+tt.service+"/", want, tt.servers(i)...)
					}
				})
			}
		})
	}
}

// assignZones puts each node into a separate zone until the test ends. A registrar reads its node's zone only at
// startup and every few minutes, so the registrars are restarted both times.
func (c *cluster) assignZones(t *testing.T) {
	t.Helper()
	ctx := context.WithoutCancel(t.Context())
	run := func(commands ...[]string) {
		for _, args := range append(commands, []string{"-n", meshNamespace, "delete", "pods", "--selector", registrars}) {
			if _, err := c.kubectlInput(ctx, "", args...); err != nil {
				t.Error(err)
			}
		}
		c.awaitRegistrarsReady(ctx, t)
	}
	const zone = corev1.LabelTopologyZone
	t.Cleanup(func() { run([]string{"label", "nodes", "--all", zone + "-"}) })
	run([]string{"label", "node", "node1", zone + "=east"}, []string{"label", "node", "node2", zone + "=west"})
}

// renderSelection returns the pods and Services of TestServiceEndpointSelection, except for the Service echo.
func renderSelection() string {
	// The kubelet never interrupts a preStop hook. This one exits when the pods of echo are deleted.
	const awaitEcho = `[/usr/local/bin/podserver, tcp, -duration=1h, "echo:7000"]`
	renderMixed := func(role, node, fields string) string {
		// A pod's label role is its name. The grace period leaves time for the preStop hook.
		pod := renderPod(role, "mixed, role: "+role, node, renderContainer("http:8080", fields))
		if role == "leaving" {
			pod = strings.Replace(pod, "terminationGracePeriodSeconds: 1", "terminationGracePeriodSeconds: 3600", 1)
		}
		return pod
	}
	renderRenamed := func(name, node string, port int) string {
		// Both pods listen on both ports, so that a call to the wrong port is detected.
		container := renderContainer("http:8080 http:8081", fmt.Sprintf("ports: [{name: web, containerPort: %d}]", port))
		return fmt.Sprintf("{apiVersion: v1, kind: ServiceAccount, metadata: {name: %s}}\n---\n", name) +
			strings.Replace(renderPod(name, "renamed", node, container), "spec: {", "spec: {serviceAccountName: "+name+", ", 1)
	}
	return renderService("local", "echo", httpPort+", internalTrafficPolicy: Local") +
		renderService("close", "echo", httpPort+", trafficDistribution: PreferClose") +
		renderService("far", "mixed", httpPort+", trafficDistribution: PreferClose") +
		renderService("mixed", "mixed", httpPort) +
		renderService("leaving", "mixed, role: leaving", httpPort) +
		renderService("published", "mixed", httpPort+", publishNotReadyAddresses: true") +
		renderService("renamed", "renamed", "ports: [{name: http, port: 80, targetPort: web}]") +
		renderMixed("ready", "node1", "") +
		renderMixed("unready", "node2", "readinessProbe: {tcpSocket: {port: 1}}") +
		renderMixed("leaving", "node2", "lifecycle: {preStop: {exec: {command: "+awaitEcho+"}}}") +
		renderRenamed("old", "node1", 8080) + renderRenamed("new", "node2", 8081)
}

// A Service without endpoints refuses connections, with and without the label. When its first pod starts while a
// client retries, the first connection that succeeds has mutual TLS.
func TestServiceFirstEndpoint(t *testing.T) {
	t.Parallel()
	const namespace = "first-endpoint"
	echo := echoApp{newScenario(t, namespace), namespace}
	echo.apply(t, namespace, renderEcho()+renderService("late", "late", "ports: [{port: 7000}]"))
	transports := []transport{plaintext, mutualTLS}
	if !echo.hasBridgeNetwork(t) {
		transports = transports[1:] // kube-router accepts a pod's packet before kube-proxy can refuse it
	}
	var caller *corev1.Pod
	for _, want := range transports {
		echo.setServicesLabel(t, namespace, want)
		caller = podOnNode(t, echo.awaitTransport(t, want), "node1")
		var got answer.TCP
		err := echo.tryPodserver(t.Context(), caller, &got, "tcp", "late:7000")
		if err == nil || !strings.Contains(err.Error(), "connect: connection refused") {
			t.Errorf("%s: got %+v, %v, want a refused connection", want, got, err)
		}
	}
	packets := startCapture(t)
	retries := load.Call(t, echo.enterPod(caller), "tcp://late:7000?rate=50&open=1")
	retries.AwaitCalls(t, 1)
	echo.apply(t, namespace, renderPod("late", "late", "node2", renderContainer("tcp:7000", "")))
	servers, callers := echo.awaitPods(t, namespace, "app=late", 1), []corev1.Pod{*caller}
	wait.Within(t, waitTimeout, func() string { return packets.describeUnreached(0, callers, servers, mutualTLS) })
	retries.AwaitCalls(t, 100)
	calls := retries.Stop(t, load.Want{Failures: map[string]int{string(answer.Refused): load.Unlimited}}).Calls
	packets.wantOnly(t, 0, callers, servers, mutualTLS)
	first := slices.IndexFunc(calls, func(c answer.Call) bool { return c.Outcome != answer.Refused })
	if first < 0 {
		t.Fatalf("all %d connections were refused", len(calls))
	}
	for _, call := range calls[first:] {
		if call.Outcome != answer.Answered {
			t.Fatalf("after %d refused connections: %+v, want only responses", first, call)
		}
	}
	logChecked(t, "%d connections were refused, and the next %d succeeded", first, len(calls)-first)
}

// kube-proxy selects the pods of a Service with sessionAffinity, so every client keeps its pod when the label is set and when a
// pod is added. The calls use mutual TLS, on the client's node and across nodes.
func TestServiceSessionAffinity(t *testing.T) {
	t.Parallel()
	const namespace = "affinity"
	echo := echoApp{newScenario(t, namespace), namespace}
	renderSticky := func(name, node string) string {
		return renderPod(name, "sticky", node, renderContainer("http:8080", ""))
	}
	echo.apply(t, namespace, renderService("sticky", "sticky", httpPort+", sessionAffinity: ClientIP")+
		renderSticky("first", "node1")+renderSticky("second", "node2")+renderEcho())
	echo.awaitProxied(t, echo.awaitPods(t, namespace, "app=sticky", 2))
	callers := echo.awaitTransport(t, plaintext)
	kept := make([]string, len(callers))
	for i := range callers {
		kept[i] = strings.TrimPrefix(sortedKeys(echo.sendRequests(t, &callers[i], "http://sticky/").Answers)[0], "200 ")
	}
	echo.setServicesLabel(t, namespace, mutualTLS)
	echo.apply(t, namespace, renderSticky("third", "node1"))
	echo.awaitProxied(t, echo.awaitPods(t, namespace, "app=sticky", 3))
	echo.awaitTransport(t, mutualTLS)
	for i := range callers {
		wait.Within(t, waitTimeout, func() string {
			return echo.describeResponses(t.Context(), &callers[i], "http://sticky/", mutualTLS, kept[i:i+1])
		})
	}
	// With one pod left, one of the clients is on another node.
	echo.apply(t, namespace, renderService("sticky", "remaining", httpPort+", sessionAffinity: ClientIP")+
		renderPod("last", "remaining", "node2", renderContainer("http:8080", "")))
	remaining := listServers(echo.awaitPods(t, namespace, "app=remaining", 1), 8080)
	for i := range callers {
		echo.awaitResponses(t, &callers[i], "http://sticky/", mutualTLS, remaining...)
	}
	out, err := echo.runPlugin(t, "explain", namespace+"/"+callers[0].Name, "sticky:80")
	if !strings.Contains(out, "with mutual TLS") || !strings.Contains(out, "sessionAffinity") {
		t.Errorf("explain does not name mutual TLS and sessionAffinity: %v\n%s", err, out)
	}
}

// awaitProxied waits until kube-proxy on each node has rules for the pods.
func (c *cluster) awaitProxied(t *testing.T, pods []corev1.Pod) {
	t.Helper()
	list, rule := []string{"iptables-save", "-t", "nat"}, `KUBE-SEP-.* --to-destination `
	if c.hasBridgeNetwork(t) {
		list, rule = []string{"nft", "list", "table", "ip", "kube-proxy"}, `dnat .* `
	}
	for node := 1; node <= nodes; node++ {
		wait.Within(t, waitTimeout, func() string {
			rules := c.inNode(t, fmt.Sprintf("node%d", node), list...)
			for i := range pods {
				if !regexp.MustCompile(rule + regexp.QuoteMeta(pods[i].Status.PodIP) + `\b`).MatchString(rules) {
					return fmt.Sprintf("kube-proxy on node%d has no rule for %s", node, pods[i].Name)
				}
			}
			return ""
		})
	}
}
