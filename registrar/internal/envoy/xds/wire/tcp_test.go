package wire_test

import (
	"errors"
	"fmt"
	"io"
	"maps"
	"net"
	"net/netip"
	"os"
	"strings"
	"sync"
	"testing"
	"time"

	listenerv3 "github.com/envoyproxy/go-control-plane/envoy/config/listener/v3"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/resource"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/resourcetest"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/wiretest"
)

// newDatabaseMesh returns a service with a tcp port behind a VIP of each family, a client
// with capture, and the service's pod, whose server is f.
func newDatabaseMesh(t *testing.T, f func(*net.TCPConn)) (m *mesh, client, pod *meshPod) {
	t.Helper()
	m = newMesh(t)
	client, pod = m.addDatabase(f)
	return m, client, pod
}

func (m *mesh) addDatabase(f func(*net.TCPConn)) (client, pod *meshPod) {
	m.Helper()
	client = m.addPod("client", "client", "")
	pod = m.addPod("db-1", "db", "5432=tcp")
	pod.ServeTCP(m, "0.0.0.0:5432", f)
	var captured []netip.AddrPort
	for _, vip := range []string{"198.18.0.10", "fd70:6f72:746f::a"} {
		addr := netip.AddrPortFrom(netip.MustParseAddr(vip), 5432)
		captured = append(captured, addr)
		m.setService(service{name: "db", ports: "5432=tcp", vip: addr.Addr()})
		m.setEndpoints(addr.String(), pod)
	}
	m.lab.RedirectTCP(client.Pod, resourcetest.VIPRanges(), captured...)
	m.xds.Sync()
	return client, pod
}

// Raw TCP through VIP:port over both families: Envoy delays no protocol in which
// the server sends first, or the client sends four bytes and waits.
func TestWireTCP(t *testing.T) {
	t.Parallel()
	m, client, _ := newDatabaseMesh(t, func(c *net.TCPConn) {
		_, _ = io.WriteString(c, "hello\n")
		buf := make([]byte, 4)
		for {
			if _, err := io.ReadFull(c, buf); err != nil {
				return
			}
			_, _ = fmt.Fprintf(c, "got %s\n", buf)
		}
	})
	for _, address := range []string{"198.18.0.10:5432", "[fd70:6f72:746f::a]:5432"} {
		c, err := client.DialContext(t.Context(), "tcp", address)
		if err != nil {
			t.Fatalf("%s: %v", address, err)
		}
		_ = c.SetDeadline(time.Now().Add(waitTimeout))
		for _, step := range []struct{ send, want string }{{"", "hello\n"}, {"ping", "got ping\n"}, {"pong", "got pong\n"}} {
			_, _ = io.WriteString(c, step.send)
			buf := make([]byte, len(step.want))
			if _, err := io.ReadFull(c, buf); err != nil || string(buf) != step.want {
				t.Fatalf("%s: sent %q, got %q, %v, want %q", address, step.send, buf, err, step.want)
			}
		}
		_ = c.Close()
	}
	m.checkNoTimeouts()
	if got := m.timedOutBeforeData(); len(got) != 0 {
		t.Errorf("Envoy waited for clients to send: %v", got)
	}
	asked := m.xds.Asked()
	if asked["198.18.0.10:5432"] != 1 || asked["[fd70:6f72:746f::a]:5432"] != 1 || len(asked) != 2 {
		t.Errorf("requested were %v", asked)
	}
}

// timedOutBeforeData returns, by listener, how many connections timed out because the
// client had sent nothing.
func (m *mesh) timedOutBeforeData() map[string]int64 {
	m.Helper()
	out := map[string]int64{}
	for name, n := range m.envoy.Stats(`^listener\..*\.downstream_pre_cx_timeout$`) {
		if n != 0 {
			out[strings.Split(name, ".")[1]] = n
		}
	}
	return out
}

// A raw TCP client that dials a port that is not a tcp port is closed at its first bytes, whatever they are,
// and never receives an HTTP response.
func TestWireTCPToHTTPListener(t *testing.T) {
	t.Parallel()
	_, client, _ := newDatabaseMesh(t, func(*net.TCPConn) {})
	for _, first := range []string{"\x00", "SSH-2.0-OpenSSH\r\n", "*1\r\n$4\r\nPING\r\n", "\x16\x03\x01\x02\x00\x01", "EHLO x\r\n", "ping\n"} {
		c, err := client.DialContext(t.Context(), "tcp", "198.18.0.10:7777")
		if err != nil {
			t.Fatal(err)
		}
		_ = c.SetDeadline(time.Now().Add(waitTimeout))
		_, _ = io.WriteString(c, first)
		got, err := io.ReadAll(c)
		if len(got) > 0 || errors.Is(err, os.ErrDeadlineExceeded) {
			t.Errorf("%q: got %q, %v; want a closed connection", first, got, err)
		}
		_ = c.Close()
	}
}

// A client that sends nothing is closed after a timeout and receives no byte: a raw TCP
// client of port 15001, and a client outside the mesh at port 15008, where a TLS client
// sends first. The golden files have the timeouts; they are long, because HTTP clients
// connect well before their first request.
func TestWireClientSendsNothing(t *testing.T) {
	t.Parallel()
	m := newMesh(t)
	m.edit = func(r proto.Message) {
		if l, ok := r.(*listenerv3.Listener); ok && l.GetListenerFiltersTimeout() != nil {
			l.ListenerFiltersTimeout = durationpb.New(time.Second)
		}
	}
	client, pod := m.addDatabase(func(c *net.TCPConn) { _, _ = io.WriteString(c, "secret") })
	outside := m.lab.AddPod()
	var wg sync.WaitGroup
	for _, tt := range []struct {
		from *wiretest.Namespace
		to   string
	}{
		{client.Namespace, "198.18.0.10:7777"},
		{outside.Namespace, netip.AddrPortFrom(pod.Addr, resource.InboundPort).String()},
	} {
		wg.Go(func() {
			c, err := tt.from.DialContext(t.Context(), "tcp", tt.to)
			if err != nil {
				t.Error(err)
				return
			}
			defer func() { _ = c.Close() }()
			_ = c.SetDeadline(time.Now().Add(waitTimeout))
			got, err := io.ReadAll(c)
			if len(got) > 0 || errors.Is(err, os.ErrDeadlineExceeded) {
				t.Errorf("%s: got %q, %v; want a closed connection", tt.to, got, err)
			}
		})
	}
	wg.Wait()
	if got, want := m.timedOutBeforeData(), map[string]int64{"out_http": 1, "in": 1}; !maps.Equal(got, want) {
		t.Errorf("timed out were %v, want %v", got, want)
	}
}

// Connections without a service are closed without a byte: to a VIP that no
// service has, and to port 15002 itself, for which Envoy requests no cluster.
func TestWireTCPUnknownAddress(t *testing.T) {
	t.Parallel()
	m, client, _ := newDatabaseMesh(t, func(*net.TCPConn) {})
	unknown := netip.MustParseAddrPort("198.18.0.99:5432")
	m.lab.RedirectTCP(client.Pod, nil, unknown)
	for _, address := range []string{unknown.String(), unknown.String(), "127.0.0.1:15002", "[::1]:15002"} {
		if got := m.readGreeting(client, address); got != "" {
			t.Errorf("%s: got %q", address, got)
		}
	}
	if asked := m.xds.Asked(); len(asked) != 1 || asked[unknown.String()] != 1 {
		t.Errorf("requested were %v, want only %s, once", asked, unknown)
	}
}
