package startuptaint

import (
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/kubernetes"

	"github.com/portolan-mesh/portolan/scripts/harness/apiservertest"
	"github.com/portolan-mesh/portolan/scripts/harness/repo"
	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

// With the manifests' permissions and admission policy, a registrar can remove the startup taints from its Node, and
// change nothing else. Other users are not restricted.
func TestPolicy(t *testing.T) {
	t.Parallel()
	server := apiservertest.Start(t)
	for _, name := range []string{"rbac.yaml", "policy.yaml"} {
		manifest, err := os.ReadFile(repo.Path("registrar/deploy/components/birth-taint/" + name))
		if err != nil {
			t.Fatal(err)
		}
		server.Apply(t, string(manifest))
	}
	nodes := kubernetes.NewForConfigOrDie(server.Admin()).CoreV1().Nodes()
	for _, name := range []string{"own", "other"} {
		node := &corev1.Node{
			Name: name, Labels: map[string]string{"pool": "apps"}, Annotations: map[string]string{"a": "b"},
			Spec: corev1.NodeSpec{Unschedulable: true, Taints: []corev1.Taint{
				{Key: "gpu", Effect: corev1.TaintEffectNoSchedule}, {Key: Key, Effect: corev1.TaintEffectNoSchedule}, {Key: StartupKey, Effect: corev1.TaintEffectNoSchedule},
			}},
		}
		if _, err := nodes.Create(t.Context(), node, metav1.CreateOptions{}); err != nil {
			t.Fatal(err)
		}
	}
	registrar := kubernetes.NewForConfigOrDie(server.PodAccount(t, "portolan-system", "portolan-registrar", "own")).CoreV1()
	tryPatch := func(node, operation string) error {
		_, err := registrar.Nodes().Patch(t.Context(), node, types.JSONPatchType, []byte("["+operation+"]"), metav1.PatchOptions{DryRun: []string{metav1.DryRunAll}})
		return err
	}
	const removeStartupTaint = `{"op": "remove", "path": "/spec/taints/1"}`
	wait.For(t, func() string { // the API server loads the policy in the background
		if err := tryPatch("other", removeStartupTaint); !apierrors.IsForbidden(err) || !strings.Contains(err.Error(), "only its own Node") {
			return fmt.Sprintf("a change of another Node: got %v, want the policy's refusal", err)
		}
		return ""
	})

	const ofTaints, ofFields = "other taints", "only the taints and the annotation"
	for operation, want := range map[string]string{
		`{"op": "remove", "path": "/spec/taints/0"}`:                                             ofTaints,
		`{"op": "remove", "path": "/spec/taints"}`:                                               ofTaints,
		`{"op": "add", "path": "/spec/taints/-", "value": {"key": "a", "effect": "NoExecute"}}`:  ofTaints,
		`{"op": "replace", "path": "/spec/taints/1/effect", "value": "NoExecute"}`:               ofTaints,
		`{"op": "add", "path": "/metadata/labels/trusted", "value": "true"}`:                     ofFields,
		`{"op": "replace", "path": "/metadata/labels/pool", "value": "signers"}`:                 ofFields,
		`{"op": "remove", "path": "/metadata/labels"}`:                                           ofFields,
		`{"op": "add", "path": "/metadata/annotations/c", "value": "d"}`:                         ofFields,
		`{"op": "remove", "path": "/metadata/annotations"}`:                                      ofFields,
		`{"op": "add", "path": "/metadata/finalizers", "value": ["example.org/keep"]}`:           ofFields,
		`{"op": "remove", "path": "/spec/unschedulable"}`:                                        ofFields,
		removeStartupTaint + `, {"op": "add", "path": "/spec/providerID", "value": "cloud://a"}`: ofFields,
	} {
		if err := tryPatch("own", operation); !apierrors.IsForbidden(err) || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v, want a refusal with %q", operation, err, want)
		}
	}
	if err := tryPatch("own", removeStartupTaint); err != nil {
		t.Errorf("remove only one of the startup taints: %v", err)
	}

	// After the second patch, the Node has no annotation and no other taint, so the remover adds and deletes whole fields.
	const relabel = `{"metadata": {"labels": {"a": "b"}, "annotations": null}, "spec": {"taints": [{"key": "` + Key + `", "effect": "NoSchedule"}]}}`
	for _, patch := range []string{"{}", relabel} {
		before, err := nodes.Patch(t.Context(), "own", types.MergePatchType, []byte(patch), metav1.PatchOptions{})
		if err != nil {
			t.Fatalf("the administrator's patch: %v", err)
		}
		if err := newRig(t, registrar, "own", alwaysReady).remover.removeTaint(t.Context()); err != nil {
			t.Fatal(err)
		}
		after, err := nodes.Get(t.Context(), "own", metav1.GetOptions{})
		if err != nil {
			t.Fatal(err)
		}
		want := slices.DeleteFunc(taintKeys(before.Spec.Taints), func(key string) bool { return key == Key || key == StartupKey })
		if got := taintKeys(after.Spec.Taints); !slices.Equal(got, want) {
			t.Errorf("got the taints %v, want %v", got, want)
		}
	}
}
