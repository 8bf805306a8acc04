package lastdata_test

import (
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/client-go/kubernetes/fake"

	"github.com/portolan-mesh/portolan/registrar/internal/model"
	"github.com/portolan-mesh/portolan/registrar/internal/pod/lastdata"
)

// Only a pod that has recently finished keeps its network, and only while the kubelet has no reason to evict pods. Every other pod
// gets an event with the cause.
func TestPostpone(t *testing.T) {
	t.Parallel()
	exited := func(age time.Duration, runtime string, ending model.Ending) model.Workload {
		return model.Workload{Ending: ending, Exit: model.Exit{Time: time.Now().Add(-age), Runtime: runtime}}
	}
	finished := exited(4*time.Minute, "containerd", model.Living)
	for name, tt := range map[string]struct {
		workload  model.Workload
		condition corev1.NodeCondition
		cause     string
	}{
		"finished":      {workload: finished, condition: corev1.NodeCondition{Type: corev1.NodeReady, Status: corev1.ConditionTrue}},
		"no pressure":   {workload: finished, condition: corev1.NodeCondition{Type: corev1.NodeDiskPressure, Status: corev1.ConditionFalse}},
		"unread Node":   {workload: finished},
		"pressure":      {finished, corev1.NodeCondition{Type: corev1.NodeMemoryPressure, Status: corev1.ConditionTrue}, "under pressure"},
		"shutdown":      {finished, corev1.NodeCondition{Type: corev1.NodeReady, Status: corev1.ConditionFalse}, "not Ready"},
		"evicted":       {cause: "evicted"},
		"deleted":       {workload: exited(0, "containerd", model.Terminating), cause: "being deleted"},
		"CRI-O":         {workload: exited(0, "cri-o", model.Living), cause: "uses cri-o"},
		"too late":      {workload: exited(lastdata.Timeout, "containerd", model.Living), cause: "5 minutes ago"},
		"stepped clock": {workload: exited(-time.Hour, "containerd", model.Living), cause: "5 minutes ago"},
	} {
		client, event := fake.NewClientset(), ""
		if tt.condition.Type != "" {
			client = fake.NewClientset(&corev1.Node{
				Name: "node1", Status: corev1.NodeStatus{Conditions: []corev1.NodeCondition{tt.condition}},
			})
		}
		isPostponed := lastdata.Postponer{
			Node: "node1", Nodes: client.CoreV1().Nodes(),
			FindWorkload: func(_, _, _ string) (model.Workload, bool) { return tt.workload, true },
			Report:       func(_ model.Workload, _, message string) { event = message },
		}.Postpone(t.Context(), model.Pod{}, "10.0.0.7")
		if isPostponed != (tt.cause == "") || isPostponed != (event == "") || !strings.Contains(event, tt.cause) {
			t.Errorf("%s: postponed: %t, with the event %q", name, isPostponed, event)
		}
	}
}
