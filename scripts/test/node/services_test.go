package node

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/metadata"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/portolan-mesh/portolan/api/annotation"
	"github.com/portolan-mesh/portolan/scripts/harness/answer"
	"github.com/portolan-mesh/portolan/scripts/harness/controlplane"
	"github.com/portolan-mesh/portolan/scripts/harness/node"
	"github.com/portolan-mesh/portolan/scripts/harness/nodetest"
	"github.com/portolan-mesh/portolan/scripts/harness/repo"
	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

// shop is the namespace of the pods and Services, and the pods' ServiceAccount.
const shop = "shop"

// cluster is a node with an API server. Without kube-proxy, a call to a ClusterIP succeeds only through the mesh.
type cluster struct {
	*controlplane.ControlPlane

	node *node.Node
}

func startControlPlane(tb testing.TB) *cluster {
	tb.Helper()
	return &cluster{ControlPlane: controlplane.Start(tb, filepath.Join(nodetest.Bin(tb), "registrar"), repo.Path("registrar/deploy"))}
}

func (c *cluster) startNode(tb testing.TB) {
	tb.Helper()
	c.node = startNode(tb, node.Options{RegistrarFlags: append(c.NodeFlags(tb), nodetest.MetricsFlag)})
}

// startServicesCluster starts a cluster whose namespace shop has the label aether.io/services.
func startServicesCluster(t *testing.T) *cluster {
	t.Helper()
	c := startControlPlane(t)
	c.CreateNamespace(t, shop, annotation.KeyServices)
	c.startNode(t)
	return c
}

// addEdited adds a Ready pod to shop, after edit has changed its object.
func (c *cluster) addEdited(tb testing.TB, spec node.PodSpec, edit func(*corev1.Pod)) *node.Pod {
	tb.Helper()
	spec.Namespace = shop
	p := c.AddEditedPod(tb, c.node, spec, edit)
	c.SetReady(tb, p)
	return p
}

// add adds a Ready pod without annotations to shop.
func (c *cluster) add(t *testing.T, name string, listen ...string) *node.Pod {
	t.Helper()
	return c.addEdited(t, servingPod(name, listen...), func(*corev1.Pod) {})
}

// addBuyer adds a client with its own ServiceAccount.
func (c *cluster) addBuyer(t *testing.T) *node.Pod {
	t.Helper()
	return c.addEdited(t, servingPod("client"), func(p *corev1.Pod) { p.Spec.ServiceAccountName = "buyer" })
}

// addServer adds a pod with the target ports of addService.
func (c *cluster) addServer(t *testing.T, name string) *node.Pod {
	t.Helper()
	return c.add(t, name, "http:8080", "tcp:5432")
}

// addOutsider is like addServer, for a pod that opts out of the mesh.
func (c *cluster) addOutsider(tb testing.TB, name string) *node.Pod {
	tb.Helper()
	return c.addEdited(tb, servingPod(name, "http:8080", "tcp:5432"), func(p *corev1.Pod) {
		p.Labels = map[string]string{annotation.KeyManaged: "false"}
	})
}

// webPorts returns the HTTP port 80 and the raw TCP port 81.
func webPorts() []corev1.ServicePort {
	return []corev1.ServicePort{controlplane.Port("http", 80, 8080), controlplane.Port("db", 81, 5432)}
}

// addService creates a Service in shop with webPorts and these endpoints.
func (c *cluster) addService(tb testing.TB, name string, pods ...*node.Pod) *controlplane.Service {
	tb.Helper()
	s := c.CreateService(tb, shop, name, corev1.ServiceSpec{Ports: webPorts()})
	s.SetEndpoints(tb, pods...)
	return s
}

// routesTo returns the routes to the two webPorts of a Service.
func routesTo(from *node.Pod, s *controlplane.Service) []route {
	return []route{{from, s.Address(80), probeHTTP}, {from, s.Address(81), probeTCP}}
}

// awaitService waits until the calls to both webPorts reach exactly these pods.
func awaitService(t *testing.T, from *node.Pod, s *controlplane.Service, pods ...*node.Pod) {
	t.Helper()
	for _, r := range routesTo(from, s) {
		r.await(t, pods...)
	}
}

// awaitRefused waits until the kernel refuses a connection.
func awaitRefused(t *testing.T, from *node.Pod, address string) {
	t.Helper()
	wait.Within(t, readyTimeout, func() string {
		conn, err := node.Dial(t.Context(), from.Netns, "tcp", address)
		if err == nil {
			_ = conn.Close()
		}
		if !errors.Is(err, syscall.ECONNREFUSED) {
			return fmt.Sprintf("connect to %s: %v, want a refusal", address, err)
		}
		return ""
	})
}

// Calls to the ClusterIPs of a labeled namespace work with any protocol. The subtests share a cluster, whose start
// takes longer than they do.
func TestServiceProtocols(t *testing.T) {
	c := startServicesCluster(t)
	client := c.addBuyer(t)
	pods := []*node.Pod{c.addServer(t, "web-1"), c.addServer(t, "web-2")}
	nodetest.AwaitCaptured(t, client, pods...)
	nodetest.CountArrivals(t, pods...)
	web := c.addService(t, "web", pods...)
	awaitService(t, client, web, pods...)

	t.Run("both families", func(t *testing.T) { checkFamilies(t, client, web) })
	t.Run("any Host", func(t *testing.T) { checkHosts(t, client, web) })
	t.Run("gRPC", func(t *testing.T) { c.checkGRPC(t, client, pods) })
	t.Run("TLS on a port named http", func(t *testing.T) { c.checkOwnTLS(t, client, pods[0]) })
	t.Run("two protocols for one target port", func(t *testing.T) { c.checkAppProtocols(t, client, pods[0]) })
	t.Run("client addresses", func(t *testing.T) { c.checkClientAddresses(t, pods) })
	t.Run("kubernetes", func(t *testing.T) { c.checkAPIService(t, client) })

	nodetest.WantOnlyMesh(t, pods...)
	if got := timeoutCounters(t, c.node); len(got) > 0 {
		t.Errorf("calls waited for a timeout: %v", got)
	}
	if got := nodetest.SumMetric(t, "portolan_requests_total", `mtls="false"`); got > 0 {
		t.Errorf("%v requests count as plaintext", got)
	}
	nodetest.AwaitMetric(t, 1, "portolan_requests_total", `reporter="source"`, `source_service="buyer"`, `destination_service="web"`, `port="80"`)
	nodetest.AwaitMetric(t, 1, "portolan_requests_total", `reporter="destination"`, `source_service="buyer"`, `port="8080"`)
}

// buyerIdentity is the end of the client's SPIFFE ID.
const buyerIdentity = "/ns/shop/sa/buyer"

// checkFamilies checks that each ClusterIP reaches the pods from the client's address of the same family.
func checkFamilies(t *testing.T, client *node.Pod, web *controlplane.Service) {
	t.Helper()
	for i, address := range web.Addresses(80) {
		var echo answer.Echo
		wait.Within(t, readyTimeout, func() string {
			var err error
			if echo, err = callHTTP(t.Context(), client, address); err != nil {
				return err.Error()
			}
			return ""
		})
		wantRemote(t, echo, client.IPs()[i])
		if echo.Port != 8080 || !strings.Contains(echo.XFCC, buyerIdentity) {
			t.Errorf("%s reached port %d with the identity %q", address, echo.Port, echo.XFCC)
		}
	}
}

// checkHosts checks that the Host header neither selects the destination nor changes on the way.
func checkHosts(t *testing.T, client *node.Pod, web *controlplane.Service) {
	t.Helper()
	for _, host := range []string{"web", "web.shop.svc.cluster.local.:80", "example.org", "orders.shop.aether.internal"} {
		got, err := client.Curl(t.Context(), "-H", "Host: "+host, "http://"+web.Address(80)+"/")
		if err != nil || !strings.HasPrefix(got.String(), "200 web-") || got.Echo.Authority != host {
			t.Errorf("Host %s: %s with the Host %q (%v)", host, got, got.Echo.Authority, err)
		}
	}
	if got, err := client.Curl(t.Context(), "--http1.0", "-H", "Host:", "http://"+web.Address(80)+"/"); err != nil || !strings.HasPrefix(got.String(), "200 web-") {
		t.Errorf("HTTP/1.0 without a Host: %s (%v)", got, err)
	}
}

// checkGRPC checks that the calls of one gRPC connection reach all pods, with the client's identity.
func (c *cluster) checkGRPC(t *testing.T, client *node.Pod, pods []*node.Pod) {
	t.Helper()
	s := c.CreateService(t, shop, "rpc", corev1.ServiceSpec{Ports: []corev1.ServicePort{controlplane.Port("grpc", 9090, 8080)}})
	s.SetEndpoints(t, pods...)
	route{client, s.Address(9090), probeHTTP}.await(t, pods...)
	only := dialFrom(t, client, s.Address(9090))
	conn, err := grpc.NewClient("passthrough:///rpc", grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithContextDialer(func(context.Context, string) (net.Conn, error) { return only, nil }))
	must(t, err)
	defer conn.Close()
	route{client, s.Address(9090), func(ctx context.Context, _ *node.Pod, _ string) (answer.Origin, error) {
		var header metadata.MD
		_, err := healthpb.NewHealthClient(conn).Check(ctx, &healthpb.HealthCheckRequest{}, grpc.Header(&header))
		read := func(key string) string { return strings.Join(header.Get(key), ",") }
		if xfcc := read("x-seen-xfcc"); err == nil && !strings.Contains(xfcc, buyerIdentity) {
			err = fmt.Errorf("the server saw the identity %q", xfcc)
		}
		return answer.OriginOf(read), err
	}}.want(t, pods...)
}

// checkOwnTLS checks that the application's own TLS passes through a port whose name says HTTP.
func (c *cluster) checkOwnTLS(t *testing.T, client, pod *node.Pod) {
	t.Helper()
	server := serveTLS(t, pod, 8443)
	s := c.CreateService(t, shop, "secure", corev1.ServiceSpec{Ports: []corev1.ServicePort{controlplane.Port("http", 443, 8443)}})
	s.SetEndpoints(t, pod)
	verified := server.Client().Transport.(*http.Transport).TLSClientConfig.Clone()
	verified.ServerName = "example.com" // a name in httptest's certificate
	route{client, s.Address(443), func(ctx context.Context, from *node.Pod, address string) (answer.Origin, error) {
		conn, err := node.Dial(ctx, from.Netns, "tcp", address)
		if err != nil {
			return answer.Origin{}, err
		}
		defer conn.Close()
		secure := tls.Client(conn, verified)
		if _, err := io.WriteString(secure, "GET / HTTP/1.0\r\n\r\n"); err != nil {
			return answer.Origin{}, err
		}
		response, err := io.ReadAll(secure)
		_, body, _ := strings.Cut(string(response), "\r\n\r\n")
		return answer.Origin{Pod: body}, err
	}}.await(t, pod)
}

// serveTLS starts an HTTPS server in the pod that responds with the pod's name. Its certificate is not the mesh's.
func serveTLS(t *testing.T, p *node.Pod, port uint16) *httptest.Server {
	t.Helper()
	server := &httptest.Server{Listener: listenIn(t, p, port), Config: &http.Server{
		ReadHeaderTimeout: readyTimeout,
		Handler:           http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { _, _ = io.WriteString(w, p.Spec.Name) }),
	}}
	server.StartTLS()
	t.Cleanup(server.Close)
	return server
}

// checkAppProtocols checks that each of two Services for one target port keeps its own protocol. Only HTTP adds the
// client's identity to a request.
func (c *cluster) checkAppProtocols(t *testing.T, client, pod *node.Pod) {
	t.Helper()
	addresses := map[string]string{}
	for _, protocol := range []string{"http", "tcp"} {
		port := controlplane.Port("", 80, 8080)
		port.AppProtocol = &protocol
		s := c.CreateService(t, shop, "as-"+protocol, corev1.ServiceSpec{Ports: []corev1.ServicePort{port}})
		s.SetEndpoints(t, pod)
		addresses[protocol] = s.Address(80)
		route{client, s.Address(80), probeHTTP}.await(t, pod)
	}
	for protocol, address := range addresses {
		echo, err := callHTTP(t.Context(), client, address)
		must(t, err)
		if (echo.XFCC != "") != (protocol == "http") {
			t.Errorf("appProtocol %s: the server saw the identity %q", protocol, echo.XFCC)
		}
	}
}

// checkClientAddresses checks that pods with one identity do not share Envoy's connections, and that a pod can reach
// itself through its Service.
func (c *cluster) checkClientAddresses(t *testing.T, pods []*node.Pod) {
	t.Helper()
	s := c.addService(t, "own", pods[0])
	for _, from := range pods {
		awaitService(t, from, s, pods[0])
	}
	for range callsPerPod {
		for _, from := range pods {
			echo, err := callHTTP(t.Context(), from, s.Address(80))
			must(t, err)
			wantRemote(t, echo, from.IP())
		}
	}
}

// checkAPIService checks that the Service kubernetes is left to kube-proxy, even if its namespace has the label.
func (c *cluster) checkAPIService(t *testing.T, client *node.Pod) {
	t.Helper()
	c.LabelNamespace(t, "default", annotation.KeyServices, "true")
	// A Service with a selector and no endpoints is refused, which shows that the label has taken effect.
	awaitRefused(t, client, c.CreateService(t, "default", "empty", corev1.ServiceSpec{Ports: webPorts()}).Address(80))
	api, err := c.Client.CoreV1().Services("default").Get(t.Context(), "kubernetes", metav1.GetOptions{})
	must(t, err)
	address := net.JoinHostPort(api.Spec.ClusterIP, "443")
	controlplane.Forward(t, address, node.WebIP+":80")
	_, err = callHTTP(t.Context(), client, address)
	must(t, err)
}
