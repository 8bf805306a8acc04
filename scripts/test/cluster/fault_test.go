package cluster

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/portolan-mesh/portolan/api/annotation"
	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

// faultUser is the ServiceAccount developer, with only the permissions that docs/reference/cli.md requires for fault.
const faultUser = `
apiVersion: v1
kind: ServiceAccount
metadata: {name: developer}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {name: fault}
rules:
- {apiGroups: [""], resources: [pods], verbs: [get, list, patch]}
- {apiGroups: [apps], resources: [deployments], verbs: [get]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {name: fault}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: fault}
subjects: [{kind: ServiceAccount, name: developer}]
---
`

// faultedServer is the Deployment payments on node1. Its selector also matches the pod bystander.
const faultedServer = `
apiVersion: apps/v1
kind: Deployment
metadata: {name: payments}
spec:
  selector: {matchLabels: {app: payments}}
  template:
    metadata: {labels: {app: payments, version: v1}}
    spec: {nodeName: node1, terminationGracePeriodSeconds: 1, containers: [%s]}
---
apiVersion: v1
kind: Service
metadata: {name: payments}
spec: {selector: {version: v1}, %s}
---
`

// A user with only the documented permissions injects and clears a fault for one caller. The soak test combines faults with rate limits.
func TestFaultCommand(t *testing.T) {
	t.Parallel()
	const shop = "faults"
	c := newScenario(t, shop)
	c.kubectl(t, "label", "namespace", shop, "aether.io/services=true")
	plain := renderContainer("http:8080", "")
	c.apply(t, shop, faultUser+fmt.Sprintf(faultedServer, plain, httpPort)+renderPod("bystander", "payments", "node1", plain)+renderPod("batch", "batch", "node2", plain)+
		strings.Replace(renderPod("web", "web", "node2", plain), "spec: {", "spec: {serviceAccountName: developer, ", 1))
	user := c.newLimitedUser(t, shop)
	server := c.awaitPods(t, shop, "version=v1", 1)[0]
	c.awaitPods(t, shop, "app=payments", 2)
	web, batch := &c.awaitPods(t, shop, "app=web", 1)[0], &c.awaitPods(t, shop, "app=batch", 1)[0]
	runFault := func(want string, flags ...string) {
		t.Helper()
		args := append([]string{"fault", "--kubeconfig=" + user.kubeconfig, "-n", shop, "deploy/payments"}, flags...)
		if out, err := c.portolanCommand(t.Context(), t, args...).CombinedOutput(); err != nil || !strings.Contains(string(out), want) {
			t.Fatalf("fault %s: %s (%v), want %q", flags, out, err, want)
		}
	}
	// describe returns "" if the caller gets all of these responses and no others.
	describe := func(caller *corev1.Pod, want ...string) string {
		got := c.sendRequests(t, caller, "-n=30", "http://payments/").Answers
		if !slices.Equal(slices.Sorted(maps.Keys(got)), want) {
			return fmt.Sprintf("%s got %v, want %q", caller.Name, got, want)
		}
		return ""
	}
	await := func(caller *corev1.Pod, want ...string) {
		t.Helper()
		wait.Within(t, waitTimeout, func() string { return describe(caller, want...) })
	}
	ok := "200 " + server.Name + ":8080"
	await(web, ok)
	await(batch, ok)

	runFault("pods:  "+server.Name+"\n", "--port=8080", "--from=ns/"+shop+"/sa/developer", "--abort=503", "--for=1h")
	await(web, "503")
	if problem := describe(batch, ok); problem != "" {
		t.Error(problem)
	}

	runFault("Cleared the fault of these pods: "+server.Name+"\n", "--clear")
	await(web, ok)
	for _, pod := range c.awaitPods(t, shop, "app=payments", 2) {
		if value, has := pod.Annotations[annotation.KeyFault]; has {
			t.Errorf("%s still has the fault %q", pod.Name, value)
		}
	}
}
