package source_test

import (
	"maps"
	"testing"

	corev1 "k8s.io/api/core/v1"
	nodev1 "k8s.io/api/node/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// The runtime class is known for pods of this node and of other nodes.
func TestRuntimeClasses(t *testing.T) {
	t.Parallel()
	c := newCluster(t, shared.Server(t))
	namespace, class := c.createNamespace("shop", nil), c.server.UniqueName("gvisor")
	must(t)(c.client.NodeV1().RuntimeClasses().Create(t.Context(), &nodev1.RuntimeClass{Name: class, Handler: "runsc"}, metav1.CreateOptions{}))
	sandboxed := func(p *corev1.Pod) { p.Spec.RuntimeClassName = &class }
	c.createPod(namespace, "plain", c.node, nil)
	c.createPod(namespace, "remote", c.server.UniqueName("other"), sandboxed)
	c.createPod(namespace, "local", c.node, sandboxed)
	c.awaitState("the local pod", func(w model.Workload) bool { return w.Name == "local" })
	if got := c.source.RuntimeClasses(); !maps.Equal(got, map[string]string{namespace + "/local": class}) {
		t.Errorf("on this node: %v", got)
	}
	if got, err := c.source.Elsewhere(t.Context(), namespace); err != nil || len(got) != 1 || got[0].RuntimeClass != class {
		t.Errorf("on other nodes: %+v, %v", got, err)
	}
}
