package node

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"net"
	"net/http"
	"net/netip"
	"slices"
	"strings"
	"syscall"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	corev1 "k8s.io/api/core/v1"

	"github.com/portolan-mesh/portolan/api/annotation"
	"github.com/portolan-mesh/portolan/api/port"
	"github.com/portolan-mesh/portolan/scripts/harness/controlplane"
	"github.com/portolan-mesh/portolan/scripts/harness/node"
	"github.com/portolan-mesh/portolan/scripts/harness/nodetest"
	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

// outcome is the result of an attempt: one of the constants, or the text of another failure.
type outcome string

const (
	admitted outcome = "admitted"
	// forbidden is HTTP status 403 or gRPC status 7, with the mesh's reason.
	forbidden outcome = "forbidden"
	// closed is a connection that was accepted, and closed without a byte.
	closed outcome = "closed without a byte"
	// reset is a connection that the kernel refused.
	reset outcome = "reset"
)

const (
	reasonHeader     = "x-portolan-reason"
	reasonNotAllowed = "not allowed"
)

// attempt is one way to call a port of a pod.
type attempt struct {
	// from is nil for the kubelet's probe.
	from *node.Pod
	// address is what the client dials, and name is what it has resolved to get that address, if anything.
	address, name string
	protocol      port.Protocol
	// port is the port of the called pod.
	port uint16
	// denial is the outcome if a rule denies the call. It is reset for plaintext.
	denial outcome
}

// target returns the host and port as the client's user writes them.
func (a attempt) target() string {
	if _, number, _ := net.SplitHostPort(a.address); a.name != "" {
		return net.JoinHostPort(a.name, number)
	}
	return a.address
}

func (a attempt) String() string {
	from := "the kubelet"
	if a.from != nil {
		from = a.from.Spec.Namespace + "/" + a.from.Spec.Name
	}
	return fmt.Sprintf("%s to port %d at %s (%s)", from, a.port, a.target(), a.protocol)
}

func (a attempt) dial(ctx context.Context) (net.Conn, error) {
	if a.from == nil { // the test is root on the sandbox's node, like the kubelet
		return new(net.Dialer).DialContext(ctx, "tcp", a.address)
	}
	return node.Dial(ctx, a.from.Netns, "tcp", a.address)
}

// try makes the call over a new connection.
func (a attempt) try(ctx context.Context) outcome {
	ctx, cancel := context.WithTimeout(ctx, readyTimeout)
	defer cancel()
	conn, err := a.dial(ctx)
	if err != nil {
		return classifyFailure(err)
	}
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { _ = conn.Close() })()
	switch a.protocol {
	case port.TCP:
		if _, err := conn.Read(make([]byte, 1)); err != nil {
			return classifyFailure(err)
		}
		return admitted
	case port.H2:
		return tryGRPC(ctx, conn, a.target())
	default:
		return tryHTTP(ctx, conn, a.target())
	}
}

func classifyFailure(err error) outcome {
	switch {
	case errors.Is(err, syscall.ECONNREFUSED):
		return reset
	case errors.Is(err, io.EOF), errors.Is(err, io.ErrUnexpectedEOF), errors.Is(err, syscall.ECONNRESET), errors.Is(err, syscall.EPIPE):
		return closed
	}
	return outcome(err.Error())
}

// tryHTTP sends a request over conn, and leaves conn open.
func tryHTTP(ctx context.Context, conn net.Conn, host string) outcome {
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+host+"/", http.NoBody)
	if err == nil {
		err = request.Write(conn)
	}
	if err != nil {
		return classifyFailure(err)
	}
	response, err := http.ReadResponse(bufio.NewReader(conn), request)
	if err != nil {
		return classifyFailure(err)
	}
	defer response.Body.Close()
	body, err := io.ReadAll(response.Body)
	switch reason := response.Header.Get(reasonHeader); {
	case err == nil && response.StatusCode == http.StatusOK && reason == "":
		return admitted
	case err == nil && response.StatusCode == http.StatusForbidden && reason == reasonNotAllowed:
		return forbidden
	default:
		return outcome(fmt.Sprintf("%s with the reason %q: %.200s (%v)", response.Status, reason, body, err))
	}
}

func tryGRPC(ctx context.Context, conn net.Conn, authority string) outcome {
	client, err := newGRPCClient(conn, authority)
	if err != nil {
		return outcome(err.Error())
	}
	defer client.Close()
	var trailer metadata.MD
	_, err = healthpb.NewHealthClient(client).Check(ctx, &healthpb.HealthCheckRequest{}, grpc.Trailer(&trailer))
	switch reason := strings.Join(trailer.Get(reasonHeader), ","); {
	case err == nil:
		return admitted
	case status.Code(err) == codes.PermissionDenied && reason == reasonNotAllowed:
		return forbidden
	default:
		return outcome(fmt.Sprintf("%v with the reason %q", err, reason))
	}
}

// awaitOutcomes waits until, in one pass, the attempts for which allows is true are admitted and all others are denied.
func awaitOutcomes(t *testing.T, attempts []attempt, allows func(attempt) bool) {
	t.Helper()
	wait.Within(t, readyTimeout, func() string {
		var wrong []string
		for _, a := range attempts {
			want := a.denial
			if allows(a) {
				want = admitted
			}
			if got := a.try(t.Context()); got != want {
				wrong = append(wrong, fmt.Sprintf("%s: %s, want %s", a, got, want))
			}
		}
		return strings.Join(wrong, "\n")
	})
}

func allowAll(attempt) bool  { return true }
func allowNone(attempt) bool { return false }

// guardedPorts are the declared ports of the pods with access rules. A Service's port is the pod's port plus one.
const guardedPorts = "8080,9090=h2,5432=tcp"

// undeclaredPort is a raw TCP port that the pods with access rules serve but do not declare.
const undeclaredPort = 7000

func listGuardedPorts() map[uint16]port.Protocol {
	return map[uint16]port.Protocol{8080: port.HTTP, 9090: port.H2, 5432: port.TCP}
}

// guardedPod returns a pod that declares guardedPorts, with these additional annotations.
func guardedPod(name string, annotations map[string]string) node.PodSpec {
	spec := servingPod(name, "http:8080", "h2:9090", "tcp:5432", fmt.Sprint("tcp:", undeclaredPort))
	spec.Annotations = map[string]string{annotation.KeyPorts: guardedPorts}
	maps.Copy(spec.Annotations, annotations)
	return spec
}

// startAccessCluster starts a cluster in whose namespaces the pods have mesh names and use the mesh for Services.
func startAccessCluster(tb testing.TB, namespaces ...string) *cluster {
	tb.Helper()
	c := startControlPlane(tb)
	for _, name := range namespaces {
		c.CreateNamespace(tb, name, annotation.KeyManaged, annotation.KeyServices)
	}
	c.node = startNode(tb, node.Options{RegistrarFlags: append(c.NodeFlags(tb), nodetest.MetricsFlag, "--sweep-interval=500ms")})
	return c
}

// createNamed creates the object of a pod whose ServiceAccount, and therefore whose service, has the pod's name.
func (c *cluster) createNamed(tb testing.TB, namespace string, spec node.PodSpec) node.PodSpec {
	tb.Helper()
	spec.Namespace = namespace
	return c.CreatePod(tb, spec, func(p *corev1.Pod) { p.Spec.ServiceAccountName = spec.Name })
}

// addNamed is createNamed, and also adds the pod to the node and makes it Ready.
func (c *cluster) addNamed(tb testing.TB, namespace string, spec node.PodSpec) *node.Pod {
	tb.Helper()
	p := addPod(tb, c.node, c.createNamed(tb, namespace, spec))
	c.SetReady(tb, p)
	return p
}

// guarded is a server with every way to reach it.
type guarded struct {
	*node.Pod

	service *controlplane.Service
	// meshName resolves to virtualIP.
	meshName  string
	virtualIP netip.Addr
}

// expose creates a Service for a pod of addNamed, and resolves the pod's mesh name in the pod client.
func (c *cluster) expose(tb testing.TB, p, client *node.Pod) guarded {
	tb.Helper()
	g := guarded{Pod: p, meshName: p.Spec.Name + "." + p.Spec.Namespace + ".aether.internal"}
	g.service = c.CreateService(tb, p.Spec.Namespace, p.Spec.Name, corev1.ServiceSpec{Ports: []corev1.ServicePort{
		controlplane.Port("http", 8081, 8080), controlplane.Port("grpc", 9091, 9090), controlplane.Port("db", 5433, 5432),
	}})
	g.service.SetEndpoints(tb, p)
	wait.Within(tb, readyTimeout, func() string {
		found, err := client.Lookup(tb.Context(), g.meshName)
		if err != nil || len(found.Addresses) == 0 {
			return fmt.Sprintf("lookup of %s: %+v (%v)", g.meshName, found, err)
		}
		g.virtualIP = netip.MustParseAddr(found.Addresses[0])
		return ""
	})
	return g
}

// listMeshAttempts returns the calls from pods in the mesh to every port: by mesh name, through the Service, and to
// each of the pod's addresses.
func (g guarded) listMeshAttempts(callers ...*node.Pod) (attempts []attempt) {
	for _, from := range callers {
		ports := listGuardedPorts()
		for _, number := range slices.Sorted(maps.Keys(ports)) {
			a := attempt{from: from, protocol: ports[number], port: number, denial: forbidden}
			if a.protocol == port.TCP {
				a.denial = closed
			}
			byName, byService := a, a
			byName.name, byName.address = g.meshName, netip.AddrPortFrom(g.virtualIP, number).String()
			byService.address = g.service.Address(number + 1)
			attempts = append(append(attempts, byName, byService), a.listAddresses(g.Pod)...)
		}
		attempts = append(attempts, attempt{from: from, protocol: port.TCP, port: undeclaredPort, denial: closed}.listAddresses(g.Pod)...)
	}
	return attempts
}

// listPlaintextAttempts returns the calls from clients outside the mesh to every port and address of a guardedPod.
func listPlaintextAttempts(to *node.Pod, clients ...*node.Pod) (attempts []attempt) {
	ports := listGuardedPorts()
	ports[undeclaredPort] = port.TCP
	for _, from := range clients {
		for _, number := range slices.Sorted(maps.Keys(ports)) {
			attempts = append(attempts, attempt{from: from, protocol: ports[number], port: number, denial: reset}.listAddresses(to)...)
		}
	}
	return attempts
}

// listProbes returns the kubelet's calls to every port and address of a guardedPod.
func listProbes(to *node.Pod) []attempt { return listPlaintextAttempts(to, nil) }

// listAddresses returns a copy of the attempt for each of the pod's addresses.
func (a attempt) listAddresses(to *node.Pod) (attempts []attempt) {
	for _, ip := range to.IPs() {
		a.address = netip.AddrPortFrom(ip, a.port).String()
		attempts = append(attempts, a)
	}
	return attempts
}
