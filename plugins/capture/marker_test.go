package capture_test

import (
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"strings"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/portolan-mesh/portolan/api/port"
	"github.com/portolan-mesh/portolan/plugins/capture"
	"github.com/portolan-mesh/portolan/plugins/connection"
	"github.com/portolan-mesh/portolan/scripts/harness/nettest"
)

// markerRig is a server pod and a client pod with the marker rules. The server's application is at port 8080.
type markerRig struct {
	t              *testing.T
	server, client *nettest.Namespace
	marker         capture.Marker
}

func newMarkerRig(t *testing.T) *markerRig {
	t.Helper()
	r := &markerRig{t: t, marker: capture.Marker{Accepted: []netip.Addr{netip.MustParseAddr("10.0.0.2"), netip.MustParseAddr("fd00::2")}}}
	r.server, r.client = newPod(t, true)
	for _, a := range r.marker.Accepted {
		r.greet(a, 8080, 64, "application")
		r.greet(a, port.ServicesInbound, 64, "15009")
		r.greet(a, port.ServicesMarked, capture.MarkerTTL, "envoy")
	}
	r.ensure(r.server, r.marker, true)
	r.ensure(r.client, capture.Marker{}, true)
	return r
}

func (r *markerRig) ensure(n *nettest.Namespace, m capture.Marker, wantChange bool) {
	r.t.Helper()
	if changed, err := m.Ensure(n.Path); changed != wantChange || err != nil {
		r.t.Fatalf("Ensure = %t, %v; want %t", changed, err, wantChange)
	}
}

// setOptions returns the control function of a socket with this TTL and mark.
func setOptions(a netip.Addr, ttl int, mark uint32) func(string, string, syscall.RawConn) error {
	level, option := unix.IPPROTO_IPV6, unix.IPV6_UNICAST_HOPS
	if a.Is4() {
		level, option = unix.IPPROTO_IP, unix.IP_TTL
	}
	return func(_, _ string, c syscall.RawConn) (err error) {
		return errors.Join(c.Control(func(fd uintptr) {
			err = errors.Join(unix.SetsockoptInt(int(fd), level, option, ttl), unix.SetsockoptInt(int(fd), unix.SOL_SOCKET, unix.SO_MARK, int(mark)))
		}), err)
	}
}

// greet starts a server in the server pod that sends its name and closes the connection.
func (r *markerRig) greet(a netip.Addr, number uint16, ttl int, name string) {
	l := r.server.Listen(r.t, net.ListenConfig{Control: setOptions(a, ttl, 0)}, "tcp", netip.AddrPortFrom(a, number).String())
	go func() {
		for {
			conn, err := l.Accept()
			if err != nil {
				return
			}
			_, _ = io.WriteString(conn, name)
			_ = conn.Close()
		}
	}()
}

// expect checks, in each family, who responds to a connection: a server's name, "refused" or "reset".
func (r *markerRig) expect(from *nettest.Namespace, number uint16, ttl int, mark uint32, want string) {
	r.t.Helper()
	for _, a := range r.marker.Accepted {
		var name []byte
		var err error
		from.Do(r.t, func() error {
			var conn net.Conn
			dialer := net.Dialer{Control: setOptions(a, ttl, mark), Deadline: time.Now().Add(30 * time.Second)}
			if conn, err = dialer.Dial("tcp", netip.AddrPortFrom(a, number).String()); err != nil {
				return nil
			}
			defer conn.Close()
			if err = conn.SetDeadline(dialer.Deadline); err == nil {
				name, err = io.ReadAll(conn)
			}
			return nil
		})
		got := fmt.Sprint(err)
		switch {
		case err == nil:
			got = string(name)
		case errors.Is(err, unix.ECONNREFUSED):
			got = "refused"
		case errors.Is(err, unix.ECONNRESET):
			got = "reset"
		}
		if got != want {
			r.t.Errorf("%s port %d with TTL %d and mark %#x: got %s, want %s", a, number, ttl, mark, got, want)
		}
	}
}

// The rules are what an operator is shown, and need no repair until someone changes them.
func TestMarkerRules(t *testing.T) {
	t.Parallel()
	r := newMarkerRig(t)
	r.marker.Retired = r.marker.Accepted
	r.ensure(r.server, r.marker, true)
	want := r.server.Exec(t, "nft", "list", "table", "inet", capture.MarkerTable)
	for _, part := range []string{"ip ttl 161-192", "ip6 hoplimit 161-192", "ct original zone set", "reject with tcp reset", "tcp dport 15009"} {
		if !strings.Contains(want, part) {
			t.Errorf("%q is missing in:\n%s", part, want)
		}
	}
	for _, damage := range []string{"flush chain %s input", "flush chain %s source_zone", "add chain %s other; flush chain %[1]s output", "delete table %s"} {
		r.ensure(r.server, r.marker, false)
		r.server.Exec(t, "nft", fmt.Sprintf(damage, "inet "+capture.MarkerTable))
		r.ensure(r.server, r.marker, true)
		if got := r.server.Exec(t, "nft", "list", "table", "inet", capture.MarkerTable); got != want {
			t.Errorf("after %q:\n%s\nwant:\n%s", damage, got, want)
		}
	}
	if err := capture.Remove(r.server.Path); err != nil || r.server.Exec(t, "nft", "list", "tables") != "" {
		t.Errorf("Remove left a table: %v", err)
	}
}

// Only a TTL of 161 to 192 leads to Envoy, also from the pod itself.
func TestMarkerSelectsEnvoy(t *testing.T) {
	t.Parallel()
	r := newMarkerRig(t)
	for ttl, want := range map[int]string{64: "application", 128: "application", 160: "application", 161: "envoy", 192: "envoy", 193: "application", 255: "application"} {
		r.expect(r.client, 8080, ttl, 0, want)
	}
	for _, mark := range capture.ListTLSMarks() {
		r.expect(r.client, 8080, capture.MarkerTTL, mark, "envoy")
		r.expect(r.server, 8080, capture.MarkerTTL, mark, "envoy")
	}
	r.expect(r.server, 8080, 64, capture.Mark, "application")
}

// A client resets a handshake whose response lacks the marker, whichever direction lost it.
func TestMarkerNeedsConfirmation(t *testing.T) {
	t.Parallel()
	r := newMarkerRig(t)
	for _, hook := range []string{"prerouting", "postrouting"} {
		r.server.Exec(t, "nft", "table inet router { chain c { type filter hook "+hook+" priority raw; meta l4proto tcp ip ttl set 64; meta l4proto tcp ip6 hoplimit set 64; }; }")
		r.expect(r.client, 8080, capture.MarkerTTL, capture.ServiceTLSMark, "reset")
		r.server.Exec(t, "nft", "delete table inet router")
	}
	r.expect(r.client, 8080, capture.MarkerTTL, capture.ServiceTLSMark, "envoy")
	r.ensure(r.server, capture.Marker{}, true)
	r.expect(r.client, 8080, capture.MarkerTTL, capture.PodTLSMark, "reset")
	r.expect(r.server, 8080, capture.MarkerTTL, capture.PodTLSMark, "reset")
}

// The pod's own redirect comes first, so the marker cannot bypass it.
func TestMarkerYieldsToOwnRedirect(t *testing.T) {
	t.Parallel()
	r := newMarkerRig(t)
	r.expect(r.client, 80, capture.MarkerTTL, capture.ServiceTLSMark, "envoy")
	r.server.Exec(t, "nft", "table inet own { chain c { type nat hook prerouting priority dstnat; tcp dport 80 redirect to 8080; }; }")
	r.expect(r.client, 80, capture.MarkerTTL, capture.ServiceTLSMark, "reset")
}

// The capture does not redirect a connection with the marker.
func TestMarkerIsNotCaptured(t *testing.T) {
	t.Parallel()
	r := newMarkerRig(t)
	mustApply(t, r.client, capture.Config{VIPRanges: []netip.Prefix{netip.MustParsePrefix("10.0.0.2/32"), netip.MustParsePrefix("fd00::2/128")}})
	r.expect(r.client, 8080, 64, 0, "refused")
	r.expect(r.client, 8080, capture.MarkerTTL, capture.ServiceTLSMark, "envoy")
}

// A retired port 15009 refuses connections, and so does a pod that is being deleted if they have the marker.
func TestMarkerRefusals(t *testing.T) {
	t.Parallel()
	r := newMarkerRig(t)
	r.expect(r.client, port.ServicesInbound, 64, 0, "15009")
	r.ensure(r.server, capture.Marker{Accepted: r.marker.Accepted, Retired: r.marker.Accepted}, true)
	r.expect(r.client, port.ServicesInbound, 64, 0, "refused")
	if err := (connection.Inbound{Path: r.server.Path, Ports: []uint16{port.ServicesMarked}}).Refuse(); err != nil {
		t.Fatal(err)
	}
	r.expect(r.client, 8080, capture.MarkerTTL, capture.ServiceTLSMark, "refused")
	r.expect(r.client, 8080, 64, 0, "application")
}
