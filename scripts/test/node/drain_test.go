package node

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	testpb "google.golang.org/grpc/interop/grpc_testing"

	"github.com/portolan-mesh/portolan/scripts/harness/node"
	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

// beginDrain runs `registrar envoy drain` without a limit until interrupt is called, and returns once the Envoy accepts nothing new.
func beginDrain(t *testing.T, n *node.Node, old *node.Process) (interrupt func()) {
	t.Helper()
	ctx, cancel := context.WithCancel(t.Context())
	var draining sync.WaitGroup
	t.Cleanup(draining.Wait)
	draining.Go(func() { _, _ = n.DrainEnvoy(ctx, old) })
	wait.Until(t, "the Envoy drains", func() bool {
		err := n.CheckEnvoyReady(ctx, old)
		return err != nil && strings.Contains(err.Error(), "is draining")
	})
	return func() {
		cancel()
		draining.Wait()
	}
}

// Raw TCP connections, a WebSocket and a gRPC stream keep carrying data through a replaced Envoy until the drain limit
// has passed, even while no registrar runs. They close when that Envoy is then stopped, and their clients notice
// immediately.
func TestConnectionsEndAtTheDrainLimit(t *testing.T) {
	n := startNode(t, node.Options{})
	addPod(t, n, multiPort("payments-1"))
	client := addClient(t, n, "client")
	for _, port := range []uint16{8080, 9090, 5432} {
		waitHealthy(t, n, port, 1)
	}
	found, err := client.Lookup(t.Context(), "payments.aether.internal")
	if err != nil || len(found.Addresses) == 0 {
		t.Fatalf("lookup of payments: %+v (%v)", found, err)
	}
	address := func(port string) string { return net.JoinHostPort(found.Addresses[0], port) }
	held := []*heldStream{
		holdTCP(t, client, address("5432")), holdTCP(t, client, address("5432")), holdTCP(t, client, address("5432")),
		holdWebSocket(t, client, address("8080"), "payments.aether.internal"), holdGRPC(t, client, address("9090")),
	}
	old := n.Envoy
	if _, err := n.SurgeEnvoy(t.Context()); err != nil {
		t.Fatal(err)
	}
	// A registrar that knew of the limit would reset the connections before it.
	interrupt := beginDrain(t, n, old)
	wait.Within(t, readyTimeout, func() string {
		text, err := n.StatusText(t.Context())
		words := strings.Join(strings.Fields(text), " ")
		for _, want := range []string{
			"another Envoy has replaced it", "3 calls to port 5432 of default/payments-1", "1 call to port 8080 of default/payments-1",
			"1 call to port 9090 of default/payments-1",
		} {
			if err != nil || !strings.Contains(words, want) {
				return fmt.Sprintf("no %q in %s (%v)", want, text, err)
			}
		}
		return ""
	})
	if err := n.Registrar.Kill(); err != nil {
		t.Fatal(err)
	}
	interrupt()
	// The limit is longer than the time for which Envoy itself drains a changed listener.
	if out, err := n.DrainEnvoy(t.Context(), old, "--limit", "6s", "--successor-timeout", "1s"); err != nil || !strings.Contains(out, "the limit of 6s has passed") {
		t.Fatalf("the drain has not ended at its limit: %q, %v", out, err)
	}
	for _, s := range held {
		s.mustExchange(t)
	}
	if err := old.Stop(t.Context()); err != nil {
		t.Fatal(err)
	}
	for _, s := range held {
		wait.Within(t, readyTimeout, func() string {
			select {
			case err := <-s.closed:
				t.Logf("%s ended: %v", s.name, err)
				return ""
			default:
				return s.name + " hangs although its Envoy has ended"
			}
		})
	}
	if err := n.StartRegistrar(t.Context()); err != nil {
		t.Fatal(err)
	}
}

// heldStream exchanges messages until it is closed.
type heldStream struct {
	name string
	// exchanges counts the messages that got a response.
	exchanges atomic.Int64
	// closed receives the error that terminated the stream.
	closed chan error
}

// holdStream calls exchange repeatedly until it fails. exchange sends a message and waits for the response.
func holdStream(t *testing.T, name string, exchange func() error) *heldStream {
	t.Helper()
	s := &heldStream{name: name, closed: make(chan error, 1)}
	if err := exchange(); err != nil {
		t.Fatalf("%s: %v", name, err)
	}
	go func() {
		for pace := time.Tick(20 * time.Millisecond); ; <-pace {
			if err := exchange(); err != nil {
				s.closed <- err
				return
			}
			s.exchanges.Add(1)
		}
	}()
	return s
}

// mustExchange fails the test unless a message sent after this call gets a response.
func (s *heldStream) mustExchange(t *testing.T) {
	t.Helper()
	before := s.exchanges.Load()
	wait.Within(t, readyTimeout, func() string {
		select {
		case err := <-s.closed:
			t.Fatalf("%s has failed: %v", s.name, err)
		default:
		}
		if s.exchanges.Load() < before+2 { // the first one may have been sent before
			return s.name + " carries no data"
		}
		return ""
	})
}

func holdTCP(t *testing.T, from *node.Pod, address string) *heldStream {
	t.Helper()
	conn := dialFrom(t, from, address)
	reader := bufio.NewReader(conn)
	if banner, err := reader.ReadString('\n'); err != nil {
		t.Fatalf("%s: banner %q: %v", address, banner, err)
	}
	return holdStream(t, "a raw TCP connection", echoExchange(conn, reader))
}

func holdWebSocket(t *testing.T, from *node.Pod, address, host string) *heldStream {
	t.Helper()
	conn := dialFrom(t, from, address)
	upgradeToWebSocket(t, conn, host)
	return holdStream(t, "a WebSocket", echoExchange(conn, bufio.NewReader(conn)))
}

// upgradeToWebSocket completes the handshake. The server sends nothing after it until the client does.
func upgradeToWebSocket(t *testing.T, conn net.Conn, host string) {
	t.Helper()
	if _, err := io.WriteString(conn, "GET / HTTP/1.1\r\nHost: "+host+"\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n"+
		"Sec-WebSocket-Version: 13\r\nSec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\n\r\n"); err != nil {
		t.Fatal(err)
	}
	resp, err := http.ReadResponse(bufio.NewReader(conn), nil)
	if err != nil {
		t.Fatal(err)
	}
	if err := resp.Body.Close(); err != nil || resp.StatusCode != http.StatusSwitchingProtocols {
		t.Fatalf("upgrade: %s (%v)", resp.Status, err)
	}
}

func holdGRPC(t *testing.T, from *node.Pod, address string) *heldStream {
	t.Helper()
	return holdStream(t, "a gRPC stream", grpcExchange(openGRPCStream(t, dialFrom(t, from, address), "payments.aether.internal:9090")))
}

// newGRPCClient returns a client that uses only this connection.
func newGRPCClient(conn net.Conn, authority string) (*grpc.ClientConn, error) {
	return grpc.NewClient("passthrough:///server", grpc.WithTransportCredentials(insecure.NewCredentials()), grpc.WithAuthority(authority),
		grpc.WithContextDialer(func(context.Context, string) (net.Conn, error) { return conn, nil }))
}

func openGRPCStream(t *testing.T, over net.Conn, authority string) testpb.TestService_FullDuplexCallClient {
	t.Helper()
	conn, err := newGRPCClient(over, authority)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = conn.Close() })
	stream, err := testpb.NewTestServiceClient(conn).FullDuplexCall(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	return stream
}

// grpcExchange returns a function that sends a message and waits for the response.
func grpcExchange(stream testpb.TestService_FullDuplexCallClient) func() error {
	return func() error {
		if err := stream.Send(&testpb.StreamingOutputCallRequest{}); err != nil && !errors.Is(err, io.EOF) {
			return err // after io.EOF, Recv returns the reason
		}
		_, err := stream.Recv()
		return err
	}
}

// echoExchange returns a function that sends a line and reads it back.
func echoExchange(conn net.Conn, reader *bufio.Reader) func() error {
	return func() error {
		if _, err := io.WriteString(conn, "ping\n"); err != nil {
			return err
		}
		line, err := reader.ReadString('\n')
		if err == nil && line != "ping\n" {
			err = fmt.Errorf("got %q back", line)
		}
		return err
	}
}

// dialFrom connects to an address from the pod, until the test ends.
func dialFrom(t *testing.T, from *node.Pod, address string) net.Conn {
	t.Helper()
	conn, err := node.Dial(t.Context(), from.Netns, "tcp", address)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = conn.Close() })
	return conn
}
