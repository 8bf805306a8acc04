package wire_test

import (
	"cmp"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"log"
	"net"
	"net/http"
	"net/netip"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/portolan-mesh/portolan/api/port"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/resource"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/resourcetest"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/wiretest"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// setImport publishes one port of an imported service under its name, behind the ingress.
func (m *mesh) setImport(ingress netip.AddrPort, c resource.ServiceCluster) {
	m.Helper()
	cluster, err := resource.Cluster(c)
	if err != nil {
		m.Fatal(err)
	}
	m.xds.SetOnDemand(cluster)
	m.xds.Set(resource.Endpoints(resource.LoadAssignment{Name: c.Name, Endpoints: []resource.Endpoint{{Addr: ingress}}, Frames: c.Frames}))
	if c.Protocol != port.TCP && !strings.HasPrefix(c.Name, model.HTTPDestination) {
		m.vhosts[c.Name] = []resource.VirtualHost{
			{Name: c.Name, Domains: []string{c.Name}, Cluster: c.Name, Imported: true},
		}
		m.setRoutes()
	}
}

// An ingress of another mesh gets the SNI exactly as it chose it, over mutual TLS with the calling pod's
// certificate. Only a server that the other mesh's roots vouch for gets a request. That excludes a server in
// this mesh that claims the same identity, and a server in the other mesh with a different identity. Raw TCP
// reaches it by the service's address.
func TestWireImport(t *testing.T) {
	t.Parallel()
	m := newMesh(t)
	theirs := wiretest.NewCA(t)
	m.xds.Set(resource.Bundle(resourcetest.OwnerDomain, theirs.PEM))
	client := m.addPod("alice", "alice", "")
	ingress := &meshPod{Pod: m.lab.AddPod()}
	const payments = "spiffe://" + resourcetest.OwnerDomain + "/ns/shop/sa/payments"
	certificates := map[string]*tls.Config{ // by SNI
		"8080.payments.shop.mesh-b.mesh-a.example": theirs.Client(payments),
		"5432.payments.shop.mesh-b.mesh-a.example": theirs.Client(payments),
		"Ratings_1": theirs.Client("ingress.mesh-a.example"),
		"impostor":  m.ca.Client(payments),
		"other":     theirs.Client("spiffe://" + resourcetest.OwnerDomain + "/ns/shop/sa/orders"),
		"elsewhere": theirs.Client("ingress.mesh-c.example"),
	}
	for _, c := range certificates {
		c.ClientAuth, c.ClientCAs, c.NextProtos = tls.RequireAndVerifyClientCert, m.ca.Pool, []string{"h2", "http/1.1"}
		c.VerifyConnection = nil // it is for a client of the CA
	}
	conf := &tls.Config{GetConfigForClient: func(hello *tls.ClientHelloInfo) (*tls.Config, error) {
		return certificates[hello.ServerName], nil
	}}
	at := netip.AddrPortFrom(ingress.Addr, 15443)
	var delivered atomic.Int64
	server := &http.Server{TLSConfig: conf, ErrorLog: log.New(io.Discard, "", 0), Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		delivered.Add(1)
		_, _ = fmt.Fprintf(w, "%s %s %s", r.TLS.PeerCertificates[0].URIs[0], r.TLS.ServerName, r.Host)
	})}
	listener := ingress.Listen(t, at.String())
	go func() { _ = server.ServeTLS(listener, "", "") }()
	t.Cleanup(func() { _ = server.Close() })
	identities := []string{payments, "ingress.mesh-a.example"}
	for _, tt := range []struct {
		sni  string
		want int
	}{
		{"8080.payments.shop.mesh-b.mesh-a.example", 200}, {"Ratings_1", 200}, {"impostor", 503}, {"other", 503}, {"elsewhere", 503},
	} {
		c := resourcetest.ImportedCluster()
		c.Name, c.SNI, c.Identities = "payments."+tt.sni+".mesh-a.example", tt.sni, identities
		m.setImport(at, c)
		m.xds.Sync()
		before := delivered.Load()
		got := m.sendRequest(client.newHTTP1Client(t), c.Name)
		want := client.spec.Identity.SPIFFE() + " " + tt.sni + " " + c.Name
		if got.status != tt.want || tt.want == 200 && got.body != want {
			t.Errorf("SNI %s: got %d %q, want %d %q", tt.sni, got.status, got.body, tt.want, want)
		}
		if n := delivered.Load() - before; (n == 1) != (tt.want == 200) {
			t.Errorf("SNI %s: %d requests were delivered", tt.sni, n)
		}
	}

	vip := netip.MustParseAddrPort("198.18.0.20:5432")
	database := netip.AddrPortFrom(ingress.Addr, 15444)
	ingress.ServeTCP(t, database.String(), func(c *net.TCPConn) {
		tc := tls.Server(c, conf)
		if tc.HandshakeContext(t.Context()) == nil {
			_, _ = fmt.Fprintf(tc, "%s %s", tc.ConnectionState().PeerCertificates[0].URIs[0], tc.ConnectionState().ServerName)
			_ = tc.Close()
		}
	})
	c := resourcetest.ImportedCluster()
	c.Name, c.SNI, c.Protocol = vip.String(), "5432.payments.shop.mesh-b.mesh-a.example", port.TCP
	c.Frames = false // like any Go server with ALPN values, this one refuses a client that offers only others
	m.setImport(database, c)
	m.lab.RedirectTCP(client.Pod, resourcetest.VIPRanges(), vip)
	m.xds.Sync()
	if got, want := m.readGreeting(client, vip.String()), client.spec.Identity.SPIFFE()+" "+c.SNI; got != want {
		t.Errorf("raw TCP: got %q, want %q", got, want)
	}
	m.checkNoTimeouts()
}

// A port without an SNI is called without TLS. A connection carries at most 1,000 requests, so that an ingress
// which balances connections spreads a busy HTTP/2 client's requests.
func TestWireImportCleartext(t *testing.T) {
	t.Parallel()
	m := newMesh(t)
	client := m.addPod("alice", "alice", "")
	ingress := &meshPod{Pod: m.lab.AddPod()}
	connections := map[string]int{}
	ingress.ServeHTTP(t, netip.AddrPortFrom(ingress.Addr, 80).String(), http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		connections[r.RemoteAddr]++ // one request at a time
		_, _ = fmt.Fprintf(w, "%s %t", r.Host, r.TLS != nil)
	}))
	c := resourcetest.ImportedCluster()
	c.SNI, c.Identities = "", nil
	m.setImport(netip.AddrPortFrom(ingress.Addr, 80), c)
	m.xds.Sync()
	h2c := client.newH2CClient(t)
	for range 2001 {
		if got := m.sendRequest(h2c, c.Name); got.status != 200 || got.body != c.Name+" false" {
			t.Fatalf("got %d %q", got.status, got.body)
		}
	}
	if len(connections) != 3 {
		t.Errorf("2,001 requests over the connections %v, want 3", connections)
	}
}

// Requests carry the Host that the other mesh asks for, on every route to its cluster: by name, by
// destination address, and without an authority. A cluster without a Host keeps the client's.
func TestWireImportHost(t *testing.T) {
	t.Parallel()
	runWithBothTables(t, checkImportHost)
}

func checkImportHost(t *testing.T, indexed bool) {
	t.Helper()
	m := newMesh(t)
	m.indexed = indexed
	client, proxy := m.addPod("alice", "alice", ""), m.addPod("proxy", "front", "")
	proxy.spec.ByDestination = true
	m.setPod(proxy)
	m.lab.RedirectTCP(client.Pod, resourcetest.VIPRanges())
	m.lab.RedirectTCP(proxy.Pod, resourcetest.VIPRanges())
	ingress := &meshPod{Pod: m.lab.AddPod()}
	at := netip.AddrPortFrom(ingress.Addr, 80)
	ingress.ServeHTTP(t, at.String(), wiretest.Echo("ingress"))
	const name, vip = "shop.other.example:9090", "198.18.0.20:9090"
	for _, host := range []string{"b.shop.other.example", "Changed.example:8443", ""} {
		for _, cluster := range []string{name, model.HTTPDestination + vip} {
			c := resourcetest.ImportedCluster()
			c.Name, c.SNI, c.Identities, c.Host = cluster, "", nil, host
			m.setImport(at, c)
		}
		m.xds.Sync()
		m.envoy.Eventually("the clusters are active", func() bool { return m.envoy.Stat("cluster_manager.warming_clusters") == 0 })
		for _, tt := range []struct {
			from         *meshPod
			head, called string
		}{
			{client, "HTTP/1.1\r\nHost: " + name, name},
			{client, "HTTP/1.0", vip},
			{proxy, "HTTP/1.1\r\nHost: example.com", "example.com"},
			{proxy, "HTTP/1.0", vip},
		} {
			_, response := tt.from.sendHead(t, vip, "GET / "+tt.head+"\r\n\r\n") //nolint:bodyclose // it is closed with its connection
			got, err := readResult(response)
			if want := cmp.Or(host, tt.called); err != nil || got.status != 200 || got.seen.Host != want {
				t.Errorf("%s sends %q: got %d with Host %q, %v; want Host %q", tt.from.spec.ID, tt.head, got.status, got.seen.Host, err, want)
			}
			for header := range got.seen.Header {
				if strings.HasSuffix(header, "-Host") {
					t.Errorf("%s sends %q: the ingress got the header %s", tt.from.spec.ID, tt.head, header)
				}
			}
		}
		if got := m.sendRequest(client.newH2CClient(t), name); got.seen.Host != cmp.Or(host, name) {
			t.Errorf("HTTP/2: got Host %q, want %q", got.seen.Host, cmp.Or(host, name))
		}
	}
	m.checkNoTimeouts()
}

// Another product's raw TCP server is offered no ALPN value, and gets exactly the client's bytes and its half-close.
func TestWireImportWithoutFrames(t *testing.T) {
	t.Parallel()
	m := newMesh(t)
	theirs := wiretest.NewCA(t)
	m.xds.Set(resource.Bundle(resourcetest.OwnerDomain, theirs.PEM))
	client, ingress := m.addPod("alice", "alice", ""), &meshPod{Pod: m.lab.AddPod()}
	c := resourcetest.ImportedCluster()
	vip, at := netip.MustParseAddrPort("198.18.0.20:5432"), netip.AddrPortFrom(ingress.Addr, 15443)
	c.Name, c.Protocol, c.Frames = vip.String(), port.TCP, false
	certificate := theirs.Client(c.Identities[0])
	certificate.VerifyConnection = nil // it is for a client of the CA
	ingress.ServeTCP(t, at.String(), func(conn *net.TCPConn) {
		var offered []string
		tc := tls.Server(conn, &tls.Config{GetConfigForClient: func(hello *tls.ClientHelloInfo) (*tls.Config, error) {
			offered = hello.SupportedProtos
			return certificate, nil
		}})
		got, err := io.ReadAll(tc)
		_, _ = fmt.Fprintf(tc, "%q %q %v", offered, got, err)
		_ = tc.Close()
	})
	m.setImport(at, c)
	m.lab.RedirectTCP(client.Pod, resourcetest.VIPRanges(), vip)
	m.xds.Sync()
	conn, err := client.DialContext(t.Context(), "tcp", vip.String())
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	_ = conn.SetDeadline(time.Now().Add(waitTimeout))
	_, writeErr := io.WriteString(conn, "hello")
	closeErr := conn.(*net.TCPConn).CloseWrite()
	got, readErr := io.ReadAll(conn)
	if want, err := `[] "hello" <nil>`, errors.Join(writeErr, closeErr, readErr); err != nil || string(got) != want {
		t.Errorf("the server reports %q (%v), want %q", got, err, want)
	}
}
