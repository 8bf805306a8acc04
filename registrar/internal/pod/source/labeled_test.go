package source_test

import (
	"fmt"
	"maps"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/portolan-mesh/portolan/api/annotation"
	"github.com/portolan-mesh/portolan/api/cni/labeled"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

// The list has a labeled namespace, and those of its pods that differ from it. It follows the label's removal. A direct
// request gives the same results.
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
	wantLabeled := func(want map[string]bool) {
		t.Helper()
		for name := range want {
			if got, err := c.source.IsLabeled(t.Context(), shop, name); got != want[name] || err != nil {
				t.Errorf("pod %s is labeled: %t (%v)", name, got, err)
			}
		}
	}
	awaitList(labeled.List{shop: labeled.Services, shop + "/db": labeled.None, shop + "/named": labeled.Hostnames})
	wantLabeled(map[string]bool{"web": true, "db": false, "static": true})
	c.labelNamespace(shop, "null")
	wantLabeled(map[string]bool{"web": false, "own": true, "named": true, "static": false})
	awaitList(labeled.List{shop + "/own": labeled.Services, shop + "/named": labeled.Hostnames})
}

// A pod's age can be compared with the label's. The time comes from the client that set the label, and from no other.
func TestLabelAndStartTimes(t *testing.T) {
	t.Parallel()
	c := newCluster(t, shared.Server(t))
	labeledAt, editedAt := time.Unix(1_700_000_000, 0), time.Unix(1_700_000_100, 0)
	entry := func(manager, label string, at time.Time) string {
		return fmt.Sprintf(`{"manager":%q,"operation":"Update","apiVersion":"v1","time":%q,"fieldsType":"FieldsV1","fieldsV1":{"f:metadata":{"f:labels":{"f:%s":{}}}}}`,
			manager, at.UTC().Format(time.RFC3339), label)
	}
	shop := c.createNamespace("shop", map[string]string{annotation.KeyServices: "true", "team": "a"})
	patch := fmt.Appendf(nil, `{"metadata":{"managedFields":[%s,%s]}}`, entry("owner", annotation.KeyServices, labeledAt), entry("other", "team", editedAt))
	must(t)(c.client.CoreV1().Namespaces().Patch(t.Context(), shop, types.MergePatchType, patch, metav1.PatchOptions{}))
	running := func(at time.Time) corev1.ContainerState {
		return corev1.ContainerState{Running: &corev1.ContainerStateRunning{StartedAt: metav1.NewTime(at)}}
	}
	pod := c.createPod(shop, "web", c.node, nil)
	// After a reboot, the containers are newer than the pod.
	c.setStatus(pod, corev1.PodStatus{
		Phase: corev1.PodRunning, StartTime: new(metav1.NewTime(labeledAt.Add(-time.Hour))),
		ContainerStatuses: []corev1.ContainerStatus{{Name: pod.Spec.Containers[0].Name, State: running(editedAt)}},
	})
	c.awaitState("both times", func(w model.Workload) bool {
		return w.Namespace == shop && w.Services.Since.Equal(labeledAt) && w.Started.Equal(editedAt)
	})
}
