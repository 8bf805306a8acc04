package wire_test

import (
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"
	"syscall"
	"testing"
	"time"

	"golang.org/x/net/http2"

	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/wiretest"
)

// A complete request arrives although its client closes or resets the connection without reading, as PHP scripts do. The first
// request also waits for its cluster and its connections.
func TestWireUnawaitedRequests(t *testing.T) {
	t.Parallel()
	forEachCallPath(t, listCallRoutes(), func(p callPath) {
		arrived := make(chan string, 1)
		p.server.ServeHTTP(p, ":8080", http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
			n, err := io.Copy(io.Discard, r.Body)
			arrived <- fmt.Sprint(r.URL.Path, " ", n, " ", err)
		}))
		for i := range 30 {
			c, size := p.dial(), []int{20, 0, 300 << 10}[i%3]
			c.send(p.formatRequest(fmt.Sprint("POST /", i), formatBody(strings.Repeat("x", size))))
			if i%2 == 1 && size < 1<<10 {
				_ = c.SetLinger(0)
			}
			_ = c.Close()
			if got, want := receive(p, fmt.Sprint("request ", i), arrived), fmt.Sprint("/", i, " ", size, " <nil>"); got != want {
				p.Fatalf("got the request %q, want %q", got, want)
			}
		}
	})
}

// A client that half-closes gets the responses to all its requests, and then EOF.
func TestWireHalfClosedClient(t *testing.T) {
	t.Parallel()
	forEachCallPath(t, listCallRoutes(), func(p callPath) {
		p.server.ServeHTTP(p, ":8080", http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			_, _ = io.CopyN(w, zeros{}, map[string]int64{"/small": 2, "/large": 8 << 20}[r.URL.Path])
		}))
		for _, paths := range [][]string{{"/small"}, {"/large"}, {"/small", "/large", "/small"}} {
			c, text := p.dial(), ""
			for _, path := range paths {
				text += p.formatRequest("GET "+path, "\r\n")
			}
			c.send(text)
			_ = c.CloseWrite()
			for _, path := range paths {
				if path == "/large" {
					_ = passTimeouts(p.Context()) // the client may read as slowly as it likes
				}
				if got := c.readWhole(http.MethodGet); got.status != http.StatusOK || len(got.body) != map[string]int{"/small": 2, "/large": 8 << 20}[path] {
					p.Errorf("%s of %v: got %d with %d bytes", path, paths, got.status, len(got.body))
				}
			}
			if rest, err := io.ReadAll(c.in); len(rest) > 0 || err != nil {
				p.Errorf("after %v: got %q, %v", paths, rest, err)
			}
		}
	})
}

// Envoy does not read while a pipelined request waits, so it handles the FIN long after the client has sent it.
func TestWireHalfCloseDuringPause(t *testing.T) {
	t.Parallel()
	forEachCallPath(t, []route{byMeshName, byClusterIP, toUnmeshed}, func(p callPath) {
		sizes := map[string]int{"/small": 2, "/large": 32 << 20}
		p.server.ServeHTTP(p, ":8080", http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			_, _ = io.CopyN(w, zeros{}, int64(sizes[r.URL.Path]))
		}))
		early, late := p.dial(), p.dial()
		requests := p.formatRequest("GET /large", "\r\n") + p.formatRequest("GET /small", "\r\n")
		early.send(requests)
		_ = early.CloseWrite()
		late.send(requests)
		_, _ = late.in.Peek(1)
		_ = late.CloseWrite()
		_ = passTimeouts(p.Context())
		for _, c := range []*callConn{early, late} {
			for _, path := range []string{"/large", "/small"} {
				if got := c.readWhole(http.MethodGet); got.status != http.StatusOK || len(got.body) != sizes[path] {
					p.Errorf("%s: got %d with %d bytes", path, got.status, len(got.body))
				}
			}
		}
	})
}

// A client can half-close between two parts of a response, also of the second one on its connection.
func TestWireHalfCloseDuringResponse(t *testing.T) {
	t.Parallel()
	forEachCallPath(t, listCallRoutes(), func(p callPath) {
		proceed := make(chan struct{}, 1)
		p.server.ServeHTTP(p, ":8080", http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if r.URL.Path == "/parts" {
				_ = http.NewResponseController(w).Flush()
				<-proceed
			}
			_, _ = io.WriteString(w, "end")
		}))
		for earlier := range 2 {
			c := p.dial()
			for range earlier {
				c.send(p.formatRequest("GET /whole", "\r\n"))
				c.readWhole(http.MethodGet)
			}
			c.send(p.formatRequest("GET /parts", "\r\n"))
			_, _ = c.in.Peek(1)
			_ = c.CloseWrite()
			time.Sleep(50 * time.Millisecond) // the FIN must have time to cancel the request
			proceed <- struct{}{}
			if got := c.readWhole(http.MethodGet); got.body != "end" {
				p.Errorf("after %d requests: got %d with the body %q", earlier, got.status, got.body)
			}
		}
	})
}

// The end of a client is not withheld if it has all its responses, or uses HTTP/2. A second for each would exceed the deadline.
func TestWireAnsweredClientCloses(t *testing.T) {
	t.Parallel()
	forEachCallPath(t, listCallRoutes(), func(p callPath) {
		p.server.ServeHTTP(p, ":8080", http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			n, _ := io.Copy(io.Discard, r.Body)
			_, _ = io.CopyN(w, zeros{}, n)
		}))
		post := func(c *callConn, size int) { c.exchange("POST /", formatBody(strings.Repeat("x", size))) }
		for name, use := range map[string]func(*callConn){
			"one request":  func(c *callConn) { post(c, 0) },
			"two requests": func(c *callConn) { post(c, 100<<10); post(c, 20) },
			"HTTP/2": func(c *callConn) {
				c.send(http2.ClientPreface + "\x00\x00\x00\x04\x00\x00\x00\x00\x00") // with empty settings
				_, _ = c.in.Peek(1)
			},
		} {
			const connections = 70
			deadline := time.Now().Add((connections - 10) * time.Second)
			for i := range connections {
				c := p.dial()
				use(c)
				_, _ = c.CloseWrite(), c.SetReadDeadline(deadline)
				if _, err := io.ReadAll(c.in); err != nil {
					p.Fatalf("%s, connection %d: %v", name, i, err)
				}
				_ = c.Close()
			}
		}
	})
}

// A half-closed client whose request is canceled gets a reset. With EOF, `nc -N` would print nothing and succeed.
func TestWireCanceledHalfClose(t *testing.T) {
	t.Parallel()
	forEachCallPath(t, listCallRoutes(), func(p callPath) {
		p.server.ServeHTTP(p, ":8080", http.HandlerFunc(func(http.ResponseWriter, *http.Request) { <-p.Context().Done() }))
		c := p.dial()
		c.send(p.formatRequest("GET /", "\r\n"))
		_ = c.CloseWrite()
		if got, err := io.ReadAll(c.in); !errors.Is(err, syscall.ECONNRESET) {
			p.Errorf("got %q and %v, want a reset", got, err)
		}
	})
}

// A client that closes during a response cancels it, although its server never pauses.
func TestWireAbandonedStream(t *testing.T) {
	t.Parallel()
	forEachCallPath(t, listCallRoutes(), func(p callPath) {
		canceled := make(chan struct{}, 1)
		p.server.ServeHTTP(p, ":8080", http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			for ; r.Context().Err() == nil; time.Sleep(20 * time.Millisecond) {
				_, _ = io.WriteString(w, "event")
				_ = http.NewResponseController(w).Flush()
			}
			canceled <- struct{}{}
		}))
		c := p.dial()
		c.send(p.formatRequest("GET /", "\r\n"))
		_, _ = c.in.Peek(1)
		_ = c.Close()
		receive(p, "the cancellation", canceled)
	})
}

// A client that gives up cancels its request, whether that is incomplete, unanswered or being answered.
func TestWireAbandonedRequests(t *testing.T) {
	t.Parallel()
	forEachCallPath(t, listCallRoutes(), func(p callPath) {
		events := make(chan string, 2)
		p.server.ServeHTTP(p, ":8080", http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if r.URL.Path == "/answered" {
				_ = http.NewResponseController(w).Flush()
			}
			events <- "began"
			_, _ = io.Copy(io.Discard, r.Body)
			<-r.Context().Done()
			events <- "canceled"
		}))
		for path, rest := range map[string]string{"/incomplete": "Content-Length: 2\r\n\r\nx", "/unanswered": formatBody("x"), "/answered": formatBody("")} {
			c := p.dial()
			c.send(p.formatRequest("POST "+path, rest))
			receive(p, "the request "+path, events)
			_ = c.Close()
			receive(p, "the cancellation of "+path, events)
		}
		wiretest.Eventually(p, "the client's pod has no connection to Envoy", func() bool {
			sockets, err := p.client.Run(p.Context(), "ss", "-Htn", "state", "close-wait")
			return err == nil && strings.TrimSpace(sockets) == ""
		})
	})
}

// A client's reset cancels its upload although the server has stopped reading it.
func TestWireResetDuringStalledUpload(t *testing.T) {
	t.Parallel()
	m := newKubeMesh(t, false)
	p := addCallPath(m, m, byClusterIP, 1)
	p.server.Listen(t, ":8080")
	c := p.dial()
	c.send(p.formatRequest("POST /", "Content-Length: 1000000000000\r\n\r\n"))
	(&actor{end: newStreamEnd(c.TCPConn, nil)}).fill()
	_, _ = c.SetLinger(0), c.Close()
	m.envoy.Eventually("Envoy has closed the connection", func() bool { return m.envoy.Stat("listener.out_http.downstream_cx_active") == 0 })
}
