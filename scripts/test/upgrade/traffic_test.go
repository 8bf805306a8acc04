package upgrade

import (
	"bufio"
	"bytes"
	"crypto/rand"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/containernetworking/plugins/pkg/ns"

	"github.com/portolan-mesh/portolan/scripts/harness/node"
	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

// The ports of serveStreams, and the ports whose connections a test accepts itself.
const (
	upgradedPort = "8080"
	rawPort      = "5432"
	heldPort     = 6000
	heldHTTPPort = 6001
	streamPorts  = "8080,5432=tcp,6000=tcp"
)

// maxMessage is the size of the largest message, which exceeds Envoy's buffers.
const maxMessage = 1 << 19

// writeMessage writes a size, that many random bytes, and their checksum.
func writeMessage(w io.Writer, size int) error {
	message := binary.BigEndian.AppendUint32(nil, uint32(size))
	message = append(message, make([]byte, size)...)
	_, _ = rand.Read(message[4:])
	sum := sha256.Sum256(message)
	_, err := w.Write(append(message, sum[:]...))
	return err
}

// readMessage returns the size of a message. It fails if a byte was added, such as by a frame, or changed or lost.
func readMessage(r io.Reader) (int, error) {
	head := make([]byte, 4)
	if _, err := io.ReadFull(r, head); err != nil {
		return 0, fmt.Errorf("read a size: %w", err)
	}
	size := int(binary.BigEndian.Uint32(head))
	if size > maxMessage {
		return 0, fmt.Errorf("a message begins with %q", head)
	}
	rest := make([]byte, size+sha256.Size)
	if n, err := io.ReadFull(r, rest); err != nil {
		return 0, fmt.Errorf("read a message of %d bytes: %w after %d", size, err, n)
	}
	if sum := sha256.Sum256(append(head, rest[:size]...)); !bytes.Equal(sum[:], rest[size:]) {
		return 0, fmt.Errorf("a message of %d bytes has a wrong checksum", size)
	}
	return size, nil
}

func readEnd(r io.Reader) error {
	rest, err := io.ReadAll(r)
	if len(rest) > 0 {
		return fmt.Errorf("got %.40q instead of EOF", rest)
	}
	return err
}

// serveStreams serves raw TCP and WebSocket in a network namespace until the test finishes. Each connection gets a greeting,
// and then a message as large as the client's. A raw TCP server responds only after the client's half-close.
func serveStreams(t *testing.T, netns string) {
	t.Helper()
	for port, serve := range map[string]func(net.Conn) error{rawPort: serveRaw, upgradedPort: serveUpgraded} {
		var listener net.Listener
		must(t, ns.WithNetNSPath(netns, func(ns.NetNS) (err error) {
			var config net.ListenConfig
			config.SetMultipathTCP(false)
			listener, err = config.Listen(t.Context(), "tcp", ":"+port)
			return err
		}))
		t.Cleanup(func() { _ = listener.Close() })
		go func() {
			for {
				conn, err := listener.Accept()
				if err != nil {
					return
				}
				go func() {
					defer conn.Close()
					_ = conn.SetDeadline(time.Now().Add(waitTimeout))
					if err := serve(conn); err != nil {
						_, _ = fmt.Fprint(conn, "server: ", err) // fails the client
					}
				}()
			}
		}()
	}
}

func serveRaw(conn net.Conn) error {
	if err := writeMessage(conn, 0); err != nil {
		return err
	}
	size, err := readMessage(conn)
	if err == nil {
		err = readEnd(conn)
	}
	if err != nil {
		return err
	}
	return writeMessage(conn, size)
}

func serveUpgraded(conn net.Conn) error {
	r := bufio.NewReader(conn)
	request, err := http.ReadRequest(r)
	if err != nil {
		return err
	}
	if err := checkNoStreamHeader(request.Header); err != nil {
		return err
	}
	var head bytes.Buffer // the greeting shares a packet with the response
	head.WriteString("HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\r\n")
	_ = writeMessage(&head, 0)
	if _, err := head.WriteTo(conn); err != nil {
		return err
	}
	size, err := readMessage(r)
	if err != nil {
		return err
	}
	// The client closes first, because an Envoy of v0.6.0 can lose the data before a close.
	return errors.Join(writeMessage(conn, size), readEnd(r))
}

// checkNoStreamHeader returns an error if the Envoys' negotiation of frames has reached an application.
func checkNoStreamHeader(header http.Header) error {
	if value := header.Get("X-Portolan-Stream"); value != "" {
		return fmt.Errorf("the application got the header x-portolan-stream: %s", value)
	}
	return nil
}

// callStream exchanges messages of this size with serveStreams.
func callStream(t *testing.T, netns string, to streamTarget, size int) error {
	t.Helper()
	conn, err := node.Dial(t.Context(), netns, "tcp", to.address)
	if err != nil {
		return err
	}
	defer conn.Close()
	_ = conn.SetDeadline(time.Now().Add(waitTimeout))
	r := bufio.NewReader(conn)
	if to.host != "" {
		if err := upgradeConnection(conn, r, to.host); err != nil {
			return err
		}
	}
	// Half of the clients write before they read, and so before the Envoys can have agreed on frames.
	steps := []func() error{func() error { _, err := readMessage(r); return err }, func() error { return writeMessage(conn, size) }}
	if err := errors.Join(steps[size%2](), steps[1-size%2]()); err != nil {
		return err
	}
	if to.host == "" {
		_ = conn.(*net.TCPConn).CloseWrite() // the next read reports a failure
	}
	if got, err := readMessage(r); err != nil || got != size {
		rest, _ := r.Peek(min(r.Buffered(), 200))
		return errors.Join(err, fmt.Errorf("got a message of %d bytes, followed by %q", got, rest))
	}
	if to.host != "" {
		return nil
	}
	return readEnd(r)
}

func upgradeConnection(conn net.Conn, r *bufio.Reader, host string) error {
	if _, err := fmt.Fprintf(conn, "GET / HTTP/1.1\r\nHost: %s\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\r\n", host); err != nil {
		return err
	}
	response, err := http.ReadResponse(r, nil)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	if response.StatusCode != http.StatusSwitchingProtocols {
		return fmt.Errorf("the upgrade got %s", response.Status)
	}
	return checkNoStreamHeader(response.Header)
}

// streamTarget is an address of serveStreams. host is the authority of a WebSocket, and empty for raw TCP.
type streamTarget struct{ address, host string }

// listStreamTargets returns both ports of serveStreams at a mesh hostname.
func listStreamTargets(t *testing.T, from node.Client, hostname string) []streamTarget {
	t.Helper()
	found, err := from.Lookup(t.Context(), hostname)
	if err != nil || len(found.Addresses) == 0 {
		t.Fatalf("look up %s: %+v, %v", hostname, found, err)
	}
	return []streamTarget{
		{address: net.JoinHostPort(found.Addresses[0], rawPort)},
		{address: net.JoinHostPort(found.Addresses[0], upgradedPort), host: net.JoinHostPort(hostname, upgradedPort)},
	}
}

// streamCaller calls serveStreams from a network namespace.
type streamCaller struct {
	netns   string
	targets []streamTarget
}

// awaitReachable waits until a call to each target succeeds.
func (c streamCaller) awaitReachable(t *testing.T) {
	t.Helper()
	for _, to := range c.targets {
		wait.For(t, func() string {
			if err := callStream(t, c.netns, to, 1); err != nil {
				return fmt.Sprintf("%+v: %v", to, err)
			}
			return ""
		})
	}
}

// callDuring calls each target continuously, before, during and after a change. No call may fail.
func (c streamCaller) callDuring(t *testing.T, what string, change func()) {
	t.Helper()
	// Two Envoys share the connections at random. With this many calls, every combination of them carries some.
	const before, after = 4, 64
	var (
		isChanged        atomic.Bool
		started, running sync.WaitGroup
	)
	defer running.Wait()
	defer isChanged.Store(true)
	for _, to := range c.targets {
		started.Add(1)
		running.Go(func() {
			start := sync.OnceFunc(started.Done)
			defer start()
			sizes := []int{0, 1, 1000, 1001, 70_000, 70_001, maxMessage - 1, maxMessage}
			for i, left := 0, after; left > 0; i++ {
				if i == before {
					start()
				}
				if isChanged.Load() {
					left--
				}
				if err := callStream(t, c.netns, to, sizes[i%len(sizes)]); err != nil {
					t.Errorf("%s: %d bytes to %+v: %v", what, sizes[i%len(sizes)], to, err)
					return
				}
			}
		})
	}
	started.Wait()
	change()
}
