package cluster

import (
	"fmt"
	"regexp"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

// poolClient is a Deployment on node1 that holds a keep-alive connection and a gRPC channel. Without open=1, a slow
// call would make the client open a second connection.
const poolClient = `
apiVersion: apps/v1
kind: Deployment
metadata: {name: %[1]s}
spec:
  selector: {matchLabels: {app: %[1]s}}
  template:
    metadata: {labels: {app: %[1]s}}
    spec:
      nodeName: node1
      terminationGracePeriodSeconds: 1
      containers:
      - name: app
        image: portolan/podserver:lab
        resources: {requests: {cpu: 20m}}
        command: [/usr/local/bin/podserver, call, -duration=1h, "post://server?rate=3&open=1", "grpc://server:9090?rate=3&open=1"]
---
`

// What the tools say about encryption agrees with the packets between the nodes: before the label, after it, and after
// each of the two commands that check suggests.
func TestToolsAgreeWithCapture(t *testing.T) {
	t.Parallel()
	const namespace = "pools"
	c := newScenario(t, namespace)
	packets := startCapture(t)
	c.apply(t, namespace, renderPod("server", "server", "node2", renderContainer("http:8080 h2:9090", ""))+
		renderService("server", "server", "ports: [{name: http, port: 80, targetPort: 8080}, {name: grpc, port: 9090}]"))
	server := c.awaitPods(t, namespace, "app=server", 1)
	c.awaitProxied(t, server)
	c.apply(t, namespace, fmt.Sprintf(poolClient, "restarted")+fmt.Sprintf(poolClient, "reset"))
	// compare waits until both connections of each client use the transport, and explain has this verdict.
	compare := func(want transport, status int, verdict string) {
		t.Helper()
		for client, target := range map[string]string{"restarted": "server:80", "reset": "server:9090"} {
			c.awaitPlugin(t, status, []string{"explain", "-n", namespace, "deploy/" + client, target}, verdict)
			packets.awaitActive(t, c.awaitPods(t, namespace, "app="+client, 1), server, want)
		}
	}
	c.awaitPods(t, namespace, "app in (restarted, reset)", 2)
	compare(plaintext, 1, "does not use mutual TLS")

	c.setServicesLabel(t, namespace, mutualTLS)
	compare(plaintext, 0, "with mutual TLS on new connections; .* still has 1 plaintext connection")
	top := []string{"top", "-n", namespace, "--interval=1s"}
	c.awaitPlugin(t, 0, top, "server 80→8080 .* not measured: 2 plaintext connections", "server 9090 .* not measured: 2 plaintext connections",
		"encrypted: no, pools/server:8080 and pools/server:9090 accepted")
	c.awaitPlugin(t, 0, []string{"access", "-n", namespace}, `pod pools/reset-.* in plaintext`)
	awaitConsole := c.startConsole(t)
	awaitConsole("?namespace="+namespace, "Plaintext 4 open .* plaintext Clients in pools connected before")
	c.awaitPlugin(t, 2, []string{"check", "--strict"}, `\d+ workloads in .*pools.* still have plaintext connections`, "kubectl portolan reconnect ")

	c.kubectl(t, "-n", namespace, "rollout", "restart", "deploy/restarted")
	c.awaitPlugin(t, 0, []string{"reconnect", "-n", namespace, "deploy/reset"}, "reset 2 plaintext connections")
	c.kubectl(t, "-n", namespace, "rollout", "status", "--timeout=2m", "deploy/restarted")
	compare(mutualTLS, 0, "with mutual TLS; the last")
	awaitConsole("?namespace="+namespace, "Plaintext 0 ")
	if out := c.awaitPlugin(t, 0, top, "server 9090"); strings.Contains(out, "from before the label") {
		t.Errorf("top still reports the old connections:\n%s", out)
	}
	// The exit status depends on the other tests.
	if out, _ := c.runPlugin(t, "check"); regexp.MustCompile(`pools.* still ha(s|ve) plaintext`).MatchString(out) || !strings.Contains(out, " passed") {
		t.Errorf("check after the restart:\n%s", out)
	}
}

// awaitActive waits until two connections with this transport have carried more data, and fails the test if a connection
// with another transport has carried any.
func (c *capture) awaitActive(t *testing.T, callers, servers []corev1.Pod, want transport) {
	t.Helper()
	before := c.listConnections(0, callers, servers)
	wait.Within(t, waitTimeout, func() string {
		active := 0
		for i, k := range c.listConnections(0, callers, servers) {
			switch {
			case i < len(before) && k.bytes == before[i].bytes:
			case k.contradicts(want):
				t.Fatalf("the connection from %s to %s does not use %s", k.from, k.to, want)
			case k.uses(want):
				active++
			}
		}
		if active < 2 {
			return fmt.Sprintf("%d active connections of %s use %s", active, callers[0].Name, want)
		}
		return ""
	})
}
