package source_test

import (
	"maps"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/google/go-cmp/cmp"
	corev1 "k8s.io/api/core/v1"

	"github.com/portolan-mesh/portolan/api/annotation"
	"github.com/portolan-mesh/portolan/api/cni/labeled"
	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

// The list has a labeled namespace, and those of its pods that differ from it. It follows the label's removal.
func TestWatchLabeled(t *testing.T) {
	t.Parallel()
	c := newCluster(t, shared.Server(t))
	var list atomic.Pointer[labeled.List]
	list.Store(&labeled.List{})
	go c.source.WatchLabeled(t.Context(), func(l labeled.List) { list.Store(&l) })
	shop := c.createNamespace("shop", withServices("true"))
	awaitList := func(want labeled.List) {
		t.Helper()
		wait.For(t, func() string {
			got := maps.Clone(*list.Load())
			maps.DeleteFunc(got, func(name string, _ labeled.Use) bool { return name != shop && !strings.HasPrefix(name, shop+"/") })
			return cmp.Diff(want, got)
		})
	}
	for name, labels := range map[string]map[string]string{
		"web": nil, "db": withServices("false"), "own": withServices("true"), "named": {annotation.KeyManaged: "true"},
	} {
		c.createPod(shop, name, c.node, func(p *corev1.Pod) { p.Labels = labels })
	}
	awaitList(labeled.List{shop: labeled.Services, shop + "/db": labeled.None})
	c.labelNamespace(shop, "null")
	awaitList(labeled.List{shop + "/own": labeled.Services, shop + "/named": labeled.Hostnames})
}
