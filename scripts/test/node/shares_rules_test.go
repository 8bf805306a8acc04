package node

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/portolan-mesh/portolan/api/annotation"
	"github.com/portolan-mesh/portolan/scripts/harness/node"
	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

// exhaustAccessRules gives the pods of ops a rule that fits only once. The older of two running pods gets it, the newer
// pod fails closed until the older pod is deleted, and a third pod does not start.
func exhaustAccessRules(t *testing.T, n neighbors) {
	t.Helper()
	const key = annotation.KeyAllowPrefix + "ledger"
	create := func(name string) node.PodSpec {
		spec := servingPod(name, "http:8080")
		spec.Namespace = ops
		return n.CreatePod(t, spec, func(p *corev1.Pod) { p.Labels = map[string]string{"app": "ledger"} })
	}
	older := addPod(t, n.node, create("ledger-1"))
	newer := addPod(t, n.node, create("ledger-2"))
	t.Cleanup(func() {
		ctx, patch := context.WithoutCancel(t.Context()), fmt.Appendf(nil, `{"metadata":{"annotations":{%q:null}}}`, key)
		_, err := n.Client.CoreV1().Namespaces().Patch(ctx, ops, types.MergePatchType, patch, metav1.PatchOptions{})
		must(t, errors.Join(err, n.Client.CoreV1().Pods(ops).Delete(ctx, "ledger-3", *metav1.NewDeleteOptions(0))))
	})
	entries := []string{"8080=mesh"}
	for i := range 64 {
		entries = append(entries, fmt.Sprintf("8080 /%d/%s=none", i, strings.Repeat("k", 150)))
	}
	n.AnnotateNamespace(t, ops, map[string]string{key: strings.Join(entries, ";")})
	awaitStatus := func(to *node.Pod, want string) {
		wait.Within(t, readyTimeout, func() string {
			if got, err := n.client.Curl(t.Context(), "http://"+podAddress(to, 8080)+"/"); err != nil || !strings.HasPrefix(got.String(), want) {
				return fmt.Sprintf("%s responded with %s (%v), want %s", to.Spec.Name, got, err, want)
			}
			return ""
		})
	}
	awaitStatus(newer, "403")
	awaitStatus(older, "200")
	const cause = "exceeds the namespace's share of 48 MiB"
	if verdict, _ := explainCall(t, n.node, n.client.Spec.Namespace+"/"+n.client.Spec.Name, podAddress(newer, 8080)); !strings.Contains(verdict, cause) {
		t.Errorf("explain: %q", verdict)
	}
	n.awaitExcess(t, "access-rules")
	n.awaitEvent(t, newer, cause)
	n.DeletePod(t, older)
	awaitStatus(newer, "200")

	if _, err := n.node.AddPod(t.Context(), create("ledger-3")); err == nil || !strings.Contains(err.Error(), cause) {
		t.Errorf("the ADD of a third pod returned %v", err)
	}
}
