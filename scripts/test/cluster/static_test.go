package cluster

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"testing"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/portolan-mesh/portolan/scripts/harness/load"
	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

// staticPod is a pod that a kubelet reads from a file.
const staticPod = `
apiVersion: v1
kind: Pod
metadata:
  name: fixed
  namespace: static
  annotations: {endpoint.aether.io/ports: "8080,9090=h2", endpoint.aether.io/service: fixed}
spec:
  terminationGracePeriodSeconds: 2
  containers:
  - {name: app, image: "portolan/podserver:lab", command: [/usr/local/bin/podserver, serve, --name=fixed, "http:8080", "h2:9090"]}
`

// After a static pod's mirror pod is deleted, no request fails, although the kubelet may need more than a minute to
// recreate it. The endpoint is removed when the pod's file is deleted.
func TestStaticPod(t *testing.T) {
	t.Parallel()
	const namespace, name = "static", "fixed-node1"
	c := newScenario(t, namespace)
	remove := c.staticPod(t, "node1", "fixed", staticPod)
	c.apply(t, namespace, clients)
	callers := c.awaitPods(t, namespace, "app=client", nodes)
	c.awaitServing(t, namespace, "fixed", 1)
	var loads load.Group
	for i := range callers {
		loads = append(loads, c.startLoad(t, &callers[i], scaleRate(50), "http://fixed.static.aether.internal/", "http://fixed.static.aether.internal:9090/"))
	}
	mirror := c.awaitMirrorPod(t, namespace, name, "")
	c.kubectl(t, "-n", namespace, "delete", "pod", name, "--grace-period=0", "--force")
	c.awaitMirrorPod(t, namespace, name, mirror)
	loads.Stop(t, load.Want{})
	if endpoints, err := c.listEndpoints(t.Context(), namespace); err != nil || len(endpoints) != 1 || endpoints[0].OwnerReferences[0].Kind != "Node" {
		t.Errorf("endpoints %v, %v", endpoints, err)
	}
	logChecked(t, "a static pod serves while it has no mirror")
	remove()
	wait.Within(t, waitTimeout, func() string {
		_, err := c.client.CoreV1().Pods(namespace).Get(t.Context(), name, metav1.GetOptions{})
		endpoints, err2 := c.listEndpoints(t.Context(), namespace)
		if !apierrors.IsNotFound(err) || err2 != nil || len(endpoints) != 0 {
			return fmt.Sprintf("without its file: mirror %v, endpoints %v, %v", err, endpoints, err2)
		}
		return ""
	})
}

// staticPod writes a pod's file for a node's kubelet, until remove or the end of the test.
func (c *cluster) staticPod(t *testing.T, node, name, manifest string) (remove func()) {
	t.Helper()
	path := filepath.Join(c.lab.Dir, node, "manifests", name+".yaml")
	draft := filepath.Join(c.lab.Dir, node, name+".yaml") // the kubelet would read a partially written file
	if err := errors.Join(os.WriteFile(draft, []byte(manifest), 0o600), os.Rename(draft, path)); err != nil {
		t.Fatal(err)
	}
	remove = func() {
		if err := os.Remove(path); err != nil && !errors.Is(err, fs.ErrNotExist) {
			t.Error(err)
		}
	}
	t.Cleanup(remove)
	return remove
}

// awaitMirrorPod waits until a mirror pod other than former is Ready, and returns its UID. The kubelet notices a
// missing mirror pod at its next pod sync, after 60 to 90 seconds.
func (c *cluster) awaitMirrorPod(t *testing.T, namespace, name string, former types.UID) (uid types.UID) {
	t.Helper()
	wait.Within(t, 2*waitTimeout, func() string {
		pod, err := c.client.CoreV1().Pods(namespace).Get(t.Context(), name, metav1.GetOptions{})
		if err != nil {
			return err.Error()
		}
		uid = pod.UID
		if uid == former || !isReady(pod) {
			return fmt.Sprintf("no mirror of %s after %q is Ready: %s", name, former, pod.UID)
		}
		return ""
	})
	return uid
}
