package wire_test

import (
	"bytes"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/netip"
	"slices"
	"strings"
	"testing"

	"golang.org/x/net/http2"
	"golang.org/x/net/http2/hpack"
	"golang.org/x/sys/unix"

	"github.com/portolan-mesh/portolan/api/port"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/resource"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/resourcetest"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/wiretest"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
	"github.com/portolan-mesh/portolan/registrar/internal/record/outcome"
)

// encodeHTTP2 returns the bytes of a connection with one request. fields has names and values, separated by spaces.
func encodeHTTP2(fields string) string {
	var block, frames bytes.Buffer // writes to a buffer cannot fail
	encoder, framer := hpack.NewEncoder(&block), http2.NewFramer(&frames, nil)
	for pair := range slices.Chunk(strings.Fields(fields), 2) {
		_ = encoder.WriteField(hpack.HeaderField{Name: pair[0], Value: pair[1]})
	}
	_ = framer.WriteSettings()
	_ = framer.WriteHeaders(http2.HeadersFrameParam{StreamID: 1, BlockFragment: block.Bytes(), EndStream: true, EndHeaders: true})
	return http2.ClientPreface + frames.String()
}

// Each request that Envoy rejects counts and is logged once, as a failure of the dialed port.
func TestWireRejectedRequests(t *testing.T) {
	t.Parallel()
	const (
		head    = " HTTP/1.1\r\nHost: web.aether.internal\r\n"
		get     = ":scheme http :authority web.aether.internal :method GET "
		upgrade = "GET /" + head + "Connection: upgrade\r\nUpgrade: irc\r\n\r\n"
	)
	reasons := map[string]string{
		"CONNECT example.test:443" + head + "\r\n": outcome.ReasonConnect,
		upgrade:                                                    outcome.ReasonUnlistedUpgrade,
		"OPTIONS *" + head + "\r\n":                                outcome.ReasonInvalidRequest,
		"GET / HTTP/1.1\r\n\r\n":                                   outcome.ReasonInvalidRequest,
		"GET /a#b" + head + "\r\n":                                 outcome.ReasonInvalidRequest,
		"QUERY /" + head + "\r\n":                                  outcome.ReasonInvalidRequest,
		"GET /" + head + "a b: c\r\n\r\n":                          outcome.ReasonInvalidRequest,
		"POST /" + head + "Transfer-Encoding: gzip\r\n\r\n":        outcome.ReasonInvalidRequest,
		"GET /" + head + strings.Repeat("a: b\r\n", 1001) + "\r\n": outcome.ReasonLargeHeaders,

		encodeHTTP2(":method CONNECT :authority example.test:443"): outcome.ReasonConnect,
		encodeHTTP2(get): outcome.ReasonInvalidRequest,
		encodeHTTP2(get + ":path / connection close"):                 outcome.ReasonInvalidRequest,
		encodeHTTP2(get + ":path /a#b content-type application/grpc"): outcome.ReasonInvalidRequest,
		encodeHTTP2(get + ":path / " + strings.Repeat("a b ", 1001)):  outcome.ReasonInvalidRequest,
	}
	m := newKubeMesh(t, false, "--file-flush-interval-msec", "50")
	m.resolveAddress = func(at netip.AddrPort) (model.ServiceKey, port.Port, bool) {
		return model.ServiceKey{Namespace: "default", Name: "web"}, port.Port{Number: at.Port(), Protocol: port.HTTP}, true
	}
	for i := range 2 * len(reasons) {
		m.httpPorts = append(m.httpPorts, uint16(8000+i))
	}
	unnamed, named, server := m.addUnnamedPod("unnamed", "client"), m.addPod("named", "client", ""), m.addUnnamedPod("web-1", "web")
	m.lab.RedirectTCP(named.Pod, resourcetest.VIPRanges())
	m.xds.Sync()
	want := map[string]report{}
	for client, host := range map[*meshPod]string{unnamed: "10.96.0.1", named: "198.18.0.10"} {
		for request, reason := range reasons {
			number := fmt.Sprint(8000 + len(want))
			want[number] = failedOnce(outcome.ClassifyReason(reason))
			t.Logf("port %s: %.80q", number, request)
			client.dialAndSend(t, host+":"+number, request)
			m.awaitCallMetrics(`refused_requests_total{reporter="source",source_namespace="default",source_service="client",destination_namespace="default",` +
				fmt.Sprintf(`destination_service="web",port=%q,protocol="http",dialled="%s:%[1]s",reason=%[3]q} 1`, number, host, reason))
		}
	}
	m.awaitReports("source", want)

	// Once Envoy has the cluster, it knows the destination of some rejected requests itself.
	web := m.clusterIP(1, httpPort)
	server.ServeHTTP(t, ":8080", wiretest.Echo("web"))
	m.setKubePort(web, "web", m.endpointAt(server, 8080))
	m.requestGreeting(unnamed.Client(t, web.String(), false))
	if _, got := unnamed.sendHead(t, web.String(), upgrade); got.Header.Get(resource.ReasonHeader) != outcome.ReasonUnlistedUpgrade { //nolint:bodyclose // it closes with its connection
		t.Errorf("upgrade: got %v", got)
	}
	unsupported := []outcome.Failure{outcome.UnsupportedRequest}
	want["80"] = report{2, unsupported, unsupported}
	m.awaitReports("source", want)
}

// Applications see the changes to requests and connections that docs/reference/protocols.md lists.
func TestWireChangedRequests(t *testing.T) {
	t.Parallel()
	m := newKubeMesh(t, false)
	client, server, web := m.addUnnamedPod("client", "client"), m.addUnnamedPod("web-1", "web"), m.clusterIP(1, httpPort)
	m.setKubePort(web, "web", m.endpointAt(server, 8080))
	seen := make(chan string, 1)
	server.ServeHTTP(t, ":8080", http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		r.Header.Del("X-Forwarded-Client-Cert")
		seen <- fmt.Sprint(r.RequestURI, " ", r.Header)
	}))
	const head, added = " HTTP/1.1\r\nHost: web\r\n", " map[X-Forwarded-Proto:[http]]"
	for _, tc := range []struct{ request, want string }{
		{"GET http://example.test/a" + head + "\r\n", "/a" + added},
		{"GET /" + head + "x-forwarded-proto: https\r\nx-envoy-own: 1\r\n\r\n", "/ map[X-Envoy-Own:[1] X-Forwarded-Proto:[https]]"},
		{"GET /" + head + "x-envoy-internal: true\r\nx-envoy-retry-on: 5xx\r\nx-envoy-upstream-rq-timeout-ms: 1\r\n\r\n", "/" + added},
		{encodeHTTP2(":scheme http :authority web :method GET :path /é"), "/é" + added},
		{"GET /é" + head + "\r\n", "/%C3%A9" + added},
	} {
		client.dialAndSend(t, web.String(), tc.request)
		m.envoy.Eventually("the application gets "+tc.want, func() bool { return len(seen) > 0 })
		if got := <-seen; got != tc.want {
			t.Errorf("%q arrived as %q, want %q", tc.request, got, tc.want)
		}
	}

	// With SO_OOBINLINE, the server echoes the urgent byte of a direct connection.
	server.ServeTCP(t, ":5432", func(c *net.TCPConn) {
		controlSocket(t, c, func(fd int) error { return unix.SetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_OOBINLINE, 1) })
		_, _ = io.Copy(struct{ io.Writer }{c}, struct{ io.Reader }{c}) // hides splice, which stops at urgent data
	})
	for from, want := range map[*meshPod]string{m.addPlainPod(): "!b", client: "b"} {
		c := from.dialAndSend(t, m.portOf(server, 5432).String(), "a").(*net.TCPConn)
		_, _ = c.Read(make([]byte, 1))
		controlSocket(t, c, func(fd int) error { return unix.Send(fd, []byte("!"), unix.MSG_OOB) })
		_, _ = io.WriteString(c, "b")
		_ = c.CloseWrite()
		if got, err := io.ReadAll(c); string(got) != want {
			t.Errorf("urgent data: got %q, %v, want %q", got, err, want)
		}
	}
}

func controlSocket(tb testing.TB, c *net.TCPConn, f func(fd int) error) {
	tb.Helper()
	raw, err := c.SyscallConn()
	if err == nil {
		_ = raw.Control(func(fd uintptr) { err = f(int(fd)) }) // the connection is open
	}
	if err != nil {
		tb.Error(err)
	}
}
