package startuptaint

import (
	"fmt"
	"strings"
	"testing"

	"k8s.io/client-go/rest"
)

// With the manifests' permissions and admission policy, the mesh can change its startup taints and nothing else.
func (r rig) testPolicy(t *testing.T) {
	own := newLinuxNode("own", newNoSchedule("gpu", temporaryValue), newNoSchedule(manualKey, ""), newNoSchedule(autoscalerKey, temporaryValue))
	own.Annotations = map[string]string{"a": "b"}
	own.Spec.Unschedulable = true
	r.register(t, own)
	marked := newLinuxNode("marked", newNoSchedule(autoscalerKey, temporaryValue))
	marked.Annotations = map[string]string{addedAnnotation: "true"}
	r.register(t, marked)
	r.server.Apply(t, `{apiVersion: rbac.authorization.k8s.io/v1, kind: ClusterRoleBinding, metadata: {name: job},
  roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: portolan-controller},
  subjects: [{kind: ServiceAccount, name: portolan-pre-delete, namespace: mesh}]}`)
	accounts := map[string]*rest.Config{
		"registrar": r.server.PodAccount(t, namespace, "portolan-registrar", "own"), "controller": r.controller,
		"job": r.server.PodAccount(t, "mesh", "portolan-pre-delete", "control"),
	}

	const (
		all, ofNode, ofFields = "registrar controller job", "only its own Node", "only the taints of a Node"
		ofRemoval, ofAddition = "may not change or remove other taints", "may add no other taints"
		mark                  = `, {"op": "add", "path": "/metadata/annotations/portolan.aether.io~1startup-taint-added", "value": "true"}`
	)
	remove := func(path string) string { return fmt.Sprintf(`{"op": "remove", "path": %q}`, path) }
	add := func(path, value string) string {
		return fmt.Sprintf(`{"op": "add", "path": %q, "value": %s}`, path, value)
	}
	addTaint := func(key, value, effect string) string {
		return add("/spec/taints/-", fmt.Sprintf(`{"key": %q, "value": %q, "effect": %q}`, key, value, effect))
	}
	addTemporary := addTaint(karpenterKey, temporaryValue, "NoSchedule")
	for _, tt := range []struct{ accounts, node, operations, want string }{
		{all, "own", remove("/spec/taints/2"), ""},
		{"registrar", "own", remove("/spec/taints/1") + "," + add("/metadata/annotations/portolan.aether.io~1taint-removed", `"now"`), ""},
		{"controller job", "own", remove("/spec/taints/1"), ofRemoval},
		{"registrar", "marked", remove("/spec/taints/0"), ofNode},
		{"controller job", "marked", remove("/spec/taints/0"), ""},
		{all, "own", remove("/spec/taints/0"), ofRemoval},
		{all, "own", remove("/spec/taints"), ofRemoval},
		{"controller", "own", addTemporary + mark, ""},
		{"registrar job", "own", addTemporary + mark, ofAddition},
		{"controller", "own", addTemporary, ofAddition},
		{"controller", "marked", addTemporary, ofAddition},
		{"controller", "marked", remove("/metadata/annotations"), ofFields},
		{all, "own", addTaint(karpenterKey, "", "NoSchedule") + mark, ofAddition},
		{all, "own", addTaint(karpenterKey, temporaryValue, "NoExecute") + mark, ofAddition},
		{all, "own", addTaint("a", temporaryValue, "NoSchedule") + mark, ofAddition},
		{all, "own", add("/spec/taints/2/effect", `"NoExecute"`), ofAddition},
		{all, "own", mark[1:], ofFields},
		{all, "own", add("/metadata/labels/trusted", `"true"`), ofFields},
		{all, "own", remove("/metadata/labels"), ofFields},
		{all, "own", add("/metadata/annotations/c", `"d"`), ofFields},
		{all, "own", remove("/metadata/annotations"), ofFields},
		{all, "own", add("/metadata/finalizers", `["example.org/keep"]`), ofFields},
		{all, "own", remove("/spec/unschedulable"), ofFields},
		{all, "own", remove("/spec/taints/2") + "," + add("/spec/providerID", `"cloud://a"`), ofFields},
	} {
		for account := range strings.FieldsSeq(tt.accounts) {
			if err := tryPatch(t, accounts[account], tt.node, tt.operations); (err == nil) != (tt.want == "") || !strings.Contains(fmt.Sprint(err), tt.want) {
				t.Errorf("the %s patches the node %s with %s: got %v, want %q", account, tt.node, tt.operations, err, tt.want)
			}
		}
	}
}
