package node

import (
	"fmt"
	"maps"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/portolan-mesh/portolan/api/annotation"
	"github.com/portolan-mesh/portolan/api/cni/labeled"
	"github.com/portolan-mesh/portolan/scripts/harness/controlplane"
	"github.com/portolan-mesh/portolan/scripts/harness/node"
	"github.com/portolan-mesh/portolan/scripts/harness/nodetest"
	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

// A labeled pod starts although no registrar runs. When it joins, its plaintext connections to the mesh are reset, and no
// others. A pod that was labeled only after its start keeps them.
func TestPodStartsBeforeTheMesh(t *testing.T) {
	const blog = "blog"
	c := startControlPlane(t)
	c.CreateNamespace(t, shop, annotation.KeyServices)
	c.CreateNamespace(t, blog)
	c.node = startNode(t, node.Options{RegistrarFlags: append(c.NodeFlags(t), "--sweep-interval=200ms")})
	server, outsider := c.addServer(t, "web-1"), c.addOutsider(t, "outsider")
	web := c.addService(t, "web", server)
	controlplane.Forward(t, web.Address(80), podAddress(server, 8080))
	wait.For(t, func() string {
		if got, err := labeled.Read(stateDir); !maps.Equal(got, labeled.List{shop: labeled.Services, shop + "/outsider": labeled.None}) {
			return fmt.Sprintf("the labeled namespaces and pods are %v (%v)", got, err)
		}
		return ""
	})

	must(t, c.node.Registrar.Stop(t.Context()))
	late := c.add(t, "late", "tcp:5432")
	older := c.AddEditedPod(t, c.node, node.PodSpec{Name: "older", Namespace: blog}, func(*corev1.Pod) {})
	c.SetReady(t, older)
	bypassing := []*heldStream{holdWebSocket(t, late, web.Address(80), "web"), holdTCP(t, late, podAddress(server, 5432))}
	kept := []*heldStream{
		holdTCP(t, late, podAddress(outsider, 5432)), holdTCP(t, outsider, podAddress(late, 5432)),
		holdWebSocket(t, older, web.Address(80), "web"), holdTCP(t, older, podAddress(server, 5432)),
	}
	c.LabelNamespace(t, blog, annotation.KeyServices, "true")

	must(t, c.node.StartRegistrar(t.Context()))
	awaitClosed(t, bypassing...)
	awaitIdentity(t, late, web.Address(80), true)
	kept = append(kept, holdTCP(t, late, web.Address(81)))
	nodetest.AwaitCaptured(t, older, server, late)
	awaitRegistrarOutput(t, c.node, "reconnect -A --dry-run", 0, "blog/older", "would reset 2 ")
	wantAlive(t, kept...)
}
