package wire_test

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/resource"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/wiretest"
	"github.com/portolan-mesh/portolan/registrar/internal/record/outcome"
)

// closingServer closes a connection instead of responding, as the query of a request says.
type closingServer struct {
	attempts sync.Map // by path
	// wasReused has the paths whose first attempt has come on a connection that had served two requests. After only one, a close
	// would keep Envoy from reusing the next connections.
	wasReused sync.Map
}

func (s *closingServer) count(path string) *atomic.Int32 {
	n, _ := s.attempts.LoadOrStore(path, new(atomic.Int32))
	return n.(*atomic.Int32)
}

func (s *closingServer) serve(ctx context.Context, c *net.TCPConn) {
	for in, served := bufio.NewReader(c), 0; ; served++ {
		request, err := http.ReadRequest(in)
		if err != nil {
			return
		}
		how, isFirst := request.URL.RawQuery, s.count(request.URL.Path).Add(1) == 1
		if isFirst && served > 1 {
			s.wasReused.Store(request.URL.Path, true)
		}
		switch {
		case how == "" || !isFirst && how != "always":
			_, _ = io.WriteString(c, emptyResponse)
			continue
		case how == "partial":
			_, _ = io.WriteString(c, "HTTP/1.1 200 OK\r\n")
		case how == "late":
			_ = passTimeouts(ctx)
		}
		return
	}
}

// A safe request without a body is repeated once if it meets the close of a reused connection. No other request is, and none that
// the server has had time to run.
func TestWireRetrySafeRequests(t *testing.T) {
	t.Parallel()
	forEachCallPath(t, []route{byMeshName, byClusterIP}, func(p callPath) {
		s, requests := new(closingServer), 0
		p.server.ServeTCP(p, ":8080", func(c *net.TCPConn) { s.serve(p.Context(), c) })
		send := func(c *callConn, method, query, rest string) (path, got string) {
			requests++
			path = fmt.Sprint("/", requests)
			return path, fmt.Sprint(describeResult(c.exchange(method+" "+path+"?"+query, rest)), ", ", s.count(path).Load())
		}
		const failed = "503 " + outcome.ReasonClosedEarly
		if _, got := send(p.dial(), "GET", "once", "\r\n"); got != failed+", 1" {
			p.Errorf("on a new connection: got %q", got)
		}
		for _, tt := range []struct{ method, query, rest, want string }{
			{"GET", "once", "\r\n", "200, 2"},
			{"HEAD", "once", "\r\n", "200, 2"},
			{"OPTIONS", "once", "Content-Length: 0\r\n\r\n", "200, 2"},
			{"GET", "always", "\r\n", failed + ", 2"},
			{"GET", "late", "\r\n", failed + ", 1"},
			{"GET", "partial", "\r\n", "502 " + outcome.ReasonInvalidResponse + ", 1"},
			{"GET", "once", "Content-Length: 1\r\n\r\nx", failed + ", 1"},
			{"GET", "once", "Transfer-Encoding: chunked\r\n\r\n1\r\nx\r\n0\r\n\r\n", failed + ", 1"},
			{"POST", "once", "Content-Length: 0\r\n\r\n", failed + ", 1"},
			{"POST", "once", "X-Portolan-Request: HTTP/1.1|GET|\r\n\r\n", failed + ", 1"},
			{"PUT", "once", "Content-Length: 0\r\n\r\n", failed + ", 1"},
			{"DELETE", "once", "\r\n", failed + ", 1"},
		} {
			var path, got string
			wiretest.Eventually(p, "Envoy reuses a connection before its idle timeout", func() bool {
				c := p.dial()
				send(c, "GET", "", "\r\n")
				send(c, "GET", "", "\r\n")
				path, got = send(c, tt.method, tt.query, tt.rest)
				_, ok := s.wasReused.Load(path)
				return ok
			})
			if got != tt.want {
				p.Errorf("%s ?%s %q: got %q, want %q", tt.method, tt.query, tt.rest, got, tt.want)
			}
		}
	})
}

// A request that an application has read stays at that pod, even if the retry finds the port closed.
// Later requests, which reach no application there, go to the other pod.
func TestWireRetryStaysAtPod(t *testing.T) {
	t.Parallel()
	m := newMesh(t)
	client := m.addPod("client", "client", "").newHTTP1Client(t)
	crashing, other := m.addPod("crashing", "payments", "8080"), m.addPod("other", "payments", "8080")
	other.ServeHTTP(t, "0.0.0.0:8080", wiretest.Echo("other"))
	listener := crashing.Listen(t, "0.0.0.0:8080")
	var crashed atomic.Bool
	go func() {
		for c, err := listener.Accept(); err == nil; c, err = listener.Accept() {
			in := bufio.NewReader(c)
			_, _ = http.ReadRequest(in)
			_, _ = io.WriteString(c, emptyResponse)
			if _, err := http.ReadRequest(in); err == nil { // only a reused connection has a retry
				crashed.Store(true)
				_ = listener.Close()
			}
			_ = c.Close()
		}
	}()
	m.setService(service{name: "payments", ports: "8080"})
	m.setEndpoints("payments."+domain, crashing, other)
	m.xds.Sync()
	var got result
	wiretest.Eventually(t, "a request reaches the crashing pod", func() bool {
		got = m.sendRequest(client, "payments."+domain)
		return crashed.Load()
	})
	if got.status != http.StatusServiceUnavailable || got.header.Get(resource.ReasonHeader) != "connection ended without an answer" {
		t.Errorf("the request that was read got %d %v, want 503 with the reason for a closed connection", got.status, got.header)
	}
	for range 10 {
		if got := m.sendRequest(client, "payments."+domain); got.status != http.StatusOK {
			t.Errorf("a later request got %d %q", got.status, got.body)
		}
	}
}
