package source

import (
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// A pod has exited when its last container has, and none will restart.
func TestFindExit(t *testing.T) {
	t.Parallel()
	exited := func(code int32, second int64) corev1.ContainerStatus {
		ended := &corev1.ContainerStateTerminated{ExitCode: code, FinishedAt: metav1.Unix(second, 0)}
		return corev1.ContainerStatus{ContainerID: "containerd://1", State: corev1.ContainerState{Terminated: ended}}
	}
	last := model.Exit{Time: time.Unix(2, 0), Runtime: "containerd"}
	for name, tt := range map[string]struct {
		policy corev1.RestartPolicy
		second corev1.ContainerStatus
		want   model.Exit
	}{
		"succeeded":       {corev1.RestartPolicyOnFailure, exited(0, 1), last},
		"failed":          {corev1.RestartPolicyNever, exited(1, 1), last},
		"retried":         {corev1.RestartPolicyOnFailure, exited(1, 1), model.Exit{}},
		"always restarts": {corev1.RestartPolicyAlways, exited(0, 1), model.Exit{}},
		"running":         {corev1.RestartPolicyNever, corev1.ContainerStatus{}, model.Exit{}},
	} {
		p := &corev1.Pod{Spec: corev1.PodSpec{RestartPolicy: tt.policy}}
		p.Status.ContainerStatuses = []corev1.ContainerStatus{exited(0, 2), tt.second}
		if got := podOf(trimPod(p)).workload.Exit; got != tt.want {
			t.Errorf("%s: got %+v, want %+v", name, got, tt.want)
		}
	}
}
