package node

import (
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/portolan-mesh/portolan/api/annotation"
	endpointv1alpha1 "github.com/portolan-mesh/portolan/api/endpoint/v1alpha1"
	"github.com/portolan-mesh/portolan/scripts/harness/controlplane"
	"github.com/portolan-mesh/portolan/scripts/harness/node"
	"github.com/portolan-mesh/portolan/scripts/harness/nodetest"
)

// When the registrar returns, it resets the connections that have missed the mesh meanwhile: those of a pod whose namespace the
// plugin did not know, and those to a new Service and to a new pod. Connections from before a label stay open.
func TestLateRegistrarResetsPlaintext(t *testing.T) {
	const blog, news = "blog", "news"
	c := startControlPlane(t)
	c.CreateNamespace(t, shop, annotation.KeyServices)
	c.CreateNamespace(t, blog)
	c.node = startNode(t, node.Options{RegistrarFlags: append(c.NodeFlags(t), "--sweep-interval=200ms")})
	server, client := c.addServer(t, "web-1"), c.add(t, "client")
	outsider, started, joined := c.addOutsider(t, "outsider"), c.addOutsider(t, "started"), c.addOutsider(t, "joined")
	web := c.addService(t, "web", server)
	controlplane.Forward(t, web.Address(80), podAddress(server, 8080))
	awaitService(t, client, web, server)
	addTo := func(namespace, name string) *node.Pod {
		spec := servingPod(name, "tcp:5432")
		spec.Namespace = namespace
		p := c.AddEditedPod(t, c.node, spec, func(*corev1.Pod) {})
		c.SetReady(t, p)
		return p
	}

	must(t, c.node.Registrar.Stop(t.Context()))
	c.CreateNamespace(t, news, annotation.KeyServices)
	late, older := addTo(news, "late"), addTo(blog, "older")
	c.PatchPod(t, older, `{"status": {"containerStatuses": [{"name": "app", "state": {"running": {"startedAt": "2020-01-01T00:00:00Z"}}}]}}`, "status")
	fresh := c.addService(t, "fresh", server)
	controlplane.Forward(t, fresh.Address(81), podAddress(server, 5432))
	c.createRemoteRecord(t, server, started, true, func(r *endpointv1alpha1.ServiceEndpoint) { r.Spec.Metadata["aether.io/from-start"] = "true" })
	c.createRemoteRecord(t, server, joined, true)
	bypassing := []*heldStream{
		holdWebSocket(t, late, web.Address(80), "web"), holdTCP(t, late, podAddress(server, 5432)), holdTCP(t, client, podAddress(late, 5432)),
		holdTCP(t, client, fresh.Address(81)), holdTCP(t, client, podAddress(started, 5432)),
	}
	kept := []*heldStream{
		holdTCP(t, late, podAddress(outsider, 5432)), holdTCP(t, outsider, podAddress(late, 5432)),
		holdWebSocket(t, older, web.Address(80), "web"), holdTCP(t, older, podAddress(server, 5432)), holdTCP(t, older, fresh.Address(81)),
		holdTCP(t, client, podAddress(joined, 5432)), holdTCP(t, client, web.Address(81)),
	}
	c.LabelNamespace(t, blog, annotation.KeyServices, "true")

	must(t, c.node.StartRegistrar(t.Context()))
	awaitClosed(t, bypassing...)
	awaitIdentity(t, late, web.Address(80), true)
	awaitIdentity(t, client, fresh.Address(80), true)
	kept = append(kept, holdTCP(t, late, web.Address(81)))
	nodetest.AwaitCaptured(t, older, server, late)
	awaitRegistrarOutput(t, c.node, "reconnect -A --dry-run", 0, "blog/older", "would reset 4 ")
	wantAlive(t, kept...)
}
