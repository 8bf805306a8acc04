package upgrade

import (
	"net/netip"
	"path/filepath"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/portolan-mesh/portolan/api/annotation"
	"github.com/portolan-mesh/portolan/scripts/harness/controlplane"
	"github.com/portolan-mesh/portolan/scripts/harness/node"
	"github.com/portolan-mesh/portolan/scripts/harness/nodetest"
	"github.com/portolan-mesh/portolan/scripts/harness/repo"
)

// Once a registrar is ready with another value of services.port, even a slow Envoy dials only the port for that value. An
// administrator can therefore close the other port as soon as the rollout has finished.
func TestReadyAfterClusters(t *testing.T) {
	r := &rollout{cluster: linkPrograms(t, today), k: controlplane.Start(t, filepath.Join(nodetest.Bin(t), "registrar"), repo.Path("registrar/deploy"))}
	r.k.CreateNamespace(t, shop, annotation.KeyServices)
	r.Node = nodetest.Start(t, node.Options{Bin: r.bin, RegistrarFlags: append(r.k.NodeFlags(t), "--services-port="+atBoth), Relay: true})
	r.outsider = r.addPod(t, newServer("outsider"), func(p *corev1.Pod) { p.Labels = map[string]string{annotation.KeyManaged: "false"} })
	r.firewall = firewall{exempt: r.outsider, open: allPorts}
	r.client = r.addMember(t, newServer("client"))
	server := r.addMember(t, newServer("server"))
	addresses := []string{r.createService(t, "web", r.client, server).Address(81), netip.AddrPortFrom(server.IP(), 5432).String()}

	r.Relay.Delay(300 * time.Millisecond)
	for _, step := range []struct{ value, counter string }{{at15009, "at15009"}, {atBoth, "marked"}} {
		before := r.firewall.count(t)
		r.move(t, step.value)
		for _, address := range addresses {
			holdConnection(t, address, r.client, address)
		}
		if after := r.firewall.count(t); after[step.counter] != before[step.counter]+len(addresses) {
			t.Errorf("at %s, the firewall's counters changed from %v to %v, want %d more of %s", step.value, before, after, len(addresses), step.counter)
		}
	}
}
