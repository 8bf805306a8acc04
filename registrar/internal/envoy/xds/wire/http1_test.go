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
)

// serveRawHTTP1 returns a client of an HTTP/1.1 service. Its application is f, which gets every connection with
// its first request. The connection closes when f returns, so the response must announce that. Otherwise Envoy
// may send another request over it.
func serveRawHTTP1(t *testing.T, f func(c *net.TCPConn, in *bufio.Reader, request *http.Request)) *meshPod {
	t.Helper()
	m := newMesh(t)
	client, pod := m.addPod("client", "client", ""), m.addPod("payments-1", "payments", "8080")
	pod.ServeTCP(t, "0.0.0.0:8080", func(c *net.TCPConn) {
		in := bufio.NewReader(c)
		if request, err := http.ReadRequest(in); err == nil {
			f(c, in, request)
		}
	})
	m.setService(service{name: "payments", ports: "8080"})
	m.setEndpoints("payments.aether.internal", pod)
	m.xds.Sync()
	return client
}

// outboundHTTP is the address of a pod's outbound HTTP listener.
const outboundHTTP = "127.0.0.1:15001"

// sendHead sends text over a new connection from the pod and reads the head of the response.
func (p *meshPod) sendHead(tb testing.TB, address, text string) (net.Conn, *http.Response) {
	tb.Helper()
	c, err := p.DialContext(tb.Context(), "tcp", address)
	if err != nil {
		tb.Fatal(err)
	}
	tb.Cleanup(func() { _ = c.Close() })
	_ = c.SetDeadline(time.Now().Add(waitTimeout))
	_, _ = io.WriteString(c, text)
	response, err := http.ReadResponse(bufio.NewReader(c), nil)
	if err != nil {
		tb.Fatalf("%.100q: %v", text, err)
	}
	return c, response
}

// A response with both a length and chunks is read by its chunks, as clients do without the mesh. A request
// with both is refused, because two parsers may disagree on where it ends.
func TestWireLengthBesideChunks(t *testing.T) {
	t.Parallel()
	client := serveRawHTTP1(t, func(c *net.TCPConn, _ *bufio.Reader, request *http.Request) {
		_, _ = fmt.Fprintf(c, "HTTP/1.1 200 OK\r\nContent-Length: %s\r\nTransfer-Encoding: chunked\r\nConnection: close\r\n\r\nb\r\nhello world\r\n0\r\n\r\n", request.URL.Path[1:])
	})
	for _, length := range []string{"0", "5", "11", "500"} {
		_, got := client.sendHead(t, outboundHTTP, "GET /"+length+" HTTP/1.1\r\nHost: payments.aether.internal\r\n\r\n") //nolint:bodyclose // it closes with its connection
		if body, err := io.ReadAll(got.Body); got.StatusCode != http.StatusOK || string(body) != "hello world" || err != nil {
			t.Errorf("length %s: got %d %q, %v", length, got.StatusCode, body, err)
		}
	}
	if _, got := client.sendHead(t, outboundHTTP, "POST /5 HTTP/1.1\r\nHost: payments.aether.internal\r\nContent-Length: 5\r\nTransfer-Encoding: chunked\r\n\r\n0\r\n\r\n"); got.StatusCode != http.StatusBadRequest { //nolint:bodyclose // it closes with its connection
		t.Errorf("a request with both: got %d", got.StatusCode)
	}
}

// An application may respond before it has read a long request, as servers do when they reject it. A client
// that reads while it sends gets the response, although its next write fails.
func TestWireResponseBeforeBody(t *testing.T) {
	t.Parallel()
	client := serveRawHTTP1(t, func(c *net.TCPConn, _ *bufio.Reader, _ *http.Request) {
		_, _ = io.WriteString(c, "HTTP/1.1 413 Content Too Large\r\nContent-Length: 0\r\nConnection: close\r\n\r\n")
	})
	for range 20 {
		c, err := client.DialContext(t.Context(), "tcp", outboundHTTP)
		if err != nil {
			t.Fatal(err)
		}
		_ = c.SetDeadline(time.Now().Add(waitTimeout))
		head := "POST / HTTP/1.1\r\nHost: payments." + domain + "\r\nContent-Length: 1000000000000\r\n\r\n"
		go func() { _, _ = io.Copy(c, io.MultiReader(strings.NewReader(head), zeros{})) }()
		if line, err := bufio.NewReader(c).ReadString('\n'); !strings.HasPrefix(line, "HTTP/1.1 413 ") {
			t.Errorf("got %q, %v", line, err)
		}
		_ = c.Close()
	}
}

// A client and an application can upgrade to any protocol of the list, and bytes pass both ways. An Upgrade
// that clients send with every request is removed, so the application responds in HTTP. All others are refused
// with a reason.
func TestWireUpgrades(t *testing.T) {
	t.Parallel()
	client := serveRawHTTP1(t, func(c *net.TCPConn, in *bufio.Reader, request *http.Request) {
		protocol := request.Header.Get("Upgrade")
		if protocol == "" {
			_, _ = io.WriteString(c, "HTTP/1.1 200 OK\r\nContent-Length: 5\r\nConnection: close\r\n\r\nplain")
			return
		}
		_, _ = fmt.Fprintf(c, "HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: %s\r\n\r\n", protocol)
		_, _ = io.Copy(c, in)
	})
	for protocols, want := range map[string]struct {
		status int
		body   string
	}{
		"websocket tcp SPDY/3.1 connect-ip jboss-remoting activemq-remoting tailscale-control-protocol DERP alpn alpn-ping TCP spdy/3.1": {status: 101},
		"h2c TLS/1.0 tls/1.2 TLS/1.0,HTTP/1.1 HTTP/2.0 HTTP/3.0":                                                                         {200, "plain"},
		"IRC/6.9 ws": {403, "portolan: an http port does not pass this Upgrade"},
	} {
		for protocol := range strings.FieldsSeq(protocols) {
			c, got := client.sendHead(t, outboundHTTP, "POST / HTTP/1.1\r\nHost: payments.aether.internal\r\nConnection: Upgrade\r\nUpgrade: "+protocol+"\r\n\r\n") //nolint:bodyclose // it closes with its connection
			if got.StatusCode != want.status {
				t.Errorf("%s: got %d, want %d", protocol, got.StatusCode, want.status)
				continue
			}
			if got.StatusCode != http.StatusSwitchingProtocols {
				if body, err := io.ReadAll(got.Body); !strings.HasPrefix(string(body), want.body) || err != nil {
					t.Errorf("%s: got %q, %v", protocol, body, err)
				}
				continue
			}
			for _, word := range []string{"ping", "pong"} {
				_, _ = io.WriteString(c, word)
				if _, err := io.ReadFull(c, []byte(word)); err != nil {
					t.Errorf("%s: sent %s: %v", protocol, word, err)
				}
			}
			_ = c.(*net.TCPConn).CloseWrite()
			if rest, err := io.ReadAll(c); len(rest) > 0 || err != nil {
				t.Errorf("%s: after the end: %q, %v", protocol, rest, err)
			}
		}
	}
}
