package federation

import (
	"context"
	"fmt"
	"os"
	"testing"
	"time"

	federationv1alpha1 "github.com/portolan-mesh/portolan/api/federation/v1alpha1"
	"github.com/portolan-mesh/portolan/scripts/harness/load"
	"github.com/portolan-mesh/portolan/scripts/harness/meshes"
	"github.com/portolan-mesh/portolan/scripts/harness/node"
	"github.com/portolan-mesh/portolan/scripts/harness/repo"
)

// payments is the name of the owner's service in the consumer's mesh.
const payments = "payments.shop.mesh-a.example"

// testPair is a pair with pods.
type testPair struct {
	*meshes.Pair

	// pods of the owner serve payments, which is exported.
	pods []*meshes.Pod
	// client is a pod of the consumer.
	client *meshes.Pod
}

// startMeshPair starts two meshes without pods for the duration of the test. The flags are passed to both registrars.
func startMeshPair(t *testing.T, flags ...string) *meshes.Pair {
	t.Helper()
	p, err := meshes.StartPair(t.Context(), node.Options{Bin: repo.Path("bin"), Envoy: os.Getenv("ENVOY"), RegistrarFlags: flags})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if t.Failed() {
			_ = p.Owner.DumpLogs(context.Background(), 40)
			_ = p.Consumer.DumpLogs(context.Background(), 40)
		}
		if err := p.Close(context.Background()); err != nil {
			t.Error(err)
		}
	})
	return p
}

// startPair is startMeshPair with a client in the consumer, and the given number of pods in the owner.
func startPair(t *testing.T, pods int, flags ...string) testPair {
	t.Helper()
	p := startMeshPair(t, flags...)
	out := testPair{Pair: p}
	for i := range pods {
		out.pods = append(out.pods, addPod(t, p.Owner, newServerSpec(fmt.Sprintf("payments-%d", i+1), "payments")))
	}
	waitHealthy(t, p.Owner, pods)
	out.client = addPod(t, p.Consumer, node.PodSpec{Name: "client", Annotations: map[string]string{"endpoint.aether.io/ports": "none"}})
	if err := p.Export(t.Context(), federationv1alpha1.Export{Service: "payments.shop"}); err != nil {
		t.Fatal(err)
	}
	if err := meshes.WaitImported(t.Context(), out.client.Client, payments); err != nil {
		t.Fatal(err)
	}
	return out
}

func addPod(t *testing.T, m *meshes.Mesh, spec node.PodSpec) *meshes.Pod {
	t.Helper()
	p, err := m.AddPod(t.Context(), spec)
	if err != nil {
		t.Fatal(err)
	}
	return p
}

// newServerSpec returns a pod with two HTTP ports and one raw TCP port.
func newServerSpec(name, service string) node.PodSpec {
	return node.PodSpec{
		Name: name, Namespace: "shop",
		Annotations: map[string]string{"endpoint.aether.io/service": service, "endpoint.aether.io/ports": "8080,9090=h2,5432=tcp"},
		Servers:     []node.Server{{Listen: []string{"http:8080", "h2:9090", "tcp:5432"}}},
	}
}

// waitHealthy waits until the given number of payments pods are healthy on both HTTP ports.
func waitHealthy(t *testing.T, m *meshes.Mesh, pods int) {
	t.Helper()
	for _, port := range []uint16{8080, 9090} {
		if err := m.WaitHealthy(t.Context(), "shop/payments", port, pods); err != nil {
			t.Fatal(err)
		}
	}
}

// These timeouts only limit failing tests. waitTimeout is for a change to take effect, and responseTimeout is for
// one response.
const (
	waitTimeout     = time.Minute
	responseTimeout = 30 * time.Second
)

// fromService requires a response from this port of a service's pods to every call.
func fromService(service string, port int) load.Want {
	return load.Want{From: []string{fmt.Sprintf("%s-*:%d", service, port)}}
}
