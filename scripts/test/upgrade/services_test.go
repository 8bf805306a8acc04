package upgrade

import (
	"fmt"
	"net/netip"
	"path/filepath"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/portolan-mesh/portolan/api/annotation"
	"github.com/portolan-mesh/portolan/scripts/harness/controlplane"
	"github.com/portolan-mesh/portolan/scripts/harness/node"
	"github.com/portolan-mesh/portolan/scripts/harness/nodetest"
	"github.com/portolan-mesh/portolan/scripts/harness/repo"
)

// Pods that started under a release use the mesh for Services after the upgrade. After a rollback with the label still
// set, their calls and those of newer pods work as the release supports them, and a second upgrade uses the mesh again.
// Each upgrade keeps the release's services.port, which is 15009 for a release without that setting.
func TestServicesOverUpgrade(t *testing.T) {
	k := controlplane.Start(t, filepath.Join(nodetest.Bin(t), "registrar"), repo.Path("registrar/deploy"))
	for _, release := range listReleases(t) {
		t.Run(release, func(t *testing.T) { checkServicesUpgrade(t, k, release) })
	}
}

func checkServicesUpgrade(t *testing.T, k *controlplane.ControlPlane, release string) {
	t.Helper()
	namespace := "shop-" + release
	k.CreateNamespace(t, namespace, annotation.KeyServices)
	c := linkPrograms(t, release)
	c.Node = nodetest.Start(t, node.Options{Bin: c.bin, RegistrarFlags: append(k.NodeFlags(t), "--sweep-interval=200ms")})
	addPod := func(name string, annotations map[string]string) *node.Pod {
		p := k.AddPod(t, c.Node, node.PodSpec{
			Name: name, Namespace: namespace, Annotations: annotations, Servers: []node.Server{{Container: "app", Listen: []string{"http:8080"}}},
		}, "")
		k.SetReady(t, p)
		return p
	}
	var calls []serviceCall
	expose := func(from, to *node.Pod) {
		s := k.CreateService(t, namespace, to.Spec.Name, corev1.ServiceSpec{Ports: []corev1.ServicePort{controlplane.Port("http", 80, 8080)}})
		s.SetEndpoints(t, to)
		target := netip.AddrPortFrom(to.IP(), 8080).String()
		controlplane.Forward(t, s.Address(80), target)
		calls = append(calls, serviceCall{from, to, s.Address(80)}, serviceCall{from, to, target})
	}
	old := addPod("old", map[string]string{annotation.KeyService: "old", annotation.KeyPorts: "8080"})
	peer := addPod("peer", map[string]string{annotation.KeyService: "peer", annotation.KeyPorts: "8080"})
	expose(peer, old)
	awaitCalls(t, calls, !isBeforeThird(release))

	value := atTarget
	if isBeforeThird(release) || release == lastWithoutSetting {
		value = at15009
	}
	upgrade := func() {
		c.replaceRegistrar(t, today)
		// Release 1's listeners leave a stale entry in Envoy, which can crash it when they are added again. A real
		// upgrade replaces that Envoy too.
		if release == "1" {
			c.restartDataPlane(t)
		}
		awaitRecords(t, k, namespace, value)
	}
	upgrade()
	awaitCalls(t, calls, true)
	// This pod has no mesh name, which the first two releases do not know.
	unnamed := addPod("unnamed", nil)
	expose(old, unnamed)
	expose(unnamed, peer)
	awaitCalls(t, calls, true)

	byName := []serviceCall{{peer, old, "old." + namespace + ".aether.internal"}}
	// Those releases treat that pod like any mesh pod and capture its DNS queries, which the second upgrade undoes.
	awaitDNS := func() {
		nodetest.Eventually(t, waitTimeout, func() string {
			if got, err := unnamed.Lookup(t.Context(), node.OutsideName); err != nil || len(got.Addresses) == 0 {
				return fmt.Sprintf("lookup in the pod without a mesh name: %+v (%v)", got, err)
			}
			return ""
		})
	}
	c.replaceRegistrar(t, release)
	awaitCalls(t, calls, !isBeforeThird(release))
	awaitCalls(t, byName, true)
	awaitDNS()

	upgrade()
	awaitCalls(t, append(calls, byName...), true)
	awaitDNS()
}

// serviceCall is an HTTP request from one pod to an address that leads to another.
type serviceCall struct {
	from, to *node.Pod
	address  string
}

// awaitCalls waits until each call succeeds, either through the mesh or in plaintext.
func awaitCalls(t *testing.T, calls []serviceCall, throughMesh bool) {
	t.Helper()
	for _, call := range calls {
		nodetest.Eventually(t, waitTimeout, func() string {
			nodetest.CountArrivals(t, call.to)
			got, err := call.from.Curl(t.Context(), "--max-time", "2", "http://"+call.address+"/")
			arrivals := nodetest.ReadArrivals(t, call.to)
			if err != nil || got.Echo.Pod != call.to.Spec.Name || (arrivals.Plaintext == 0) != throughMesh {
				return fmt.Sprintf("%s calls %s: %s (%v) with %+v; want the mesh: %t", call.from.Spec.Name, call.address, got, err, arrivals, throughMesh)
			}
			return ""
		})
	}
}
