package kubectl

import (
	"context"
	"net/url"
	"time"

	corev1 "k8s.io/api/core/v1"
)

// UnreadyController is a pod of portolan-controller whose process runs, but fails its readiness probe.
type UnreadyController struct {
	Name    string
	Started time.Time
}

// ListUnreadyControllers omits the pods that terminate, and those of a failed node, whose kubelet reports no failed probe.
func (c *Cluster) ListUnreadyControllers(ctx context.Context) (out []UnreadyController, err error) {
	query := url.Values{"labelSelector": {"app.kubernetes.io/name=portolan-controller"}}
	err = visitObjects(ctx, c, "/api/v1/namespaces/"+url.PathEscape(c.Namespace)+"/pods", query, func(p *corev1.Pod) {
		for _, s := range p.Status.ContainerStatuses {
			if s.Name == "controller" && s.State.Running != nil && !s.Ready && p.DeletionTimestamp == nil {
				out = append(out, UnreadyController{Name: p.Name, Started: s.State.Running.StartedAt.Time})
			}
		}
	})
	return out, err
}
