package wire_test

import (
	"errors"
	"fmt"
	"io"
	"net/http"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/status"
)

// serveGRPC handles all streams with f, and returns the server and a client's channel.
func (p callPath) serveGRPC(f func(grpc.ServerStream) error) (*grpc.Server, *grpc.ClientConn) {
	p.Helper()
	server, l := p.newGRPCServer(f), p.server.Listen(p, ":8080")
	go func() { _ = server.Serve(l) }()
	return server, p.client.dialGRPCAt(p, p.address, p.host)
}

func (p callPath) newGRPCServer(f func(grpc.ServerStream) error, options ...grpc.ServerOption) *grpc.Server {
	server := grpc.NewServer(append(options, grpc.UnknownServiceHandler(func(_ any, s grpc.ServerStream) error { return f(s) }))...)
	p.Cleanup(server.Stop)
	return server
}

// sendFirst opens a stream, and sends one message.
func (p callPath) sendFirst(c *grpc.ClientConn, text string) (grpc.ClientStream, error) {
	s, err := openStream(p.Context(), c)
	if err == nil {
		err = s.SendMsg(&healthpb.HealthCheckRequest{Service: text})
	}
	return s, err
}

// A client gets all messages and the status although it has not closed its side, however far it is behind.
func TestWireGRPCResponseBeforeRequestEnds(t *testing.T) {
	t.Parallel()
	counts := map[string]int{"short": 20, "long": 1200}
	forEachCallPath(t, listCallRoutes(), func(p callPath) {
		_, c := p.serveGRPC(func(s grpc.ServerStream) error {
			first := new(healthpb.HealthCheckRequest)
			err := s.RecvMsg(first)
			for i := 0; i < counts[first.GetService()] && err == nil; i++ {
				err = s.SendMsg(&healthpb.HealthCheckRequest{Service: strings.Repeat("x", 10_000)})
			}
			return err
		})
		var wg sync.WaitGroup
		for _, name := range []string{"short", "short", "short", "long"} {
			wg.Go(func() {
				s, err := p.sendFirst(c, name)
				n := 0
				if err = errors.Join(err, passTimeouts(p.Context())); err == nil {
					_ = sendMany(s, 10) // the call may have ended
					n, err = receiveAll(s)
				}
				if n != counts[name] || err != nil {
					p.Errorf("got %d of %d messages, %v", n, counts[name], err)
				}
			})
		}
		wg.Wait()
	})
}

// The same holds for a plain HTTP/2 response, with or without trailers, also if it ends exactly where the client's window does.
func TestWireHTTP2ResponseBeforeRequestEnds(t *testing.T) {
	t.Parallel()
	const window = 4 << 20 // of Go's client
	forEachCallPath(t, listCallRoutes(), func(p callPath) {
		p.server.ServeHTTP(p, ":8080", http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			size, _ := strconv.ParseInt(r.URL.Query().Get("size"), 10, 64)
			_, _ = io.CopyN(w, zeros{}, size)
			if status := r.URL.Query().Get("status"); status != "" {
				w.Header().Set(http.TrailerPrefix+"Status", status)
			}
		}))
		var wg sync.WaitGroup
		for _, size := range []int64{window, window + 1<<20} {
			for _, trailer := range []string{"", "done"} {
				wg.Go(func() {
					n, trailers, err := p.readLate(fmt.Sprintf("/?size=%d&status=%s", size, trailer))
					if n != size || err != nil || trailers.Get("Status") != trailer {
						p.Errorf("got %d of %d bytes, %v, and the trailers %v, want %q", n, size, err, trailers, trailer)
					}
				})
			}
		}
		wg.Wait()
	})
}

// readLate sends an HTTP/2 request that never ends, and reads its response after a pause.
func (p callPath) readLate(target string) (int64, http.Header, error) {
	upload, open := io.Pipe()
	defer func() { _ = open.Close() }()
	request, _ := http.NewRequestWithContext(p.Context(), http.MethodPost, "http://"+p.host+target, upload)
	response, err := p.client.Client(p, p.address, true).Do(request)
	if err != nil {
		return 0, nil, err
	}
	defer func() { _ = response.Body.Close() }()
	_ = passTimeouts(p.Context())
	n, err := io.Copy(io.Discard, response.Body)
	return n, response.Trailer, err
}

// checkLostServer checks that the calls end with UNAVAILABLE after stop, whether or not their requests have ended.
func (p callPath) checkLostServer(stop func(*grpc.Server)) {
	p.Helper()
	server, c := p.serveGRPC(func(s grpc.ServerStream) error {
		err := sendMany(s, 1)
		<-s.Context().Done()
		return err
	})
	var streams []grpc.ClientStream
	for i := range 4 {
		s, err := p.sendFirst(c, "")
		if err == nil && i%2 == 0 {
			err = s.CloseSend()
		}
		if err != nil || s.RecvMsg(new(healthpb.HealthCheckRequest)) != nil {
			p.Fatalf("stream %d has no message: %v", i, err)
		}
		streams = append(streams, s)
	}
	stop(server)
	for i, s := range streams {
		if _, err := receiveAll(s); status.Code(err) != codes.Unavailable {
			p.Errorf("stream %d: got %v, want Unavailable", i, err)
		}
	}
}

func TestWireGRPCServerStops(t *testing.T) {
	t.Parallel()
	forEachCallPath(t, listCallRoutes(), func(p callPath) { p.checkLostServer((*grpc.Server).Stop) })
}

func TestWireGRPCServersEnvoyIsKilled(t *testing.T) {
	t.Parallel()
	p, nodes := startCallNodes(t, byClusterIP)
	p.checkLostServer(func(*grpc.Server) { nodes[serverSide].kill() })
}

// The calls of a burst that exceed a server's limit on streams wait, and each runs once.
func TestWireGRPCBurstAboveStreamLimit(t *testing.T) {
	t.Parallel()
	const calls = 40
	forEachCallPath(t, listCallRoutes(), func(p callPath) {
		// No call ends before all have arrived.
		var arrived atomic.Int64
		all := make(chan struct{})
		l, c := p.server.Listen(p, ":8080"), p.client.dialGRPCAt(p, p.address, p.host)
		server := p.newGRPCServer(func(s grpc.ServerStream) error {
			if arrived.Add(1) == calls {
				close(all)
			}
			select {
			case <-all:
			case <-s.Context().Done():
			}
			return nil
		}, grpc.MaxConcurrentStreams(4))
		results := make(chan error, calls)
		for range calls {
			go func() {
				s, err := p.sendFirst(c, "")
				if err == nil || errors.Is(err, io.EOF) {
					_, err = receiveAll(s)
				}
				results <- err
			}()
		}
		// Envoy has sent the whole burst when it gets the server's settings.
		_ = passTimeouts(p.Context())
		go func() { _ = server.Serve(l) }()
		for range calls {
			if err := receive(p, "a call's result", results); err != nil {
				p.Fatal(err)
			}
		}
		if arrived.Load() != calls {
			p.Errorf("the server has run %d calls, want %d", arrived.Load(), calls)
		}
	})
}
