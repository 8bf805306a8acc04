package wire_test

import (
	"bytes"
	"crypto/tls"
	"fmt"
	"io"
	"net/http"
	"net/netip"
	"os"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	listenerv3 "github.com/envoyproxy/go-control-plane/envoy/config/listener/v3"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/portolan-mesh/portolan/api/port"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/resource"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/resourcetest"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/wiretest"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// noHandshake is the result of a connection that Envoy closed before the end of the handshake.
const noHandshake = "no handshake"

// readWithSNI connects to port 15009 of the pod with TLS, sends an HTTP request, and returns all that it reads.
func (m kubeMesh) readWithSNI(f tlsClient, to *meshPod, sni string) string {
	m.Helper()
	c, err := f.pod.DialContext(m.Context(), "tcp", m.portOf(to, port.ServicesInbound).String())
	if err != nil {
		m.Fatal(err)
	}
	defer func() { _ = c.Close() }()
	_ = c.SetDeadline(time.Now().Add(waitTimeout))
	conf := f.conf.Clone()
	conf.ServerName = sni
	conn := tls.Client(c, conf)
	if conn.HandshakeContext(m.Context()) != nil {
		return noHandshake
	}
	_, _ = io.WriteString(conn, "GET / HTTP/1.1\r\nHost: web\r\nConnection: close\r\nx-envoy-original-dst-host: 127.0.0.1:9000\r\n\r\n")
	data, _ := io.ReadAll(conn)
	return string(data)
}

// Port 15009 leads only to ports at its own pod's address. No SNI reaches the node, another pod, the pod's loopback
// or the mesh's ports.
func TestWireServiceInboundStaysInPod(t *testing.T) {
	t.Parallel()
	forEachFamily(t, func(m kubeMesh) {
		server, other, node := m.addUnnamedPod("web-1", "web"), m.addUnnamedPod("web-2", "web"), &meshPod{Pod: &wiretest.Pod{Namespace: m.lab.Node}}
		forbidden := map[string]*atomic.Int64{
			"the node": node.serveGreeting(m, ":9000", "node"), "another pod": other.serveGreeting(m, ":9000", "other"),
			"127.0.0.1": server.serveGreeting(m, "127.0.0.1:9000", "loopback"), "::1": server.serveGreeting(m, "[::1]:9000", "loopback"),
		}
		own, address := server.spec.UID, m.addressOf(server).String()
		closed := []string{
			"", "9000", "9000.", own, "http." + own, "9000.http", "9000.tcp." + own, "9000.http.http." + own, "9000." + own + ".x", "9000.x" + own,
			"9000." + strings.NewReplacer(".", "x", ":", "x").Replace(address), "9000.9000." + own, "127.0.0.1:9000." + own, "9000\n." + own,
		}
		for _, class := range []string{".", ".http."} {
			for _, name := range []string{other.spec.UID, m.addressOf(other).String(), "10.77.0.1", "fd77::1", "127.0.0.1", "::1", "localhost"} {
				closed = append(closed, "9000"+class+name)
			}
			for _, number := range []string{"0", "09000", "015008", "+9000", "65536", "74536", "80544"} { // the last two are 9000 and 15008 in 16 bits
				closed = append(closed, number+class+own)
			}
			for _, number := range port.Uncallable() {
				closed = append(closed, fmt.Sprint(number, class, own), fmt.Sprint(number, class, address))
			}
		}
		f := m.tlsClient("client")
		for _, sni := range closed {
			if got := m.readWithSNI(f, server, sni); got != noHandshake {
				m.Errorf("SNI %q: got %q, want no handshake", sni, got)
			}
		}
		for _, name := range []string{own, server.Addr.String(), server.Addr6.String()} {
			if got := m.readWithSNI(f, server, "9000."+name); got != "" {
				m.Errorf("raw TCP to port 9000 of %s: got %q", name, got)
			}
			if got := m.readWithSNI(f, server, "9000.http."+name); !strings.HasPrefix(got, "HTTP/1.1 503") {
				m.Errorf("HTTP to port 9000 of %s: got %q", name, got)
			}
		}
		for _, number := range []uint16{1, 1500, 15000, 15010, 65535} {
			server.serveGreeting(m, m.portOf(server, number).String(), "own")
			if got := m.readWithSNI(f, server, fmt.Sprint(number, ".", own)); !strings.HasPrefix(got, "own from ") {
				m.Errorf("port %d: got %q", number, got)
			}
		}
		for name, accepted := range forbidden {
			if accepted.Load() != 0 {
				m.Errorf("%s was reached", name)
			}
		}
	})
}

// Only a client with a certificate of this mesh makes Envoy connect to the application. Envoy has the bundle of the
// federated mesh, but does not use it here.
func TestWireServiceInboundClients(t *testing.T) {
	t.Parallel()
	forEachFamily(t, func(m kubeMesh) {
		peer := m.addPeer(resourcetest.PeerDomain)
		exporter := m.addPod("exporter", "payments", "8080")
		exporter.exportTo(m, "8080")
		m.setPod(exporter)
		server := m.addUnnamedPod("web-1", "web")
		accepted := server.serveGreeting(m, ":3306", "db")
		const ownID, peerID = "spiffe://" + trustDomain + "/ns/default/sa/client", "spiffe://" + resourcetest.PeerDomain + "/ns/default/sa/client"
		f := m.tlsClient("client")
		for name, certificates := range map[string][]tls.Certificate{
			"no certificate":                         nil,
			"a federated mesh":                       peer.Client(peerID).Certificates,
			"our identity, signed by the other mesh": peer.Client(ownID).Certificates,
			"its identity, signed by this mesh":      m.ca.Client(peerID).Certificates,
		} {
			stranger := tlsClient{pod: f.pod, conf: f.conf.Clone()}
			stranger.conf.Certificates = certificates
			for _, sni := range []string{"3306." + server.spec.UID, "3306.http." + server.spec.UID} {
				if got := m.readWithSNI(stranger, server, sni); got != "" {
					m.Errorf("%s, SNI %s: got %q", name, sni, got)
				}
			}
		}
		if got := m.readWithSNI(f, server, "3306."+server.spec.UID); !strings.HasPrefix(got, "db from ") || accepted.Load() != 1 {
			m.Errorf("a client of this mesh got %q, and the application accepted %d connections, want 1", got, accepted.Load())
		}
	})
}

// If a pod's network namespace is no longer mounted, or its listeners do not set it, its calls and the calls to it
// fail. Envoy never dials from the node instead.
func TestWireServiceWithoutNetns(t *testing.T) {
	t.Parallel()
	forEachFamily(t, func(m kubeMesh) {
		lost, other, plain := m.addPlainPod(), m.addUnnamedPod("web-1", "web"), m.addPlainPod()
		lost.spec = resourcetest.NewUnnamedPod("lost", "web")
		lost.spec.Netns, lost.spec.Addresses = m.TempDir()+"/pin", []netip.Addr{lost.Addr, lost.Addr6}
		if err := os.Symlink(lost.Path, lost.spec.Netns); err != nil {
			m.Fatal(err)
		}
		m.attachUnnamedPod(lost)
		if err := os.Remove(lost.spec.Netns); err != nil {
			m.Fatal(err)
		}
		m.edit = func(r proto.Message) {
			for _, chain := range r.(*listenerv3.Listener).GetFilterChains() {
				for _, f := range chain.GetFilters() { // a key of the same length keeps the encoding valid
					if config := f.GetTypedConfig(); config != nil {
						config.Value = bytes.ReplaceAll(config.GetValue(), []byte("bind_override"), []byte("bind_disabled"))
					}
				}
			}
		}
		stateless := m.addUnnamedPod("stateless", "web")
		var accepted []*atomic.Int64
		for i, tt := range []struct{ from, to *meshPod }{{lost, plain}, {lost, other}, {other, lost}, {stateless, m.addPlainPod()}, {other, stateless}} {
			accepted = append(accepted, tt.to.serveGreeting(m, ":8080", "web"))
			web, db := m.clusterIP(byte(i+1), httpPort), m.clusterIP(byte(i+1), 3306)
			m.setKubePort(web, "web", m.endpointAt(tt.to, 8080))
			m.setKubePort(db, "web", m.endpointAt(tt.to, 8080))
			if got := m.requestGreeting(tt.from.Client(m, web.String(), false)); !strings.HasPrefix(got, "503 ") {
				m.Errorf("case %d: a request got %q", i, got)
			}
			if got := m.readGreeting(tt.from, db.String()) + m.readGreeting(tt.from, m.portOf(tt.to, 8080).String()); got != "" {
				m.Errorf("case %d: a connection got %q", i, got)
			}
		}
		for i, n := range accepted {
			if n.Load() != 0 {
				m.Errorf("case %d: the application was reached", i)
			}
		}
	})
}

// Envoy forgets the addresses and ports that are no longer used, and keeps the connections to the others open.
func TestWireServiceForgetsAddresses(t *testing.T) {
	t.Parallel()
	forEachFamily(t, func(m kubeMesh) {
		for _, c := range resource.SharedServiceClusters(trustDomain, model.PortMode15009) {
			c.CleanupInterval = durationpb.New(50 * time.Millisecond)
			m.xds.Set(c)
		}
		client, server := m.addUnnamedPod("client", "client"), m.addUnnamedPod("web-1", "web")
		server.ServeTCP(m, ":5432", serveEcho)
		open := client.pingEcho(m, m.portOf(server, 5432).String())
		defer func() { _ = open.Close() }()
		m.readGreeting(server, m.portOf(client, 7000).String())
		for _, cluster := range []string{"cluster.pods|tcp.", "cluster.applications|tcp."} {
			m.envoy.Eventually(cluster+" has added two hosts and removed one", func() bool {
				return m.envoy.Stat(cluster+"membership_change") >= 3 && m.envoy.Stat(cluster+"membership_total") <= 1
			})
		}
		if err := echoByte(open); err != nil {
			m.Errorf("the open connection: %v", err)
		}
	})
}

// At a Service's port, the application gets none of the mesh's headers, and Envoy does not count the responses of each cluster by
// status.
func TestWireServiceHidesOwnHeaders(t *testing.T) {
	t.Parallel()
	forEachFamily(t, func(m kubeMesh) {
		client, server := m.addUnnamedPod("client", "client"), m.addUnnamedPod("web-1", "web", 8080)
		server.ServeHTTP(m, ":8080", http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
			for name := range r.Header {
				if strings.HasPrefix(name, "X-Portolan-") || name == "Connection" {
					m.Errorf("the application got the header %s", name)
				}
			}
		}))
		web := m.clusterIP(1, httpPort)
		m.setKubePort(web, "web", resource.KubeEndpoint{Target: m.portOf(server, 8080)})
		for _, head := range []string{
			"GET /safe HTTP/1.1\r\n\r\n",
			"GET /chunked HTTP/1.1\r\nTransfer-Encoding: chunked\r\n\r\n1\r\nx\r\n0\r\n\r\n",
			"POST /forged HTTP/1.1\r\nX-Portolan-Request: HTTP/1.1|GET|\r\n\r\n",
		} {
			_, response := client.sendHead(m, web.String(), strings.Replace(head, "\r\n", "\r\nHost: web\r\n", 1))
			if _ = response.Body.Close(); response.StatusCode != http.StatusOK {
				m.Errorf("%q: got %d", head, response.StatusCode)
			}
		}
		of := func(cluster string) map[string]int64 {
			return m.envoy.Stats(`^cluster\.` + cluster + `[^.]*\.upstream_rq_2xx$`)
		}
		if got := of(""); sumValues(got) != sumValues(of("xds")) {
			m.Errorf("Envoy counts statuses: %v", got)
		}
	})
}

// A pod without mesh hostnames can serve their ports, as Vitess does.
func TestWireServiceAtPortOfHostnames(t *testing.T) {
	t.Parallel()
	m := newKubeMesh(t, false)
	client, server := m.addUnnamedPod("client", "client"), m.addUnnamedPod("web-1", "web")
	for i, number := range []uint16{port.MeshHTTP, port.MeshTCP} {
		server.ServeHTTP(t, fmt.Sprint(":", number), wiretest.Echo("web"))
		web := m.clusterIP(byte(i+1), httpPort)
		m.setKubePort(web, "web", m.endpointAt(server, number))
		for _, address := range []string{web.String(), m.portOf(server, number).String()} {
			if got, err := tryRequest(client.Client(t, address, false), "web"); got.status != http.StatusOK {
				t.Errorf("port %d by %s: got %s, %v", number, address, describeResult(got), err)
			}
		}
	}
}
