package node

import (
	"fmt"
	"strings"
	"testing"

	"github.com/portolan-mesh/portolan/scripts/harness/controlplane"
	"github.com/portolan-mesh/portolan/scripts/harness/node"
	"github.com/portolan-mesh/portolan/scripts/harness/nodetest"
	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

// policyOn is a NetworkPolicy with a name, a namespace and a direction, which denies all to the pods with a label.
const policyOn = `
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {name: %s, namespace: %s}
spec: {policyTypes: [%s], podSelector: {matchLabels: {role: %s}}}
`

// checkCalicoPolicy checks that a policy which the mesh does not interpret appears in the warning about denied calls.
func (c *cluster) checkCalicoPolicy(t *testing.T, client *node.Pod) {
	t.Helper()
	g := c.expose(t, c.addNamed(t, "calico", guardedPod("guarded", nil)), client)
	nodetest.AwaitCaptured(t, client, g.Pod)
	blockConnections(t, g.Pod, "", "reject with tcp reset")
	c.Apply(t, "{apiVersion: crd.projectcalico.org/v1, kind: NetworkPolicy, metadata: {name: deny, namespace: calico}}")
	send := httpCall{from: client, address: g.service.Address(8081)}.open(t)
	wait.Within(t, readyTimeout, func() string {
		send()
		return describeOutput(t, c.node, output{"check", anyStatus, "calls warning: calico/guarded port 8081: .* may deny it, such as Calico NetworkPolicy calico/deny"})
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
