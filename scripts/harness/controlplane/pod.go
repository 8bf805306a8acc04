package controlplane

import (
	"cmp"
	"testing"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/portolan-mesh/portolan/scripts/harness/node"
	"github.com/portolan-mesh/portolan/scripts/harness/nodetest"
	"github.com/portolan-mesh/portolan/scripts/harness/sandbox"
)

// PodAccount is the ServiceAccount of a pod, unless the test sets another.
const PodAccount = "shop"

// AddPod creates a Pod object and adds its pod to the node. The pod is not Ready. With a subdomain
// its hostname is its name, as in a StatefulSet.
func (c *ControlPlane) AddPod(tb testing.TB, n *node.Node, spec node.PodSpec, subdomain string) *node.Pod {
	tb.Helper()
	return c.AddEditedPod(tb, n, spec, func(object *corev1.Pod) {
		if subdomain != "" {
			object.Spec.Hostname, object.Spec.Subdomain = spec.Name, subdomain
		}
	})
}

// AddEditedPod is like AddPod, but first passes the Pod object to edit, which may set labels,
// container ports or the ServiceAccount. A missing ServiceAccount is created.
func (c *ControlPlane) AddEditedPod(tb testing.TB, n *node.Node, spec node.PodSpec, edit func(*corev1.Pod)) *node.Pod {
	tb.Helper()
	return nodetest.AddPod(tb, n, c.CreatePod(tb, spec, edit))
}

// CreatePod only creates the Pod object of AddEditedPod, and returns spec with the object's UID.
func (c *ControlPlane) CreatePod(tb testing.TB, spec node.PodSpec, edit func(*corev1.Pod)) node.PodSpec {
	tb.Helper()
	object := &corev1.Pod{
		Name: spec.Name, Namespace: cmp.Or(spec.Namespace, "default"), Annotations: spec.Annotations,
		Spec: corev1.PodSpec{
			NodeName: sandbox.Hostname, ServiceAccountName: PodAccount, AutomountServiceAccountToken: new(false),
			Containers: []corev1.Container{{Name: "app", Image: "none"}},
		},
	}
	edit(object)
	account := &corev1.ServiceAccount{Name: object.Spec.ServiceAccountName}
	_, err := c.Client.CoreV1().ServiceAccounts(object.Namespace).Create(tb.Context(), account, metav1.CreateOptions{})
	if err != nil && !apierrors.IsAlreadyExists(err) {
		tb.Fatal(err)
	}
	created, err := c.Client.CoreV1().Pods(object.Namespace).Create(tb.Context(), object, metav1.CreateOptions{})
	if err != nil {
		tb.Fatal(err)
	}
	spec.UID = string(created.UID)
	return spec
}

// SetReady marks a pod as running and Ready.
func (c *ControlPlane) SetReady(tb testing.TB, p *node.Pod) {
	tb.Helper()
	c.PatchPod(tb, p, `{"status": {"phase": "Running", "conditions": [{"type": "Ready", "status": "True"}]}}`, "status")
}

// PatchPod applies a strategic merge patch to a pod's object, or to one of its subresources.
func (c *ControlPlane) PatchPod(tb testing.TB, p *node.Pod, patch string, subresource ...string) {
	tb.Helper()
	_, err := c.Client.CoreV1().Pods(p.Spec.Namespace).Patch(tb.Context(), p.Spec.Name, types.StrategicMergePatchType, []byte(patch),
		metav1.PatchOptions{}, subresource...)
	if err != nil {
		tb.Fatal(err)
	}
}

// AnnotatePod changes annotations of a pod's object in one update. An empty value removes the key.
func (c *ControlPlane) AnnotatePod(tb testing.TB, p *node.Pod, annotations map[string]string) {
	tb.Helper()
	c.PatchPod(tb, p, string(encodeMetadataPatch(tb, "annotations", annotations)))
}

// DeletePod removes a pod from the node, and then deletes its object.
func (c *ControlPlane) DeletePod(tb testing.TB, p *node.Pod) {
	tb.Helper()
	if err := p.Delete(tb.Context()); err != nil {
		tb.Fatal(err)
	}
	if err := c.Client.CoreV1().Pods(p.Spec.Namespace).Delete(tb.Context(), p.Spec.Name, *metav1.NewDeleteOptions(0)); err != nil {
		tb.Fatal(err)
	}
}
