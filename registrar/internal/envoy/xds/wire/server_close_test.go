package wire_test

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/wiretest"
)

// beginUnsized requests a response with this head, and returns when the client has read a first part. The server then writes to
// the connection that is returned.
func (p callPath) beginUnsized(l net.Listener, version, head string) (io.Reader, *net.TCPConn) {
	p.Helper()
	c := p.dial()
	c.send("GET / " + version + "\r\nHost: " + p.host + "\r\n\r\n")
	app, err := l.Accept()
	if err == nil {
		_, err = http.ReadRequest(bufio.NewReader(app))
	}
	if err != nil {
		p.Fatal(err)
	}
	p.Cleanup(func() { _ = app.Close() })
	_, _ = io.WriteString(app, "HTTP/1.1 200 OK\r\n"+head)
	response := c.readHead(http.MethodGet) //nolint:bodyclose // it closes with its connection
	if _, err := io.ReadFull(response.Body, make([]byte, len("part"))); err != nil {
		p.Fatal(err)
	}
	return response.Body, app.(*net.TCPConn)
}

// A response without a length, at the server or for an HTTP/1.0 client, is complete only if the server has completed it.
func TestWireUnsizedResponses(t *testing.T) {
	t.Parallel()
	const unsized, chunked, size = "\r\npart", "Transfer-Encoding: chunked\r\n\r\n4\r\npart\r\n", 3 << 20
	forEachCallPath(t, listCallRoutes(), func(p callPath) {
		l := p.server.Listen(p, ":8080")
		for _, version := range []string{"HTTP/1.1", "HTTP/1.0"} {
			for _, tt := range []struct {
				head                string
				isReset, isComplete bool
			}{{unsized, false, true}, {unsized, true, false}, {chunked, false, false}} {
				body, app := p.beginUnsized(l, version, tt.head)
				go func() {
					if tt.isComplete {
						_, _ = io.CopyN(app, zeros{}, size)
					} else if tt.isReset {
						_ = app.SetLinger(0)
					}
					_ = app.Close()
				}()
				if n, err := io.Copy(io.Discard, body); (err == nil) != tt.isComplete || tt.isComplete && n != size {
					p.Errorf("%s, %+v: got %d more bytes and %v", version, tt, n, err)
				}
			}
		}
	})
}

// An HTTP/1.0 client gets a reset if either Envoy is killed during its response.
func TestWireUnsizedResponseOfKilledEnvoy(t *testing.T) {
	t.Parallel()
	for _, r := range []route{byClusterIP, byPodAddress} {
		for _, killed := range []side{clientSide, serverSide} {
			t.Run(fmt.Sprint(r, "/", killed), func(t *testing.T) {
				t.Parallel()
				p, nodes := startCallNodes(t, r)
				body, _ := p.beginUnsized(p.server.Listen(t, ":8080"), "HTTP/1.0", "\r\npart")
				nodes[killed].kill()
				if _, err := io.Copy(io.Discard, body); !errors.Is(err, syscall.ECONNRESET) {
					t.Errorf("got %v, want a reset", err)
				}
			})
		}
	}
}

// A server that closes shortly after each response without announcing it, as uWSGI does, loses at most one request. When it keeps
// its connections again, Envoy reuses them again.
func TestWireUnannouncedCloses(t *testing.T) {
	t.Parallel()
	forEachCallPath(t, listCallRoutes(), func(p callPath) {
		var keepsAlive, wasReused atomic.Bool
		p.server.ServeTCP(p, ":8080", func(c *net.TCPConn) {
			for in, served := bufio.NewReader(c), 0; served == 0 || keepsAlive.Load(); served++ {
				request, err := http.ReadRequest(in)
				if err != nil {
					return
				}
				wasReused.Store(served > 0)
				_, _ = io.Copy(io.Discard, request.Body)
				_, _ = io.WriteString(c, emptyResponse)
			}
			_ = c.SetReadDeadline(time.Now().Add(50 * time.Millisecond))
			_, _ = c.Read(make([]byte, 1))
			_ = c.Close()
		})
		c := p.dial()
		got := countResults(40, func() string { return describeResult(c.exchange("POST /", formatBody("x"))) })
		if got["200"] < 39 {
			p.Errorf("got %v, want at most one failure", got)
		}
		keepsAlive.Store(true)
		wiretest.Eventually(p, "Envoy reuses a connection", func() bool {
			c.exchange("POST /", formatBody("x"))
			return wasReused.Load()
		})
	})
}
