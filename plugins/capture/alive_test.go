package capture_test

import (
	"errors"
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/portolan-mesh/portolan/plugins/capture"
	"github.com/portolan-mesh/portolan/scripts/harness/nettest"
)

// dnsPod is a pod with a mesh-DNS server and two resolvers outside.
func dnsPod(t *testing.T) *nettest.Namespace {
	t.Helper()
	pod, world := newPod(t, true)
	serveMesh(t, pod)
	for _, network := range []string{"udp", "tcp"} {
		world.Serve(t, network+"4", "10.0.0.53:53", "first")
		world.Serve(t, network+"4", "10.0.0.54:53", "second")
		world.Serve(t, network+"6", "[fd00::53]:53", "first")
	}
	mustApply(t, pod, dualStackConfig())
	return pod
}

// DNS queries go to mesh DNS as long as it refreshes the "alive" nftables set. When the redirection stops, both new and
// existing sockets reach their own resolver, in both IP families. They return to mesh DNS when it is back.
func TestAlive(t *testing.T) {
	t.Parallel()
	pod := dnsPod(t)
	alive, pause := keepAlive(t, pod)
	held4 := dialResolver(t, pod, nettest.Dialer{}, "udp4", "10.0.0.53:53")
	held6 := dialResolver(t, pod, nettest.Dialer{}, "udp6", "[fd00::53]:53")
	check := func(step, want string) {
		t.Helper()
		for name, got := range map[string]string{
			"held socket":       nettest.Ask(t, held4, nettest.Timeout),
			"held socket, IPv6": nettest.Ask(t, held6, nettest.Timeout),
			"new socket":        pod.Get(t, "udp4", "10.0.0.53:53"),
			"new socket, IPv6":  pod.Get(t, "udp6", "[fd00::53]:53"),
			"TCP":               pod.Get(t, "tcp4", "10.0.0.53:53"),
			"TCP, IPv6":         pod.Get(t, "tcp6", "[fd00::53]:53"),
		} {
			if got != want {
				t.Errorf("%s: %s was answered by %q, want %q", step, name, got, want)
			}
		}
	}
	check("alive", "mesh dns")
	pause()
	if err := alive.Withdraw(); err != nil {
		t.Fatal(err)
	}
	check("withdrawn", "first")
	for range 2 { // withdrawing again, and refreshing again, is fine
		if err := errors.Join(alive.Withdraw(), alive.Refresh(), alive.Refresh()); err != nil {
			t.Fatal(err)
		}
	}
	keepAlive(t, pod)
	check("alive again", "mesh dns")
	// A repair does not stop the redirection.
	mustApply(t, pod, dualStackConfig())
	check("applied again", "mesh dns")
}

// If the mesh DNS process dies without withdrawing, existing and new sockets fall through within 5 s. A refresh in
// between restarts the timeout.
func TestAliveExpires(t *testing.T) {
	t.Parallel()
	pod := dnsPod(t)
	alive, pause := keepAlive(t, pod)
	held := dialResolver(t, pod, nettest.Dialer{}, "udp4", "10.0.0.53:53")
	if got := nettest.Ask(t, held, nettest.Timeout); got != "mesh dns" {
		t.Fatalf("answered by %q before", got)
	}
	pause()
	time.Sleep(capture.AliveTimeout / 5) // the kernel's clock is the thing under test
	refreshed := time.Now()
	if err := alive.Refresh(); err != nil {
		t.Fatal(err)
	}
	left := readExpiry(t, pod)
	// The time since the refresh makes up for a stall, and the margin for the kernel's clock ticks.
	if least := capture.AliveTimeout*9/10 - time.Since(refreshed); left < least || left > capture.AliveTimeout {
		t.Fatalf("after a refresh the redirection expires in %v, want %v to %v", left, least, capture.AliveTimeout)
	}
	if err := alive.Close(); err != nil {
		t.Fatal(err)
	}
	for deadline := time.Now().Add(nettest.Timeout); readExpiry(t, pod) > 0; time.Sleep(capture.AliveTimeout / 20) {
		if time.Now().After(deadline) {
			t.Fatal("the redirection does not expire")
		}
		nettest.Ask(t, held, nettest.Timeout) // traffic must not extend it
	}
	time.Sleep(20 * time.Millisecond) // the expiry is rounded to clock ticks
	if got := nettest.Ask(t, held, nettest.Timeout); got != "first" {
		t.Errorf("held socket: answered by %q", got)
	}
	if got := pod.Get(t, "udp4", "10.0.0.53:53"); got != "first" {
		t.Errorf("new socket: answered by %q", got)
	}
}

// readExpiry returns the time after which the kernel stops redirecting DNS, or 0 if it has stopped.
func readExpiry(t *testing.T, pod *nettest.Namespace) time.Duration {
	t.Helper()
	set := pod.Exec(t, "nft", "list", "set", "inet", "portolan", "alive")
	_, rest, found := strings.Cut(set, " expires ")
	if !found {
		return 0
	}
	left, err := time.ParseDuration(strings.Fields(rest)[0])
	if err != nil {
		t.Fatalf("%v in\n%s", err, set)
	}
	return left
}

// The mesh's own sockets are not redirected, and two clients with one
// source port that ask two resolvers are both answered.
func TestAliveMarkAndPorts(t *testing.T) {
	t.Parallel()
	pod := dnsPod(t)
	keepAlive(t, pod)
	marked := nettest.Dialer{Mark: capture.Mark}
	for network, addr := range map[string]string{"udp4": "10.0.0.53:53", "udp6": "[fd00::53]:53", "tcp4": "10.0.0.53:53"} {
		if got := nettest.Ask(t, dialResolver(t, pod, marked, network, addr), nettest.Timeout); got != "first" {
			t.Errorf("marked %s socket: answered by %q", network, got)
		}
	}
	local := nettest.Dialer{Local: netip.MustParseAddrPort("10.0.0.2:5353"), Reuse: true}
	first := dialResolver(t, pod, local, "udp4", "10.0.0.53:53")
	second := dialResolver(t, pod, local, "udp4", "10.0.0.54:53")
	for range 3 {
		if a, b := nettest.Ask(t, first, nettest.Timeout), nettest.Ask(t, second, nettest.Timeout); a != "mesh dns" || b != "mesh dns" {
			t.Fatalf("one source port, two resolvers: answered by %q and %q", a, b)
		}
	}
}

// DNS servers on the pod's own addresses are never captured, alive or not.
func TestAliveOwnServers(t *testing.T) {
	t.Parallel()
	pod := dnsPod(t)
	own := map[string]string{"udp4": "127.0.0.1:53", "udp6": "[::1]:53", "tcp4": "10.0.0.2:53"}
	for network, addr := range own {
		pod.Serve(t, network, addr, "own")
	}
	pod.Serve(t, "udp4", "10.0.0.2:53", "own")
	alive, pause := keepAlive(t, pod)
	for _, step := range []string{"alive", "withdrawn"} {
		for network, addr := range own {
			if got := pod.Get(t, network, addr); got != "own" {
				t.Errorf("%s: %s %s was answered by %q", step, network, addr, got)
			}
		}
		if got := pod.Get(t, "udp4", "10.0.0.2:53"); got != "own" {
			t.Errorf("%s: own address was answered by %q", step, got)
		}
		pause()
		if err := alive.Withdraw(); err != nil {
			t.Fatal(err)
		}
	}
}

// Without the table, or without captured DNS, Refresh returns an error and Withdraw does nothing. After a repair
// the same Alive works again.
func TestAliveNoTable(t *testing.T) {
	t.Parallel()
	n := nettest.New(t)
	alive, err := capture.OpenAlive(n.Path)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = alive.Close() })
	noDNS := dualStackConfig()
	noDNS.DNS = false
	for _, prepare := range []func() error{
		func() error { return nil },
		func() error { return capture.Apply(n.Path, noDNS) },
		func() error { return capture.Remove(n.Path) },
	} {
		if err := prepare(); err != nil {
			t.Fatal(err)
		}
		if err := alive.Refresh(); !errors.Is(err, capture.ErrNoTable) || !strings.Contains(err.Error(), n.Path) {
			t.Errorf("Refresh = %v, want ErrNoTable with the path", err)
		}
		if err := alive.Withdraw(); err != nil {
			t.Errorf("Withdraw = %v", err)
		}
	}
	mustApply(t, n, dualStackConfig())
	if err := alive.Refresh(); err != nil {
		t.Errorf("Refresh after a repair: %v", err)
	}
	if !strings.Contains(listRuleset(t, n), "elements = { 53 expires ") {
		t.Errorf("no element after Refresh:\n%s", listRuleset(t, n))
	}
	if _, err := capture.OpenAlive("/run/netns/gone"); err == nil || !strings.Contains(err.Error(), "/run/netns/gone") {
		t.Errorf("OpenAlive of a path that is gone = %v", err)
	}
}
