package cluster

import (
	"context"
	"testing"
)

// A data plane pod whose Envoy cannot load the module does not replace the old pod, and check says why.
func TestUnloadableModule(t *testing.T) {
	c := newScenario(t, "unloadable")
	old := c.awaitPods(t, meshNamespace, dataplanes, nodes)
	const (
		// Envoy's container does not see this directory.
		patch     = `[{"op": "add", "path": "/spec/template/spec/initContainers/0/args/-", "value": "--module-dir=/elsewhere"}]`
		daemonSet = "daemonset/portolan-dataplane"
	)
	c.kubectl(t, "-n", meshNamespace, "patch", daemonSet, "--type=json", "--patch", patch)
	undo := func() {
		if _, err := c.kubectlInput(context.WithoutCancel(t.Context()), "", "-n", meshNamespace, "rollout", "undo", daemonSet); err != nil {
			t.Error(err)
		}
	}
	func() {
		defer undo() // even after a failure, because the next test needs the data plane
		c.awaitPlugin(t, 2, []string{"check"}, `Envoy start FAILED: Envoy in portolan-dataplane-\w+ cannot load the mesh's module`,
			`/elsewhere/portolan-module.so: cannot open shared object file`)
	}()
	for i, pod := range c.awaitPods(t, meshNamespace, dataplanes, nodes) {
		if pod.UID != old[i].UID {
			t.Errorf("%s has replaced an old pod", pod.Name)
		}
	}
}
