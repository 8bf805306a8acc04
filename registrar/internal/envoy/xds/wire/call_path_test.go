package wire_test

import (
	"bufio"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/resource"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

const emptyResponse = "HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n"

// callPath is one way from a client to the HTTP port 8080 of a server that has no other clients.
type callPath struct {
	kubeMesh
	client, server *meshPod
	address, host  string
}

// listCallRoutes returns the routes on which at least one Envoy parses HTTP. By pod address, only the server's Envoy does.
func listCallRoutes() []route { return []route{byMeshName, byClusterIP, byPodAddress, toUnmeshed} }

// forEachCallPath runs parallel subtests that share one Envoy.
func forEachCallPath(t *testing.T, routes []route, test func(callPath)) {
	t.Helper()
	m := newKubeMesh(t, false)
	for i, r := range routes {
		p := addCallPath(m, m, r, byte(i+1))
		t.Run(string(r), func(t *testing.T) {
			t.Parallel()
			p.mesh = m.forSubtest(t)
			test(p)
		})
	}
}

// addCallPath adds the client and the server to their nodes, which may be the same.
func addCallPath(clients, servers kubeMesh, r route, index byte) callPath {
	clients.Helper()
	name, at := fmt.Sprint("web", index), clients.clusterIP(index, httpPort)
	p := callPath{kubeMesh: clients, address: at.String(), host: name + "." + domain}
	switch r {
	case byMeshName:
		p.client, p.server, p.address = clients.addPod("to-"+name, "client", ""), servers.addPod(name, name, "8080"), outboundHTTP
		clients.setService(service{name: name, ports: "8080"})
		clients.setEndpoints(p.host, p.server)
	case byPodAddress:
		p.client, p.server = clients.addUnnamedPod("to-"+name, "client"), servers.addUnnamedPod(name, "web", 8080)
		p.address = clients.portOf(p.server, 8080).String()
	case toUnmeshed:
		p.client, p.server = clients.addUnnamedPod("to-"+name, "client"), servers.addPlainPod()
		clients.setKubePort(at, "web", clients.endpointAt(p.server, 8080))
	default:
		p.client, p.server = clients.addUnnamedPod("to-"+name, "client"), servers.addUnnamedPod(name, "web")
		clients.setKubePort(at, "web", clients.endpointAt(p.server, 8080))
	}
	servers.xds.Sync()
	clients.xds.Sync()
	return p
}

// startCallNodes returns a path between two Envoys, and those in the order of the call.
func startCallNodes(t *testing.T, r route) (callPath, [2]kubeMesh) {
	t.Helper()
	clients := newKubeMesh(t, false)
	servers := kubeMesh{mesh: startMesh(&mesh{TB: t, lab: clients.lab, ca: clients.ca}, resource.BootstrapParams{})}
	servers.xds.Set(resource.ServiceRoutes())
	for _, c := range resource.SharedServiceClusters(trustDomain, model.PortMode15009) {
		servers.xds.Set(c)
	}
	return addCallPath(clients, servers, r, 1), [2]kubeMesh{clients, servers}
}

// kill ends the node's Envoy as a crash does.
func (m *mesh) kill() {
	m.Helper()
	if err := unix.Kill(m.envoy.PID, unix.SIGKILL); err != nil {
		m.Fatal(err)
	}
}

// callConn is a client's HTTP/1 connection.
type callConn struct {
	*net.TCPConn
	path callPath
	in   *bufio.Reader
}

func (p callPath) dial() *callConn {
	p.Helper()
	c := p.client.dialAndSend(p, p.address, "").(*net.TCPConn)
	return &callConn{TCPConn: c, path: p, in: bufio.NewReader(c)}
}

// formatRequest returns an HTTP/1.1 request. start has the method and the target, and rest follows the Host header.
func (p callPath) formatRequest(start, rest string) string {
	return start + " HTTP/1.1\r\nHost: " + p.host + "\r\n" + rest
}

func formatBody(body string) string {
	return fmt.Sprintf("Content-Length: %d\r\n\r\n%s", len(body), body)
}

func (c *callConn) send(text string) {
	c.path.Helper()
	if _, err := io.WriteString(c, text); err != nil {
		c.path.Fatal(err)
	}
}

// readHead returns the next response, whose body closes with the connection.
func (c *callConn) readHead(method string) *http.Response {
	c.path.Helper()
	response, err := http.ReadResponse(c.in, &http.Request{Method: method})
	if err != nil {
		c.path.Fatal(err)
	}
	return response
}

// readWhole returns the next response, which must be complete and have none of the headers that Envoys send to each other.
func (c *callConn) readWhole(method string) result {
	c.path.Helper()
	response := c.readHead(method) //nolint:bodyclose // it closes with its connection
	body, err := io.ReadAll(response.Body)
	if err != nil || response.Header.Get("X-Portolan-Unanswered")+response.Header.Get(resource.NotDeliveredHeader) != "" {
		c.path.Fatalf("got %d bytes and %v, with the headers %v", len(body), err, response.Header)
	}
	return result{status: response.StatusCode, header: response.Header, body: string(body)}
}

// exchange sends a request as for formatRequest, and returns its response.
func (c *callConn) exchange(start, rest string) result {
	c.path.Helper()
	c.send(c.path.formatRequest(start, rest))
	method, _, _ := strings.Cut(start, " ")
	return c.readWhole(method)
}

// receive waits for a value from a server.
func receive[T any](tb testing.TB, what string, values <-chan T) (value T) {
	tb.Helper()
	select {
	case value = <-values:
	case <-time.After(waitTimeout):
		tb.Fatalf("timed out waiting for %s", what)
	}
	return value
}
