package callers

import (
	"bufio"
	"context"
	"errors"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/portolan-mesh/portolan/scripts/harness/answer"
	"github.com/portolan-mesh/portolan/scripts/harness/programtest"
	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

// An argument is parsed into one target, or rejected with the reason.
func TestParseTarget(t *testing.T) {
	t.Parallel()
	tests := []struct {
		arg     string
		want    Target
		wantErr string
	}{
		{arg: "http://payments.aether.internal?rate=50", want: Target{Protocol: "http", Address: "payments.aether.internal", Rate: 50}},
		{arg: "grpc://payments:9090?rate=0.5&hold=2s", want: Target{Protocol: "grpc", Address: "payments:9090", Port: 9090, Rate: 0.5, Hold: 2 * time.Second}},
		{arg: "tcp://payments:5432?rate=1", want: Target{Protocol: "tcp", Address: "payments:5432", Port: 5432, Rate: 1}},
		{arg: "tcp://payments:5432?rate=20&hold=1h&every=1s&calls=100", want: Target{Protocol: "tcp", Address: "payments:5432", Port: 5432, Rate: 20, Hold: time.Hour, Every: time.Second, Calls: 100}},
		{arg: "http://payments?rate=120&open=8", want: Target{Protocol: "http", Address: "payments", Rate: 120, Open: 8}},
		{arg: "http://payments?rate=1&fresh=true", want: Target{Protocol: "http", Address: "payments", Rate: 1, Fresh: true}},
		{arg: "http://payments?rate=1&fresh=often", wantErr: "often"},
		{arg: "http://payments?rate=1&open=-1", wantErr: "want a number of calls"},
		{arg: "http://payments?rate=1&calls=-1", wantErr: "want a number of calls"},
		{arg: "udp://payments:53?rate=1", wantErr: "want http, post, grpc or tcp://"},
		{arg: "payments:8080", wantErr: "want http, post, grpc or tcp://"},
		{arg: "tcp://payments:5432/path?rate=1", wantErr: "only http and post can have a path"},
		{arg: "http://payments:99999?rate=1", wantErr: "99999"},
		{arg: "http://payments", wantErr: "want a rate above 0"},
		{arg: "http://payments?rate=NaN", wantErr: "want a rate above 0"},
		{arg: "http://payments?rate=1&hold=1s", wantErr: "only grpc and tcp can be held"},
		{arg: "http://payments?rate=1&burst=2", wantErr: `unknown option "burst"`},
		{arg: "tcp://payments?rate=1", wantErr: "want a port"},
	}
	for _, tt := range tests {
		t.Run(tt.arg, func(t *testing.T) {
			got, err := ParseTarget(tt.arg)
			if tt.wantErr != "" {
				if err == nil || !strings.Contains(err.Error(), tt.wantErr) {
					t.Fatalf("got %v, want an error with %q", err, tt.wantErr)
				}
				return
			}
			if diff := cmp.Diff(tt.want, got); diff != "" || err != nil {
				t.Errorf("%v (-want +got):\n%s", err, diff)
			}
		})
	}
}

// A request is never retried, even if the server closes a keep-alive connection instead of responding.
func TestNothingIsRepeated(t *testing.T) {
	t.Parallel()
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	var received atomic.Int32
	go func() {
		for {
			conn, err := listener.Accept()
			if err != nil {
				return
			}
			go func() {
				defer conn.Close()
				reader := bufio.NewReader(conn)
				for i := 0; ; i++ {
					req, err := http.ReadRequest(reader)
					if err != nil {
						return
					}
					_, _ = io.Copy(io.Discard, req.Body)
					received.Add(1)
					if i == 1 {
						return
					}
					_, _ = io.WriteString(conn, "HTTP/1.1 200 OK\r\nX-Pod: p1\r\nX-Port: 8080\r\nContent-Length: 0\r\n\r\n")
				}
			}()
		}
	}()
	t.Cleanup(func() { _ = listener.Close() })

	for _, protocol := range []string{"http", "post"} {
		received.Store(0)
		c := newCaller(Target{Protocol: protocol, Address: listener.Addr().String(), Port: 8080})
		t.Cleanup(c.close)
		for i, want := range []answer.Outcome{answer.Answered, answer.Reset, answer.Answered} {
			var got answer.Call
			c.call(t.Context(), nil, &got)
			if got.Outcome != want || want == answer.Answered && got.Origin != (answer.Origin{Pod: "p1", Port: 8080}) {
				t.Errorf("%s %d: %+v, want %s", protocol, i, got, want)
			}
		}
		if n := received.Load(); n != 3 {
			t.Errorf("%s: the server received %d requests, want 3", protocol, n)
		}
	}
}

// Target.Calls limits the number of calls.
func TestNumberOfCalls(t *testing.T) {
	t.Parallel()
	address := programtest.FreeAddress(t, 15432).String() + ":15432" // every call is refused
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	calls, want := 0, 3
	Run(ctx, []Target{{Protocol: "tcp", Address: address, Port: 1, Rate: 1000, Calls: want}}, func(answer.Call) {
		if calls++; calls > want {
			cancel()
		}
	})
	if calls != want {
		t.Errorf("%d calls, want %d", calls, want)
	}
}

// Requests share a connection unless Target.Fresh is set, and each call reports whether it has dialed.
func TestFreshConnections(t *testing.T) {
	t.Parallel()
	server := httptest.NewServer(http.NotFoundHandler())
	t.Cleanup(server.Close)
	const calls = 5
	for fresh, want := range map[bool]int{false: 1, true: calls} {
		dialed := 0
		target := Target{Protocol: "http", Address: server.Listener.Addr().String(), Port: 1, Rate: 1e6, Calls: calls, Open: 1, Fresh: fresh}
		Run(t.Context(), []Target{target}, func(c answer.Call) {
			if c.Dialed {
				dialed++
			}
		})
		if dialed != want {
			t.Errorf("fresh=%v: %d of %d calls have dialed, want %d", fresh, dialed, calls, want)
		}
	}
}

// Calls that are due simultaneously queue for one of Target.Open connections, and none is dropped.
func TestOpenCalls(t *testing.T) {
	t.Parallel()
	const open, calls = 3, 200
	var connections atomic.Int32
	full := make(chan struct{})
	server := httptest.NewUnstartedServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		select {
		case <-full:
		case <-r.Context().Done():
		}
	}))
	server.Config.ConnState = func(_ net.Conn, state http.ConnState) {
		if state == http.StateNew && connections.Add(1) == open {
			close(full)
		}
	}
	server.Start()
	defer server.Close()
	answered := 0
	target := Target{Protocol: "http", Address: server.Listener.Addr().String(), Port: 1, Rate: 1e6, Calls: calls, Open: open}
	Run(t.Context(), []Target{target}, func(c answer.Call) {
		if c.Outcome == answer.Answered {
			answered++
		}
	})
	if n := connections.Load(); answered != calls || n != open {
		t.Errorf("%d calls were answered over %d connections, want %d over %d", answered, n, calls, open)
	}
}

// Calls start at the target rate even while earlier calls are open, and a refused connection is reported as
// Refused.
func TestRate(t *testing.T) {
	t.Parallel()
	// The address is dialed after it is closed, so no other socket may get it.
	listener, err := net.Listen("tcp", programtest.FreeAddress(t, 15432).String()+":15432")
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(wait.Context(t))
	defer cancel()
	open := make(chan net.Conn, 20)
	go func() {
		for range cap(open) {
			conn, err := listener.Accept()
			if errors.Is(err, net.ErrClosed) {
				return
			}
			open <- conn
		}
		// All calls are open at the same time. The next one is refused.
		_ = listener.Close()
		for range cap(open) {
			_ = (<-open).Close()
		}
	}()
	var calls []answer.Call
	Run(ctx, []Target{{Protocol: "tcp", Address: listener.Addr().String(), Port: 1, Rate: 200}}, func(c answer.Call) {
		if calls = append(calls, c); c.Outcome == answer.Refused {
			cancel()
		}
	})
	resets := 0
	for _, c := range calls {
		if c.Outcome == answer.Reset {
			resets++
		}
		if since := c.Due.Sub(calls[0].Due); since%(5*time.Millisecond) != 0 || c.Begin.Before(c.Due) {
			t.Errorf("a call was due after %v and began %v later, want every 5ms", since, c.Begin.Sub(c.Due))
		}
	}
	if resets < cap(open) { // one more may wait for Accept when the listener closes
		t.Errorf("%d connections were reset, want at least %d: %+v", resets, cap(open), calls)
	}
}
