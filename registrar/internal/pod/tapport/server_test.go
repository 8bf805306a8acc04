package tapport

import (
	"errors"
	"io"
	"log/slog"
	"net"
	"os"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/portolan-mesh/portolan/api/port"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
	"github.com/portolan-mesh/portolan/registrar/internal/record/tap"
	"github.com/portolan-mesh/portolan/scripts/harness/netnstest"
	"github.com/portolan-mesh/portolan/scripts/harness/sandbox"
	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

const address = "127.0.0.1:15006"

func TestMain(m *testing.M) { os.Exit(sandbox.Run(m.Run)) }

// newServer returns a server, and an old pod that it does not know yet.
func newServer(t *testing.T) (*Server, *netnstest.Namespace, model.Pod) {
	t.Helper()
	log, netns := slog.New(slog.NewTextHandler(t.Output(), nil)), netnstest.New(t)
	s := New(tap.NewHub(tap.Config{Log: log}), log)
	t.Cleanup(func() { s.Run(t.Context()) }) // the context is canceled by then
	return s, netns, model.Pod{Key: model.AttachmentKey{ContainerID: "a", IfName: "eth0"}, Netns: netns.Path}
}

func dialPort(t *testing.T, netns *netnstest.Namespace, from net.IP) (conn net.Conn, err error) {
	t.Helper()
	netns.Do(t, func() error {
		conn, err = (&net.Dialer{LocalAddr: &net.TCPAddr{IP: from}}).DialContext(t.Context(), "tcp4", address)
		return nil
	})
	if err == nil {
		wait.Limit(conn)
		t.Cleanup(func() { _ = conn.Close() })
	}
	return conn, err
}

// isServed reports whether a request from this address gets a response.
func isServed(t *testing.T, netns *netnstest.Namespace, from net.IP) bool {
	t.Helper()
	conn, err := dialPort(t, netns, from)
	if err != nil {
		return false
	}
	_, _ = io.WriteString(conn, "GET / HTTP/1.0\r\n\r\n")
	response, _ := io.ReadAll(conn)
	return len(response) > 0
}

// The port serves only clients on loopback. It closes with all its connections when the pod is removed, and when the pod
// starts to declare it.
func TestPortLifetime(t *testing.T) {
	t.Parallel()
	for name, change := range map[string]func(*Server, model.Pod){
		"removed": func(s *Server, p model.Pod) { s.RemovePod(p.Key) },
		"annotated": func(s *Server, p model.Pod) {
			p.Ports = []port.Port{{Number: port.Tap}}
			s.SetPod(p, nil)
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s, netns, pod := newServer(t)
			netns.Exec(t, "ip", "address", "add", "10.9.0.1/32", "dev", "lo")
			s.SetPod(pod, nil)
			wait.Until(t, "the port is served", func() bool { return isServed(t, netns, nil) })
			silent, err := dialPort(t, netns, nil)
			if err != nil || isServed(t, netns, net.IPv4(10, 9, 0, 1)) {
				t.Fatalf("the port failed (%v), or served the pod's own address, from which Envoy connects", err)
			}
			change(s, pod)
			s.running.Wait()
			_, _ = io.ReadAll(silent)
			netns.Listen(t, net.ListenConfig{}, "tcp4", ":15006")
		})
	}
}

// The server does not compete for the port with an application that declares it or listens on it.
func TestPortOfApplication(t *testing.T) {
	t.Parallel()
	s, netns, pod := newServer(t)
	pod.Since, pod.Services.ContainerPorts = time.Now(), []uint16{port.Tap}
	s.SetPod(pod, nil)
	s.running.Wait()
	netns.Listen(t, net.ListenConfig{}, "tcp", ":15006")

	s.RemovePod(pod.Key)
	s.SetPod(model.Pod{Key: pod.Key, Netns: pod.Netns}, nil)
	s.running.Wait() // it has given up
}

// The kernel keeps no data for a client that does not read, once its connection is closed.
func TestStuckClient(t *testing.T) {
	t.Parallel()
	netns := netnstest.New(t)
	l, err := listenInPod(t.Context(), netns.Path)
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	client, err := dialPort(t, netns, nil)
	if err != nil {
		t.Fatal(err)
	}
	server, err := wait.Accept(l)
	if err != nil {
		t.Fatal(err)
	}
	total := 0
	wait.Until(t, "the buffers are full", func() bool {
		_ = server.SetWriteDeadline(time.Now().Add(100 * time.Millisecond))
		n, _ := server.Write(make([]byte, 1<<20))
		total += n
		return n == 0 && total > sendBuffer
	})
	_ = server.Close()
	if _, err := io.Copy(io.Discard, client); !errors.Is(err, syscall.ECONNRESET) {
		t.Errorf("the client got %v instead of a reset", err)
	}
}

// The port opens a few seconds after the pod is Ready, and later if the pod never is.
func TestAwaitStarted(t *testing.T) {
	t.Parallel()
	for readyAfter, want := range map[time.Duration]time.Duration{0: tap.ReadyDelay, 20 * time.Second: 20*time.Second + tap.ReadyDelay, time.Hour: tap.UnreadyDelay} {
		synctest.Test(t, func(t *testing.T) {
			begin := time.Now()
			if !awaitStarted(t.Context(), begin, func() time.Duration { return time.Since(begin) - readyAfter }) || time.Since(begin) != want {
				t.Errorf("Ready after %s: waited %s, want %s", readyAfter, time.Since(begin), want)
			}
		})
	}
}
