package kubectl

import (
	"context"
	"net/url"
	"slices"

	corev1 "k8s.io/api/core/v1"
)

// ListFailedDataPlanes returns the names of the data plane pods in which a container has exited with an error
// and is not running again, by container. It omits a container that was killed, and the pods that terminate.
func (c *Cluster) ListFailedDataPlanes(ctx context.Context) (map[string][]string, error) {
	out := map[string][]string{}
	query := url.Values{"labelSelector": {"app.kubernetes.io/name=portolan-dataplane"}}
	err := visitObjects(ctx, c, "/api/v1/namespaces/"+url.PathEscape(c.Namespace)+"/pods", query, func(p *corev1.Pod) {
		for _, s := range slices.Concat(p.Status.InitContainerStatuses, p.Status.ContainerStatuses) {
			exit := s.State.Terminated
			if s.State.Waiting != nil {
				exit = s.LastTerminationState.Terminated
			}
			const killed = 128 // plus the number of the signal
			if exit != nil && exit.ExitCode > 0 && exit.ExitCode < killed && p.DeletionTimestamp == nil {
				out[s.Name] = append(out[s.Name], p.Name)
			}
		}
	})
	return out, err
}
