package wire_test

import (
	"errors"
	"io"
	"net"
	"net/http"
	"net/netip"
	"slices"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/resourcetest"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/wiretest"
)

// serveCallerAddress runs an HTTP server until the test ends, which responds with the caller's
// address; network is tcp6 for a socket without IPv4.
func (p *meshPod) serveCallerAddress(t *testing.T, network, address, name string) {
	t.Helper()
	l := p.Namespace.Namespace.Listen(t, net.ListenConfig{}, network, address)
	server := &http.Server{Handler: wiretest.Echo(name), ReadHeaderTimeout: time.Minute}
	ended := make(chan error, 1)
	go func() { ended <- server.Serve(l) }()
	t.Cleanup(func() {
		if err := errors.Join(server.Close(), <-ended); !errors.Is(err, http.ErrServerClosed) {
			t.Error(err)
		}
	})
}

// The mesh reaches the listener that a client of the pod's own addresses reaches and no other listener. A port
// that listens on loopback only is reached if Loopback contains it. No application ever gets a client with a
// loopback address.
func TestWireApplicationHop(t *testing.T) {
	t.Parallel()
	m := newMesh(t)
	client := m.addPod("client", "client", "").newHTTP1Client(t)
	const local4, local6 = "127.0.0.1:8080", "[::1]:8080"
	for _, tt := range []struct {
		name     string
		listen   func(p *meshPod)
		loopback bool
		family   int // of the caller's address; 0 if no application is reached
	}{
		{"ipv4", func(p *meshPod) { p.serveCallerAddress(t, "tcp", netip.AddrPortFrom(p.Addr, 8080).String(), "app") }, false, 4},
		{"ipv6", func(p *meshPod) { p.serveCallerAddress(t, "tcp", netip.AddrPortFrom(p.Addr6, 8080).String(), "app") }, false, 6},
		{"every-ipv4", func(p *meshPod) { p.serveCallerAddress(t, "tcp", "0.0.0.0:8080", "app") }, false, 4},
		{"every-ipv6", func(p *meshPod) { p.serveCallerAddress(t, "tcp6", "[::]:8080", "app") }, false, 6},
		{"dual-stack", func(p *meshPod) { p.serveCallerAddress(t, "tcp", "[::]:8080", "app") }, false, 4},
		{"loopback-ipv4", func(p *meshPod) { p.serveCallerAddress(t, "tcp", local4, "app") }, true, 4},
		{"loopback-ipv6", func(p *meshPod) { p.serveCallerAddress(t, "tcp", local6, "app") }, true, 6},
		{"guarded", func(p *meshPod) {
			p.serveCallerAddress(t, "tcp", local4, "behind the guard")
			p.serveCallerAddress(t, "tcp", netip.AddrPortFrom(p.Addr, 8080).String(), "app")
		}, false, 4},
		{"guard-away", func(p *meshPod) {
			p.serveCallerAddress(t, "tcp", local4, "behind the guard")
			p.serveCallerAddress(t, "tcp", local6, "behind the guard")
		}, false, 0},
	} {
		t.Run(tt.name, func(t *testing.T) {
			pod := m.addPod(tt.name+"-1", tt.name, "8080")
			if tt.loopback {
				pod.spec.Loopback = []uint16{8080}
				m.setPod(pod)
			}
			tt.listen(pod)
			m.setService(service{name: tt.name, ports: "8080"})
			m.setEndpoints(tt.name+"."+domain, pod)
			m.xds.Sync()
			got := m.forSubtest(t).sendRequest(client, tt.name+"."+domain)
			if tt.family == 0 {
				if got.status != http.StatusServiceUnavailable {
					t.Errorf("got %d from %q, want 503", got.status, got.seen.Server)
				}
				return
			}
			want := map[int]netip.Addr{4: pod.Addr, 6: pod.Addr6}[tt.family]
			from, err := netip.ParseAddrPort(got.seen.Remote)
			if err != nil || got.seen.Server != "app" || from.Addr().Unmap() != want {
				t.Errorf("got %d from %q, called by %q (%v); want app, called by %s", got.status, got.seen.Server, got.seen.Remote, err, want)
			}
		})
	}
}

// When Envoy has to dial a port at another address, one cluster of the pod changes and nothing
// else: no listener, and no open connection. The next connection uses the new address.
func TestWireHopChanges(t *testing.T) {
	t.Parallel()
	greet := func(name string) func(*net.TCPConn) {
		return func(c *net.TCPConn) {
			_, _ = io.WriteString(c, name)
			_, _ = io.Copy(c, c)
		}
	}
	m := newMesh(t)
	client := m.addPod("client", "client", "")
	pod := m.addPod("db-1", "db", "5432=tcp 8080")
	pod.ServeTCP(t, "127.0.0.1:5432", greet("app  "))
	vip := netip.MustParseAddrPort("198.18.0.10:5432")
	m.setService(service{name: "db", ports: "5432=tcp 8080", vip: vip.Addr()})
	m.setEndpoints(vip.String(), pod)
	m.lab.RedirectTCP(client.Pod, resourcetest.VIPRanges(), vip)

	before := resourcetest.BuildPod(t, pod.spec)
	pod.spec.Loopback = []uint16{5432}
	after := resourcetest.BuildPod(t, pod.spec)
	changed := slices.Collect(func(yield func(int) bool) {
		for i := range before {
			if !proto.Equal(before[i], after[i]) && !yield(i) {
				return
			}
		}
	})
	if !slices.Equal(changed, []int{0, 1}) { // clusters come first, the two of 5432 before 8080
		t.Errorf("resources %v of %d changed, want only the port's clusters", changed, len(before))
	}
	m.setPod(pod)
	m.xds.Sync()

	dial := func() (net.Conn, string) {
		t.Helper()
		c, err := client.DialContext(t.Context(), "tcp", vip.String())
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = c.Close() })
		_ = c.SetDeadline(time.Now().Add(waitTimeout))
		return c, readName(t, c)
	}
	open, got := dial()
	if got != "app  " {
		t.Fatalf("on loopback: %q", got)
	}
	pod.ServeTCP(t, netip.AddrPortFrom(pod.Addr, 5432).String(), greet("guard"))
	pod.spec.Loopback = nil
	m.setPod(pod)
	m.xds.Sync()
	if _, got := dial(); got != "guard" {
		t.Errorf("at the pod's address: %q", got)
	}
	if _, err := io.WriteString(open, "still"); err != nil {
		t.Fatal(err)
	}
	if got := readName(t, open); got != "still" {
		t.Errorf("the open connection returns %q", got)
	}
}

// readName reads five bytes.
func readName(t *testing.T, c net.Conn) string {
	t.Helper()
	buf := make([]byte, 5)
	if _, err := io.ReadFull(c, buf); err != nil {
		t.Errorf("read: %v", err)
	}
	return string(buf)
}
