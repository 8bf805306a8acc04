package kubectl

import (
	"context"
	"net/url"
	"regexp"
	"slices"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

// Signer is the name of the Deployment that issues certificates.
const Signer = "portolan-signer"

// DefaultImage is the image in the manifests. Container runtimes look for it on Docker Hub, where
// this project does not publish it.
const DefaultImage = "portolan/registrar"

// defaultImagePattern matches DefaultImage with any tag. It does not match a reference with a digest,
// for which a registry cannot substitute other content.
var defaultImagePattern = regexp.MustCompile(`^((index\.|registry-1\.)?docker\.io/)?` + DefaultImage + `(:[^@/]+)?$`)

// workload holds the fields that a DaemonSet and a Deployment share.
type workload struct {
	Metadata metav1.ObjectMeta `json:"metadata"`
	Spec     struct {
		Template corev1.PodTemplateSpec `json:"template"`
	} `json:"spec"`
	Status struct {
		ReadyReplicas int `json:"readyReplicas"`
	} `json:"status"`
}

// OwnWorkloads describes the mesh's DaemonSets and Deployments.
type OwnWorkloads struct {
	// Pulling names those, as kind/name, for which a node that lacks DefaultImage would pull it.
	Pulling []string
	// IsSignerDown is set if the signer's Deployment has no ready pod. A mesh that uses SPIRE has no such Deployment.
	IsSignerDown bool
}

// ReadOwnWorkloads lists the workloads of the mesh's namespace.
func (c *Cluster) ReadOwnWorkloads(ctx context.Context) (own OwnWorkloads, err error) {
	for _, kind := range []string{"daemonset", "deployment"} {
		path := "/apis/apps/v1/namespaces/" + url.PathEscape(c.Namespace) + "/" + kind + "s"
		err := visitObjects(ctx, c, path, url.Values{}, func(w *workload) {
			name, pod := kind+"/"+w.Metadata.Name, w.Spec.Template.Spec
			if slices.ContainsFunc(slices.Concat(pod.InitContainers, pod.Containers), pullsDefaultImage) {
				own.Pulling = append(own.Pulling, name)
			}
			if name == "deployment/"+Signer {
				own.IsSignerDown = w.Status.ReadyReplicas == 0
			}
		})
		if err != nil {
			return OwnWorkloads{}, err
		}
	}
	return own, nil
}

func pullsDefaultImage(c corev1.Container) bool {
	return c.ImagePullPolicy != corev1.PullNever && defaultImagePattern.MatchString(c.Image)
}
