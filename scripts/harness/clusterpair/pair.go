// Package clusterpair runs two federated clusters on one machine. Each has one node (package meshes), an API server and a
// signer (package controlplane), and the federation process. There is no kubelet, controller or kube-proxy, so the test lists
// the pods in their Services, and only the mesh can deliver a connection to a ClusterIP. Only tests and benchmarks import it.
package clusterpair

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/portolan-mesh/portolan/api/annotation"
	federationv1alpha1 "github.com/portolan-mesh/portolan/api/federation/v1alpha1"
	peerv1alpha1 "github.com/portolan-mesh/portolan/api/peer/v1alpha1"
	"github.com/portolan-mesh/portolan/scripts/harness/controlplane"
	"github.com/portolan-mesh/portolan/scripts/harness/meshes"
	"github.com/portolan-mesh/portolan/scripts/harness/node"
	"github.com/portolan-mesh/portolan/scripts/harness/programtest"
	"github.com/portolan-mesh/portolan/scripts/harness/repo"
	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

const (
	// Namespace has the label aether.io/services in both clusters.
	Namespace = "shop"
	// MetricsAddress serves the metrics in the network namespace of each node.
	MetricsAddress = "127.0.0.1:15073"

	meshNamespace = "portolan-system"
	peersPath     = "/apis/federation.aether.io/v1alpha1/namespaces/" + meshNamespace + "/federationpeers"
)

// Pair is two clusters that are each other's peers, under the names mesh-a and mesh-b. B dials the session.
type Pair struct{ A, B *Cluster }

// Cluster is one cluster of a Pair.
type Cluster struct {
	*controlplane.ControlPlane

	Mesh *meshes.Mesh
	// Name is the other cluster's name for this one, and Address is the node's address on the link.
	Name, Address string
	// Federator is `registrar federation run`.
	Federator *programtest.Program

	bin  string
	peer *Cluster
}

// Start starts both clusters, which export nothing yet. The options apply to both nodes.
func Start(tb testing.TB, options node.Options) *Pair {
	tb.Helper()
	p := &Pair{A: startCluster(tb, "mesh-a", meshes.FirstAddress, options), B: startCluster(tb, "mesh-b", meshes.SecondAddress, options)}
	p.A.peer, p.B.peer = p.B, p.A
	_, err := meshes.Connect(p.A.Mesh, p.B.Mesh)
	must(tb, err)
	p.A.createPeer(tb, "{}")
	p.A.StartFederator(tb)
	p.B.createPeer(tb, fmt.Sprintf("{address: %q}", meshes.Sessions))
	p.B.StartFederator(tb)
	return p
}

func startCluster(tb testing.TB, name, address string, options node.Options) *Cluster {
	tb.Helper()
	c, domain := &Cluster{Name: name, Address: address, bin: options.Bin}, name+".example"
	c.ControlPlane = controlplane.Start(tb, filepath.Join(c.bin, "registrar"), repo.Path("registrar/deploy"),
		"--trust-domain="+domain, "--http-address="+programtest.FreeAddress(tb, 15072).String()+":15072")
	component := repo.Path("registrar/deploy/components/federation")
	c.Kubectl(tb, "apply", "--server-side", "--validate=false", "-f", component+"/crd", "-f", component+"/rbac.yaml", "-f", component+"/policy.yaml")
	c.Kubectl(tb, "wait", "--for=condition=Established", "crd", "--all")
	c.CreateNamespace(tb, Namespace, annotation.KeyServices)
	options.RegistrarFlags = slices.Concat(c.NodeFlags(tb), options.RegistrarFlags,
		[]string{"--federation-peers", "--federation-ingress=" + c.Ingress(), "--metrics-address=" + MetricsAddress})
	var err error
	c.Mesh, err = meshes.StartPrepared(tb.Context(), domain, options, func(m *meshes.Mesh) error { return forwardAPI(tb, m, c.Server.Admin().Host) })
	must(tb, err)
	tb.Cleanup(func() {
		ctx := context.WithoutCancel(tb.Context())
		if tb.Failed() {
			_ = c.Mesh.DumpLogs(ctx, 20)
		}
		must(tb, c.Mesh.Close(ctx))
	})
	return c
}

// Ingress returns the address at which the other cluster calls this one.
func (c *Cluster) Ingress() string { return c.Address + ":15443" }

// createPeer creates the FederationPeer for the other cluster.
func (c *Cluster) createPeer(tb testing.TB, session string) {
	tb.Helper()
	peer, err := c.peer.Mesh.Peer(tb.Context())
	must(tb, err)
	c.Apply(tb, fmt.Sprintf(`{apiVersion: federation.aether.io/v1alpha1, kind: FederationPeer, metadata: {name: %s, namespace: %s},
spec: {trustDomain: %s, roots: %q, addresses: [%s], session: %s}}`, peer.Name, meshNamespace, peer.TrustDomain, peer.Roots, c.peer.Address, session))
}

// StartFederator starts the federation process in the node's network namespace. The previous one must have exited.
func (c *Cluster) StartFederator(tb testing.TB) {
	tb.Helper()
	dir := tb.TempDir()
	log := filepath.Join(dir, "log")
	tb.Cleanup(func() {
		if tb.Failed() {
			tb.Logf("the federation process of %s:\n%s", c.Name, programtest.Tail(log, 20))
		}
	})
	must(tb, os.Mkdir(filepath.Join(dir, "state"), 0o700))
	c.Federator = programtest.Start(tb, log, "nsenter", "--net="+c.Mesh.Netns(), "--", filepath.Join(c.bin, "registrar"), "federation", "run",
		"--kubeconfig="+c.WriteKubeconfig(tb, "portolan-federation", "node2"), "--mesh-domain="+c.Mesh.Domain, "--federation-ingress="+c.Ingress(),
		"--federation-nodes="+MetricsAddress, "--state-dir="+filepath.Join(dir, "state"), "--name=federation")
}

// Export replaces the exports to the other cluster.
func (c *Cluster) Export(tb testing.TB, exports ...federationv1alpha1.Export) {
	tb.Helper()
	list, err := json.Marshal(append([]federationv1alpha1.Export{}, exports...))
	must(tb, err)
	patch := fmt.Appendf(nil, `{"spec": {"exports": %s}}`, list)
	must(tb, c.Client.CoreV1().RESTClient().Patch(types.MergePatchType).AbsPath(peersPath, c.peer.Name).
		SetHeader("Accept", "application/json").Body(patch).Do(tb.Context()).Error())
}

// ReadPeerStatus returns the status of the FederationPeer for the other cluster.
func (c *Cluster) ReadPeerStatus(tb testing.TB) peerv1alpha1.FederationPeerStatus {
	tb.Helper()
	text, err := c.Client.CoreV1().RESTClient().Get().AbsPath(peersPath, c.peer.Name).SetHeader("Accept", "application/json").DoRaw(tb.Context())
	must(tb, err)
	var peer peerv1alpha1.FederationPeer
	must(tb, json.Unmarshal(text, &peer))
	return peer.Status
}

// Pod is a pod of a Cluster.
type Pod struct {
	*meshes.Pod

	// Endpoint lists the pod as ready.
	Endpoint controlplane.Endpoint
}

// AddPod adds a Ready pod with this ServiceAccount, by default to Namespace. It returns when the pod is in the mesh.
func (c *Cluster) AddPod(tb testing.TB, account string, spec node.PodSpec) *Pod {
	tb.Helper()
	if spec.Namespace == "" {
		spec.Namespace = Namespace
	}
	spec = c.CreatePod(tb, spec, func(p *corev1.Pod) {
		p.Spec.ServiceAccountName, p.Spec.Containers[0].Ports = account, listContainerPorts(tb, spec)
	})
	added, err := c.Mesh.AddPod(tb.Context(), spec)
	must(tb, err)
	c.SetReady(tb, &node.Pod{Spec: spec})
	wait.For(tb, func() string {
		text, err := c.Client.CoreV1().RESTClient().Get().AbsPath("/apis/endpoint.aether.io/v1alpha1/namespaces", spec.Namespace, "serviceendpoints").
			SetHeader("Accept", "application/json").DoRaw(tb.Context())
		if err != nil || !bytes.Contains(text, []byte(spec.UID)) {
			return fmt.Sprintf("the pod %s has no ServiceEndpoint (%v)", spec.Name, err)
		}
		return ""
	})
	return &Pod{Pod: added, Endpoint: controlplane.Endpoint{Spec: spec, IPs: added.IPs}}
}

// listContainerPorts returns the ports of a pod's servers, such as 8080 for "http:8080,delay=1s".
func listContainerPorts(tb testing.TB, spec node.PodSpec) (ports []corev1.ContainerPort) {
	tb.Helper()
	for _, server := range spec.Servers {
		for _, listen := range server.Listen {
			var p corev1.ContainerPort
			_, err := fmt.Sscanf(listen[strings.IndexByte(listen, ':')+1:], "%d", &p.ContainerPort)
			must(tb, err)
			ports = append(ports, p)
		}
	}
	return ports
}

// RemovePod stops a pod, and then deletes its object.
func (c *Cluster) RemovePod(tb testing.TB, p *Pod) {
	tb.Helper()
	must(tb, p.Delete(tb.Context()))
	must(tb, c.Client.CoreV1().Pods(p.Endpoint.Spec.Namespace).Delete(tb.Context(), p.PodName(), *metav1.NewDeleteOptions(0)))
}

// Terminating returns the pod's endpoint during its preStop delay.
func (p *Pod) Terminating() controlplane.Endpoint {
	e := p.Endpoint
	e.Terminating = true
	return e
}

// Unready returns the pod's endpoint while its readiness probe fails.
func (p *Pod) Unready() controlplane.Endpoint {
	e := p.Endpoint
	e.Unready = true
	return e
}

func must(tb testing.TB, err error) {
	tb.Helper()
	if err != nil {
		tb.Fatal(err)
	}
}
