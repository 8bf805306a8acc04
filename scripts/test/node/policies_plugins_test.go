package node

import (
	"fmt"
	"strings"
	"testing"

	"github.com/portolan-mesh/portolan/api/annotation"
	endpointv1alpha1 "github.com/portolan-mesh/portolan/api/endpoint/v1alpha1"
	"github.com/portolan-mesh/portolan/scripts/harness/controlplane"
	"github.com/portolan-mesh/portolan/scripts/harness/node"
	"github.com/portolan-mesh/portolan/scripts/harness/nodetest"
	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

// holdBlocked adds a server, keeps calling its Service, and then rejects new connections to it, as a network plugin would.
func (c *cluster) holdBlocked(t *testing.T, client *node.Pod, namespace, name string) (guarded, *heldStream) {
	t.Helper()
	g := c.expose(t, c.addNamed(t, namespace, guardedPod(name, nil)), client)
	nodetest.AwaitCaptured(t, client, g.Pod)
	awaitOutcomes(t, g.listMeshAttempts(client), allowAll)
	send := httpCall{from: client, address: g.service.Address(8081)}.open(t)
	send.await(t, name+":8080")
	requests := holdStream(t, name, func() error {
		if got := send(); got != name+":8080" {
			return fmt.Errorf("request: %s", got)
		}
		return nil
	})
	blockConnections(t, g.Pod, "", "reject with tcp reset")
	wantAlive(t, requests)
	return g, requests
}

// checkRemoteLabel checks that pooled connections are replaced when another node says that a server's labels have changed.
func (c *cluster) checkRemoteLabel(t *testing.T, client *node.Pod) {
	t.Helper()
	_, requests := c.holdBlocked(t, client, shop, "quarantined")
	// A server on another node would need a second Envoy, so a record from node2 takes the name of the local server.
	c.createRemoteRecord(t, client, c.addOutsider(t, "remote"), true, func(r *endpointv1alpha1.ServiceEndpoint) {
		r.Spec.PodName, r.OwnerReferences[0].Name, r.Spec.Metadata["aether.io/relabeled"] = "quarantined", "quarantined", "1"
	})
	defer c.Kubectl(t, "delete", "serviceendpoint", "-n", shop, "remote") // it would keep its value of services.port after a change
	awaitClosed(t, requests)
}

// checkCalicoPolicy checks that a policy which the mesh does not interpret applies to pooled connections, and appears in the
// warnings about an open mesh hostname and about denied calls.
func (c *cluster) checkCalicoPolicy(t *testing.T, client *node.Pod) {
	t.Helper()
	g, requests := c.holdBlocked(t, client, "calico", "guarded")
	c.Apply(t, "{apiVersion: crd.projectcalico.org/v1, kind: NetworkPolicy, metadata: {name: deny, namespace: calico}}")
	awaitClosed(t, requests)
	const policy, open = "Calico NetworkPolicy calico/deny", "denies can still reach its port"
	c.awaitEvent(t, g.Pod, policy, open)
	send := httpCall{from: client, address: g.service.Address(8081)}.open(t)
	wait.Within(t, readyTimeout, func() string {
		send()
		return describeOutput(t, c.node, output{"check", anyStatus, "calls warning: calico/guarded port 8081: .* may deny it, such as " + policy +
			".* pods warning: calico/guarded: .*" + open})
	})

	c.Kubectl(t, "label", "pod", "-n", "calico", "guarded", "quarantine=true")
	wait.Until(t, "the record tells other nodes about the label", func() bool {
		return strings.Contains(c.Kubectl(t, "get", "serviceendpoints", "-n", "calico", "-o", "json"), "aether.io/relabeled")
	})
	c.AnnotatePod(t, g.Pod, map[string]string{annotation.KeyAllow: "*=anyone"})
	wait.Until(t, "the access rule has cleared the warning", func() bool {
		return !strings.Contains(fmt.Sprint(nodetest.QueryRegistrar[[]struct{ Warnings []string }](t, c.node, "check")), open)
	})
}

// checkServiceRange checks that check warns of an egress rule that allows only the ClusterIPs.
func (c *cluster) checkServiceRange(t *testing.T, client *node.Pod) {
	t.Helper()
	g := c.expose(t, c.addNamed(t, "ranges", guardedPod("ranged", nil)), client)
	c.Apply(t, fmt.Sprintf("{apiVersion: networking.k8s.io/v1, kind: NetworkPolicy, metadata: {name: services, namespace: ranges}, "+
		"spec: {podSelector: {}, policyTypes: [Egress], egress: [{to: [{ipBlock: {cidr: %s/32}}]}]}}", strings.TrimSuffix(g.service.Address(80), ":80")))
	awaitOutputs(t, c.node, output{"check", anyStatus, `policies warning: in namespace ranges, the ipBlock \S+ in egress rule 1 of NetworkPolicy services allows the ClusterIP of ranges/ranged`})
}

// checkDeniedMirror checks that explain and check name the policy that denies a mirror, although the requests succeed.
func (s routeScene) checkDeniedMirror(t *testing.T) {
	_, pod, _ := s.addRecorder(t, "denied")
	parent := s.createParent(t, "mirrored-denied")
	s.ApplyRoute(t, routeOn(parent, 80), mirrorTo(controlplane.ServiceRef("denied", 80))+sendTo(80, "v1"))
	s.Kubectl(t, "label", "pod", "-n", shop, "denied", "role=denied")
	s.Apply(t, fmt.Sprintf(policyOn, "no-copies", shop, "Ingress", "denied"))
	blockConnections(t, pod, "", "reject with tcp reset")
	s.call(parent, 80).open(t).await(t, "v1:8080")
	const cause = " do not reach the mirror Service shop/denied:80: .*NetworkPolicy shop/no-copies lack port 8080"
	awaitOutputs(t, s.node,
		output{"explain shop/" + s.client.Spec.Name + " mirrored-denied.shop.svc:80", 0, "its copies" + cause},
		output{"check", anyStatus, "mirrors warning: .*copies of requests from shop/buyer" + cause},
	)
}
