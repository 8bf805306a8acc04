package multicluster

import (
	"context"
	"os"
	"path/filepath"
	"strings"
	"testing"

	federationv1alpha1 "github.com/portolan-mesh/portolan/api/federation/v1alpha1"
	"github.com/portolan-mesh/portolan/api/peer/v1alpha1"
	"github.com/portolan-mesh/portolan/scripts/harness/meshes"
	"github.com/portolan-mesh/portolan/scripts/harness/node"
	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

func TestMain(m *testing.M) { os.Exit(meshes.Host(m.Run)) }

// machineAddress is the address of the mesh without Kubernetes.
const machineAddress = "10.220.0.1"

// startMachine starts a mesh on one machine without Kubernetes, which the cluster's node reaches. bin holds its binaries.
func (c cluster) startMachine(t *testing.T, domain, bin string) *meshes.Mesh {
	t.Helper()
	m, err := meshes.Start(t.Context(), domain, node.Options{
		Bin: bin, RegistrarFlags: []string{"--federation", meshes.FederationFile},
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if t.Failed() {
			_ = m.DumpLogs(context.Background(), 40)
		}
		if err := m.Close(context.Background()); err != nil {
			t.Error(err)
		}
	})
	inside := []string{"nsenter", "--net=" + m.Netns(), "ip"}
	wire := []string{c.Script(), "wire", "ip"}
	for _, step := range []struct {
		where []string
		args  string
	}{
		{wire, "link add machine type veth peer name cluster netns " + m.Netns()},
		{wire, "link set machine master br0 up"},
		{inside, "addr add " + machineAddress + "/32 dev cluster"},
		{inside, "link set cluster up"},
		{inside, "route add " + c.Net + ".0/24 dev cluster src " + machineAddress},
	} {
		if err := c.Run(t.Context(), append(step.where, strings.Fields(step.args)...)...); err != nil {
			t.Fatal(err)
		}
	}
	if err := m.MasqueradePods("cluster"); err != nil {
		t.Fatal(err)
	}
	return m
}

// federateWithMachine lets a cluster and a mesh on one machine call each other's payments. The cluster accepts
// sessions at this address.
func (c cluster) federateWithMachine(t *testing.T, sessions string) {
	t.Helper()
	m := c.startMachine(t, "mesh-c.example", filepath.Join(c.Root, "bin"))
	payments, err := m.AddPod(t.Context(), node.PodSpec{
		Name: "mesh-c", Namespace: "shop", Servers: []node.Server{{Listen: []string{"http:8080", "h2:9090"}}},
		Annotations: map[string]string{"endpoint.aether.io/service": "payments", "endpoint.aether.io/ports": "8080,9090=h2"},
	})
	if err != nil {
		t.Fatal(err)
	}
	roots, err := m.Registrar(t.Context(), "federation", "roots")
	if err != nil {
		t.Fatal(err)
	}
	exports := []federationv1alpha1.Export{{Service: "payments.shop"}}
	if err := m.Federate(federationv1alpha1.Config{Ingress: []string{machineAddress + ":15443"}, Peers: []federationv1alpha1.Peer{{
		Name: c.name, TrustDomain: c.name + ".example", Roots: c.readRoots(t), Session: &federationv1alpha1.Session{Address: sessions},
		Addresses: []string{c.nodeAddress()}, Exports: exports,
	}}}); err != nil {
		t.Fatal(err)
	}
	c.applyPeer(t, "mesh-c", v1alpha1.FederationPeerSpec{
		TrustDomain: "mesh-c.example", Roots: roots, Session: &v1alpha1.Session{}, Addresses: []v1alpha1.Text{machineAddress},
		Exports: []v1alpha1.Export{{Service: "payments.shop"}},
	})
	for _, port := range []string{"8080", "9090"} {
		wait.For(t, func() string {
			got, err := payments.Curl(t.Context(), "http://payments.shop."+c.name+".example:"+port+"/")
			if want := "200 " + c.name + ":" + port; err != nil || got.String() != want {
				return "the machine calls the cluster: " + got.String() + " " + errorText(err) + ", want " + want
			}
			return ""
		})
	}
	c.awaitResponse(t, "mesh-c", 8080, "200 mesh-c:8080")
	c.awaitResponse(t, "mesh-c", 9090, "200 mesh-c:9090")
	c.awaitResponse(t, "mesh-c", 7777, "503")
}
