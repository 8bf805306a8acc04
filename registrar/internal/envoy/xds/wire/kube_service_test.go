package wire_test

import (
	"crypto/tls"
	"fmt"
	"io"
	"maps"
	"net"
	"net/http"
	"net/netip"
	"testing"
	"time"

	listenerv3 "github.com/envoyproxy/go-control-plane/envoy/config/listener/v3"
	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/emptypb"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/portolan-mesh/portolan/api/port"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/resource"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/wiretest"
)

// Envoy requests a Service port's cluster with the first call. A port without a Service fails without a wait, works
// as soon as the Service exists, and fails again when it is deleted.
func TestWireServiceOnDemand(t *testing.T) {
	t.Parallel()
	forEachFamily(t, func(m kubeMesh) {
		client, server := m.addUnnamedPod("client", "client"), m.addUnnamedPod("web-1", "web")
		server.ServeHTTP(m, ":8080", wiretest.Echo("web"))
		server.serveGreeting(m, ":3306", "db")
		web, db := m.clusterIP(1, httpPort), m.clusterIP(1, 3306)
		names := []string{resource.KubeClusterName(port.ClassHTTP, web), resource.KubeClusterName(port.ClassTCP, db)}
		c := client.Client(m, web.String(), false)
		call := func() string { return m.requestGreeting(c) + ", " + m.readGreeting(client, db.String()) }
		const refused = "503 no such name or port, "
		checkAlways(m, "before the Service exists", refused, call)

		m.setKubePort(web, "web", m.endpointAt(server, 8080))
		m.setKubePort(db, "web", m.endpointAt(server, 3306))
		served := m.greetingFor(client, "web") + ", " + m.greetingFor(client, "db")
		m.envoy.Eventually("the Service is served", func() bool { return call() == served })

		m.xds.SetOnDemand(resource.Tombstone(names[0]), resource.Tombstone(names[1]))
		m.envoy.Eventually("the deleted Service is refused", func() bool { return call() == refused })
		if got, want := m.xds.Asked(), map[string]int{names[0]: 1, names[1]: 1}; !maps.Equal(got, want) {
			m.Errorf("Envoy requested %v, want %v", got, want)
		}
		m.checkNoTimeouts()
	})
}

// The application sees its caller's address, through a Service and at its own address. Two pods of one account
// therefore never share a connection. A pod can call its own Service.
func TestWireServiceCallerAddress(t *testing.T) {
	t.Parallel()
	forEachFamily(t, func(m kubeMesh) {
		first, second, server := m.addUnnamedPod("web-1", "web"), m.addUnnamedPod("web-2", "web"), m.addUnnamedPod("web-3", "web")
		server.ServeHTTP(m, ":8080", wiretest.Echo("web"))
		server.serveGreeting(m, ":3306", "db")
		web, db := m.clusterIP(1, httpPort), m.clusterIP(1, 3306)
		m.setKubePort(web, "web", m.endpointAt(server, 8080))
		m.setKubePort(db, "web", m.endpointAt(server, 3306))
		for range 3 {
			for _, client := range []*meshPod{first, second, server} {
				for _, at := range []netip.AddrPort{web, m.portOf(server, 8080)} {
					for _, h2c := range []bool{false, true} {
						if got, want := m.requestGreeting(client.Client(m, at.String(), h2c)), m.greetingFor(client, "web"); got != want {
							m.Errorf("%s calls %s, h2c %t: got %q, want %q", client.spec.ID, at, h2c, got, want)
						}
					}
				}
				for _, at := range []netip.AddrPort{db, m.portOf(server, 3306)} {
					if got, want := m.readGreeting(client, at.String()), m.greetingFor(client, "db"); got != want {
						m.Errorf("%s calls %s: got %q, want %q", client.spec.ID, at, got, want)
					}
				}
			}
		}
		// Each of the two other pods made three calls to the server's address in each round.
		if n := m.envoy.Stat("cluster.pods|tcp.ssl.handshake"); n != 2*3*3 {
			m.Errorf("%d calls to the address had TLS, want 18", n)
		}
	}, "--concurrency", "1") // one worker has one set of pools
}

// An endpoint outside the mesh gets its share of the calls, in plaintext and from the caller's address. Only these
// calls are counted as plaintext.
func TestWireServicePlaintext(t *testing.T) {
	t.Parallel()
	forEachFamily(t, func(m kubeMesh) {
		client := m.addUnnamedPod("client", "client")
		var webs, dbs []resource.KubeEndpoint
		want := map[string]int{}
		for i, p := range []*meshPod{m.addUnnamedPod("web-1", "web"), m.addUnnamedPod("web-2", "canary"), m.addPlainPod()} {
			name, offset := fmt.Sprint("pod", i), uint16(i) // a named target port may differ between pods
			p.ServeHTTP(m, fmt.Sprint(":", 8080+offset), wiretest.Echo(name))
			p.serveGreeting(m, fmt.Sprint(":", 3306+offset), name)
			webs, dbs = append(webs, m.endpointAt(p, 8080+offset)), append(dbs, m.endpointAt(p, 3306+offset))
			want[m.greetingFor(client, name)] = 10
		}
		web, db := m.clusterIP(1, httpPort), m.clusterIP(1, 3306)
		m.setKubePort(web, "web canary", webs...)
		m.setKubePort(db, "web canary", dbs...)
		c := client.Client(m, web.String(), false)
		if got := countResults(30, func() string { return m.requestGreeting(c) }); !maps.Equal(got, want) {
			m.Errorf("requests: got %v, want %v", got, want)
		}
		if got := countResults(30, func() string { return m.readGreeting(client, db.String()) }); !maps.Equal(got, want) {
			m.Errorf("connections: got %v, want %v", got, want)
		}
		const call = `{reporter="source",source_namespace="default",source_service="client",destination_namespace="default",destination_service="web",`
		m.awaitCallMetrics(
			`requests_total`+call+`port="80",protocol="http",code="200",grpc_status=""} 20`,
			`requests_total`+call+`port="80",protocol="http",mtls="false",code="200",grpc_status=""} 10`,
			`connections_total`+call+`port="3306",protocol="tcp",code="-"} 20`,
			`connections_total`+call+`port="3306",protocol="tcp",mtls="false",code="-"} 10`,
			`open_connections`+call+`port="3306",protocol="tcp",mtls="false"} 0`,
		)
	}, "--concurrency", "1") // each worker has its own round robin
}

// If an endpoint's certificate is refused, the call fails, and the application gets no connection, with or without
// TLS. A Service without identities accepts no certificate.
func TestWireServiceNoFallback(t *testing.T) {
	t.Parallel()
	forEachFamily(t, func(m kubeMesh) {
		client, server := m.addUnnamedPod("client", "client"), m.addUnnamedPod("web-1", "web")
		accepted := server.serveGreeting(m, ":8080", "web")
		for i, accounts := range []string{"other", ""} {
			web, db := m.clusterIP(byte(i+1), httpPort), m.clusterIP(byte(i+1), 3306)
			m.setKubePort(web, accounts, m.endpointAt(server, 8080))
			m.setKubePort(db, accounts, m.endpointAt(server, 8080))
			if got := m.requestGreeting(client.Client(m, web.String(), false)); got != "503 not allowed: certificate refused" {
				m.Errorf("accounts %q: a request got %q", accounts, got)
			}
			if got := m.readGreeting(client, db.String()); got != "" {
				m.Errorf("accounts %q: a connection got %q", accounts, got)
			}
		}
		m.readGreeting(client, m.portOf(server, 8080).String()) // the server accepts in order
		if n := accepted.Load(); n != 1 {
			m.Errorf("the application accepted %d connections, want only the last one", n)
		}
	})
}

// The load assignment alone changes the target port. An outdated endpoint never leads to the pod that has its address
// now, even if that pod has the same account and serves the port.
func TestWireServiceEndpointsChange(t *testing.T) {
	t.Parallel()
	forEachFamily(t, func(m kubeMesh) {
		client, server, successor := m.addUnnamedPod("client", "client"), m.addUnnamedPod("web-1", "web"), m.addUnnamedPod("job-1", "web")
		server.ServeHTTP(m, ":8080", wiretest.Echo("old"))
		server.ServeHTTP(m, ":8081", wiretest.Echo("new"))
		server.serveGreeting(m, ":3306", "old")
		server.serveGreeting(m, ":3307", "new")
		wrongRequests, wrongConnections := successor.serveGreeting(m, ":8081", "wrong"), successor.serveGreeting(m, ":3307", "wrong")
		web, db := m.clusterIP(1, httpPort), m.clusterIP(1, 3306)
		c := client.Client(m, web.String(), true)
		call := func() string { return m.requestGreeting(c) + ", " + m.readGreeting(client, db.String()) }
		both := func(name string) string { return m.greetingFor(client, name) + ", " + m.greetingFor(client, name) }

		m.setKubePort(web, "web", m.endpointAt(server, 8080))
		m.setKubePort(db, "web", m.endpointAt(server, 3306))
		checkAlways(m, "at first", both("old"), call)
		modified := m.envoy.Stat("cluster_manager.cluster_modified")

		m.setKubePort(web, "web", m.endpointAt(server, 8081), resource.KubeEndpoint{Target: m.portOf(successor, 8081), PodUID: "deleted"})
		m.setKubePort(db, "web", m.endpointAt(server, 3307), resource.KubeEndpoint{Target: m.portOf(successor, 3307), PodUID: "deleted"})
		m.envoy.Eventually("calls reach the new port", func() bool { return call() == both("new") })
		checkAlways(m, "beside an outdated endpoint", both("new"), call)
		if n := wrongRequests.Load() + wrongConnections.Load(); n != 0 {
			m.Errorf("the pod with the reused address got %d connections", n)
		}
		if m.envoy.Stat("listener.in.no_filter_chain_match") == 0 {
			m.Error("the outdated endpoint was never tried")
		}
		if n := m.envoy.Stat("cluster_manager.cluster_modified") - modified; n != 0 {
			m.Errorf("%d clusters were modified", n)
		}
	}, "--concurrency", "1")
}

// The dialed address alone selects the Service, and the application gets the Host that the client sent. If there is
// none, it gets the dialed address. Headers that select pods of a mesh name are passed on.
func TestWireServiceHost(t *testing.T) {
	t.Parallel()
	forEachFamily(t, func(m kubeMesh) {
		client, server := m.addUnnamedPod("client", "client"), m.addUnnamedPod("web-1", "web", 8080)
		server.ServeHTTP(m, ":8080", wiretest.Echo("web"))
		web := m.clusterIP(1, httpPort)
		m.setKubePort(web, "web", resource.KubeEndpoint{Target: m.portOf(server, 8080)}) // without a UID
		for _, at := range []string{web.String(), m.portOf(server, 8080).String()} {
			for _, host := range []string{"web", "web.default.svc.cluster.local.:80", "Example.org.", "orders.shop." + domain, at, ""} {
				request, want := "GET / HTTP/1.1\r\nHost: "+host+"\r\n", host
				if host == "" {
					request, want = "GET / HTTP/1.0\r\n", at
				}
				_, response := client.sendHead(m, at, request+"x-aether-pod: other\r\nx-portolan-destination: pods|tcp\r\n\r\n")
				got, err := readResult(response)
				_ = response.Body.Close()
				if err != nil || got.seen.Host != want || got.seen.Header.Get("X-Aether-Pod") != "other" {
					m.Errorf("%q to %s: got %d, %+v, %v", request, at, got.status, got.seen, err)
				}
			}
		}
	})
}

// The calls on one gRPC connection are balanced over the pods, which learn the caller's identity.
func TestWireServiceGRPC(t *testing.T) {
	t.Parallel()
	forEachFamily(t, func(m kubeMesh) {
		client := m.addUnnamedPod("client", "client")
		var endpoints []resource.KubeEndpoint
		for _, name := range []string{"web-1", "web-2"} {
			server := grpc.NewServer(grpc.UnknownServiceHandler(func(_ any, s grpc.ServerStream) error {
				xfcc := metadata.ValueFromIncomingContext(s.Context(), "x-forwarded-client-cert")
				return s.SendMsg(wrapperspb.String(fmt.Sprint(name, " ", len(xfcc) == 1 && hasURI(xfcc[0], client.spec.Identity.SPIFFE()))))
			}))
			p := m.addUnnamedPod(name, "web")
			l := p.Listen(m, ":9090")
			go func() { _ = server.Serve(l) }()
			m.Cleanup(server.Stop)
			endpoints = append(endpoints, m.endpointAt(p, 9090))
		}
		web := m.clusterIP(1, httpPort)
		m.setKubePort(web, "web", endpoints...)
		c := client.dialGRPCAt(m, web.String(), "web")
		got := countResults(10, func() string {
			reply := new(wrapperspb.StringValue)
			if err := c.Invoke(m.Context(), "/test.Web/Get", new(emptypb.Empty), reply); err != nil {
				return err.Error()
			}
			return reply.GetValue()
		})
		if want := map[string]int{"web-1 true": 5, "web-2 true": 5}; !maps.Equal(got, want) {
			m.Errorf("got %v, want %v", got, want)
		}
	})
}

// On a port that is only named http, the first bytes decide: TLS passes as raw TCP, and a connection without any is closed
// before it reaches the server.
func TestWireServiceNotHTTP(t *testing.T) {
	t.Parallel()
	forEachFamily(t, func(m kubeMesh) {
		client, server := m.addUnnamedPod("client", "client"), m.addUnnamedPod("web-1", "web")
		secure := &tls.Config{Certificates: m.ca.Client("web.example").Certificates, MinVersion: tls.VersionTLS13}
		server.ServeTCP(m, ":8443", func(c *net.TCPConn) {
			conn := tls.Server(c, secure)
			_, _ = io.WriteString(conn, "secret")
			_ = conn.CloseWrite()
		})
		server.serveGreeting(m, ":3306", "db")
		web, db := m.clusterIP(1, httpPort), m.clusterIP(2, httpPort)
		m.setKubePort(web, "web", m.endpointAt(server, 8443))
		m.setKubePort(db, "web", m.endpointAt(server, 3306))
		c, err := client.DialContext(m.Context(), "tcp", web.String())
		if err != nil {
			m.Fatal(err)
		}
		defer func() { _ = c.Close() }()
		if got, err := io.ReadAll(tls.Client(c, m.ca.Client())); string(got) != "secret" {
			m.Errorf("TLS: got %q, %v", got, err)
		}
		if n := m.envoy.Stat("listener.out_http.downstream_pre_cx_timeout"); n != 0 {
			m.Errorf("Envoy waited for %d connections", n)
		}

		m.edit = func(r proto.Message) {
			r.(*listenerv3.Listener).ListenerFiltersTimeout = durationpb.New(100 * time.Millisecond)
		}
		silent := m.addUnnamedPod("silent", "client")
		if got, err := io.ReadAll(silent.dialAndSend(m, db.String(), "")); len(got) > 0 || err != nil {
			m.Errorf("a silent client: got %q, %v, want the connection closed", got, err)
		}
	})
}

// A port that the pod lists as HTTP is HTTP for every caller, so no caller can forge its identity. On other ports, raw
// TCP passes unchanged.
func TestWireServiceListedHTTP(t *testing.T) {
	t.Parallel()
	forEachFamily(t, func(m kubeMesh) {
		client, server := m.addUnnamedPod("client", "client"), m.addUnnamedPod("web-1", "web", 8080)
		const forged = "By=somebody;Hash=0123456789abcdef0123456789abcdef;URI=spiffe://td.test/ns/default/sa/admin"
		for number, listed := range map[uint16]bool{8080: true, 808: false, 18080: false} {
			server.ServeHTTP(m, fmt.Sprint(":", number), wiretest.Echo("web"))
			m.setKubePort(m.clusterIP(1, number), "web", m.endpointAt(server, number))
			for _, at := range []netip.AddrPort{m.clusterIP(1, number), m.portOf(server, number)} {
				for _, h2c := range []bool{false, true} {
					got := m.sendRequest(client.Client(m, at.String(), h2c), "web", func(r *http.Request) { r.Header.Set("X-Forwarded-Client-Cert", forged) })
					if xfcc := got.seen.Header.Get("X-Forwarded-Client-Cert"); hasURI(xfcc, client.spec.Identity.SPIFFE()) != listed || (xfcc == forged) == listed {
						m.Errorf("%s, h2c %t: got %d and %q", at, h2c, got.status, xfcc)
					}
				}
			}
		}
	})
}
