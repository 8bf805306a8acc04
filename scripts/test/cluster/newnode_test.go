package cluster

import (
	"context"
	"encoding/json"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/portolan-mesh/portolan/scripts/harness/answer"
	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

// waitingPod is a pod for node2 that makes one call as soon as it starts.
const waitingPod = `
apiVersion: v1
kind: Pod
metadata: {name: %s, %s}
spec:
  nodeSelector: {kubernetes.io/hostname: node2}
  restartPolicy: Never
  containers:
  - {name: app, image: "portolan/podserver:lab", command: [/usr/local/bin/podserver, get, -n, "1", %q]}
---
`

// replaceNodes replaces nodes with new ones, whose disks have never had the mesh.
func (c *cluster) replaceNodes(t *testing.T, numbers ...string) {
	t.Helper()
	if err := c.lab.Run(context.WithoutCancel(t.Context()), append([]string{c.lab.Script(), "replace"}, numbers...)...); err != nil {
		t.Fatal(err)
	}
}

// awaitMeshOnNewNodes waits until all of the mesh's pods are Ready, and no node has its taint.
func (c *cluster) awaitMeshOnNewNodes(t *testing.T) {
	t.Helper()
	for _, name := range []string{"registrar", "dataplane", "signer", "controller"} {
		c.awaitPods(t, meshNamespace, "app.kubernetes.io/name=portolan-"+name, nodes)
	}
	c.awaitPods(t, "kube-system", "", 1)
	wait.Until(t, "the startup taints are gone", func() bool { return !c.hasStartupTaint(t) })
}

func (c *cluster) hasStartupTaint(t *testing.T) bool {
	t.Helper()
	return strings.Contains(c.kubectl(t, "get", "nodes", "-o", "jsonpath={.items[*].spec.taints}"), "portolan")
}

// Pods that are already waiting for a new node make their first call in the mesh, with the label and with a mesh hostname.
// Afterward, the mesh also starts if all nodes are replaced together.
func TestNewNode(t *testing.T) {
	const namespace = "newnode"
	c := newScenario(t, namespace)
	c.setServicesLabel(t, namespace, mutualTLS)
	c.apply(t, namespace, onNode(serverPod("server", "8080"), 1)+
		"{apiVersion: v1, kind: Service, metadata: {name: server}, spec: {selector: {app: server}, ports: [{name: http, port: 8080}]}}")
	c.awaitServing(t, namespace, "server", 1)
	clusterIP := c.kubectl(t, "-n", namespace, "get", "service/server", "-o", "jsonpath={.spec.clusterIP}")
	c.kubectl(t, "cordon", "node2")
	c.apply(t, namespace, fmt.Sprintf(waitingPod, "label", "", "http://"+clusterIP+":8080/")+
		fmt.Sprintf(waitingPod, "hostname", "annotations: {endpoint.aether.io/ports: none}", "http://server."+namespace+".aether.internal/"))

	c.replaceNodes(t, "2")
	for _, pod := range []string{"label", "hostname"} {
		c.kubectl(t, "-n", namespace, "wait", "--timeout=3m", "--for=jsonpath={.status.containerStatuses[0].state.terminated}", "pod/"+pod)
		out := c.kubectl(t, "-n", namespace, "logs", pod)
		var tally answer.Tally
		if err := json.Unmarshal([]byte(out), &tally); err != nil || !strings.Contains(fmt.Sprint(tally.Callers), "/ns/"+namespace+"/sa/default") {
			t.Errorf("the first call of the pod %s did not use mutual TLS: %s (%v)", pod, out, err)
		}
	}
	c.awaitMeshOnNewNodes(t)

	c.replaceNodes(t, "1", "2")
	c.awaitMeshOnNewNodes(t)
}

// If no registrar can start on a new node, pods start there when the taint expires. That also holds if all controllers are
// evicted meanwhile, and no other can start.
func TestNewNodeWithBrokenMesh(t *testing.T) {
	const namespace = "brokenmesh"
	c := newScenario(t, namespace)
	inMesh := func(args ...string) {
		if _, err := c.kubectlInput(context.WithoutCancel(t.Context()), "", append([]string{"-n", meshNamespace}, args...)...); err != nil {
			t.Error(err)
		}
	}
	setRegistrars := func(strategy, image string) {
		inMesh("patch", "daemonset/portolan-registrar", "--patch", fmt.Sprintf(
			`{"spec": {"updateStrategy": {"type": %q}, "template": {"spec": {"containers": [{"name": "registrar", "image": %q}]}}}}`, strategy, image))
	}
	restore := func() {
		setRegistrars("RollingUpdate", "portolan/registrar:lab")
		inMesh("scale", "deployment/portolan-controller", "--replicas=2")
	}
	t.Cleanup(restore)
	c.kubectl(t, "cordon", "node2")
	inMesh("delete", "pods", "--selector=app.kubernetes.io/name=portolan-controller") // they move to node1
	c.awaitPods(t, meshNamespace, "app.kubernetes.io/name=portolan-controller", 2)
	c.apply(t, namespace, fmt.Sprintf(waitingPod, "unmeshed", "", "http://127.0.0.1:1/"))
	setRegistrars("OnDelete", "portolan/registrar:missing")

	c.replaceNodes(t, "2")
	wait.Until(t, "the new node has the taint", func() bool { return c.hasStartupTaint(t) })
	inMesh("scale", "deployment/portolan-controller", "--replicas=0")
	wait.Within(t, 3*time.Minute, func() string {
		if c.kubectl(t, "-n", namespace, "get", "pod/unmeshed", "-o", "jsonpath={.spec.nodeName}") == "" {
			return "the pod is not scheduled"
		}
		return ""
	})
	logChecked(t, "node2 registered at %s, and got its first pod at %s", c.kubectl(t, "get", "node/node2", "-o", "jsonpath={.metadata.creationTimestamp}"),
		c.kubectl(t, "-n", namespace, "get", "pod/unmeshed", "-o", `jsonpath={.status.conditions[?(@.type=="PodScheduled")].lastTransitionTime}`))
	restore()
	c.awaitMeshOnNewNodes(t)
}
