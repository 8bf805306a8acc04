package upgrade

import (
	"fmt"
	"path/filepath"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/portolan-mesh/portolan/api/annotation"
	"github.com/portolan-mesh/portolan/scripts/harness/controlplane"
	"github.com/portolan-mesh/portolan/scripts/harness/node"
	"github.com/portolan-mesh/portolan/scripts/harness/nodetest"
	"github.com/portolan-mesh/portolan/scripts/harness/repo"
)

// A Service with session affinity gets mutual TLS with the upgrade from v0.4.0, and loses it with the rollback. Its client keeps
// its pod, and the records tell other nodes which kind of connection the pods accept.
func TestAffinityOverUpgrade(t *testing.T) {
	const namespace, release = "shop", "4"
	k := controlplane.Start(t, filepath.Join(nodetest.Bin(t), "registrar"), repo.Path("registrar/deploy"))
	k.CreateNamespace(t, namespace, annotation.KeyServices)
	c := linkPrograms(t, release)
	c.Node = nodetest.Start(t, node.Options{Bin: c.bin, RegistrarFlags: append(k.NodeFlags(t), "--sweep-interval=200ms", "--services-port=target")})
	var pods []*node.Pod
	for _, name := range []string{"client", "web-1", "web-2"} {
		p := k.AddPod(t, c.Node, node.PodSpec{Name: name, Namespace: namespace, Servers: []node.Server{{Container: "app", Listen: []string{"http:8080"}}}}, "")
		k.SetReady(t, p)
		pods = append(pods, p)
	}
	s := k.CreateService(t, namespace, "web", corev1.ServiceSpec{
		Ports: []corev1.ServicePort{controlplane.Port("http", 80, 8080)}, SessionAffinity: corev1.ServiceAffinityClientIP,
	})
	s.SetEndpoints(t, pods[1:]...)
	s.ProxyWithAffinity(t, pods[1])
	calls := []serviceCall{{pods[0], pods[1], s.Address(80)}}
	awaitCalls(t, calls, false)
	s.ProxyWithAffinity(t, pods[1:]...)
	for _, next := range []string{today, release, today} {
		c.replaceRegistrar(t, next)
		awaitCalls(t, calls, next == today)
		nodetest.Eventually(t, waitTimeout, func() string {
			records := k.Kubectl(t, "-n", namespace, "get", "serviceendpoints", "-o", "jsonpath={.items[*].spec.metadata}")
			if strings.Contains(records, "aether.io/affinity") != (next == today) {
				return fmt.Sprintf("release %q has published %s", next, records)
			}
			return ""
		})
	}
}
