package upgrade

import (
	"bytes"
	"fmt"
	"os"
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

// v0.4.0 serves the stored Services, although one has the field Failover. The API server is down and the Services have had no
// call, so the calls pass only if the release has read the stored copy.
func TestStoredFailoverOverRollback(t *testing.T) {
	const namespace, release = "shop", "4"
	k := controlplane.Start(t, filepath.Join(nodetest.Bin(t), "registrar"), repo.Path("registrar/deploy"))
	k.CreateNamespace(t, namespace, annotation.KeyServices)
	c := linkPrograms(t, today)
	c.Node = nodetest.Start(t, node.Options{Bin: c.bin, RegistrarFlags: append(k.NodeFlags(t), "--sweep-interval=200ms")})
	addPod := func(name string) *node.Pod {
		p := k.AddPod(t, c.Node, node.PodSpec{Name: name, Namespace: namespace, Servers: []node.Server{{Container: "app", Listen: []string{"http:8080"}}}}, "")
		k.SetReady(t, p)
		return p
	}
	client, server := addPod("client"), addPod("server")
	addService := func(name string, annotations map[string]string) *controlplane.Service {
		s := k.CreateService(t, namespace, name, corev1.ServiceSpec{Ports: []corev1.ServicePort{controlplane.Port("http", 80, 8080)}})
		s.Annotate(t, annotations)
		s.SetEndpoints(t, server)
		return s
	}
	awaitMutualTLS := func(s *controlplane.Service) {
		t.Helper()
		nodetest.Eventually(t, waitTimeout, func() string {
			if got, err := client.Curl(t.Context(), "--max-time", "2", "http://"+s.Address(80)+"/"); err != nil || !strings.Contains(got.Echo.XFCC, "URI=spiffe://") {
				return fmt.Sprintf("%s: got %s (%v), want a response through the mesh", s.Address(80), got, err)
			}
			return ""
		})
	}
	stored := []*controlplane.Service{addService("payments", map[string]string{annotation.KeyFailover: "mesh-a"}), addService("stock", map[string]string{})}
	// The watches deliver in order, so the registrar knows the earlier Services when it serves this one.
	awaitMutualTLS(addService("last", map[string]string{}))

	must(t, c.Registrar.Stop(t.Context()))
	if state, err := os.ReadFile("/var/lib/portolan/state.db"); !bytes.Contains(state, []byte(`"Failover":"mesh-a"`)) {
		t.Fatalf("state.db lacks the field (%v)", err)
	}
	k.Server.Stop(t)
	c.installRelease(t, release)
	must(t, c.StartRegistrar(t.Context()))
	for _, s := range stored {
		awaitMutualTLS(s)
	}
}
