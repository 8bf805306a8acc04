package source

import (
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

func mayFinish(p *corev1.Pod) bool {
	return p.Spec.RestartPolicy == corev1.RestartPolicyNever || p.Spec.RestartPolicy == corev1.RestartPolicyOnFailure
}

// findExit returns the zero value unless all containers have exited and will not restart. Sidecars do not count, because the
// kubelet stops them next.
func findExit(p *corev1.Pod) (exit model.Exit) {
	for _, c := range p.Status.ContainerStatuses {
		ended := c.State.Terminated
		if ended == nil || !mayFinish(p) || p.Spec.RestartPolicy == corev1.RestartPolicyOnFailure && ended.ExitCode != 0 {
			return model.Exit{}
		}
		if ended.FinishedAt.After(exit.Time) {
			exit.Time = ended.FinishedAt.Time
			exit.Runtime, _, _ = strings.Cut(c.ContainerID, "://")
		}
	}
	return exit
}

// trimStatuses keeps only what findExit reads, which is nothing while a container runs.
func trimStatuses(p *corev1.Pod) (out []corev1.ContainerStatus) {
	if findExit(p).Time.IsZero() {
		return nil
	}
	for _, c := range p.Status.ContainerStatuses {
		ended := &corev1.ContainerStateTerminated{FinishedAt: c.State.Terminated.FinishedAt}
		out = append(out, corev1.ContainerStatus{ContainerID: c.ContainerID, State: corev1.ContainerState{Terminated: ended}})
	}
	return out
}
