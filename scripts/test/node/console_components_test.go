package node

import (
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/portolan-mesh/portolan/api/annotation"
	"github.com/portolan-mesh/portolan/scripts/harness/controlplane"
	"github.com/portolan-mesh/portolan/scripts/harness/node"
	"github.com/portolan-mesh/portolan/scripts/harness/nodetest"
)

// Four components with one name and one ServiceAccount each have their own ports and rules in the console, whether a Service,
// a headless Service or nothing selects them.
func TestConsoleComponents(t *testing.T) {
	c := startServicesCluster(t)
	add := func(component, rule string, listen ...string) *node.Pod {
		spec := servingPod(component+"-0", listen...)
		spec.Annotations = map[string]string{annotation.KeyAllow: rule}
		return c.addEdited(t, spec, func(p *corev1.Pod) {
			p.Labels = map[string]string{"app.kubernetes.io/name": "fs", "app.kubernetes.io/component": component}
		})
	}
	const own = "ns/shop/sa/shop"
	s3, master := add("s3", "*=mesh", "http:8080", "tcp:5432"), add("master", "*="+own+" ns/shop/sa/m", "http:9333", "tcp:19333")
	filer, volume := add("filer", "*="+own+" ns/shop/sa/f", "tcp:18888"), add("volume", "*="+own+" ns/shop/sa/v", "tcp:18080")
	gate := c.addService(t, "gate", s3)
	c.CreateService(t, shop, "peers", corev1.ServiceSpec{ClusterIP: corev1.ClusterIPNone, Ports: []corev1.ServicePort{
		controlplane.Port("http", 80, 9333), controlplane.Port("raft", 19333, 19333),
	}}).SetEndpoints(t, master)
	url := startConsole(t, c.node)
	awaitService(t, volume, gate, s3)
	for _, to := range []*node.Pod{master, filer, volume} {
		nodetest.AwaitCaptured(t, s3, to)
	}
	awaitIdentity(t, s3, podAddress(master, 9333), true)
	route{s3, podAddress(master, 9333), probeHTTP}.repeat(t)
	holdTCP(t, s3, podAddress(master, 19333))
	holdTCP(t, s3, podAddress(filer, 18888))
	holdTCP(t, s3, podAddress(volume, 18080))
	const open = ` 1 - 1 open · [1-9]\d* B/s - - - `
	awaitPage(t, url, `shop/gate 80→8080 http 1/1`, `shop/peers 9333 http 1/1 1 [1-9][0-9.]*/s 0 `, `shop/peers 19333 tcp 1/1`+open+`ns/shop/sa/m `+own,
		`shop/fs_filer 18888 tcp pod IP`+open+`ns/shop/sa/f `+own, `shop/fs_volume 18080 tcp pod IP`+open+own+` ns/shop/sa/v`)
}
