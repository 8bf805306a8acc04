package node

import (
	"fmt"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/portolan-mesh/portolan/api/annotation"
	"github.com/portolan-mesh/portolan/scripts/harness/controlplane"
	"github.com/portolan-mesh/portolan/scripts/harness/node"
	"github.com/portolan-mesh/portolan/scripts/harness/nodetest"
	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

// The diagnostics name three mistakes of new users: workloads that share the default ServiceAccount, a wrong port, and a
// network plugin with socket load balancing.
func TestCommonMistakes(t *testing.T) {
	c := startControlPlane(t)
	c.CreateNamespace(t, shop, annotation.KeyManaged, annotation.KeyServices)
	c.startNode(t)
	c.checkMergedWorkloads(t)
	c.checkWrongPort(t)
	c.checkSocketLoadBalancing(t)
}

// addReplica adds a pod of a Deployment's revision.
func (c *cluster) addReplica(t *testing.T, deployment, revision, account string, annotations map[string]string) *node.Pod {
	t.Helper()
	spec := servingPod(deployment+"-"+revision+"-x", "http:8080")
	spec.Annotations = annotations
	return c.addEdited(t, spec, func(p *corev1.Pod) {
		p.Spec.ServiceAccountName, p.Labels = account, map[string]string{"pod-template-hash": revision}
		p.OwnerReferences = []metav1.OwnerReference{
			{APIVersion: "apps/v1", Kind: "ReplicaSet", Name: deployment + "-" + revision, UID: "1", Controller: new(true)},
		}
	})
}

// checkMergedWorkloads checks that only unrelated workloads in the service "default" are reported, and that a rollout,
// a canary and a client are not.
func (c *cluster) checkMergedWorkloads(t *testing.T) {
	t.Helper()
	c.addReplica(t, "web", "old", "default", nil)
	c.addReplica(t, "web", "new", "default", nil)
	c.addReplica(t, "web-canary", "new", "default", map[string]string{annotation.KeyService: "default"})
	c.addReplica(t, "job", "new", "default", map[string]string{annotation.KeyPorts: "none"})
	c.addReplica(t, "cart", "new", "cart", nil)
	c.addReplica(t, "cart-canary", "new", "cart", nil)
	api := c.addReplica(t, "api", "new", "default", nil)

	const message = `Deployment api and Deployment web share the ServiceAccount default, so they form one service named "default"`
	wait.Within(t, readyTimeout, func() string {
		problems := nodetest.ListProblems(t, c.node)
		for _, pod := range []string{"api-new-x", "web-new-x", "web-old-x"} {
			if !strings.Contains(problems, "shop/"+pod+": "+message) || strings.Count(problems, "share the ServiceAccount default") != 3 {
				return "check reports:\n" + problems
			}
		}
		events := c.Kubectl(t, "-n", shop, "get", "events", "--field-selector=reason=MergedWorkloads,involvedObject.name=api-new-x", "-o", "jsonpath={.items[*].message}")
		if !strings.Contains(events, message) {
			return "the events are: " + events
		}
		return ""
	})
	c.DeletePod(t, api)
	wait.Within(t, readyTimeout, func() string {
		if problems := nodetest.ListProblems(t, c.node); strings.Contains(problems, "share the ServiceAccount default") {
			return "check still reports:\n" + problems
		}
		return ""
	})
}

// checkWrongPort checks that status, check and explain say on which ports the application does listen.
func (c *cluster) checkWrongPort(t *testing.T) {
	t.Helper()
	c.addBuyer(t)
	spec := servingPod("wiki-1", "http:3000", "http:6060,bind=127.0.0.1")
	spec.Annotations = map[string]string{annotation.KeyService: "wiki", annotation.KeyPorts: "80"}
	wiki := c.addEdited(t, spec, func(*corev1.Pod) {})
	c.CreateService(t, shop, "docs", corev1.ServiceSpec{Ports: []corev1.ServicePort{controlplane.Port("http", 80, 8000)}}).SetEndpoints(t, wiki)

	const listeners = "the application listens on 3000, 6060 (only on 127.0.0.1)"
	const note = "shop/wiki-1 gets no calls on the targetPort 8000, where nothing listens"
	wait.Within(t, readyTimeout, func() string {
		status, err := c.node.StatusText(t.Context())
		must(t, err)
		if text := strings.Join(strings.Fields(status), " "); strings.Count(text, listeners) < 2 || !strings.Contains(text, note+": "+listeners) {
			return "the status is:\n" + status
		}
		type result struct {
			Notes []struct{ Text, Cause string }
		}
		if notes := fmt.Sprint(nodetest.QueryRegistrar[[]result](t, c.node, "check")); !strings.Contains(notes, note+" "+listeners) {
			return "the notes of check are: " + notes
		}
		for _, target := range []string{"wiki.shop.aether.internal:80", "docs.shop.svc", podAddress(wiki, 7777)} {
			if got := nodetest.QueryRegistrar[struct{ Verdict string }](t, c.node, "explain", "shop/client", target); !strings.Contains(got.Verdict, listeners) {
				return target + ": " + got.Verdict
			}
		}
		return ""
	})
}
