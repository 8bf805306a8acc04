package destinations

import (
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"os/exec"
	"strings"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/portolan-mesh/portolan/api/port"
	"github.com/portolan-mesh/portolan/plugins/capture"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
	"github.com/portolan-mesh/portolan/scripts/harness/streamtest"
	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

// connect returns both ends of a connection inside the pod. ttl is the dialing socket's TTL, unless it is 0.
func (p *observedPod) connect(t *testing.T, listener net.Listener, to string, ttl int) (dialed, accepted *net.TCPConn) {
	t.Helper()
	dialer := net.Dialer{Control: func(network, _ string, raw syscall.RawConn) (err error) {
		level, name := unix.IPPROTO_IP, unix.IP_TTL
		if network == "tcp6" {
			level, name = unix.IPPROTO_IPV6, unix.IPV6_UNICAST_HOPS
		}
		if ttl != 0 {
			_ = raw.Control(func(fd uintptr) { err = unix.SetsockoptInt(int(fd), level, name, ttl) })
		}
		return err
	}}
	p.Do(t, func() error {
		conn, err := dialer.Dial("tcp", to)
		dialed, _ = conn.(*net.TCPConn)
		return err
	})
	conn, err := wait.Accept(listener)
	must(t, err)
	accepted = conn.(*net.TCPConn)
	for _, c := range []*net.TCPConn{dialed, accepted} {
		t.Cleanup(func() { _ = c.Close() })
		must(t, c.SetDeadline(time.Now().Add(time.Minute)))
	}
	return dialed, accepted
}

// An application gets a reset after the data if Envoy closes a raw TCP connection without having shut it down. Envoy's
// other sockets, and the application's own, close as usual.
func TestAbortedConnections(t *testing.T) {
	t.Parallel()
	p := newObservedPod(t)
	must(t, p.table.CheckAborts())
	var config net.ListenConfig
	config.SetMultipathTCP(false) // as in Envoy
	must(t, p.listener.Close())
	raw, application := p.Listen(t, config, "tcp", fmt.Sprint(":", port.ServicesTCP)), p.Listen(t, config, "tcp", ":5432")
	http := p.Listen(t, config, "tcp", fmt.Sprint(":", port.ServicesHTTP))
	must(t, p.table.Update(entries{netip.MustParseAddrPort("10.96.0.1:8080"): model.ToServiceHTTP}))
	const applicationTTL = 112
	for _, tt := range []struct {
		name       string
		listener   net.Listener
		to         string
		ttl        int
		envoyDials bool
		want       streamtest.End
	}{
		{"client", raw, web.String(), 0, false, streamtest.Reset},
		{"IPv6 client", raw, db.String(), 0, false, streamtest.Reset},
		{"server", application, "10.96.0.9:5432", applicationTTL, true, streamtest.Reset},
		{"IPv6 server", application, "[fd00::9]:5432", applicationTTL, true, streamtest.Reset},
		{"HTTP client", http, "10.96.0.1:8080", 0, false, streamtest.EOF},
		{"HTTP server", application, "10.96.0.9:5432", 0, true, streamtest.EOF},
		{"not redirected", raw, fmt.Sprint("127.0.0.1:", port.ServicesTCP), 0, false, streamtest.EOF},
	} {
		connect := func() (envoy, app *net.TCPConn) {
			if app, envoy = p.connect(t, tt.listener, tt.to, tt.ttl); tt.envoyDials {
				envoy, app = app, envoy
			}
			_, err := io.WriteString(envoy, "part")
			must(t, err)
			_, err = io.ReadFull(app, make([]byte, 1))
			must(t, err)
			return envoy, app
		}
		for how, end := range map[string]func(envoy, app *net.TCPConn) (streamtest.End, error){
			"close":    func(envoy, _ *net.TCPConn) (streamtest.End, error) { return tt.want, envoy.Close() },
			"shutdown": func(envoy, _ *net.TCPConn) (streamtest.End, error) { return streamtest.EOF, envoy.CloseWrite() },
			"close after the application's": func(envoy, app *net.TCPConn) (streamtest.End, error) {
				err := app.CloseWrite()
				streamtest.Read(envoy)
				return streamtest.EOF, errors.Join(err, envoy.Close())
			},
		} {
			envoy, app := connect()
			want, err := end(envoy, app)
			if got := streamtest.Read(app); err != nil || got != (streamtest.Result{Bytes: len("art"), End: want}) {
				t.Errorf("%s, %s: the application got %v, want %s (%v)", tt.name, how, got, want, err)
			}
		}
	}
	// The kernel would keep such a socket for minutes if nothing ever responded to its FIN.
	wait.Until(t, "the aborted sockets are gone", func() bool { return p.Exec(t, "ss", "-Htn", "state", "fin-wait-1") == "" })
}

// Newer kernels refuse rules that rewrite packets in a pod with its own user namespace, so such a pod gets the other rules.
func TestAbortedInUserNamespace(t *testing.T) {
	t.Parallel()
	table := newTable(t)
	must(t, table.Open())
	cmd := exec.CommandContext(t.Context(), "sleep", "600")
	ids := []syscall.SysProcIDMap{{HostID: 100000, Size: 1}}
	cmd.SysProcAttr = &syscall.SysProcAttr{Cloneflags: syscall.CLONE_NEWUSER | syscall.CLONE_NEWNET, UidMappings: ids, GidMappings: ids}
	must(t, cmd.Start())
	t.Cleanup(func() { _ = cmd.Wait() })
	path := fmt.Sprintf("/proc/%d/ns/net", cmd.Process.Pid)
	if out, err := exec.CommandContext(t.Context(), "nsenter", "--net="+path, "ip", "link", "set", "lo", "up").CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, strings.TrimSpace(string(out)))
	}
	config := capture.Config{ServiceReplies: true, ServicePrograms: table.Programs(), AbortProgram: table.AbortProgram()}
	must(t, errors.Join(capture.Apply(path, config), capture.Verify(path, config)))
}
