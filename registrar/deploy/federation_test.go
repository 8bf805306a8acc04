package deploy_test

import (
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/client-go/dynamic"
	clientgo "k8s.io/client-go/kubernetes"
	"k8s.io/client-go/rest"

	endpointv1alpha1 "github.com/portolan-mesh/portolan/api/endpoint/v1alpha1"
	federationv1alpha1 "github.com/portolan-mesh/portolan/api/federation/v1alpha1"
	"github.com/portolan-mesh/portolan/api/peer/v1alpha1"
	"github.com/portolan-mesh/portolan/api/port"
	"github.com/portolan-mesh/portolan/registrar/internal/federation"
	federationkubernetes "github.com/portolan-mesh/portolan/registrar/internal/federation/kubernetes"
	"github.com/portolan-mesh/portolan/registrar/internal/federation/session"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
	"github.com/portolan-mesh/portolan/scripts/harness/apiservertest"
	"github.com/portolan-mesh/portolan/scripts/harness/programtest"
	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

// asRegistrar makes the test binary run as a registrar, so that tests can start several registrar processes.
const asRegistrar = "as-registrar"

// sessionName is the hostname by which the other mesh verifies the cluster's session certificate.
const sessionName = "federation.cluster.example"

// federatedCluster is a cluster with the federation component. No node runs, so the test acts as the registrar.
type federatedCluster struct {
	*apiservertest.Server
	admin   clientgo.Interface
	objects dynamic.Interface
	logs    string
	// peerRoots stands in for the kubelet's mount of the ConfigMap portolan-peer-roots.
	peerRoots string
	// node1 has the permissions of that node's registrar.
	node1 *rest.Config
}

func newFederatedCluster(t *testing.T, server *apiservertest.Server) *federatedCluster {
	t.Helper()
	c := &federatedCluster{Server: server, logs: t.TempDir(), peerRoots: t.TempDir()}
	dir := writeOverlay(t, "federation")
	addSettings(t, dir, "ingress=203.0.113.10:15443")
	applyManifests(t, c.Server, dir)
	c.admin, c.objects = clientgo.NewForConfigOrDie(c.Admin()), dynamic.NewForConfigOrDie(c.Admin())
	c.node1 = c.PodAccount(t, namespace, "portolan-registrar", "node1")
	return c
}

// startCommand starts a registrar command with a service account's API permissions.
func (c *federatedCluster) startCommand(t *testing.T, name, account string, args ...string) *programtest.Program {
	t.Helper()
	kubeconfig := apiservertest.WriteKubeconfig(t, c.PodAccount(t, namespace, account, "node1"), "")
	log := filepath.Join(c.logs, name+".log")
	t.Cleanup(func() {
		if t.Failed() {
			t.Logf("the end of %s:\n%s", log, programtest.Tail(log, 30))
		}
	})
	return programtest.Start(t, log, os.Args[0], slices.Concat([]string{asRegistrar}, args, []string{"--kubeconfig=" + kubeconfig, "--name=" + name})...)
}

// startSessions starts `registrar federation run` on its own address.
func (c *federatedCluster) startSessions(t *testing.T, name string, flags ...string) (p *programtest.Program, address netip.Addr) {
	t.Helper()
	address = programtest.FreeAddress(t, 15444, 15075)
	return c.startCommand(t, name, federationv1alpha1.SessionAccount, append([]string{
		"federation", "run", "--pod-address=" + address.String(), "--federation-address=" + address.String() + ":15444",
		"--http-address=" + address.String() + ":15075", "--federation-ingress=203.0.113.10:15443", "--federation-session-names=" + sessionName,
		"--federation-roots=" + c.peerRoots, "--state-dir=" + t.TempDir(),
	}, flags...)...), address
}

// awaitRoots waits for the root certificates of the cluster.
func (c *federatedCluster) awaitRoots(t *testing.T) (pem string) {
	t.Helper()
	wait.For(t, func() string {
		m, err := c.admin.CoreV1().ConfigMaps(namespace).Get(t.Context(), "portolan-roots", metav1.GetOptions{})
		if err != nil {
			return err.Error()
		}
		pem = m.Data["roots.pem"]
		return ""
	})
	return pem
}

// awaitLeaseHolder waits until one of the names holds the Lease.
func (c *federatedCluster) awaitLeaseHolder(t *testing.T, names ...string) (name string) {
	t.Helper()
	wait.For(t, func() string {
		l, err := c.admin.CoordinationV1().Leases(namespace).Get(t.Context(), "portolan-federation", metav1.GetOptions{})
		if err != nil {
			return err.Error()
		}
		if l.Spec.HolderIdentity != nil {
			name, _, _ = strings.Cut(*l.Spec.HolderIdentity, "/")
		}
		if slices.Contains(names, name) {
			return ""
		}
		return fmt.Sprintf("%q holds the Lease, want one of %q", name, names)
	})
	return name
}

// publishEndpoints publishes pods of payments.shop and stock.shop, as their node's registrar would. stock.shop is
// exported by annotation. The returned function deletes or recreates both.
func (c *federatedCluster) publishEndpoints(t *testing.T) (set func(there bool)) {
	t.Helper()
	if _, err := c.admin.CoreV1().Namespaces().Create(t.Context(), &corev1.Namespace{Name: "shop"}, metav1.CreateOptions{}); err != nil {
		t.Fatal(err)
	}
	b := openRegistry(t, c.node1, "node1")
	generation := uint64(0)
	set = func(there bool) {
		t.Helper()
		generation++
		for i, one := range []struct {
			service  string
			metadata map[string]string
		}{{"payments", nil}, {"stock", map[string]string{model.ExportKey: "mesh-b"}}} {
			pod := healthyPod("node1", one.service, i)
			pod.Generation, pod.Metadata = generation, one.metadata
			var err error
			if there {
				err = b.Publish(t.Context(), pod)
			} else {
				err = b.Withdraw(t.Context(), pod.UID, generation)
			}
			if err != nil {
				t.Fatal(err)
			}
		}
		pods := c.objects.Resource(endpointv1alpha1.GroupVersion().WithResource(endpointv1alpha1.Resource)).Namespace("shop")
		wait.For(t, func() string {
			list, err := pods.List(t.Context(), metav1.ListOptions{})
			if err != nil {
				return err.Error()
			}
			return describeMismatch("there are pods", len(list.Items) > 0, there)
		})
	}
	set(true)
	return set
}

// setPeerMeshB creates or changes the FederationPeer mesh-b.
func (c *federatedCluster) setPeerMeshB(t *testing.T, roots, trustDomain string) error {
	t.Helper()
	text, err := json.Marshal(map[string]any{
		"apiVersion": v1alpha1.GroupVersion().String(), "kind": v1alpha1.PeerKind, "metadata": map[string]any{"name": "mesh-b"},
		"spec": map[string]any{
			"trustDomain": trustDomain, "roots": roots, "session": map[string]any{}, "addresses": []string{"203.0.113.0/24"}, "exportNamespaces": []string{"shop"},
			"exports": []any{map[string]any{"service": "payments.shop", "ports": []int{8080}}},
		},
	})
	if err != nil {
		t.Fatal(err)
	}
	object := &unstructured.Unstructured{}
	if err := object.UnmarshalJSON(text); err != nil {
		t.Fatal(err)
	}
	_, err = c.objects.Resource(v1alpha1.GroupVersion().WithResource(v1alpha1.PeerResource)).Namespace(namespace).
		Apply(t.Context(), "mesh-b", object, metav1.ApplyOptions{FieldManager: "test"})
	return err
}

// peerStatus returns the session state, counts and problems of the FederationPeer mesh-b.
func (c *federatedCluster) peerStatus(t *testing.T) string {
	t.Helper()
	object, err := c.objects.Resource(v1alpha1.GroupVersion().WithResource(v1alpha1.PeerResource)).Namespace(namespace).Get(t.Context(), "mesh-b", metav1.GetOptions{})
	if err != nil {
		return err.Error()
	}
	text, err := object.MarshalJSON()
	if err != nil {
		return err.Error()
	}
	var p v1alpha1.FederationPeer
	if err := json.Unmarshal(text, &p); err != nil {
		return err.Error()
	}
	out := fmt.Sprintf("%s, %d offered, %d imported, %d refused", p.Status.Session, p.Status.Offered, p.Status.Imported, p.Status.Refused)
	for _, c := range p.Status.Conditions {
		if c.Status != metav1.ConditionTrue {
			out += fmt.Sprintf("; not %s: %s", c.Type, c.Message)
		}
	}
	return out
}

// importedServices returns the ImportedServices and the version of the newest.
func (c *federatedCluster) importedServices(t *testing.T) (text, version string) {
	t.Helper()
	list, err := c.objects.Resource(v1alpha1.GroupVersion().WithResource(v1alpha1.ServiceResource)).Namespace(namespace).List(t.Context(), metav1.ListOptions{})
	if err != nil {
		return err.Error(), ""
	}
	for _, o := range list.Items {
		host, _, _ := unstructured.NestedString(o.Object, "spec", "host")
		ports, _, _ := unstructured.NestedString(o.Object, "spec", "ports")
		condition, _, _ := unstructured.NestedString(o.Object, "spec", "state")
		text += fmt.Sprintf("%s=%s:%s %s ", o.GetName(), host, ports, condition)
		version = max(version, o.GetResourceVersion())
	}
	return strings.TrimSpace(text), version
}

// startImporter starts the federation code that runs in a node's registrar.
func (c *federatedCluster) startImporter(t *testing.T, dir string) *recorder {
	t.Helper()
	f, r := newFederation(t, dir, federation.Config{Mesh: federationv1alpha1.Mesh{Domain: "aether.internal", TrustDomain: "aether.internal"}, Relayed: true})
	client, err := federationkubernetes.NewClient(c.node1, namespace)
	if err != nil {
		t.Fatal(err)
	}
	relay := federationkubernetes.NewRelay(client, federationkubernetes.Settings{Ingress: []string{"203.0.113.10:15443"}}, f, slog.New(slog.DiscardHandler))
	stopped := make(chan struct{})
	t.Cleanup(func() { <-stopped })
	go func() {
		defer close(stopped)
		relay.Run(t.Context())
	}()
	return r
}

// A cluster and a single-machine mesh exchange services. The federation processes have only the manifests'
// permissions. The mesh connects to the standby process, and when the active process is killed, nothing is rewritten.
func TestFederation(t *testing.T) {
	t.Parallel()
	c := newFederatedCluster(t, apiservertest.Start(t))
	c.startCommand(t, "signer", "portolan-signer", "signer", "--http-address="+programtest.FreeAddress(t, 15072).String()+":15072",
		"--federation-ingress=203.0.113.10:15443", "--federation-session-names="+sessionName)
	roots := c.awaitRoots(t)
	first, _ := c.startSessions(t, "first")
	c.awaitLeaseHolder(t, "first")
	second, standby := c.startSessions(t, "second", "--mesh-domain=changed.example") // it must keep the cluster's domain
	setPods := c.publishEndpoints(t)
	b := newPeerMesh(t)
	dir := t.TempDir()
	registrar := c.startImporter(t, dir)
	if err := c.setPeerMeshB(t, b.roots, "mesh-b.example"); err != nil {
		t.Fatal(err)
	}
	b.connect(t, roots, standby.String()+":15444")
	web, grpc := port.Port{Number: 8080, Protocol: port.HTTP}, port.Port{Number: 9090, Protocol: port.H2}
	b.servePorts(web, grpc)

	const exported = "p5432.stock.shop.aether.internal:5432=tcp p8080.payments.shop.aether.internal:8080 " +
		"p8080.stock.shop.aether.internal:8080 payments.shop.aether.internal:8080 stock.shop.aether.internal:5432=tcp,8080"
	wait.For(t, func() string {
		names, _ := b.describeImports()
		return describeMismatch("the other mesh has", names, exported)
	})
	const both = "mesh-b.orders.shop=orders.shop.mesh-b.example:8080,9090=h2 imported"
	wait.For(t, func() string {
		text, _ := c.importedServices(t)
		return describeMismatch("the cluster has", text, both)
	})
	wait.For(t, func() string {
		return describeMismatch("status", c.peerStatus(t), "synced, 2 offered, 1 imported, 0 refused")
	})
	const names = "orders.shop.mesh-b.example:8080,9090=h2 p8080.orders.shop.mesh-b.example:8080 p9090.orders.shop.mesh-b.example:9090=h2"
	wait.For(t, func() string {
		got, _ := registrar.describeImports()
		return describeMismatch("a registrar has", got, names)
	})

	awaitOrders := func(t *testing.T) { // everywhere
		t.Helper()
		wait.For(t, func() string {
			text, _ := c.importedServices(t)
			return describeMismatch("the cluster has", text, "mesh-b.orders.shop=orders.shop.mesh-b.example:8080 imported")
		})
		wait.For(t, func() string {
			got, _ := registrar.describeImports()
			return describeMismatch("a registrar has", got, "orders.shop.mesh-b.example:8080 p8080.orders.shop.mesh-b.example:8080")
		})
	}
	wantExported := func(t *testing.T, killed time.Time) { // even though no service has a pod
		t.Helper()
		wait.For(t, func() string {
			if s := b.Status().Peers[0].Session; s.State != session.Synced || s.Since.Before(killed) {
				return fmt.Sprintf("the session is %s since %s", s.State, s.Since)
			}
			return ""
		})
		if names, _ := b.describeImports(); names != exported {
			t.Errorf("services without pods: the other mesh has %s", names)
		}
	}
	t.Run("the process with the sessions is killed", func(t *testing.T) {
		_, version := c.importedServices(t)
		_, calls := registrar.describeImports()
		setPods(false)
		killed := time.Now()
		first.Kill(t)
		c.awaitLeaseHolder(t, "second")
		b.servePorts(web) // this change arrives after the new session's initial sync
		awaitOrders(t)
		if _, now := registrar.describeImports(); now != calls+1 {
			t.Errorf("the registrar's imports were set %d times, want once", now-calls)
		}
		if _, now := c.importedServices(t); now == version {
			t.Errorf("version %s did not change", now)
		}
		wantExported(t, killed)
		setPods(true)
	})
	t.Run("a refused version changes nothing", func(t *testing.T) {
		if err := c.setPeerMeshB(t, b.roots, "aether.internal"); err != nil {
			t.Fatal(err)
		}
		wait.For(t, func() string {
			if status := c.peerStatus(t); !strings.Contains(status, `spec.trustDomain: "aether.internal" is the trust domain of this mesh too`) {
				return status
			}
			return ""
		})
		if text, _ := c.importedServices(t); text != "mesh-b.orders.shop=orders.shop.mesh-b.example:8080 imported" {
			t.Error(text)
		}
		if err := c.setPeerMeshB(t, "no certificates", "mesh-b.example"); !apierrors.IsInvalid(err) || !strings.Contains(err.Error(), "must be certificates as PEM") {
			t.Errorf("roots that are none: %v", err)
		}
	})
	setPods(false)
	_, address := c.startSessions(t, "third") // this process has never seen the pods
	t.Run("nor does a restart with it", func(t *testing.T) {
		killed := time.Now()
		second.Kill(t)
		c.awaitLeaseHolder(t, "third")
		b.connect(t, roots, address.String()+":15444")
		b.servePorts(web, grpc)
		wait.For(t, func() string {
			text, _ := c.importedServices(t)
			return describeMismatch("after a restart the cluster has", text, both)
		})
		wantExported(t, killed)
		setPods(true)
		b.servePorts(web)
		awaitOrders(t)
	})
	t.Run("the roots are in a ConfigMap", func(t *testing.T) {
		if err := c.setPeerMeshB(t, "mesh-b.pem", "mesh-b.example"); err != nil {
			t.Fatal(err)
		}
		wait.For(t, func() string {
			if status := c.peerStatus(t); !strings.Contains(status, `portolan-peer-roots has the key "mesh-b.pem"`) {
				return status
			}
			return ""
		})
		if err := os.WriteFile(filepath.Join(c.peerRoots, "mesh-b.pem"), []byte(b.roots), 0o600); err != nil {
			t.Fatal(err)
		}
		wait.For(t, func() string {
			return describeMismatch("status", c.peerStatus(t), "synced, 2 offered, 1 imported, 0 refused")
		})
	})
	t.Run("an administrator deletes an import", func(t *testing.T) {
		services := c.objects.Resource(v1alpha1.GroupVersion().WithResource(v1alpha1.ServiceResource)).Namespace(namespace)
		if err := services.Delete(t.Context(), "mesh-b.orders.shop", metav1.DeleteOptions{}); err != nil {
			t.Fatal(err)
		}
		awaitOrders(t)
	})
	t.Run("rights", c.wantRights)
	copied := t.TempDir()
	if err := os.CopyFS(copied, os.DirFS(dir)); err != nil {
		t.Fatal(err)
	}
	t.Run("the peer is deleted", func(t *testing.T) {
		peers := c.objects.Resource(v1alpha1.GroupVersion().WithResource(v1alpha1.PeerResource)).Namespace(namespace)
		if err := peers.Delete(t.Context(), "mesh-b", metav1.DeleteOptions{}); err != nil {
			t.Fatal(err)
		}
		wait.For(t, func() string {
			got, _ := registrar.describeImports()
			return describeMismatch("a registrar has", got, "")
		})
	})
	t.Run("a registrar starts without the API server", func(t *testing.T) {
		c.Stop(t)
		if got, _ := c.startImporter(t, copied).describeImports(); got != "orders.shop.mesh-b.example:8080 p8080.orders.shop.mesh-b.example:8080" {
			t.Errorf("it has %q", got)
		}
	})
}

// wantRights checks that the federation process and a registrar lack each other's permissions.
func (c *federatedCluster) wantRights(t *testing.T) {
	t.Helper()
	sessions := c.PodAccount(t, namespace, federationv1alpha1.SessionAccount, "node1")
	services := v1alpha1.GroupVersion().WithResource(v1alpha1.ServiceResource)
	service := func() *unstructured.Unstructured {
		return &unstructured.Unstructured{Object: map[string]any{
			"apiVersion": v1alpha1.GroupVersion().String(), "kind": v1alpha1.ServiceKind, "metadata": map[string]any{"name": "mesh-b.forged"},
			"spec": map[string]any{"peer": "mesh-b", "id": "forged", "service": map[string]any{}},
		}}
	}
	create := func(config *rest.Config) error {
		_, err := dynamic.NewForConfigOrDie(config).Resource(services).Namespace(namespace).Create(t.Context(), service(), metav1.CreateOptions{})
		return err
	}
	secret := func(config *rest.Config) error {
		_, err := clientgo.NewForConfigOrDie(config).CoreV1().Secrets(namespace).Get(t.Context(), "portolan-ca", metav1.GetOptions{})
		return err
	}
	endpoint := func(config *rest.Config) error {
		return dynamic.NewForConfigOrDie(config).Resource(endpointv1alpha1.GroupVersion().WithResource(endpointv1alpha1.Resource)).Namespace("shop").
			DeleteCollection(t.Context(), metav1.DeleteOptions{}, metav1.ListOptions{})
	}
	core := clientgo.NewForConfigOrDie(sessions)
	_, namespacesErr := core.CoreV1().Namespaces().List(t.Context(), metav1.ListOptions{})
	_, servicesErr := core.CoreV1().Services("").List(t.Context(), metav1.ListOptions{})
	_, slicesErr := core.DiscoveryV1().EndpointSlices("").List(t.Context(), metav1.ListOptions{})
	if err := errors.Join(namespacesErr, servicesErr, slicesErr); err != nil {
		t.Errorf("the sessions read what exports of Kubernetes Services need: %v", err)
	}
	_, podsErr := core.CoreV1().Pods("").List(t.Context(), metav1.ListOptions{})
	for what, err := range map[string]error{
		"the sessions read pods":            podsErr,
		"the sessions delete a Service":     core.CoreV1().Services("shop").Delete(t.Context(), "payments", metav1.DeleteOptions{}),
		"the sessions delete a slice":       core.DiscoveryV1().EndpointSlices("shop").Delete(t.Context(), "payments", metav1.DeleteOptions{}),
		"the sessions read the roots' keys": secret(sessions), "the sessions delete endpoints": endpoint(sessions),
		"a registrar writes an import": create(c.node1), "an administrator writes an import": create(c.Admin()),
	} {
		if !apierrors.IsForbidden(err) {
			t.Errorf("%s: %v", what, err)
		}
	}
	if err := create(sessions); err != nil {
		t.Errorf("the sessions write an import: %v", err)
	}
}
