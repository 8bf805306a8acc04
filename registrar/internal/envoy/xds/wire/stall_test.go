package wire_test

import (
	"errors"
	"io"
	"net"
	"os"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/portolan-mesh/portolan/plugins/connection"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/resource"
)

// monitorTimeout replaces the registrar's timeout for unreachable peers.
const monitorTimeout = 5 * time.Second

// monitorConnections does what the registrar does about a client's unreachable peers, until the test finishes.
func (m *mesh) monitorConnections(client *meshPod) {
	monitor := connection.Monitor{Path: client.Path, Ports: []uint16{resource.InboundPort}, Timeout: monitorTimeout}
	done := make(chan struct{})
	m.Cleanup(func() { <-done })
	go func() {
		defer close(done)
		ticker := time.NewTicker(200 * time.Millisecond)
		defer ticker.Stop()
		for ; m.Context().Err() == nil; <-ticker.C {
			if _, err := monitor.ResetUnreachable(time.Now()); err != nil {
				m.Error(err)
				return
			}
		}
	}()
}

// A broker stops reading for longer than every timeout, and for so long that the kernel's window probes
// are further apart than the monitor's timeout. The publisher loses nothing. If the broker's node
// fails meanwhile, the publisher learns of it.
func TestWireTCPServerStopsReading(t *testing.T) {
	t.Parallel()
	const size = 64 << 20
	for name, fails := range map[string]bool{"it resumes": false, "its node fails": true} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			m := newMesh(t)
			m.edit = func(r proto.Message) { shortenDurations(t, r.ProtoReflect()) }
			resume, received := make(chan struct{}), make(chan int64, 1)
			client, broker := m.addDatabase(func(c *net.TCPConn) {
				select {
				case <-resume:
					n, _ := io.Copy(io.Discard, c)
					received <- n
				case <-t.Context().Done():
				}
			})
			m.monitorConnections(client)
			c, err := client.DialContext(t.Context(), "tcp", "198.18.0.10:5432")
			if err != nil {
				t.Fatal(err)
			}
			_ = c.SetDeadline(time.Now().Add(waitTimeout))
			sent := make(chan error, 1)
			go func() {
				_, err := io.CopyN(c, zeros{}, size)
				sent <- errors.Join(err, c.Close())
			}()
			for range 3 * monitorTimeout / time.Second {
				if err := passTimeouts(t.Context()); err != nil {
					t.Fatal(err)
				}
			}
			if len(sent) > 0 {
				t.Fatalf("the publisher is not blocked: %v", <-sent)
			}
			if fails {
				if out, err := broker.Run(t.Context(), "ip", "link", "set", "eth0", "down"); err != nil {
					t.Fatalf("%v: %s", err, out)
				}
				if err := <-sent; err == nil || errors.Is(err, os.ErrDeadlineExceeded) {
					t.Errorf("the publisher got %v, want a closed connection", err)
				}
				return
			}
			close(resume)
			if err, n := <-sent, <-received; err != nil || n != size {
				t.Errorf("%d of %d bytes arrived, %v", n, size, err)
			}
		})
	}
}
