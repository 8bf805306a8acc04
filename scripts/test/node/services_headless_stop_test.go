package node

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	testpb "google.golang.org/grpc/interop/grpc_testing"
	"google.golang.org/grpc/resolver"
	"google.golang.org/grpc/resolver/manual"
	corev1 "k8s.io/api/core/v1"

	"github.com/portolan-mesh/portolan/scripts/harness/controlplane"
	"github.com/portolan-mesh/portolan/scripts/harness/node"
	"github.com/portolan-mesh/portolan/scripts/harness/nodetest"
	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

// countingServer counts the calls that it executes.
type countingServer struct {
	testpb.UnimplementedTestServiceServer

	calls atomic.Int64
}

func (s *countingServer) EmptyCall(context.Context, *testpb.Empty) (*testpb.Empty, error) {
	s.calls.Add(1)
	return new(testpb.Empty), nil
}

// addStopping creates a headless Service that marks a port as HTTP, and waits until it applies to all pods.
func (s headlessScene) addStopping(t *testing.T, name string, number uint16, others ...corev1.ServicePort) {
	t.Helper()
	closed := number + 100 // its refusal shows that the Service applies
	s.addHeadless(t, name, append(others, controlplane.Port("http", 80, int32(number)), controlplane.Port("http-closed", 81, int32(closed))), s.pods...)
	for _, p := range s.pods {
		awaitRefused(t, s.client, podAddress(p, closed))
	}
}

// listOpenPorts returns the four ports after a number. Five consecutive ports always count as open.
func listOpenPorts(number int32) (out []corev1.ServicePort) {
	for n := number + 1; n < number+5; n++ {
		out = append(out, controlplane.Port(fmt.Sprint("http-", n), n, n))
	}
	return out
}

// checkGracefulGRPC stops one of two servers under steady calls. Each call succeeds, and is executed once.
func (s headlessScene) checkGracefulGRPC(t *testing.T) {
	const number, callers = 8300, 4
	var apps [2]countingServer
	var servers []*grpc.Server
	var addresses []resolver.Address
	for i, p := range s.pods {
		server, listener := grpc.NewServer(), listenIn(t, p, number)
		testpb.RegisterTestServiceServer(server, &apps[i])
		go func() { _ = server.Serve(listener) }()
		t.Cleanup(server.Stop)
		servers, addresses = append(servers, server), append(addresses, resolver.Address{Addr: podAddress(p, number)})
	}
	s.addStopping(t, "rolling", number, listOpenPorts(number)...) // the client reconnects before any rule could refuse it
	names := manual.NewBuilderWithScheme("pods")
	names.InitialState(resolver.State{Addresses: addresses})
	conn, err := grpc.NewClient("pods:///rolling", grpc.WithResolvers(names), grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithDefaultServiceConfig(`{"loadBalancingConfig": [{"round_robin": {}}]}`),
		grpc.WithContextDialer(func(ctx context.Context, address string) (net.Conn, error) {
			return node.Dial(ctx, s.client.Netns, "tcp", address)
		}))
	must(t, err)
	defer conn.Close()

	var running sync.WaitGroup
	var isDone atomic.Bool
	var sent atomic.Int64
	finish := func() { isDone.Store(true); running.Wait() }
	defer finish()
	for range callers {
		running.Go(func() {
			for !isDone.Load() {
				sent.Add(1)
				if _, err := testpb.NewTestServiceClient(conn).EmptyCall(t.Context(), new(testpb.Empty)); err != nil {
					t.Errorf("a call failed: %v", err)
					return
				}
			}
		})
	}
	awaitCalls := func(app *countingServer) {
		want := app.calls.Load() + 50
		wait.Until(t, "the server has got more calls", func() bool { return t.Failed() || app.calls.Load() >= want })
	}
	awaitCalls(&apps[0])
	awaitCalls(&apps[1])
	servers[0].GracefulStop()
	awaitUnreached(t, "rolling")
	awaitCalls(&apps[1])
	finish()
	if executed := apps[0].calls.Load() + apps[1].calls.Load(); executed != sent.Load() {
		t.Errorf("the servers executed %d of %d calls", executed, sent.Load())
	}
}

// checkGracefulHTTP shuts down the server to which a client has an idle connection. The next POST reaches the other address, and a
// response in progress continues.
func (s headlessScene) checkGracefulHTTP(t *testing.T) {
	const number = 8092
	var listeners []net.Listener
	resume := make(chan struct{})
	for _, p := range s.pods {
		server, listener := &http.Server{ReadHeaderTimeout: readyTimeout, Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if r.URL.Path == "/paused" {
				_ = http.NewResponseController(w).Flush()
				select {
				case <-resume:
				case <-r.Context().Done():
				}
			}
			_, _ = io.WriteString(w, p.Spec.Name)
		})}, listenIn(t, p, number)
		go func() { _ = server.Serve(listener) }()
		t.Cleanup(func() { _ = server.Close() })
		listeners = append(listeners, listener)
	}
	s.addStopping(t, "records", number)
	first, second := podAddress(s.pods[0], number), podAddress(s.pods[1], number)
	closed := make(chan struct{}, 3)
	// It dials as net.Dialer does for a name with two addresses.
	client := &http.Client{Timeout: 2 * readyTimeout, Transport: &http.Transport{DialContext: func(ctx context.Context, network, _ string) (net.Conn, error) {
		conn, err := node.Dial(ctx, s.client.Netns, network, first)
		if errors.Is(err, syscall.ECONNREFUSED) {
			return node.Dial(ctx, s.client.Netns, network, second)
		}
		return reportedConn{conn, closed}, err
	}}}
	defer client.CloseIdleConnections()
	post := func(path string) (wantServer func(*node.Pod)) {
		request, err := http.NewRequestWithContext(t.Context(), http.MethodPost, "http://records"+path, strings.NewReader("record"))
		must(t, err)
		response, err := client.Do(request) //nolint:bodyclose // wantServer closes it
		must(t, err)
		return func(p *node.Pod) {
			defer response.Body.Close()
			if body, err := io.ReadAll(response.Body); err != nil || string(body) != p.Spec.Name {
				t.Fatalf("POST %s: %s with %q (%v), want %s", path, response.Status, body, err, p.Spec.Name)
			}
		}
	}
	awaitClose := func(what string) { wait.Until(t, what+" is closed", func() bool { return len(closed) > 0 }); <-closed }
	finishPaused := post("/paused")
	post("/")(s.pods[0])
	must(t, listeners[0].Close())
	awaitClose("the idle connection")
	awaitRefused(t, s.client, first)
	post("/")(s.pods[1])
	close(resume)
	finishPaused(s.pods[0])
	awaitClose("the connection of the paused response")
}

// reportedConn tells when its owner closes it.
type reportedConn struct {
	net.Conn

	closed chan<- struct{}
}

func (c reportedConn) Close() error {
	err := c.Conn.Close()
	if err == nil {
		c.closed <- struct{}{}
	}
	return err
}

// checkEarlyRequests sends HTTP/1.1 requests to a stopped server whose port the caller's node still takes for open.
func (s headlessScene) checkEarlyRequests(t *testing.T) {
	const number = 8310
	server, listener := &http.Server{ReadHeaderTimeout: readyTimeout, Handler: http.HandlerFunc(func(http.ResponseWriter, *http.Request) {})}, listenIn(t, s.pods[0], number)
	go func() { _ = server.Serve(listener) }()
	t.Cleanup(func() { _ = server.Close() })
	s.addStopping(t, "early", number, listOpenPorts(number)...)
	// Clients repeat a GET after a close. For a POST, the 503 says that it was not executed.
	cases := []struct {
		method, want string
		conn         net.Conn
	}{{method: http.MethodGet}, {method: http.MethodPost, want: "HTTP/1.1 503 Service Unavailable"}}
	for i := range cases {
		cases[i].conn = dialFrom(t, s.client, podAddress(s.pods[0], number))
		must(t, requestOn(cases[i].conn)())
	}
	must(t, server.Shutdown(t.Context()))
	for _, c := range cases {
		_, err := io.WriteString(c.conn, c.method+" / HTTP/1.1\r\nHost: early\r\nContent-Length: 0\r\n\r\n")
		must(t, err)
		must(t, c.conn.SetReadDeadline(time.Now().Add(readyTimeout)))
		response, err := io.ReadAll(c.conn)
		if got, _, _ := strings.Cut(string(response), "\r\n"); err != nil || got != c.want {
			t.Errorf("%s after the stop: %q (%v), want %q", c.method, got, err, c.want)
		}
	}
	awaitUnreached(t, "early")
}

// checkStopDuringRetry stops an application between two attempts of a route. It has executed the request, so the client must get a
// response, and no invitation to send the request again.
func (c *cluster) checkStopDuringRetry(t *testing.T, client, p *node.Pod) {
	t.Helper()
	const number = 8094
	address, listener := podAddress(p, number), listenIn(t, p, number)
	var isStopping atomic.Bool
	server := &http.Server{ReadHeaderTimeout: readyTimeout, Handler: http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		if isStopping.Load() {
			_ = listener.Close()
			w.WriteHeader(http.StatusBadGateway)
		}
	})}
	server.SetKeepAlivesEnabled(false)
	go func() { _ = server.Serve(listener) }()
	service := c.addHeadless(t, "retried", []corev1.ServicePort{controlplane.Port("http", 80, number)}, p)
	c.ApplyRoute(t, routeOn(service, 80), "matches: [{path: {type: Exact, value: /}}], retry: {codes: [502], attempts: 2}, "+sendTo(80, "retried"))
	awaitPathStatus(t, client, address+"/other", http.StatusNotFound)
	request := requestOn(dialFrom(t, client, address))
	must(t, request())
	isStopping.Store(true)
	if err := request(); err == nil || !strings.Contains(err.Error(), "503") {
		t.Errorf("a request whose retry found the application stopped: %v, want a 503", err)
	}
}

// awaitUnreached waits until the caller's metrics have a request that the Service's application did not accept.
func awaitUnreached(t *testing.T, service string) {
	t.Helper()
	nodetest.AwaitMetric(t, 1, "portolan_failed_requests_total", `reporter="source"`, `destination_service="`+service+`"`, `failure="application not reached"`)
}
