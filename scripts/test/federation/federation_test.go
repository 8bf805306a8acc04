package federation

import (
	"context"
	"net"
	"os"
	"sync"
	"testing"

	"github.com/containernetworking/plugins/pkg/ns"

	"github.com/portolan-mesh/portolan/scripts/harness/meshes"
	"github.com/portolan-mesh/portolan/scripts/harness/node"
	"github.com/portolan-mesh/portolan/scripts/harness/repo"
	"github.com/portolan-mesh/portolan/scripts/harness/shard"
)

func TestMain(m *testing.M) {
	os.Exit(shard.Run(meshes.Inside(m.Run), shard.Order{
		First: []string{"TestFailover", "TestServiceExport", "TestFailoverDiagnostics", "TestIngressHandover", "TestLinkCut", "TestInstances"},
		Alone: []string{"TestRollout"},
	}))
}

// startMeshes starts one mesh per domain for the duration of the test.
func startMeshes(t *testing.T, domains ...string) []*meshes.Mesh {
	t.Helper()
	options := node.Options{Bin: repo.Path("bin"), Envoy: os.Getenv("ENVOY")}
	started := make([]*meshes.Mesh, len(domains))
	var starting sync.WaitGroup
	for i, domain := range domains {
		starting.Go(func() {
			m, err := meshes.Start(t.Context(), domain, options)
			if err != nil {
				t.Error(err)
				return
			}
			started[i] = m
			t.Cleanup(func() {
				if t.Failed() {
					_ = m.DumpLogs(context.Background(), 40)
				}
				if err := m.Close(context.Background()); err != nil {
					t.Error(err)
				}
			})
		})
	}
	if starting.Wait(); t.Failed() {
		t.FailNow()
	}
	return started
}

// Two meshes on one machine use the same pod IPs and service VIPs. Each resolves only its own hostnames, and their
// nodes reach each other over the link.
func TestTwoMeshes(t *testing.T) {
	both := startMeshes(t, "mesh-a.example", "mesh-b.example")
	var pods [2]*meshes.Pod
	var virtual [2][]string
	for i, m := range both {
		var err error
		pods[i], err = m.AddPod(t.Context(), node.PodSpec{Name: "payments", Servers: []node.Server{{Listen: []string{"http:8080"}}}, Annotations: map[string]string{"endpoint.aether.io/port": "8080"}})
		if err != nil {
			t.Fatal(err)
		}
		if err := m.WaitHealthy(t.Context(), "default/payments", 8080, 1); err != nil {
			t.Fatal(err)
		}
		name := "payments." + m.Domain
		if got, err := pods[i].Curl(t.Context(), "http://"+name+"/"); err != nil || got.Status != 200 || got.Echo.Authority != name {
			t.Errorf("%s: %+v, %v", name, got, err)
		}
		got, err := pods[i].Lookup(t.Context(), name)
		if err != nil || len(got.Addresses) != 1 {
			t.Fatalf("%s: %+v, %v", name, got, err)
		}
		virtual[i] = got.Addresses
		if got, err := pods[i].Lookup(t.Context(), "payments."+both[1-i].Domain); err != nil || got.Rcode != "NXDOMAIN" {
			t.Errorf("the other mesh's name: %+v, %v", got, err)
		}
	}
	if pods[0].IP != pods[1].IP || virtual[0][0] != virtual[1][0] {
		t.Errorf("the pods are %v and %v, the services %s and %s: want the same addresses", pods[0].IP, pods[1].IP, virtual[0], virtual[1])
	}

	if _, err := meshes.Connect(both[0], both[1]); err != nil {
		t.Fatal(err)
	}
	var listener net.Listener
	err := ns.WithNetNSPath(both[0].Netns(), func(ns.NetNS) (err error) {
		listener, err = (&net.ListenConfig{}).Listen(t.Context(), "tcp", meshes.FirstAddress+":0")
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	defer listener.Close()
	conn, err := both[1].Dial(t.Context(), listener.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	if err := conn.Close(); err != nil {
		t.Error(err)
	}
}
