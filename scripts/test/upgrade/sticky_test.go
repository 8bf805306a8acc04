package upgrade

import (
	"fmt"
	"path/filepath"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/portolan-mesh/portolan/api/annotation"
	"github.com/portolan-mesh/portolan/scripts/harness/controlplane"
	"github.com/portolan-mesh/portolan/scripts/harness/node"
	"github.com/portolan-mesh/portolan/scripts/harness/nodetest"
	"github.com/portolan-mesh/portolan/scripts/harness/repo"
)

// v0.4.0 ignores a sticky value on a Service and in a pod's record, and spreads the requests. The upgrade makes them sticky.
func TestStickySessionsOverUpgrade(t *testing.T) {
	const namespace, release = "shop", "4"
	k := controlplane.Start(t, filepath.Join(nodetest.Bin(t), "registrar"), repo.Path("registrar/deploy"))
	k.CreateNamespace(t, namespace, annotation.KeyServices)
	c := linkPrograms(t, release)
	c.Node = nodetest.Start(t, node.Options{Bin: c.bin, RegistrarFlags: append(k.NodeFlags(t), "--sweep-interval=200ms")})
	var pods []*node.Pod
	for _, name := range []string{"client", "web-1", "web-2"} {
		p := k.AddPod(t, c.Node, node.PodSpec{
			Name: name, Namespace: namespace, Servers: []node.Server{{Container: "app", Listen: []string{"http:8080"}}},
			Annotations: map[string]string{annotation.KeyLoadBalancing: "header:x-user"},
		}, "")
		k.SetReady(t, p)
		pods = append(pods, p)
	}
	s := k.CreateService(t, namespace, "web", corev1.ServiceSpec{Ports: []corev1.ServicePort{controlplane.Port("http", 80, 8080), controlplane.Port("http-2", 81, 8080)}})
	s.Annotate(t, map[string]string{annotation.KeyLoadBalancing: "81=cookie:Route:1h"})
	s.SetEndpoints(t, pods[1:]...)
	for _, next := range []string{today, release, today} {
		c.replaceRegistrar(t, next)
		for number, header := range map[uint16]string{80: "X-User: ann", 81: "Cookie: Route=ann"} {
			nodetest.Eventually(t, waitTimeout, func() string {
				served := map[string]bool{}
				for range 12 {
					got, err := pods[0].Curl(t.Context(), "--max-time", "2", "-H", header, "http://"+s.Address(number)+"/")
					if err != nil || got.Echo.Pod == "" {
						return fmt.Sprintf("release %q, port %d: %s (%v)", next, number, got, err)
					}
					served[got.Echo.Pod] = true
				}
				if (len(served) == 1) != (next == today) {
					return fmt.Sprintf("with release %q, one user's requests to port %d reached %v", next, number, served)
				}
				return ""
			})
		}
	}
}
