package controller

import (
	"fmt"
	"strings"
	"testing"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	clientgo "k8s.io/client-go/kubernetes"
	typedv1 "k8s.io/client-go/kubernetes/typed/core/v1"

	"github.com/portolan-mesh/portolan/scripts/harness/apiservertest"
	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

const meshPod = `
apiVersion: v1
kind: Pod
metadata:
  name: %s
  namespace: mesh
  labels: {app.kubernetes.io/name: %s, controller-revision-hash: %s, pod-template-generation: "1"}
spec: {nodeName: %s, serviceAccountName: portolan-controller, containers: [{name: a, image: a}]}`

// meshPods are pods without a kubelet, so deleted pods stay.
type meshPods struct {
	server *apiservertest.Server
	admin  typedv1.PodInterface
}

func (p meshPods) create(t *testing.T, name, app, revision, node string) {
	t.Helper()
	p.server.Apply(t, fmt.Sprintf(meshPod, name, app, revision, node))
}

func (p meshPods) setReady(t *testing.T, name, status string) {
	t.Helper()
	patch := fmt.Sprintf(`{"status": {"conditions": [{"type": "Ready", "status": %q}]}}`, status)
	if _, err := p.admin.Patch(t.Context(), name, types.MergePatchType, []byte(patch), metav1.PatchOptions{}, "status"); err != nil {
		t.Fatal(err)
	}
}

func (p meshPods) terminate(t *testing.T, name string) {
	t.Helper()
	if err := p.admin.Delete(t.Context(), name, metav1.DeleteOptions{}); err != nil {
		t.Fatal(err)
	}
}

// awaitRevisions waits until the pods have these revisions. A plus sign marks those that still have their generation.
func (p meshPods) awaitRevisions(t *testing.T, want string) {
	t.Helper()
	wait.Until(t, "the revisions are "+want, func() bool {
		list, err := p.admin.List(t.Context(), metav1.ListOptions{LabelSelector: "controller-revision-hash"})
		if err != nil {
			t.Fatal(err)
		}
		var got []string
		for _, pod := range list.Items {
			got = append(got, pod.Name+"="+pod.Labels["controller-revision-hash"]+strings.Repeat("+", len(pod.Labels["pod-template-generation"])))
		}
		return strings.Join(got, " ") == want
	})
}

// A terminating data plane pod has the revision of the Ready pod on its node, and otherwise none. That holds through an upgrade, a
// crash and a rollback. With the manifests' permissions and policy, the controller can change nothing else.
func TestOldPodsFollowTheirSuccessor(t *testing.T) {
	t.Parallel()
	server := apiservertest.Start(t)
	account := server.PodAccount(t, "mesh", "portolan-controller", "control")
	server.Apply(t, strings.ReplaceAll(readManifest(t, "rbac/controller.yaml"), "portolan-system", "mesh"))
	server.Apply(t, readManifest(t, "podpolicy.yaml"))
	p := meshPods{server, clientgo.NewForConfigOrDie(server.Admin()).CoreV1().Pods("mesh")}
	p.create(t, "a", dataplaneDaemonSet, "v1", "one")
	p.create(t, "other", dataplaneDaemonSet, "v0", "two")
	p.create(t, "registrar", registrarDaemonSet, "v0", "one")
	p.setReady(t, "other", "True")
	p.terminate(t, "registrar")
	tryPatch := func(name, patch string) error {
		_, err := clientgo.NewForConfigOrDie(account).CoreV1().Pods("mesh").Patch(t.Context(), name, types.StrategicMergePatchType, []byte(patch),
			metav1.PatchOptions{DryRun: []string{metav1.DryRunAll}})
		return err
	}
	const relabel, ofPods, ofFields = `{"metadata": {"labels": {"controller-revision-hash": "b"}}}`, "only terminating data plane pods", "only the revision"
	wait.Until(t, "the policy is in force", func() bool { return strings.Contains(fmt.Sprint(tryPatch("a", relabel)), ofPods) })

	const untouched = " other=v0+ registrar=v0+"
	p.create(t, "b", dataplaneDaemonSet, "v2", "one")
	p.terminate(t, "a")
	startController(t, "--kubeconfig="+apiservertest.WriteKubeconfig(t, account, ""), "--namespace=mesh")
	p.awaitRevisions(t, "a=none b=v2+"+untouched)
	p.setReady(t, "b", "True")
	p.awaitRevisions(t, "a=v2 b=v2+"+untouched)
	p.setReady(t, "b", "False")
	p.awaitRevisions(t, "a=none b=v2+"+untouched)
	p.create(t, "c", dataplaneDaemonSet, "v1", "one")
	p.setReady(t, "c", "True")
	p.terminate(t, "b")
	p.awaitRevisions(t, "a=v1 b=v1 c=v1+"+untouched)

	for _, tt := range []struct{ pod, patch, want string }{
		{"a", relabel, ""},
		{"registrar", relabel, ofPods},
		{"a", `{"spec": {"containers": [{"name": "a", "image": "b"}]}}`, ofFields},
		{"a", `{"spec": {"activeDeadlineSeconds": 1}}`, ofFields},
		{"a", `{"metadata": {"labels": {"app.kubernetes.io/name": null}}}`, ofFields},
		{"a", `{"metadata": {"labels": {"a": "b"}}}`, ofFields},
		{"a", `{"metadata": {"annotations": {"a": "b"}}}`, ofFields},
	} {
		if err := tryPatch(tt.pod, tt.patch); (err == nil) != (tt.want == "") || !strings.Contains(fmt.Sprint(err), tt.want) {
			t.Errorf("the controller patches %s with %s: got %v, want %q", tt.pod, tt.patch, err, tt.want)
		}
	}
}
