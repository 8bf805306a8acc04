package wire_test

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/netip"
	"os"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/resource"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/resourcetest"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/wiretest"
	"github.com/portolan-mesh/portolan/registrar/internal/record/outcome"
)

const (
	// guardedPorts are the declared ports of an accessMesh's server. It also listens on undeclaredPort.
	guardedPorts   = "8080 9090=h2 5432=tcp"
	undeclaredPort = 7000
	guardedName    = "payments.default." + domain

	// The results of a call, other than the port that responded.
	forbidden = "403 " + outcome.ReasonNotAllowed
	closed    = "closed"
)

// accessMesh has a server with a mesh name and the listeners for Services, whose ports are exported to mesh-b.
type accessMesh struct {
	kubeMesh
	server *meshPod
	peer   *wiretest.CA
	// outside is the network namespace of the TLS clients.
	outside *wiretest.Pod
	// requests counts the requests that the server's applications have received.
	requests *atomic.Int64
}

// newAccessMesh starts Envoy with one worker, which setRule relies on.
func newAccessMesh(tb testing.TB, args ...string) accessMesh {
	tb.Helper()
	m := accessMesh{kubeMesh: newKubeMesh(tb, false, append(args, "--concurrency", "1")...), requests: new(atomic.Int64)}
	m.peer, m.outside = m.addPeer(resourcetest.PeerDomain), m.lab.AddPod()
	return m
}

// addServer attaches the server, without its applications.
func (m *accessMesh) addServer() {
	m.Helper()
	m.server = m.addMember("payments", guardedPorts)
	m.server.exportTo(m, "8080 9090 5432")
	m.setListeners(m.server)
	exports := map[string][]*meshPod{}
	for _, pt := range m.server.spec.Ports {
		exports[resourcetest.ExportedName(resourcetest.FormatPort(pt.Number), "mesh-b")] = []*meshPod{m.server}
	}
	m.setIngress(exports)
	m.setRule()
}

// addMember attaches a pod that has a mesh name and uses Services.
func (m accessMesh) addMember(account, ports string) *meshPod {
	m.Helper()
	p := m.addPod(account+"-1", account, ports)
	p.spec.ServicesName, p.spec.UID = account, "uid-"+account
	m.attachUnnamedPod(p)
	return p
}

// serveEchoes serves HTTP on the server's ports, even on the raw TCP ports. Each application is named after its port.
func (m accessMesh) serveEchoes(numbers ...uint16) {
	m.Helper()
	for _, number := range numbers {
		handler := newTickHandler(resourcetest.FormatPort(number))
		m.server.ServeHTTP(m, fmt.Sprint(":", number), http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			m.requests.Add(1)
			handler.ServeHTTP(w, r)
		}))
	}
}

// setRule replaces the server's access rule, and waits until it is in force. Envoy acknowledges a filter when it has
// queued it for the worker, and the worker empties its queue in the course of a TLS handshake.
func (m accessMesh) setRule(rules ...string) {
	m.Helper()
	m.xds.Set(resourcetest.BuildAccessFilters(m, m.server.spec, rules...)...)
	m.xds.Sync()
	m.envoy.Eventually("no listener is warming", func() bool { return m.envoy.Stat("listener_manager.total_listeners_warming") == 0 })
	c, err := m.clientAs(ownID("ns/default/sa/barrier")).dial(m.Context(), m.server, "1", "h2")
	if err != nil {
		m.Fatal(err)
	}
	_ = c.Close()
}

func ownID(path string) string  { return "spiffe://" + trustDomain + "/" + path }
func peerID(path string) string { return "spiffe://" + resourcetest.PeerDomain + "/" + path }

// clientAs returns a TLS client whose certificate is from the mesh of its last SPIFFE ID.
func (m accessMesh) clientAs(ids ...string) tlsClient {
	m.Helper()
	conf := m.ca.Client(ids...)
	if strings.HasPrefix(ids[len(ids)-1], peerID("")) {
		conf.Certificates = m.peer.Client(ids...).Certificates
	}
	return tlsClient{pod: m.outside, conf: conf}
}

// newTLSClient returns an HTTP client that connects with mTLS to a port of the pod, as a caller's Envoy does.
func (m accessMesh) newTLSClient(id string, to netip.AddrPort, sni string, h2 bool) *http.Client {
	m.Helper()
	f, alpn := m.clientAs(id), "http/1.1"
	f.port = to.Port()
	if h2 {
		alpn = "h2"
	}
	c := m.outside.Client(m, "", h2)
	c.Transport.(*http.Transport).DialContext = func(ctx context.Context, _, _ string) (net.Conn, error) {
		conn, err := f.dial(ctx, &meshPod{Pod: &wiretest.Pod{Addr: to.Addr()}}, sni, alpn)
		if err != nil {
			return nil, err
		}
		return hiddenTLS{conn}, nil
	}
	return c
}

// hiddenTLS keeps package net/http from recognizing the connection as TLS.
type hiddenTLS struct{ *tls.Conn }

// describeCall sends a request, and returns the name of the application that responded, the status and the reason, or
// closed.
func describeCall(c *http.Client, authority string) string {
	got, err := tryRequest(c, authority)
	switch {
	case errors.Is(err, os.ErrDeadlineExceeded) || errors.Is(err, context.DeadlineExceeded):
		return "no response"
	case err != nil:
		return closed
	case got.status != http.StatusOK:
		return fmt.Sprint(got.status, " ", got.header.Get(resource.ReasonHeader))
	}
	return got.seen.Server
}

// way is one way in which a caller can reach a port of the server.
type way struct {
	name   string
	caller string
	port   uint16
	client *http.Client
	// denied is the result of a denied call.
	denied string
	// authority defaults to guardedName.
	authority string
}

// listWays returns every way in which a client with a certificate can reach the server's ports.
func (m accessMesh) listWays(id string) []way {
	m.Helper()
	var out []way
	add := func(to netip.AddrPort, sni string, number uint16, denied string) {
		for _, h2 := range []bool{false, true} {
			name := fmt.Sprintf("port %d, SNI %q, HTTP/2 %t", to.Port(), sni, h2)
			out = append(out, way{name: name, caller: id, port: number, client: m.newTLSClient(id, to, sni, h2), denied: denied})
		}
	}
	inbound, anyPort := m.portOf(m.server, resource.InboundPort), m.portOf(m.server, 15009)
	for _, number := range []uint16{8080, 9090, 5432} {
		text := resourcetest.FormatPort(number)
		if strings.HasPrefix(id, peerID("")) {
			add(netip.AddrPortFrom(nodeAsPod().Addr, resource.IngressPort), resourcetest.ExportedName(text, "mesh-b"), number, chooseDenial(number))
		} else {
			add(inbound, text, number, chooseDenial(number))
		}
	}
	if strings.HasPrefix(id, peerID("")) {
		return out
	}
	add(inbound, "", 8080, forbidden)
	for _, number := range []uint16{8080, 9090, 5432, undeclaredPort} {
		add(anyPort, fmt.Sprint(number, ".http.", m.server.spec.UID), number, forbidden)
		add(anyPort, fmt.Sprint(number, ".", m.server.spec.UID), number, closed)
	}
	return out
}

// chooseDenial returns the result of a denied call to a declared port.
func chooseDenial(number uint16) string {
	if number == 5432 {
		return closed
	}
	return forbidden
}
