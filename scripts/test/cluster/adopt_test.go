package cluster

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"

	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

// primaryFile is the configuration of the lab's own network.
const primaryFile = "10-lab.conflist"

// The mesh is uninstalled while pods run: it leaves nothing, and the pods continue to run and
// can be deleted. It is then installed again while pods run, and adopts them without a
// restart. Kubernetes Services work in both states. A strict pod refuses plaintext only while
// the mesh is installed, and always gets its probes.
func TestInstallAndUninstall(t *testing.T) {
	const namespace = "adopted"
	c := newScenario(t, namespace)
	t.Cleanup(func() { // the next test needs the mesh
		if err := c.lab.Install(context.WithoutCancel(t.Context())); err != nil {
			t.Error(err)
		}
	})
	c.setServicesLabel(t, namespace, mutualTLS) // so its pods use the mesh in both ways
	echo := c.startEcho(t, namespace+"-services")
	protected := c.createProtectedNamespace(t, namespace+"-protected")
	c.apply(t, protected, strictPod)
	c.apply(t, namespace, paymentsApp)
	c.apply(t, namespace, serverPod("deleted", "8080"))
	callers, servers := c.awaitPods(t, namespace, "app=client", nodes), c.awaitPods(t, namespace, "app=payments", 2)
	deleted := c.awaitPods(t, namespace, "app=deleted", 1)
	c.awaitServing(t, namespace, "payments", 2)
	wait.Within(t, waitTimeout, func() string {
		return c.attachmentsDiffer(t.Context(), namespace, slices.Concat(callers, servers, deleted))
	})
	echo.awaitTransport(t, mutualTLS)
	strict := &c.awaitPods(t, protected, "app=strict", 1)[0]
	plain := plainCall{c.clientOutside(), strict.Status.PodIP + ":8080"}
	wantRefused(t, plain)
	running := c.listContainers(t, namespace)
	// A registrar that starts when pins already exist has more mounts of them to remove.
	c.kubectl(t, "-n", meshNamespace, "rollout", "restart", "daemonset/portolan-registrar")
	c.kubectl(t, "-n", meshNamespace, "rollout", "status", "--timeout=120s", "daemonset/portolan-registrar")

	if err := c.lab.Uninstall(t.Context()); err != nil {
		t.Fatal(err)
	}
	for i := 1; i <= nodes; i++ {
		wait.Within(t, waitTimeout, func() string { return c.listLeftovers(t, i) })
	}
	echo.awaitTransport(t, plaintext)
	awaitAdmitted(t, plain)
	c.followLog(t, strict).awaitRequest(t, "/live")
	if _, err := c.listEndpoints(t.Context(), namespace); !apierrors.IsNotFound(err) {
		t.Errorf("the API server still has the resource ServiceEndpoint: %v", err)
	}
	if out := c.kubectl(t, "get", "certificatesigningrequests", "-o", "name"); out != "" {
		t.Errorf("certificate requests are left: %s", out)
	}
	c.kubectl(t, "-n", namespace, "delete", "--wait", "--timeout=60s", "pod", "deleted")
	delete(running, "deleted")
	if now := c.listContainers(t, namespace); !equalMaps(running, now) {
		t.Errorf("containers were %v, are %v after the removal", running, now)
	}
	logChecked(t, "uninstalled: no entry in a conflist, no pin, note, mount, capture, endpoint or certificate request; %d pods run on and one could be deleted", len(running))

	// A pod that starts without the mesh.
	c.apply(t, namespace, serverPod("new", "8080"))
	added := c.awaitPods(t, namespace, "app=new", 1)
	running = c.listContainers(t, namespace)
	if err := c.lab.Install(t.Context()); err != nil {
		t.Fatal(err)
	}
	c.awaitServing(t, namespace, "payments", 2)
	c.awaitServing(t, namespace, "new", 1)
	wait.Within(t, waitTimeout, func() string {
		return c.attachmentsDiffer(t.Context(), namespace, slices.Concat(callers, servers, added))
	})
	echo.awaitTransport(t, mutualTLS)
	awaitRefused(t, plain)
	c.followLog(t, strict).awaitRequest(t, "/live")
	if now := &c.awaitPods(t, protected, "app=strict", 1)[0]; containerID(now) != containerID(strict) {
		t.Error("the strict pod was restarted, so its liveness probe has failed")
	}
	const caller = "URI=spiffe://aether.internal/ns/adopted/sa/shop"
	for i := range callers {
		c.wantReachable(t, &callers[i], "new", namespace)
		tally := c.sendRequests(t, &callers[i], "-n", "40", "-keepalive=false", "http://payments.adopted.aether.internal/", "http://payments.adopted.aether.internal:9090/")
		if n, answers := failedResponses(tally); n != 0 || len(sortedKeys(tally.Answers)) != 2*len(servers) {
			t.Errorf("%s: %v, %v", callers[i].Spec.NodeName, tally.Answers, answers)
		}
		for xfcc, n := range tally.Callers {
			if !strings.Contains(xfcc, caller) {
				t.Errorf("%s: %d requests had the caller %q, want %s", callers[i].Spec.NodeName, n, xfcc, caller)
			}
		}
	}
	if now := c.listContainers(t, namespace); !equalMaps(running, now) {
		t.Errorf("containers were %v, are %v after the installation", running, now)
	}
	logChecked(t, "installed while %d pods run: all are in the mesh, as clients and as servers of both nodes by mTLS, in the same containers", len(running))
}

// listContainers returns the IDs and restart counts of a namespace's containers, by pod.
func (c *cluster) listContainers(t *testing.T, namespace string) map[string]string {
	t.Helper()
	pods, err := c.listPods(t.Context(), namespace, "")
	if err != nil {
		t.Fatal(err)
	}
	all := map[string]string{}
	for i := range pods {
		for _, s := range pods[i].Status.ContainerStatuses {
			all[pods[i].Name] += fmt.Sprintf("%s %s restarts=%d;", s.Name, s.ContainerID, s.RestartCount)
		}
	}
	return all
}

func equalMaps(a, b map[string]string) bool {
	if len(a) != len(b) {
		return false
	}
	for key, value := range a {
		if b[key] != value {
			return false
		}
	}
	return true
}

// listLeftovers lists what an uninstalled mesh has left on a node.
func (c *cluster) listLeftovers(t *testing.T, node int) string {
	t.Helper()
	out, err := c.lab.ListLeftovers(t.Context(), node)
	if err != nil {
		t.Fatalf("node%d: %v: %s", node, err, out)
	}
	if out == "" {
		return ""
	}
	return fmt.Sprintf("node%d still has:\n%s", node, out)
}

// rewriteInterval is the interval at which the network plugin rewrites its file.
const rewriteInterval = time.Second

// If a network plugin keeps rewriting its configuration, the mesh's entry is never missing, and the registrar writes
// nothing.
func TestRewritingPrimary(t *testing.T) {
	const namespace, node = "rewriting", 1
	c := newScenario(t, namespace)
	c.apply(t, namespace, clients)
	callers := c.awaitPods(t, namespace, "app=client", nodes)
	dir := filepath.Join(c.lab.Dir, fmt.Sprintf("node%d", node), "etc/cni/net.d")
	original, err := os.ReadFile(filepath.Join(dir, primaryFile))
	if err != nil {
		t.Fatal(err)
	}
	before := c.confWrites(t, node)
	const rewrites = 10
	for i := range rewrites {
		replaceFile(t, filepath.Join(dir, primaryFile), string(original))
		if !isChained(t, dir) {
			t.Errorf("the entry is missing after rewrite %d", i)
		}
		if i == rewrites/2 {
			c.apply(t, namespace, onNode(serverPod("during", "8080"), node))
		}
		time.Sleep(rewriteInterval)
	}
	c.awaitPods(t, namespace, "app=during", 1)
	c.awaitServing(t, namespace, "during", 1)
	for i := range callers {
		c.wantReachable(t, &callers[i], "during", namespace)
	}
	if writes := c.confWrites(t, node) - before; writes > 0 {
		t.Errorf("%d rewrites caused %v writes", rewrites, writes)
	}
	logChecked(t, "%d rewrites of %s caused no write, and a pod that was added meanwhile is in the mesh", rewrites, primaryFile)
}

// onNode binds a manifest's pod to a node.
func onNode(manifest string, node int) string {
	return strings.Replace(manifest, "spec:\n  serviceAccountName", fmt.Sprintf("spec:\n  nodeSelector: {kubernetes.io/hostname: node%d}\n  serviceAccountName", node), 1)
}

// replaceFile writes a file as most network plugins do: a new file, renamed over the old one.
func replaceFile(t *testing.T, path, text string) {
	t.Helper()
	if err := os.WriteFile(path+".new", []byte(text), 0o644); err != nil {
		t.Fatal(err)
	}
	if err := os.Rename(path+".new", path); err != nil {
		t.Fatal(err)
	}
}

// isChained reports whether the list that the runtime loads, the first by name, has the
// mesh's entry.
func isChained(t *testing.T, dir string) bool {
	t.Helper()
	lists, err := filepath.Glob(filepath.Join(dir, "*.conflist"))
	if err != nil || len(lists) == 0 {
		return false
	}
	text, err := os.ReadFile(slices.Min(lists))
	return err == nil && strings.Contains(string(text), `"portolan"`)
}

// confWrites returns how often a node's registrar has written a network configuration.
func (c *cluster) confWrites(t *testing.T, node int) float64 {
	t.Helper()
	const metric = "portolan_cni_conf_writes_total"
	sum, found := c.sumMetric(t, node, metric)
	if !found {
		t.Fatalf("no metric %s", metric)
	}
	return sum
}

// sumMetric returns the sum of a metric of a node's registrar over all labels.
func (c *cluster) sumMetric(t *testing.T, node int, metric string) (sum float64, found bool) {
	t.Helper()
	for line := range strings.Lines(c.inNode(t, fmt.Sprintf("node%d", node), "curl", "-sS", "http://127.0.0.1:15070/metrics")) {
		if name, value, ok := strings.Cut(strings.TrimSpace(line), " "); ok && strings.HasPrefix(name, metric) {
			n, err := strconv.ParseFloat(value, 64)
			if err != nil {
				t.Fatal(err)
			}
			sum, found = sum+n, true
		}
	}
	return sum, found
}
