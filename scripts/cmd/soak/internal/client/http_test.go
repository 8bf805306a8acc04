package client

import (
	"context"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"sync/atomic"
	"testing"
	"time"

	"github.com/portolan-mesh/portolan/scripts/cmd/soak/internal/model"
)

// If a request's dial hangs, Go gives it the next connection that becomes idle. The call must tell that wait from the response's.
func TestRequestBehindHungDial(t *testing.T) {
	t.Parallel()
	busy, hung := make(chan struct{}), make(chan struct{})
	released := make(chan time.Time, 1)
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/first" {
			close(busy)
			<-hung
			released <- time.Now()
		}
		_, _ = io.WriteString(w, "{}")
	}))
	defer server.Close()
	c := Client{Netns: "/proc/self/ns/net"}
	transport := c.NewTransport()
	dial := transport.DialContext
	var dials atomic.Int32
	transport.DialContext = func(ctx context.Context, network, address string) (net.Conn, error) {
		if dials.Add(1) == 1 {
			return dial(ctx, network, address)
		}
		close(hung)
		<-t.Context().Done()
		return nil, t.Context().Err()
	}
	get := func(path string) model.Call {
		port := netip.MustParseAddrPort(server.Listener.Addr().String()).Port()
		return c.Get(t.Context(), transport, model.Request{Via: model.ViaPodIP, Host: "127.0.0.1", Port: port, Path: path})
	}
	first := make(chan model.Call, 1)
	go func() { first <- get("/first") }()
	select {
	case <-busy:
	case call := <-first:
		t.Fatalf("the first request has ended early: %v", call)
	}

	second := get("/second")
	if second.Result != model.Served || !second.Dialed.Equal((<-first).Dialed) {
		t.Fatalf("got %v, want a response on the first connection", second)
	}
	if at := <-released; second.Sent.Before(at) {
		t.Errorf("the request was sent at %v, but its connection was busy until %v", second.Sent, at)
	}
}
