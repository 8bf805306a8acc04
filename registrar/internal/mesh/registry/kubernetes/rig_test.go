package kubernetes

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/netip"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"go.etcd.io/bbolt"
	"go.uber.org/goleak"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/dynamic"
	clientset "k8s.io/client-go/kubernetes"
	"k8s.io/client-go/rest"
	"sigs.k8s.io/yaml"

	"github.com/portolan-mesh/portolan/api/endpoint/v1alpha1"
	"github.com/portolan-mesh/portolan/registrar/internal/mesh/registry/registrytest"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
	"github.com/portolan-mesh/portolan/scripts/harness/apiservertest"
	"github.com/portolan-mesh/portolan/scripts/harness/repo"
	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

// A backend watches the ServiceEndpoints of all namespaces, so tests cannot use one server concurrently. Tests that
// share a server run serially. The admission policy refuses even the administrator's writes, so it needs a second
// server.
var plainServer, policyServer apiservertest.Shared

func TestMain(m *testing.M) { goleak.VerifyTestMain(withSharedServers{m}) }

// withSharedServers closes the shared servers before goleak looks for goroutines.
type withSharedServers struct{ *testing.M }

// Run implements goleak.TestingM.
func (m withSharedServers) Run() int {
	defer plainServer.Close()
	defer policyServer.Close()
	return m.M.Run()
}

func must(tb testing.TB, err error) {
	tb.Helper()
	if err != nil {
		tb.Fatal(err)
	}
}

// cluster is a real API server with the ServiceEndpoint CRD.
type cluster struct {
	server *apiservertest.Server
	admin  *clientset.Clientset
	raw    *dynamic.DynamicClient
	// objects is the backend's own client with administrator rights.
	objects *client
}

// newCluster starts a server for one test, with the namespace "shop" and the named files of
// registrar/deploy.
func newCluster(tb testing.TB, manifests ...string) *cluster {
	tb.Helper()
	return setUpCluster(tb, apiservertest.Start(tb), manifests...)
}

// reuseCluster returns the shared server without ServiceEndpoints. The test must not be parallel.
func reuseCluster(t *testing.T) *cluster {
	t.Helper()
	c := setUpCluster(t, plainServer.Server(t))
	c.deleteObjects(t)
	return c
}

// reusePolicyCluster is like reuseCluster, with the admission policy and the registrar's role.
func reusePolicyCluster(t *testing.T) *cluster {
	t.Helper()
	c := setUpCluster(t, policyServer.Server(t), "policy.yaml", "rbac/endpoints.yaml")
	c.deleteObjects(t)
	return c
}

// deleteObjects deletes all ServiceEndpoints. It repeats that, because the API server can still apply a write that the
// previous test has canceled.
func (c *cluster) deleteObjects(tb testing.TB) {
	tb.Helper()
	wait.Until(tb, "all objects are deleted", func() bool {
		objects := c.listObjects(tb)
		for _, object := range objects {
			// No garbage collector runs. Background deletion removes the finalizer that an earlier
			// foreground deletion left.
			err := c.raw.Resource(v1alpha1.GroupVersion().WithResource(v1alpha1.Resource)).Namespace(object.Namespace).
				Delete(tb.Context(), object.Name, metav1.DeleteOptions{PropagationPolicy: new(metav1.DeletePropagationBackground)})
			if !apierrors.IsNotFound(err) {
				must(tb, err)
			}
		}
		return len(objects) == 0
	})
}

// setUpCluster creates the CRD, the manifests and the namespace "shop" unless they exist.
func setUpCluster(tb testing.TB, server *apiservertest.Server, manifests ...string) *cluster {
	tb.Helper()
	c := &cluster{server: server}
	var err error
	c.admin, err = clientset.NewForConfig(c.server.Admin())
	must(tb, err)
	c.raw, err = dynamic.NewForConfig(c.server.Admin())
	must(tb, err)
	c.objects, err = newClient(c.server.Admin())
	must(tb, err)
	tb.Cleanup(c.objects.close)
	for _, name := range append([]string{"crd/endpoint.aether.io_serviceendpoints.yaml"}, manifests...) {
		c.installManifest(tb, name)
	}
	c.createNamespace(tb, "shop")
	wait.Until(tb, "the API server serves ServiceEndpoints", func() bool {
		_, err := c.objects.list(tb.Context(), metav1.NamespaceAll, metav1.ListOptions{})
		return err == nil
	})
	return c
}

// installManifest applies one file of registrar/deploy.
func (c *cluster) installManifest(tb testing.TB, name string) {
	tb.Helper()
	text, err := os.ReadFile(filepath.Join(repo.Path("registrar/deploy"), name))
	must(tb, err)
	for document := range strings.SplitSeq(string(text), "\n---\n") {
		object := &unstructured.Unstructured{}
		must(tb, yaml.Unmarshal([]byte(document), &object.Object))
		gvk := object.GroupVersionKind()
		resource := strings.ToLower(gvk.Kind) + "s"
		resource = strings.Replace(resource, "policys", "policies", 1)
		_, err := c.raw.Resource(schema.GroupVersionResource{Group: gvk.Group, Version: gvk.Version, Resource: resource}).
			Create(tb.Context(), object, metav1.CreateOptions{})
		if !apierrors.IsAlreadyExists(err) {
			must(tb, err)
		}
	}
}

func (c *cluster) createNamespace(tb testing.TB, name string) {
	tb.Helper()
	_, err := c.admin.CoreV1().Namespaces().Create(tb.Context(), &corev1.Namespace{Name: name}, metav1.CreateOptions{})
	if !apierrors.IsAlreadyExists(err) {
		must(tb, err)
	}
}

// listObjects returns the objects by name.
func (c *cluster) listObjects(tb testing.TB) map[string]v1alpha1.ServiceEndpoint {
	tb.Helper()
	list, err := c.objects.list(tb.Context(), metav1.NamespaceAll, metav1.ListOptions{})
	must(tb, err)
	objects := map[string]v1alpha1.ServiceEndpoint{}
	for _, object := range list.Items {
		objects[object.Name] = object
	}
	return objects
}

// awaitObjects waits until the API server has exactly this many objects.
func (c *cluster) awaitObjects(tb testing.TB, n int) map[string]v1alpha1.ServiceEndpoint {
	tb.Helper()
	var objects map[string]v1alpha1.ServiceEndpoint
	wait.Until(tb, fmt.Sprintf("%d objects", n), func() bool {
		objects = c.listObjects(tb)
		return len(objects) == n
	})
	return objects
}

// node is one registrar's backend, which can be stopped and started on its state.
type node struct {
	*Backend

	name    string
	config  *rest.Config
	db      *bbolt.DB
	log     *logBuffer
	metrics *prometheus.Registry
	wait    time.Duration
	domain  string // of trust
	leaving atomic.Bool
}

// newNode starts a backend, which is closed at the end.
func newNode(tb testing.TB, name string, config *rest.Config) *node {
	tb.Helper()
	db, err := bbolt.Open(filepath.Join(tb.TempDir(), "state.db"), 0o600, &bbolt.Options{Timeout: time.Second, NoSync: true})
	must(tb, err)
	n := &node{name: name, config: config, db: db, wait: time.Hour, domain: "aether.internal"}
	n.start(tb)
	tb.Cleanup(func() {
		_ = n.Close()
		_ = db.Close()
		if tb.Failed() {
			tb.Logf("%s: %v\n%s", name, n.Health(), n.log.String())
		}
	})
	return n
}

// start opens the backend, as a new process does.
func (n *node) start(tb testing.TB) {
	tb.Helper()
	n.log, n.metrics = &logBuffer{}, prometheus.NewRegistry()
	var err error
	n.Backend, err = Open(Options{
		Config: n.config, Node: n.name, TrustDomain: n.domain, DB: n.db, ListTimeout: n.wait, Metrics: n.metrics, Leaving: n.leaving.Load,
		ServiceRanges: model.Ranges{netip.MustParsePrefix("198.18.0.0/15"), netip.MustParsePrefix("fd70:6f72:746f::/64")},
		Log:           slog.New(slog.NewTextHandler(n.log, nil)),
		MeshName:      func(k model.ServiceKey) string { return k.Name + "." + k.Namespace + ".aether.internal" },
	})
	must(tb, err)
}

// restart stops the backend and starts it on the same state.
func (n *node) restart(tb testing.TB) {
	tb.Helper()
	must(tb, n.Close())
	n.start(tb)
}

// metricValue returns the sum of a metric over the labels that are given as NAME=VALUE.
func (n *node) metricValue(tb testing.TB, name string, labels ...string) float64 {
	tb.Helper()
	families, err := n.metrics.Gather()
	must(tb, err)
	var sum float64
	for _, f := range families {
		for _, m := range f.GetMetric() {
			has := map[string]bool{}
			for _, l := range m.GetLabel() {
				has[l.GetName()+"="+l.GetValue()] = true
			}
			fits := f.GetName() == name
			for _, l := range labels {
				fits = fits && has[l]
			}
			if fits {
				sum += m.GetCounter().GetValue() + m.GetGauge().GetValue()
			}
		}
	}
	return sum
}

// countWrites counts the writes that succeeded.
func (n *node) countWrites(tb testing.TB) float64 {
	tb.Helper()
	return n.metricValue(tb, "portolan_registry_api_writes_total", "result=ok")
}

// awaitWritten waits until the API server has everything of this node.
func (n *node) awaitWritten(tb testing.TB) {
	tb.Helper()
	wait.Until(tb, n.name+" has written everything", func() bool { return n.currentCondition().unwritten == 0 })
}

// awaitFresh waits until the backend is reading the API server.
func (n *node) awaitFresh(tb testing.TB) {
	tb.Helper()
	wait.Until(tb, n.name+" reads the API server", func() bool { return !n.currentCondition().isStale() })
}

// newEndpoint returns a record of a node's pod; its object is pod-<uid>.
func newEndpoint(node, uid string, generation uint64) model.Endpoint {
	ep := registrytest.Endpoint(sandboxID(uid)+"-eth0", generation)
	ep.Node, ep.PodName = node, "pod-"+uid
	return ep
}

// sandboxID returns a container ID that begins with hexadecimal digits.
func sandboxID(uid string) string { return fmt.Sprintf("%x%064d", uid, 0)[:64] }

// uidOf returns the UID of the record that newEndpoint returns.
func uidOf(uid string) string { return sandboxID(uid) + "-eth0" }

// objectKey returns the namespace and name of the object for a newEndpoint record.
func objectKey(uid string) types.NamespacedName { return keyOf(newEndpoint("", uid, 1)) }

// logBuffer collects a log from several goroutines.
type logBuffer struct {
	mu  sync.Mutex
	buf bytes.Buffer
}

func (l *logBuffer) Write(p []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.buf.Write(p)
}

func (l *logBuffer) String() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.buf.String()
}

// cable is a TCP relay to the API server that can be cut, to simulate a network
// failure of one node.
type cable struct {
	tb     testing.TB
	config *rest.Config
	target string
	at     string

	mu       sync.Mutex
	listener net.Listener
	conns    map[net.Conn]struct{}
}

func newCable(tb testing.TB, config *rest.Config) *cable {
	tb.Helper()
	u, err := url.Parse(config.Host)
	must(tb, err)
	// The certificate is valid for the server's address, so the relay listens there
	// on another port. The port is below the ephemeral range, so the kernel cannot assign it
	// to another socket while the cable is cut.
	c := &cable{tb: tb, config: rest.CopyConfig(config), target: u.Host, at: net.JoinHostPort(u.Hostname(), "6444"), conns: map[net.Conn]struct{}{}}
	c.restore()
	c.config.Host = "https://" + c.at
	tb.Cleanup(c.cut)
	return c
}

// cut closes all connections and refuses new connections.
func (c *cable) cut() {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.listener != nil {
		_ = c.listener.Close()
	}
	c.listener = nil
	for conn := range c.conns {
		_ = conn.Close()
	}
	clear(c.conns)
}

// restore accepts connections again.
func (c *cable) restore() {
	l, err := net.Listen("tcp", c.at)
	must(c.tb, err)
	c.mu.Lock()
	c.listener = l
	c.mu.Unlock()
	go func() {
		for {
			conn, err := l.Accept()
			if err != nil {
				return
			}
			go c.relayConn(conn)
		}
	}()
}

func (c *cable) relayConn(conn net.Conn) {
	far, err := (&net.Dialer{}).DialContext(context.Background(), "tcp", c.target)
	if err != nil {
		_ = conn.Close()
		return
	}
	c.mu.Lock()
	if c.listener == nil {
		_, _ = conn.Close(), far.Close()
	}
	c.conns[conn], c.conns[far] = struct{}{}, struct{}{}
	c.mu.Unlock()
	var both sync.WaitGroup
	for _, ends := range [][2]net.Conn{{conn, far}, {far, conn}} {
		both.Go(func() {
			_, _ = io.Copy(ends[0], ends[1])
			_, _ = conn.Close(), far.Close()
		})
	}
	both.Wait()
	c.mu.Lock()
	defer c.mu.Unlock()
	delete(c.conns, conn)
	delete(c.conns, far)
}
