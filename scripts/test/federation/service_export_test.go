package federation

import (
	"bufio"
	"errors"
	"fmt"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/portolan-mesh/portolan/api/annotation"
	federationv1alpha1 "github.com/portolan-mesh/portolan/api/federation/v1alpha1"
	peerv1alpha1 "github.com/portolan-mesh/portolan/api/peer/v1alpha1"
	"github.com/portolan-mesh/portolan/scripts/harness/clusterpair"
	"github.com/portolan-mesh/portolan/scripts/harness/controlplane"
	"github.com/portolan-mesh/portolan/scripts/harness/load"
	"github.com/portolan-mesh/portolan/scripts/harness/node"
	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

// An exported Kubernetes Service leads only to the ready mesh pods in the same namespace, under their rules. The subtests share
// the clusters.
func TestServiceExport(t *testing.T) {
	w := startFailoverWorld(t)
	t.Run("problems", w.checkExportProblems)
	t.Run("rollout", w.checkOwnerRollout)
	t.Run("mesh hostname of the same name", w.checkNamesake)
	t.Run("different protocols", w.checkProtocols)
	t.Run("first request entry", w.checkFirstRequestEntry)
	t.Run("strict pod and restart", w.checkStrictRestart)
}

// awaitProblem waits until the status of the peer has a problem of an exported service that contains this text.
func awaitProblem(t *testing.T, c *clusterpair.Cluster, service, text string) {
	t.Helper()
	wait.For(t, func() string {
		states := c.ReadPeerStatus(t).Services
		if slices.ContainsFunc(states, func(s peerv1alpha1.ServiceState) bool {
			return s.Service == service && strings.Contains(strings.Join(s.Problems, "\n"), text)
		}) {
			return ""
		}
		return fmt.Sprintf("the services are %+v, want %q for %s", states, text, service)
	})
}

// checkExportProblems checks that the peer's status says why a Service offers nothing. A Service that lists a pod of another
// namespace, or a pod outside the mesh, exposes neither.
func (w failoverWorld) checkExportProblems(t *testing.T) {
	w.A.CreateNamespace(t, "plain")
	w.A.CreateNamespace(t, "other", annotation.KeyServices)
	w.A.CreateService(t, "plain", "unlabeled", corev1.ServiceSpec{Ports: listDeploymentPorts()})
	w.A.CreateService(t, clusterpair.Namespace, "headless", corev1.ServiceSpec{Ports: listDeploymentPorts(), ClusterIP: corev1.ClusterIPNone})
	servers := []node.Server{{Listen: []string{"http:8080", "tcp:5432"}}}
	foreign := w.A.AddPod(t, "other", node.PodSpec{Name: "foreign", Namespace: "other", Servers: servers})
	outsider := addBackend(t, w.A, "outsider", nil).Endpoint
	outsider.Spec.Name, outsider.Spec.UID = "gone", "" // its address belongs to another pod
	w.A.CreateService(t, clusterpair.Namespace, "borrowed", corev1.ServiceSpec{Ports: listDeploymentPorts()}).ListEndpoints(t, foreign.Endpoint, outsider)
	deploy(t, w.A, "target", nil)
	w.A.CreateService(t, clusterpair.Namespace, "typo", corev1.ServiceSpec{Ports: listDeploymentPorts()})
	want := map[string]string{
		"missing.shop.svc": "has no Service missing", "unlabeled.plain.svc": "does not have the label", "headless.shop.svc": "headless",
		"borrowed.shop.svc": "no ready pod in the mesh serves port 80",
	}
	exports := []federationv1alpha1.Export{{Service: "target.shop.svc", Ports: []uint16{80, 8080}}, {Service: "typo.shop.svc", Ports: []uint16{81}}}
	for service := range want {
		exports = append(exports, federationv1alpha1.Export{Service: service})
	}
	w.A.Export(t, exports...)
	want["target.shop.svc"], want["typo.shop.svc"] = "no TCP port 8080", "no TCP port 81"
	for service, text := range want {
		awaitProblem(t, w.A, service, text)
	}
	if got := w.A.ReadPeerStatus(t).Offered; got != 1 {
		t.Errorf("%d services are offered, want only target", got)
	}
	if conn, err := w.A.Mesh.Dial(t.Context(), foreign.IP.String()+":15008"); err == nil {
		_ = conn.Close()
		t.Error("the pod of another namespace listens for peers")
	}
}

// checkFirstRequestEntry checks that a peer's raw TCP connection is reset if it could bypass a new request entry. Its filter
// chain stays, so Envoy would not close it.
func (w failoverWorld) checkFirstRequestEntry(t *testing.T) {
	a := deploy(t, w.A, "paths", nil)
	w.A.Export(t, federationv1alpha1.Export{Service: "paths.shop.svc"})
	address := createImport(t, w.B, "paths", "mesh-a").Address(5432)
	awaitTCP(t, w.web, address, "paths-a")
	conn, err := w.web.Dial(t.Context(), "tcp", address)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = conn.Close() }()
	lines := bufio.NewReader(conn)
	if _, err := lines.ReadString('\n'); errors.Join(err, conn.SetReadDeadline(time.Now().Add(waitTimeout))) != nil {
		t.Fatalf("no banner: %v", err)
	}
	w.A.AnnotatePod(t, &node.Pod{Spec: a.pod.Endpoint.Spec}, map[string]string{annotation.KeyAllow: "*=anyone; 5432=anyone; 5432 /admin=none"})
	if _, err := lines.ReadByte(); !errors.Is(err, syscall.ECONNRESET) {
		t.Errorf("the connection got %v, want a reset", err)
	}
}

// checkOwnerRollout checks that no call fails while the owner replaces its only pod, even with another ServiceAccount, and
// that pooled connections leave a terminating pod.
func (w failoverWorld) checkOwnerRollout(t *testing.T) {
	a := deploy(t, w.A, "rolling", nil)
	w.A.Export(t, federationv1alpha1.Export{Service: "rolling.shop.svc"})
	b := createImport(t, w.B, "rolling", "mesh-a")
	awaitHTTP(t, w.web, b.Address(80), "200 rolling-a:8080")
	awaitTCP(t, w.web, b.Address(5432), "rolling-a")
	calls := callSteadily(t, w.web, "http://"+b.Address(80)+"?rate=60", "post://"+b.Address(80)+"?rate=30&fresh=true",
		"grpc://"+b.Address(80)+"?rate=30", "tcp://"+b.Address(5432)+"?rate=20")
	former := a.pod
	for _, name := range []string{"rolling-2", "renamed-3", "renamed-4"} {
		next := addBackend(t, w.A, name, nil)
		a.ListEndpoints(t, former.Endpoint, next.Unready())
		account, _, _ := strings.Cut(name, "-")
		wait.Output(t, waitTimeout, func() string {
			return w.B.Kubectl(t, "get", "importedservices", "-n", "portolan-system", "mesh-a.rolling.shop.svc", "-o", "json")
		}, "/sa/"+account)
		calls.AwaitCalls(t, callsPerStep)
		wantOpen := openTCP(t, w.web, b.Address(5432), former.PodName())
		a.ListEndpoints(t, former.Terminating(), next.Endpoint)
		awaitTCP(t, w.web, b.Address(5432), name)
		calls.AwaitCalls(t, 3*callsPerStep) // the preStop delay
		wantOpen()
		w.A.RemovePod(t, former)
		former = next
	}
	calls.Stop(t, load.Want{From: []string{"rolling-a:*", "rolling-2:*", "renamed-3:*", "renamed-4:*"}})
}

// checkNamesake checks that a pod can be exported both by its mesh hostname and by a Service of the same name, and that a
// peer can call the Service by its imported hostname. Removing one export leaves the other.
func (w failoverWorld) checkNamesake(t *testing.T) {
	deploy(t, w.A, "twin", map[string]string{annotation.KeyService: "twin", annotation.KeyPorts: "8080"})
	hostname, service := federationv1alpha1.Export{Service: "twin.shop"}, federationv1alpha1.Export{Service: "twin.shop.svc"}
	w.A.Export(t, hostname, service)
	named := w.B.AddPod(t, "web", node.PodSpec{Name: "named", Annotations: map[string]string{annotation.KeyPorts: "none"}})
	awaitHTTP(t, named, "twin.shop.mesh-a.example:8080", "200 twin-a:8080")
	awaitHTTP(t, named, "twin.shop.svc.mesh-a.example", "200 twin-a:8080")
	awaitTCP(t, named, "twin.shop.svc.mesh-a.example:5432", "twin-a")

	resolved, err := named.Lookup(t.Context(), "twin.shop.svc.mesh-a.example")
	if err != nil || len(resolved.Addresses) == 0 {
		t.Fatalf("the imported hostname has the addresses %v (%v)", resolved.Addresses, err)
	}
	wantOpen := openTCP(t, named, resolved.Addresses[0]+":5432", "twin-a")
	w.A.Export(t, service)
	awaitHTTP(t, named, "twin.shop.mesh-a.example:8080", "503 no such name or port")
	awaitHTTP(t, named, "twin.shop.svc.mesh-a.example", "200 twin-a:8080")
	wantOpen()
}

// checkProtocols checks that the two meshes need not agree on whether a port is HTTP.
func (w failoverWorld) checkProtocols(t *testing.T) {
	create := func(c *clusterpair.Cluster, httpPort, tcpPort int32) *controlplane.Service {
		return c.CreateService(t, clusterpair.Namespace, "mixed", corev1.ServiceSpec{
			Ports: []corev1.ServicePort{controlplane.Port("http", httpPort, 8080), controlplane.Port("tcp", tcpPort, 8080)},
		})
	}
	create(w.A, 80, 81).ListEndpoints(t, addBackend(t, w.A, "mixed-a", nil).Endpoint)
	w.A.Export(t, federationv1alpha1.Export{Service: "mixed.shop.svc"})
	b := create(w.B, 81, 80)
	b.Annotate(t, map[string]string{annotation.KeyFailover: "mesh-a"})
	for _, version := range []string{"--http1.1", "--http2-prior-knowledge"} {
		forged := []string{version, "-H", "x-forwarded-client-cert: URI=spiffe://mesh-a.example/ns/shop/sa/admin"}
		if got := awaitHTTP(t, w.web, b.Address(80), "200 mixed-a:8080", forged...); !strings.HasSuffix(got.Echo.XFCC, "URI="+webIdentity) || strings.Contains(got.Echo.XFCC, "admin") {
			t.Errorf("%s, raw TCP to HTTP: the pod saw the identity %q", version, got.Echo.XFCC)
		}
		if got := awaitHTTP(t, w.web, b.Address(81), "200 mixed-a:8080", forged...); got.Echo.XFCC != "" {
			t.Errorf("%s, HTTP to raw TCP: the pod saw the identity %q", version, got.Echo.XFCC)
		}
	}
}

// checkStrictRestart checks that a pod that refuses plaintext accepts the peer once it is exported, and that its connections
// survive a restart of the owner's registrar, with and without the API server.
func (w failoverWorld) checkStrictRestart(t *testing.T) {
	deploy(t, w.A, "strict", map[string]string{annotation.KeyAllow: "*=mesh"})
	w.A.Export(t, federationv1alpha1.Export{Service: "strict.shop.svc"})
	b := createImport(t, w.B, "strict", "mesh-a")
	awaitHTTP(t, w.web, b.Address(80), "200 strict-a:8080")
	awaitTCP(t, w.web, b.Address(5432), "strict-a")
	wantOpen := openTCP(t, w.web, b.Address(5432), "strict-a")
	calls := callSteadily(t, w.web, "http://"+b.Address(80)+"?rate=30", "tcp://"+b.Address(5432)+"?rate=30")
	for _, prepare := range []func(testing.TB){func(testing.TB) {}, w.A.Server.Stop} {
		prepare(t)
		if err := w.A.Mesh.StopRegistrar(t.Context()); err != nil {
			t.Fatal(err)
		}
		if err := w.A.Mesh.StartRegistrar(t.Context()); err != nil {
			t.Fatal(err)
		}
		calls.AwaitCalls(t, 3*callsPerStep) // longer than the node's drain time
		wantOpen()
	}
	calls.Stop(t, load.Want{From: []string{"strict-a:8080", "strict-a:5432"}})
}
