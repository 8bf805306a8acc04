package podnet

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"net/netip"
	"os"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/portolan-mesh/portolan/plugins/capture"
	"github.com/portolan-mesh/portolan/registrar/internal/app/apptest"
	"github.com/portolan-mesh/portolan/registrar/internal/host/destinations"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// forBothKinds runs a test for a pod with a mesh name and for an Unnamed pod.
func forBothKinds(t *testing.T, test func(*testing.T, *rig)) {
	t.Helper()
	for name, unnamed := range map[string]bool{"named": false, "unnamed": true} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			r := newRig(t)
			r.pod.Unnamed = unnamed
			r.fillTable()
			test(t, r)
		})
	}
}

// Each kind of destination is redirected or refused, and everything else is left alone.
func TestServicesCaptured(t *testing.T) {
	t.Parallel()
	forBothKinds(t, func(t *testing.T, r *rig) {
		t.Helper()
		r.setState(model.ServicesOn)
		for _, f := range listFamilies() {
			for to, want := range map[netip.AddrPort]string{
				addrPort(f.service, 80): "http", addrPort(f.service, 81): "tcp", addrPort(f.service, 82): "refused", addrPort(f.service, 83): "world",
				addrPort(f.peer, 80): "pod", addrPort(f.peer, 65535): "pod", addrPort(f.peer, 82): "refused",
				addrPort(f.peer, 15008): "world", addrPort(f.peer, 15009): "world", addrPort(f.outside, 80): "world",
			} {
				r.expect(client{}, to, want)
			}
			r.expect(client{mark: capture.Mark}, addrPort(f.service, 80), "world")
			r.expect(client{mark: capture.Mark}, addrPort(f.peer, 82), "world")
			if !r.pod.Unnamed {
				r.expect(client{}, addrPort(f.vip, 80), "mesh")
			}
			checkUDP(t, r, addrPort(f.service, 80))
			checkUDP(t, r, addrPort(f.peer, 82))
		}
		r.expect(client{ipOptions: true}, addrPort("10.0.0.80", 81), "tcp")
		if err := r.capture.PlanTCPPorts([]model.TCPPort{}, []model.TCPPort{{AddrPort: addrPort("198.18.0.10", 1)}})(r.pod); err != nil {
			t.Error(err)
		}
	})
}

// Only new connections that would be captured are refused, and only while the address is listed and belongs to a pod.
func TestRefuseUnreachable(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	r.fillTable()
	r.pod.ExcludePorts = []uint16{81}
	r.setState(model.ServicesOn)
	refuse := func(addresses ...netip.AddrPort) {
		t.Helper()
		if err := capture.RefuseUnreachable(r.pod.Netns, r.capture.BuildConfig(r.pod, model.TCPCapture{}), addresses); err != nil {
			t.Fatal(err)
		}
	}
	for _, f := range listFamilies() {
		peer, outside := addrPort(f.peer, 80), addrPort(f.outside, 80)
		wholePeer, wholeOutside := addrPort(f.peer, 0), addrPort(f.outside, 0)
		open := r.mustDial(r.netns, client{}, peer)
		refuse(addrPort(f.peer, 82))
		r.expect(client{}, addrPort(f.peer, 82), "refused")
		r.expect(client{}, peer, "pod")
		for to, want := range map[netip.AddrPort]string{peer: "refused", outside: "world", addrPort(f.peer, 81): "world", addrPort(f.peer, 15009): "world"} {
			refuse(wholePeer, wholeOutside)
			r.expect(client{}, to, want)
		}
		r.expect(client{mark: capture.Mark}, peer, "world")
		if _, _, err := ask(open); err != nil {
			t.Errorf("the open connection: %v", err)
		}
		refuse()
		r.expect(client{}, peer, "pod")
		refuse(wholePeer)
		refuse(wholeOutside)
		r.expect(client{}, peer, "pod")
	}
	err := capture.Remove(r.pod.Netns)
	if tables := r.netns.Exec(t, "nft", "list", "tables"); err != nil || strings.Contains(tables, capture.Table) {
		t.Errorf("after the removal: %s (%v)", tables, err)
	}
}

// checkUDP checks that a datagram from the pod reaches the world.
func checkUDP(t *testing.T, r *rig, to netip.AddrPort) {
	t.Helper()
	var server, conn *net.UDPConn
	r.world.Do(t, func() (err error) { server, err = net.ListenUDP("udp", net.UDPAddrFromAddrPort(to)); return err })
	defer server.Close()
	r.netns.Do(t, func() (err error) { conn, err = net.DialUDP("udp", nil, net.UDPAddrFromAddrPort(to)); return err })
	defer conn.Close()
	// Where a TCP header has its flags, this datagram looks like a SYN.
	_, sendErr := conn.Write([]byte(strings.Repeat("\x02", 20)))
	deadlineErr := server.SetDeadline(time.Now().Add(ioTimeout))
	if _, err := server.Read(make([]byte, 20)); errors.Join(sendErr, deadlineErr, err) != nil {
		t.Errorf("UDP to %v: %v", to, errors.Join(sendErr, deadlineErr, err))
	}
}

// Exclusions win over the table, and so does the pod's own address. A change to the table needs no change to the pod.
func TestServicesExceptions(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	r.fillTable()
	r.pod.ExcludePorts = []uint16{81}
	r.pod.ExcludeRanges = []netip.Prefix{netip.MustParsePrefix("10.0.0.3/32"), netip.MustParsePrefix("fd00::3/128")}
	r.setState(model.ServicesOn)
	r.serve(r.netns, ":8080", "app")
	for _, f := range listFamilies() {
		r.expect(client{}, addrPort(f.service, 81), "world")
		r.expect(client{}, addrPort(f.peer, 82), "world")
		r.expect(client{}, addrPort(f.service, 80), "http")
		err := r.capture.Destinations.Update(map[netip.AddrPort]model.Destination{
			addrPort(f.service, 80): model.NotCaptured, addrPort(f.service, 82): model.ToServiceTCP, addrPort(f.pod, 0): model.ToPod,
		})
		if err != nil {
			t.Fatal(err)
		}
		r.expect(client{}, addrPort(f.service, 80), "world")
		r.expect(client{}, addrPort(f.service, 82), "tcp")
		r.expect(client{}, addrPort(f.pod, 8080), "app")
	}
}

// An application sees the caller's address on a connection with SourceMark, even if the caller has a plain connection
// from the same port. Conntrack knows that connection or, if it is older than the rules, does not.
func TestCallersAddress(t *testing.T) {
	t.Parallel()
	forBothKinds(t, func(t *testing.T, r *rig) {
		t.Helper()
		r.serve(r.netns, ":8080", "app")
		plain := map[netip.AddrPort]net.Conn{}
		dialPlain := func(ports ...uint16) {
			for _, f := range listFamilies() {
				for _, port := range ports {
					plain[addrPort(f.peer, port)] = r.mustDial(r.world, client{from: addrPort(f.peer, port)}, addrPort(f.pod, 8080))
				}
			}
		}
		dialPlain(40000)
		r.setState(model.ServicesStandby)
		dialPlain(40001, 2000)
		for _, f := range listFamilies() {
			for _, port := range []uint16{0, 40000, 40001, 2000} {
				from := addrPort(f.peer, port)
				conns := []net.Conn{r.mustDial(r.netns, client{from: from, mark: capture.SourceMark}, addrPort(f.pod, 8080))}
				if port != 0 {
					conns = append(conns, plain[from], conns[0])
				}
				for i, conn := range conns {
					if name, seen, err := ask(conn); err != nil || name != "app" || seen.Addr() != from.Addr() {
						t.Errorf("request %d from %v reached %q as %v: %v", i, from, name, seen, err)
					}
				}
			}
			r.expect(client{from: addrPort(f.peer, 0), mark: capture.SourceMark}, addrPort(f.pod, 8081), "refused")
		}
	})
}

// keepBusy sends requests on a connection until ctx is canceled. All must reach the named server.
func keepBusy(ctx context.Context, conn net.Conn, want string) error {
	for last := false; !last; time.Sleep(time.Millisecond) {
		last = ctx.Err() != nil
		if got, _, err := ask(conn); err != nil || got != want {
			return fmt.Errorf("%v to %v reached %q, want %q: %w", conn.LocalAddr(), conn.RemoteAddr(), got, want, err)
		}
	}
	return nil
}

// Busy connections of every kind stay open while a pod joins, gets a mesh name and leaves. New connections follow the
// state.
func TestStatesKeepConnections(t *testing.T) {
	t.Parallel()
	forBothKinds(t, func(t *testing.T, r *rig) {
		t.Helper()
		r.serve(r.netns, ":8080", "app")
		ctx, stop := context.WithCancel(t.Context())
		var busy sync.WaitGroup
		defer busy.Wait()
		defer stop()
		keep := func(conn net.Conn, want string) {
			busy.Go(func() {
				if err := keepBusy(ctx, conn, want); err != nil {
					t.Error(err)
				}
			})
		}
		open := func(service, peer string) {
			for _, f := range listFamilies() {
				keep(r.mustDial(r.netns, client{}, addrPort(f.service, 80)), service)
				keep(r.mustDial(r.netns, client{}, addrPort(f.peer, 80)), peer)
				keep(r.mustDial(r.world, client{}, addrPort(f.pod, 8080)), "app")
				if r.pod.Services.HasListeners() {
					keep(r.mustDial(r.netns, client{from: addrPort(f.peer, 0), mark: capture.SourceMark}, addrPort(f.pod, 8080)), "app")
				}
				if !r.pod.Unnamed {
					keep(r.mustDial(r.netns, client{}, addrPort(f.vip, 80)), "mesh")
				}
			}
		}
		if !r.pod.Unnamed {
			r.setState(model.ServicesOff)
		}
		open("world", "world")
		r.setState(model.ServicesStandby)
		open("world", "world")
		r.setState(model.ServicesOn)
		open("http", "pod")
		r.setState(model.ServicesStandby)
		open("world", "world")
		r.pod.Unnamed = false
		r.setState(model.ServicesOn)
		open("http", "pod")
		r.setState(model.ServicesStandby)
	})
}

// A connection that is older than conntrack in the pod looks new to the rules, but is not redirected.
func TestIdleConnectionIsNotCaptured(t *testing.T) {
	t.Parallel()
	forBothKinds(t, func(t *testing.T, r *rig) {
		t.Helper()
		var conns []net.Conn
		for _, f := range listFamilies() {
			for _, to := range []netip.AddrPort{addrPort(f.service, 80), addrPort(f.service, 81), addrPort(f.service, 82), addrPort(f.peer, 80)} {
				conns = append(conns, r.mustDial(r.netns, client{}, to))
			}
		}
		r.setState(model.ServicesOn)
		for _, conn := range conns {
			if got, _, err := ask(conn); err != nil || got != "world" {
				t.Errorf("%v reached %q: %v", conn.RemoteAddr(), got, err)
			}
		}
	})
}

// The rules work while no registrar runs. The next registrar keeps them, unless the pins were lost. A configuration
// without Services replaces them.
func TestServicesAfterRestart(t *testing.T) {
	t.Parallel()
	forBothKinds(t, func(t *testing.T, r *rig) {
		t.Helper()
		restart := func() {
			r.capture.Destinations.Close()
			r.expect(client{}, addrPort("10.0.0.80", 80), "http")
			r.capture.Destinations = destinations.New(r.dir)
		}
		r.setState(model.ServicesOn)
		restart()
		if repaired, err := r.capture.Ensure(r.pod, model.TCPCapture{}); repaired || err != nil {
			t.Errorf("Ensure after a restart = %v, %v", repaired, err)
		}
		if err := unix.Unmount(r.dir, 0); err != nil {
			t.Fatal(err)
		}
		restart()
		r.setState(model.ServicesOn)
		r.expect(client{}, addrPort("10.0.0.80", 80), "world")
		r.fillTable()
		r.expect(client{}, addrPort("10.0.0.80", 80), "http")

		r.pod.Unnamed = false
		r.setState(model.ServicesOff)
		r.expect(client{}, addrPort("10.0.0.80", 80), "world")
		if rules := r.netns.Exec(t, "nft", "list", "ruleset"); strings.Contains(rules, "source_") {
			t.Errorf("reply chains are left:\n%s", rules)
		}
	})
}

// If the table cannot be opened, a pod keeps its rules. Pods in other states do not open it.
func TestEnsureWithoutTable(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	r.setState(model.ServicesOff)
	r.setState(model.ServicesStandby)
	if _, err := os.Stat(r.dir); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("%s exists although no pod needs it: %v", r.dir, err)
	}
	r.fillTable()
	r.setState(model.ServicesOn)
	file := t.TempDir() + "/file"
	apptest.WriteFile(t, file, "")
	broken := Capture{VIPRanges: r.capture.VIPRanges, Destinations: destinations.New(file)}
	if repaired, err := broken.Ensure(r.pod, model.TCPCapture{}); repaired || err == nil || !strings.Contains(err.Error(), file) {
		t.Errorf("Ensure = %v, %v, want an error about %s", repaired, err, file)
	}
	r.expect(client{}, addrPort("10.0.0.80", 80), "http")
}

// DEL refuses, awaits and resets callers at port 15009 too, but only in a pod where that port belongs to the mesh.
func TestCallersOfServices(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	r.serve(r.netns, ":15008", "mesh")
	r.serve(r.netns, ":15009", "services")
	conn := r.mustDial(r.world, client{}, addrPort("fd00::2", 15009))
	if _, _, err := ask(conn); err != nil {
		t.Fatal(err)
	}
	canceled, cancel := context.WithCancel(t.Context())
	cancel()
	for _, state := range []model.ServicesState{model.ServicesOff, model.ServicesStandby} {
		r.pod.Services.State = state
		connected, err := r.capture.Connected(r.pod)
		idle, idleErr := r.capture.AwaitIdle(canceled, r.pod)
		if err := errors.Join(err, idleErr, r.capture.Refuse(r.pod)); err != nil || connected != r.pod.Services.HasListeners() || idle == connected {
			t.Errorf("in state %q: connected %v, idle %v, %v", state, connected, idle, err)
		}
	}
	for _, f := range listFamilies() {
		for _, port := range []uint16{15008, 15009} {
			if _, err := r.dial(r.world, client{}, addrPort(f.pod, port)); !errors.Is(err, syscall.ECONNREFUSED) {
				t.Errorf("a new caller at %s port %d got %v", f.pod, port, err)
			}
		}
	}
	if err := r.capture.Disconnect(r.pod); err != nil {
		t.Fatal(err)
	}
	if _, err := conn.Read(make([]byte, 1)); !errors.Is(err, syscall.ECONNRESET) {
		t.Errorf("the caller got %v, want a reset", err)
	}
}

// The monitor resets a pod's connections to an unreachable peer, if their port or their mark says that they belong to
// Envoy. A deleted pod is no error.
func TestPodMonitor(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	peer, target, named := addrPort("10.0.0.3", 15009), addrPort("10.0.0.3", 81), addrPort("10.0.0.3", 15008)
	conns := []net.Conn{
		r.mustDial(r.netns, client{}, named),
		r.mustDial(r.netns, client{}, peer), r.mustDial(r.netns, client{mark: capture.ServiceTLSMark}, target),
		r.mustDial(r.netns, client{mark: capture.Mark}, addrPort("10.0.0.3", 80)),
	}
	r.netns.Exec(t, "nft", "add table inet t; add chain inet t in { type filter hook input priority 0; policy drop; }")
	for _, conn := range conns {
		fmt.Fprintln(conn)
	}
	var monitor PodMonitor
	deleted := model.Pod{Netns: t.TempDir() + "/gone", Services: model.PodServices{State: model.ServicesOn}}
	now := time.Now()
	for i, step := range []struct {
		state   model.ServicesState
		unnamed bool
		want    []netip.AddrPort
	}{
		{model.ServicesStandby, true, nil},
		{model.ServicesOn, true, []netip.AddrPort{target, peer}},
		{model.ServicesOff, false, nil},
		{model.ServicesOff, false, []netip.AddrPort{named}},
	} {
		r.pod.Services.State, r.pod.Unnamed, now = step.state, step.unnamed, now.Add(UnreachableTimeout)
		reset, err := monitor.ResetUnreachable(now, []model.Pod{deleted, r.pod})
		if slices.SortFunc(reset, netip.AddrPort.Compare); err != nil || !slices.Equal(reset, step.want) {
			t.Errorf("step %d reset %v, %v, want %v", i, reset, err, step.want)
		}
	}
}

// After a pod has left, the client sees the reset of its HTTP connections and reconnects directly. Raw TCP continues.
func TestResetServiceCalls(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	r.fillTable()
	r.setState(model.ServicesOn)
	conns := map[net.Conn]string{}
	for _, f := range listFamilies() {
		for _, to := range []netip.AddrPort{addrPort(f.service, 80), addrPort(f.service, 81), addrPort(f.peer, 80)} {
			conn := r.mustDial(r.netns, client{}, to)
			name, _, err := ask(conn)
			if err != nil {
				t.Fatal(err)
			}
			conns[conn] = name
		}
	}
	r.setState(model.ServicesStandby)
	if err := r.capture.ResetServiceCalls(r.pod); err != nil {
		t.Fatal(err)
	}
	for conn, name := range conns {
		if _, _, err := ask(conn); errors.Is(err, syscall.ECONNRESET) != (name == "http") {
			t.Errorf("%s connection to %v: %v", name, conn.RemoteAddr(), err)
		}
	}
	r.expect(client{}, addrPort("10.0.0.80", 80), "world")
}
