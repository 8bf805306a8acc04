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
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/portolan-mesh/portolan/api/annotation"
	"github.com/portolan-mesh/portolan/plugins/capture"
	"github.com/portolan-mesh/portolan/scripts/harness/controlplane"
	"github.com/portolan-mesh/portolan/scripts/harness/node"
	"github.com/portolan-mesh/portolan/scripts/harness/nodetest"
	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

// The hostnames of a monitoredMesh. Two namespaces have a service named payments, and data has only tcp ports.
const (
	shopPayments    = "payments.shop.aether.internal"
	defaultPayments = "payments.aether.internal"
	dataDB          = "db.data.aether.internal"
	dataBroker      = "broker.data.aether.internal"
	importedRates   = "rates.mesh-c.example"
)

// monitoredMesh is a node in a cluster, with a client that makes every kind of call that the dashboards show.
type monitoredMesh struct {
	*cluster

	client, outsider *node.Pod
	// payments is the pod of shopPayments, and namesake is the pod of defaultPayments.
	payments, namesake *node.Pod
	// hanging and breaking listen on ports 8082 and 8083 of shopPayments.
	hanging, breaking net.Listener
	// web is a Kubernetes Service whose calls go to the outsider.
	web  *controlplane.Service
	vips map[string]string
}

func startMonitoredMesh(t *testing.T) *monitoredMesh {
	t.Helper()
	m := &monitoredMesh{cluster: startControlPlane(t), vips: map[string]string{}}
	m.CreateNamespace(t, shop, annotation.KeyServices)
	m.CreateNamespace(t, "data")
	federation := filepath.Join(scratchDir(t), "federation.yaml")
	m.writePeer(t, federation)
	m.node = startNode(t, node.Options{RegistrarFlags: append(m.NodeFlags(t), nodetest.MetricsFlag, "--federation="+federation)})
	m.client = m.addMeshPod(t, "shop/client", "none", nil)
	m.payments = m.addMeshPod(t, "shop/payments", "8080,8081,8082,8083,5433=tcp",
		map[string]string{annotation.KeyAllow: "5433=none; 8080=anyone; 8080 /status=anyone", annotation.KeyDryRun: "8081=none", annotation.KeyRateLimit: "8080=1 dry-run"},
		"http:8080", "http:8081", "tcp:5433")
	m.hanging, m.breaking = listenIn(t, m.payments, 8082), listenIn(t, m.payments, 8083)
	m.namesake = m.addMeshPod(t, "default/payments", "8080,5432=tcp", nil, "http:8080", "tcp:5432")
	m.addMeshPod(t, "data/db", "5432=tcp", nil, "tcp:5432")
	m.addMeshPod(t, "data/broker", "5672=tcp", nil, "tcp:5672")
	m.AnnotateNamespace(t, "data", map[string]string{annotation.KeyAllowPrefix + "borker": "*=none"}) // its metric has no series otherwise
	m.outsider = m.addOutsider(t, "outsider")
	// The mesh carries a Service only if an endpoint is in the mesh. The client does not listen, so it gets no calls.
	m.web = m.addService(t, "web", m.outsider, m.client)
	nodetest.AwaitMetric(t, 1, "portolan_access_unused_key")
	return m
}

// addMeshPod adds a Ready pod of a service, which is written as namespace/name.
func (m *monitoredMesh) addMeshPod(t *testing.T, service, ports string, annotations map[string]string, listen ...string) *node.Pod {
	t.Helper()
	namespace, name, _ := strings.Cut(service, "/")
	spec := servingPod(name, listen...)
	spec.Namespace, spec.Annotations = namespace, map[string]string{"endpoint.aether.io/service": name, "endpoint.aether.io/ports": ports}
	maps.Copy(spec.Annotations, annotations)
	p := m.AddEditedPod(t, m.node, spec, func(object *corev1.Pod) { object.Spec.ServiceAccountName = name })
	m.SetReady(t, p)
	return p
}

// writePeer configures a peer whose one service is the web server outside the mesh.
func (m *monitoredMesh) writePeer(t *testing.T, file string) {
	t.Helper()
	roots := m.Server.Admin().CAData // any certificate will do, because the calls are in cleartext
	writeBytes(t, file, fmt.Appendf(nil, `peers:
- name: mesh-c
  trustDomain: mesh-c.example
  roots: %q
  cleartext: true
  addresses: [%[3]s]
  services: [{name: rates, fqdn: %[2]s, endpoints: [{address: %[3]s, port: 80}], instances: [{id: web, protocol: HTTP}]}]
`, roots, importedRates, node.WebIP))
}

func (m *monitoredMesh) awaitHealthy(t *testing.T, service string, ports ...uint16) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), readyTimeout)
	defer cancel()
	for _, port := range ports {
		must(t, m.node.WaitHealthy(ctx, service, port, 1))
	}
}

// dial is like tryDial, and fails the test after an error.
func (m *monitoredMesh) dial(t *testing.T, host, port string) net.Conn {
	t.Helper()
	conn, err := m.tryDial(t, host, port)
	must(t, err)
	return conn
}

// tryDial connects the client to a port of a hostname. It dials once, because a refused connection would count.
func (m *monitoredMesh) tryDial(t *testing.T, host, port string) (conn net.Conn, err error) {
	t.Helper()
	wait.Within(t, readyTimeout, func() string {
		if m.vips[host] == "" {
			got, err := m.client.Lookup(t.Context(), host)
			if err != nil || len(got.Addresses) == 0 {
				return fmt.Sprintf("look up %s: %+v, %v", host, got, err)
			}
			m.vips[host] = got.Addresses[0]
		}
		return ""
	})
	address := net.JoinHostPort(m.vips[host], port)
	awaitNotRefused(t, capture.PortMapPin, address)
	if conn, err = node.Dial(t.Context(), m.client.Netns, "tcp", address); err != nil {
		return nil, err
	}
	t.Cleanup(func() { _ = conn.Close() })
	return conn, conn.SetDeadline(time.Now().Add(readyTimeout))
}

// sendRequest sends a request with a body of 10 bytes over a new connection.
func (m *monitoredMesh) sendRequest(t *testing.T, host, port, path string) net.Conn {
	t.Helper()
	conn := m.dial(t, host, port)
	_, err := fmt.Fprintf(conn, "POST %s HTTP/1.1\r\nHost: %s:%s\r\nContent-Length: 10\r\n\r\n0123456789", path, host, port)
	must(t, err)
	return conn
}

// call sends requests to host:port that get the status.
func (m *monitoredMesh) call(t *testing.T, times int, address string, status int) {
	t.Helper()
	host, port, _ := strings.Cut(address, ":")
	for range times {
		conn := m.sendRequest(t, host, port, fmt.Sprintf("/status/%d", status))
		response, err := http.ReadResponse(bufio.NewReader(conn), nil)
		must(t, err)
		body, err := io.ReadAll(response.Body)
		if err != nil || response.StatusCode != status {
			t.Fatalf("%s: %s, %s, %v, want %d", address, response.Status, body, err, status)
		}
		must(t, errors.Join(response.Body.Close(), conn.Close()))
	}
}

// exchange opens a raw TCP connection, sends a line of 6 bytes, and reads the banner and the echo.
func (m *monitoredMesh) exchange(t *testing.T, host, port string) net.Conn {
	t.Helper()
	conn := m.dial(t, host, port)
	_, err := io.WriteString(conn, "hello\n")
	must(t, err)
	lines := bufio.NewReader(conn)
	for range 2 {
		_, err := lines.ReadString('\n')
		must(t, err)
	}
	return conn
}

// sendRefusedBytes sends the start of a TLS record, and waits until the mesh closes the connection.
func (m *monitoredMesh) sendRefusedBytes(t *testing.T, host, port string) {
	t.Helper()
	conn, err := m.tryDial(t, host, port)
	must(t, err)
	_, _ = io.WriteString(conn, "\x16\x03\x01\x00\x05hello") // the connection may already be reset
	if got, err := io.ReadAll(conn); len(got) > 0 || errors.Is(err, os.ErrDeadlineExceeded) {
		t.Fatalf("%s:%s: read %q, %v, want a closed connection", host, port, got, err)
	}
	must(t, conn.Close())
}

// acceptRequest returns the server's side of the next connection, after it has read a request.
func acceptRequest(t *testing.T, listener net.Listener) net.Conn {
	t.Helper()
	timer := time.AfterFunc(readyTimeout, func() { _ = listener.Close() })
	defer timer.Stop()
	conn, err := listener.Accept()
	must(t, err)
	t.Cleanup(func() { _ = conn.Close() })
	request, err := http.ReadRequest(bufio.NewReader(conn))
	must(t, err)
	_, err = io.Copy(io.Discard, request.Body)
	must(t, err)
	return conn
}

// callHealthy sends a request to which a server of the test responds normally.
func (m *monitoredMesh) callHealthy(t *testing.T, port string, server net.Listener) {
	t.Helper()
	client := m.sendRequest(t, shopPayments, port, "/")
	_, err := io.WriteString(acceptRequest(t, server), "HTTP/1.1 200 OK\r\nContent-Length: 0\r\nConnection: close\r\n\r\n")
	must(t, err)
	response, err := http.ReadResponse(bufio.NewReader(client), nil)
	must(t, err)
	must(t, errors.Join(response.Body.Close(), client.Close()))
}

// callHanging sends a request that gets no response, and gives up.
func (m *monitoredMesh) callHanging(t *testing.T) {
	t.Helper()
	client := m.sendRequest(t, shopPayments, "8082", "/")
	acceptRequest(t, m.hanging)
	must(t, client.Close())
}

// callBreaking sends a request whose response the server breaks off after the client has received its status.
func (m *monitoredMesh) callBreaking(t *testing.T) {
	t.Helper()
	client := m.sendRequest(t, shopPayments, "8083", "/")
	conn := acceptRequest(t, m.breaking)
	_, err := io.WriteString(conn, "HTTP/1.1 200 OK\r\nContent-Length: 100\r\n\r\npart")
	must(t, err)
	response, err := http.ReadResponse(bufio.NewReader(client), nil)
	must(t, err)
	defer response.Body.Close()
	must(t, conn.Close())
	if _, err := io.ReadAll(response.Body); err == nil {
		t.Fatal("the response did not break off")
	}
}

// callOutside connects to a port of the web server outside the mesh, which listens only on port 80. The report updates the metrics.
func (m *monitoredMesh) callOutside(t *testing.T, times int, port string) {
	t.Helper()
	for range times {
		conn, err := node.Dial(t.Context(), m.client.Netns, "tcp", net.JoinHostPort(node.WebIP, port))
		if !errors.Is(err, syscall.ECONNREFUSED) {
			must(t, err)
			must(t, conn.Close())
		}
	}
	must(t, exec.CommandContext(t.Context(), m.node.Binary("registrar"), "outside").Run())
}

// makeEarlyCalls makes the calls that precede the dashboards' time range. It returns a PromQL condition that holds once
// they are all counted.
func (m *monitoredMesh) makeEarlyCalls(t *testing.T) (counted string) {
	t.Helper()
	m.awaitHealthy(t, "shop/payments", 8080, 8081, 8082, 8083, 5433)
	m.awaitHealthy(t, "default/payments", 8080, 5432)
	m.awaitHealthy(t, "data/db", 5432)
	m.awaitHealthy(t, "data/broker", 5672)
	for _, r := range routesTo(m.client, m.web) {
		awaitNotRefused(t, "destinations-v1", r.address)
		wait.Within(t, readyTimeout, func() string {
			if _, err := r.probe(t.Context(), r.from, r.address); err != nil {
				return err.Error()
			}
			return ""
		})
	}
	m.vips["web"] = m.web.Object.Spec.ClusterIP
	m.exchange(t, "web", "81")
	m.exchange(t, dataBroker, "5672")
	must(t, m.exchange(t, dataDB, "5432").Close())
	must(t, m.exchange(t, defaultPayments, "5432").Close())
	m.sendRefusedBytes(t, shopPayments, "8080")
	m.sendRefusedBytes(t, shopPayments, "5433")
	m.callHealthy(t, "8082", m.hanging)
	m.callHealthy(t, "8083", m.breaking)
	m.call(t, 1, shopPayments+":8080", http.StatusOK)
	m.call(t, 1, shopPayments+":8080", http.StatusInternalServerError)
	m.call(t, 2, shopPayments+":8081", http.StatusOK)
	m.call(t, 1, defaultPayments+":8080", http.StatusOK)
	m.call(t, 1, importedRates+":80", http.StatusOK)
	m.call(t, 1, shopPayments+":7777", http.StatusServiceUnavailable)
	m.call(t, 1, shopPayments+":6666", http.StatusServiceUnavailable)
	m.callOutside(t, 1, "80")
	// Envoy updates its histograms only every few seconds.
	return `sum(portolan_request_duration_seconds_count{destination_service="payments"}) == 14
		and sum(portolan_request_duration_seconds_count) == sum(portolan_requests_total)
		and sum(portolan_route_request_duration_seconds_count) == 2
		and sum(portolan_refused_requests_total{dialled=~"payments.*"}) == 2
		and count(portolan_requests_total{code="200", destination_service=~"web|rates.*"}) == 2
		and sum(portolan_connection_duration_seconds_count{port="5432"}) == 4
		and sum(portolan_connection_duration_seconds_count{port="5433", reporter="source"}) == 1
		and sum(portolan_connection_duration_seconds_count{port="81"}) == sum(portolan_connections_total{port="81"})
		and sum(portolan_open_connections) == 2
		and sum(portolan_failed_connections_total{port="8080"}) == 1
		and sum(portolan_outside_answered_connections_total) == 1
		and sum(portolan_access_refused_total) == 1`
}

// makeCalls makes the calls within the dashboards' time range. Some failures are the first of their series,
// and others continue a series of the early calls.
func (m *monitoredMesh) makeCalls(t *testing.T) {
	t.Helper()
	m.call(t, 6, shopPayments+":8080", http.StatusOK)
	m.call(t, 2, shopPayments+":8080", http.StatusInternalServerError)
	m.call(t, 3, defaultPayments+":8080", http.StatusOK)
	m.call(t, 1, defaultPayments+":8080", http.StatusNotFound)
	m.call(t, 2, importedRates+":80", http.StatusOK)
	m.call(t, 4, "web:80", http.StatusOK)
	for range 3 {
		must(t, m.exchange(t, dataDB, "5432").Close())
	}
	m.call(t, 2, shopPayments+":7777", http.StatusServiceUnavailable)
	m.call(t, 3, defaultPayments+":7777", http.StatusServiceUnavailable)
	m.sendRefusedBytes(t, shopPayments, "8080")
	m.sendRefusedBytes(t, shopPayments, "5433")
	_, err := callHTTP(t.Context(), m.outsider, podAddress(m.payments, 8080))
	must(t, err)

	m.callHanging(t)
	m.callBreaking(t)
	m.callOutside(t, 3, "80")
	m.callOutside(t, 2, "81")

	// Reject only new connections, because an idle connection that times out would count as another refusal.
	_, err = m.namesake.Exec(t.Context(), "nft", "add table inet test; add chain inet test input { type filter hook input priority -500; }; "+
		"add rule inet test input tcp dport 15008 tcp flags syn reject with tcp reset")
	must(t, err)
	m.sendRefusedBytes(t, defaultPayments, "5432")
}

// exerciseNode starts a pod, fails to start another, and forwards a DNS query.
func (m *monitoredMesh) exerciseNode(t *testing.T) {
	t.Helper()
	m.addMeshPod(t, "default/late", "8080", nil, "http:8080")
	invalid := node.PodSpec{Name: "invalid", Annotations: map[string]string{"endpoint.aether.io/ports": "0"}}
	if _, err := m.node.AddPod(t.Context(), m.CreatePod(t, invalid, func(*corev1.Pod) {})); err == nil {
		t.Fatal("a pod with an invalid annotation was added")
	}
	_, err := m.client.Lookup(t.Context(), node.OutsideName)
	must(t, err)
}
