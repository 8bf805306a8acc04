package cluster

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/portolan-mesh/portolan/scripts/harness/load"
	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

const dataplaneSet = "daemonset/portolan-dataplane"

// A PostgreSQL transaction, a WebSocket, a gRPC stream and an upload between two nodes stay open through an upgrade to a build with
// different listeners, and through its rollback. Neither rollout waits for them, no short call fails, and each old pod exits when
// its connections have ended. A restart of the kubelet or of the container runtime does not end an old pod.
func TestUpgradeKeepsConnections(t *testing.T) {
	const namespace, named, image = "upgraded", "upgraded-hostnames", "portolan/registrar:listeners"
	a := startStreamApp(t, namespace)
	variant := filepath.Join(a.lab.Root, "bin/listeners")
	if err := a.lab.Run(t.Context(), a.lab.Script(), "load", image, variant+"/registrar", variant+"/portolan", filepath.Join(a.lab.Root, "bin/portolan-hold")); err != nil {
		t.Fatal(err)
	}
	calls := a.startShortCalls(t, named)
	first, finishFirst := a.awaitPods(t, meshNamespace, dataplanes, nodes), a.holdAll(t)

	a.kubectl(t, "-n", meshNamespace, "set", "image", "daemonset/portolan-registrar", "*="+image)
	a.kubectl(t, "-n", meshNamespace, "set", "image", dataplaneSet, "bootstrap="+image, "dns="+image)
	second := a.awaitMeshRollout(t, first)
	a.awaitPlugin(t, 0, []string{"version"}, `registrar \S+-other on node1 and node2`)
	a.awaitPlugin(t, 0, []string{"status"}, `(?s)held by .*database`, `(?s)held by .*tools`)
	finishSecond := a.holdAll(t)
	a.restartUnderOldPod(t, 2, "kubelet.yaml")
	a.restartUnderOldPod(t, 2, "containerd.toml")

	a.kubectl(t, "-n", meshNamespace, "rollout", "undo", "daemonset/portolan-registrar", dataplaneSet)
	third := a.awaitMeshRollout(t, slices.Concat(first, second))
	wait.Within(t, waitTimeout, func() string { return a.notDraining(t.Context(), 2) })
	a.kubectl(t, "drain", "node2", "--ignore-daemonsets", "--timeout=1m", "--pod-selector="+dataplanes)
	a.kubectl(t, "uncordon", "node2")

	finishFirst()
	a.awaitDataplanes(t, slices.Concat(second, third))
	finishSecond()
	a.awaitDataplanes(t, third)
	calls.Stop(t, load.Want{})
}

// The deletion of the data plane does not wait for the connections of an old pod, nor for an Envoy that hangs.
func TestRemovalEndsOldPods(t *testing.T) {
	a := startStreamApp(t, "removed")
	old := a.awaitPods(t, meshNamespace, dataplanes, nodes)
	const envoy = "\x00--disable-hot-restart\x00"
	socket, oldEnvoy := a.openWebSocket(t), a.findProcess(t, 2, envoy)
	a.kubectl(t, "-n", meshNamespace, "rollout", "restart", dataplaneSet)
	a.awaitMeshRollout(t, old)
	if err := socket.exchange(); err != nil {
		t.Fatal(err)
	}
	for _, dir := range a.listProcesses(t, 2, envoy) {
		if dir != oldEnvoy {
			a.inNode(t, "node2", "sh", "-c", "kill -STOP "+filepath.Base(dir))
		}
	}
	a.kubectl(t, "-n", meshNamespace, "delete", "--cascade=foreground", "--timeout=4m", dataplaneSet)
	a.awaitDataplanes(t, nil)
	if err := a.lab.Install(t.Context()); err != nil {
		t.Fatal(err)
	}
}

// An old pod does not outlive a reboot of its node.
func TestOldPodEndsWithNode(t *testing.T) {
	a := startStreamApp(t, "rebooted-old-pod")
	old := a.awaitPods(t, meshNamespace, dataplanes, nodes)
	socket := a.openWebSocket(t)
	a.kubectl(t, "-n", meshNamespace, "rollout", "restart", dataplaneSet)
	a.awaitMeshRollout(t, old)
	if err := socket.exchange(); err != nil {
		t.Fatal(err)
	}
	r := reboot{cluster: a.cluster}
	r.setPower(t, "off")
	r.setPower(t, "on")
	_ = socket.finish() // its server has gone
	wait.Until(t, "the rebooted node's registrar is ready", func() bool {
		s, err := a.registrarStatus(t.Context(), rebooted)
		return err == nil && s.Ready
	})
	a.awaitMeshOnNewNodes(t)
}

// startShortCalls makes pods on node1 call a Service and a mesh hostname, with a lookup and a connection for each request.
func (a *streamApp) startShortCalls(t *testing.T, namespace string) load.Group {
	t.Helper()
	a.createNamespace(t, namespace)
	a.apply(t, namespace, paymentsApp)
	client := podOnNode(t, a.awaitPods(t, namespace, "app=client", nodes), "node1")
	a.awaitServing(t, namespace, "payments", 2)
	url := "http://payments." + namespace + ".aether.internal"
	return load.Group{
		a.startLoad(t, client, 5, "-keepalive=false", url+"/", url+":9090/"),
		a.startLoad(t, &a.awaitPods(t, a.namespace, "app=near", 1)[0], 5, "-keepalive=false", "http://far:8080/"),
	}
}

// awaitMeshRollout waits until kubectl reports a finished rollout, and returns the new data plane pods. By then, they must be
// Ready, and serve DNS. The old pods must still exist.
func (c *cluster) awaitMeshRollout(t *testing.T, old []corev1.Pod) (fresh []corev1.Pod) {
	t.Helper()
	c.kubectl(t, "-n", meshNamespace, "rollout", "status", "--timeout=3m", "daemonset")
	pods, err := c.listPods(t.Context(), meshNamespace, dataplanes)
	if err != nil {
		t.Fatal(err)
	}
	for i := range pods {
		if isReady(&pods[i]) && !slices.Contains(listNames(old), pods[i].Name) {
			fresh = append(fresh, pods[i])
		}
	}
	if len(fresh) != nodes || len(pods) != len(old)+nodes {
		t.Fatalf("the rollout has finished with the pods %s, of which %s are new and Ready; the old ones were %s", listNames(pods), listNames(fresh), listNames(old))
	}
	for _, name := range listNames(fresh) {
		wait.Output(t, waitTimeout, func() string { return c.kubectl(t, "-n", meshNamespace, "logs", name, "-c", "dns") }, "registrar connected")
	}
	return fresh
}

// awaitDataplanes waits until exactly these data plane pods exist.
func (c *cluster) awaitDataplanes(t *testing.T, want []corev1.Pod) {
	t.Helper()
	wait.Within(t, waitTimeout, func() string {
		pods, err := c.listPods(t.Context(), meshNamespace, dataplanes)
		if err != nil || !slices.Equal(listNames(pods), listNames(want)) {
			return fmt.Sprintf("the data plane pods are %s (%v), want %s", listNames(pods), err, listNames(want))
		}
		return ""
	})
}

func listNames(pods []corev1.Pod) (names []string) {
	for i := range pods {
		names = append(names, pods[i].Name)
	}
	slices.Sort(names)
	return names
}

// restartNodeProcess restarts the process of a node that has this configuration file.
func (c *cluster) restartNodeProcess(t *testing.T, node int, config string) {
	t.Helper()
	dir := c.findProcess(t, node, "/"+config+"\x00")
	line, err := os.ReadFile(filepath.Join(dir, "cmdline"))
	if err != nil {
		t.Fatal(err)
	}
	args := strings.Split(strings.TrimSuffix(string(line), "\x00"), "\x00")
	const script = `kill $1; while [ -e /proc/$1/exe ]; do sleep 0.1; done; shift; setsid -f "$@" >> "$0" 2>&1`
	log := filepath.Join(c.lab.Dir, "log", fmt.Sprintf("%s%d.log", strings.TrimSuffix(config, filepath.Ext(config)), node))
	c.inNode(t, fmt.Sprint("node", node), append([]string{"sh", "-c", script, log, filepath.Base(dir)}, args...)...)
}

// restartUnderOldPod is like restartNodeProcess, and returns when the kubelet has run the drain of the node's old data plane pod again.
func (c *cluster) restartUnderOldPod(t *testing.T, node int, config string) {
	t.Helper()
	const hook = "\x00envoy\x00drain\x00"
	before := c.listProcesses(t, node, hook)
	c.restartNodeProcess(t, node, config)
	wait.Within(t, waitTimeout, func() string {
		if now := c.listProcesses(t, node, hook); !slices.ContainsFunc(now, func(dir string) bool { return !slices.Contains(before, dir) }) {
			return fmt.Sprintf("the hooks were %s, and are %s", before, now)
		}
		return ""
	})
}
