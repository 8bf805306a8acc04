package kubectl

import (
	"context"
	"net/url"

	appsv1 "k8s.io/api/apps/v1"
)

// Signer is the name of the Deployment that issues certificates.
const Signer = "portolan-signer"

// IsSignerDown reports whether the signer's Deployment exists and has no ready pod. A mesh that uses SPIRE has none.
func (c *Cluster) IsSignerDown(ctx context.Context) (isDown bool, err error) {
	path := "/apis/apps/v1/namespaces/" + url.PathEscape(c.Namespace) + "/deployments"
	err = visitObjects(ctx, c, path, url.Values{}, func(d *appsv1.Deployment) {
		isDown = isDown || d.Name == Signer && d.Status.ReadyReplicas == 0
	})
	return isDown, err
}
