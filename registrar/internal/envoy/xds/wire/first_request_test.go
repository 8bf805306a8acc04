package wire_test

import (
	"fmt"
	"io"
	"net/http"
	"net/netip"
	"strings"
	"testing"

	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/resource"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/resourcetest"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/wiretest"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
	"github.com/portolan-mesh/portolan/registrar/internal/record/outcome"
)

// withUpload makes a request a POST with a body of unknown length.
func withUpload(body io.Reader) func(*http.Request) {
	return func(r *http.Request) { r.Method, r.Body = http.MethodPost, io.NopCloser(body) }
}

func withTrailer(r *http.Request) { r.Trailer = http.Header{"X-Sum": {"42"}} }

// startRequest sends a request in the background. The function that it returns waits for the result.
func (m *mesh) startRequest(c *http.Client, authority string, edit ...func(*http.Request)) (await func() result) {
	var got result
	done := make(chan error, 1)
	c.Timeout = waitTimeout
	go func() {
		var err error
		got, err = tryRequest(c, authority, edit...)
		done <- err
	}()
	return func() result {
		m.Helper()
		if err := <-done; err != nil {
			m.Fatalf("call %s: %v", authority, err)
		}
		return got
	}
}

// coldRoute is a way to a server for which Envoy has not requested the cluster yet.
type coldRoute struct {
	*mesh
	newClient func(h2c bool) *http.Client
	authority string
	headers   []string
}

func newColdHostname(t *testing.T, selector string, headers ...string) coldRoute {
	t.Helper()
	m := newMesh(t)
	client, server := m.addPod("client", "client", ""), m.addPod("payments-1", "payments", "8080")
	server.ServeHTTP(t, ":8080", wiretest.Echo("payments"))
	s := service{name: "payments", ports: "8080", identities: []string{server.spec.Identity.SPIFFE()}, vip: netip.MustParseAddr("198.18.0.5")}
	m.setService(s)
	m.setCluster(s, resourcetest.ParsePorts(t, "8080")[0], "payments."+domain+selector, "8080")
	m.setEndpoints("payments."+domain+selector, server)
	m.xds.Sync()
	return coldRoute{m, func(h2c bool) *http.Client { return client.Client(t, outboundHTTP, h2c) }, "payments." + domain, headers}
}

func newColdService(t *testing.T) coldRoute {
	t.Helper()
	m := newKubeMesh(t, false)
	client, server, at := m.addUnnamedPod("client", "client"), m.addUnnamedPod("web-1", "web"), m.clusterIP(1, httpPort)
	server.ServeHTTP(t, ":8080", wiretest.Echo("web"))
	m.setKubePort(at, "web", m.endpointAt(server, 8080))
	return coldRoute{m.mesh, func(h2c bool) *http.Client { return client.Client(t, at.String(), h2c) }, "web", nil}
}

func newColdIndex(t *testing.T) coldRoute {
	t.Helper()
	r := newColdHostname(t, "")
	r.indexed = true
	r.setRoutes()
	r.xds.Sync()
	return r
}

func newColdRoutedService(t *testing.T) coldRoute {
	t.Helper()
	r := newColdService(t)
	r.xds.Set(resource.ServiceRoutes(resource.NewRoutedService(netip.MustParseAddr("10.96.0.1"), resource.RoutedPort{Number: httpPort})))
	r.xds.Sync()
	return r
}

func newColdBackends(t *testing.T) coldRoute {
	t.Helper()
	m := newRoutedMesh(t)
	m.setRules(8080, model.HTTPRoute, "{backendRefs: [{MESH, name: v1, port: 8080}, {MESH, name: v2, port: 8080}]}")
	return coldRoute{m.mesh, func(h2c bool) *http.Client { return m.caller.Client(t, outboundHTTP, h2c) }, routedName, nil}
}

// countOpenRequests returns how many requests of applications Envoy is handling.
func (m *mesh) countOpenRequests() int {
	return int(m.envoy.Stat("http.out_http.downstream_rq_active"))
}

// The requests that wait for a cluster arrive whole, with or without a trailer and whatever their size, and their
// connections remain usable.
func TestWireFirstRequestWithBody(t *testing.T) {
	t.Parallel()
	for name, newRoute := range map[string]func(*testing.T) coldRoute{
		"hostname": func(t *testing.T) coldRoute { t.Helper(); return newColdHostname(t, "") },
		"subset":   func(t *testing.T) coldRoute { t.Helper(); return newColdHostname(t, "?v=2", "X-Aether-Subset-V: 2") },
		"Service":  newColdService, "backends": newColdBackends, "index": newColdIndex, "routed Service": newColdRoutedService,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			r := newRoute(t)
			r.xds.Stop()
			var checks []func()
			for _, h2c := range []bool{false, true} {
				for _, size := range []int64{0, 5, 700 << 10, 5 << 20} {
					checks = append(checks, r.startUpload(r.newClient(h2c), size, true), r.startUpload(r.newClient(h2c), size, false))
				}
			}
			r.envoy.Eventually("Envoy has all requests", func() bool {
				return r.countOpenRequests()+int(r.envoy.Stat("http.out_http.no_cluster")) == len(checks)
			})
			r.xds.Restart()
			for _, check := range checks {
				check()
			}
		})
	}
}

// startUpload starts a POST, and returns a function that checks its result and then repeats it with the same client.
func (r coldRoute) startUpload(c *http.Client, size int64, hasTrailer bool) (check func()) {
	start := func() func() result {
		return r.startRequest(c, r.authority, addHeaders(r.headers...), withUpload(io.LimitReader(zeros{}, size)), func(request *http.Request) {
			if request.TransferEncoding = []string{"chunked"}; hasTrailer {
				withTrailer(request)
			}
		})
	}
	first := start()
	return func() {
		r.Helper()
		for i, got := range []result{first(), start()()} {
			if got.status != http.StatusOK || got.seen.Bytes != size || (fmt.Sprint(got.seen.Trailer) == "map[X-Sum:[42]]") != hasTrailer {
				r.Errorf("request %d with %d bytes, trailer %t: got %d %q, and the server saw %d bytes and %v",
					i, size, hasTrailer, got.status, got.header.Get(resource.ReasonHeader), got.seen.Bytes, got.seen.Trailer)
			}
		}
	}
}

// A chunked request need not announce its trailer.
func TestWireFirstRequestWithUnannouncedTrailer(t *testing.T) {
	t.Parallel()
	m := newKubeMesh(t, false)
	client, server, at := m.addUnnamedPod("client", "client"), m.addUnnamedPod("web-1", "web"), m.clusterIP(1, httpPort)
	server.ServeHTTP(t, ":8080", wiretest.Echo("web"))
	m.setKubePort(at, "web", m.endpointAt(server, 8080))
	c := client.dialAndSend(t, at.String(), "POST / HTTP/1.1\r\nHost: web\r\nTransfer-Encoding: chunked\r\n\r\n1\r\nx\r\n0\r\nX-Sum: 42\r\n\r\n")
	if got := m.readResponse(c); got.seen.Trailer.Get("X-Sum") != "42" {
		t.Errorf("got %d %q", got.status, got.body)
	}
}

// The ingress for meshes that call without TLS waits for its clusters too.
func TestWireFirstExportedRequestWithTrailer(t *testing.T) {
	t.Parallel()
	m := newAccessMesh(t)
	m.addServer()
	m.serveEchoes(8080)
	w := m.addCleartextWays()[0]
	m.xds.Sync()
	m.envoy.Eventually("no listener is warming", func() bool { return m.envoy.Stat("listener_manager.total_listeners_warming") == 0 })
	for i := range 2 {
		if got := m.startRequest(w.client, w.authority, withUpload(strings.NewReader("body")), withTrailer)(); got.status != http.StatusOK {
			t.Errorf("request %d: got %d %q", i, got.status, got.body)
		}
	}
}

// A request that has waited for its cluster may send its trailer afterward.
func TestWireTrailerAfterCluster(t *testing.T) {
	t.Parallel()
	for _, h2c := range []bool{false, true} {
		r := newColdService(t)
		body, sender := io.Pipe()
		await := r.startRequest(r.newClient(h2c), r.authority, withUpload(io.MultiReader(strings.NewReader("start"), body)), withTrailer)
		r.envoy.Eventually("the request has reached the server's listener", func() bool { return r.envoy.Stat("http.in_http.downstream_rq_active") == 1 })
		_ = sender.Close()
		if got := await(); got.seen.Trailer.Get("X-Sum") != "42" {
			t.Errorf("h2c %t: got %d %q", h2c, got.status, got.body)
		}
	}
}

// A request with a trailer still fails if the registrar does not respond, or if it has no cluster to wait for.
func TestWireTrailerWithoutCluster(t *testing.T) {
	t.Parallel()
	r := newColdHostname(t, "")
	check := func(authority, want string) {
		t.Helper()
		got := r.startRequest(r.newClient(true), authority, withUpload(strings.NewReader("body")), withTrailer)()
		if reason := got.header.Get(resource.ReasonHeader); reason != want {
			t.Errorf("%s: got %d %q, want the reason %q", authority, got.status, reason, want)
		}
	}
	check("example.com", outcome.ReasonUnknownName)
	check("ghost."+domain, outcome.ReasonAbsentCluster)
	r.xds.Stop()
	check(r.authority, outcome.ReasonNoRegistrar)
	r.envoy.Eventually("no request is left", func() bool { return r.countOpenRequests() == 0 })
}

// The first copy for a mirror waits for its cluster too.
func TestWireFirstCopyWithTrailer(t *testing.T) {
	t.Parallel()
	for _, h2c := range []bool{false, true} {
		m := newRoutedMesh(t)
		cluster, listener := resource.Mirror()
		m.xds.Set(resource.MirrorCluster("default", resource.MirrorShare(1)), cluster, listener)
		m.xds.Sync()
		m.setRules(8080, model.HTTPRoute, "{filters: [{type: RequestMirror, requestMirror: {backendRef: {MESH, name: v2, port: 8080}}}], "+toV1+"}")
		got := m.sendRequest(m.caller.Client(t, outboundHTTP, h2c), routedName, withTarget("/mirrored"), withUpload(strings.NewReader("body")), withTrailer)
		if got.status != http.StatusOK {
			t.Fatalf("h2c %t: got %d %q", h2c, got.status, got.body)
		}
		m.envoy.Eventually("the copy has a result", func() bool { return len(m.copies) > 0 || m.envoy.Stat("http.mirror.no_cluster") > 0 })
		if len(m.copies) == 0 {
			t.Errorf("h2c %t: the mirror got no copy", h2c)
		}
	}
}
