package connection

import (
	"errors"
	"fmt"
	"net"
	"os"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/portolan-mesh/portolan/scripts/harness/netnstest"
	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

// A stalled connection is listed with its mark.
func TestListStalled(t *testing.T) {
	t.Parallel()
	pod, peer := netnstest.New(t), netnstest.New(t)
	netnstest.Connect(t, "eth0", netnstest.End{In: pod, Addrs: []string{"10.9.0.9/24"}}, netnstest.End{In: peer, Addrs: []string{"10.9.0.1/24"}})
	peer.Exec(t, "nft", "table inet outage { chain in { type filter hook input priority 0; tcp dport 80 drop; }; }")
	peer.Listen(t, net.ListenConfig{}, "tcp4", ":81")
	startDial(t, pod, 1, 81, 7)
	startDial(t, pod, 1, 80, 7)
	m := DialMonitor{Path: pod.Path}
	defer m.Close()
	wait.Until(t, "a stalled connection", func() bool {
		stalled, err := m.ListStalled()
		if err != nil || len(stalled) > 0 && fmt.Sprint(stalled) != "[{10.9.0.1:80 7 false}]" {
			t.Fatalf("got %v, %v", stalled, err)
		}
		return len(stalled) > 0
	})
}

// Only the connections that were redirected to the given ports are listed, each address once.
func TestListRedirected(t *testing.T) {
	t.Parallel()
	pod, peer := netnstest.New(t), netnstest.New(t)
	netnstest.Connect(t, "eth0", netnstest.End{In: pod, Addrs: []string{"10.9.0.9/24"}}, netnstest.End{In: peer, Addrs: []string{"10.9.0.1/24"}})
	pod.Exec(t, "nft", "table inet capture { chain out { type nat hook output priority -100; tcp dport 80 redirect to :1; tcp dport 81 redirect to :2; }; }")
	pod.Listen(t, net.ListenConfig{}, "tcp4", "127.0.0.1:1")
	pod.Listen(t, net.ListenConfig{}, "tcp4", "127.0.0.1:2")
	peer.Listen(t, net.ListenConfig{}, "tcp4", ":82")
	m := DialMonitor{Path: pod.Path}
	defer m.Close()
	for i, want := range []string{"[10.9.0.1:80]", "[10.9.0.1:80 10.9.0.2:80]"} {
		for _, port := range []int{80, 80, 81, 82} {
			startDial(t, pod, byte(i+1), port, 0)
		}
		if got, err := m.ListRedirected(1); fmt.Sprint(got) != want || err != nil {
			t.Errorf("got %v, %v; want %s", got, err, want)
		}
	}
}

// The kernel can give Envoy's connection to a pod the source port of a redirected connection. The application has not dialed that pod.
func TestListRedirectedWithSharedPort(t *testing.T) {
	t.Parallel()
	pod, peer := netnstest.New(t), netnstest.New(t)
	netnstest.Connect(t, "eth0", netnstest.End{In: pod, Addrs: []string{"10.9.0.9/24"}}, netnstest.End{In: peer, Addrs: []string{"10.9.0.1/24"}})
	pod.Exec(t, "nft", "table inet capture { chain out { type nat hook output priority -100; tcp dport 80 redirect to :1; }; }")
	pod.Do(t, func() error {
		return os.WriteFile("/proc/sys/net/ipv4/ip_local_port_range", []byte("40000 40000"), 0o600)
	})
	pod.Listen(t, net.ListenConfig{}, "tcp4", "127.0.0.1:1")
	server := peer.Listen(t, net.ListenConfig{}, "tcp4", ":8080")
	startDial(t, pod, 1, 80, 0)
	startDial(t, pod, 1, 8080, 7)
	accepted, err := server.Accept()
	if err != nil {
		t.Fatal(err)
	}
	defer accepted.Close()
	m := DialMonitor{Path: pod.Path, OwnMarks: []uint32{7}}
	defer m.Close()
	if got, err := m.ListRedirected(1); fmt.Sprint(got) != "[10.9.0.1:80]" || err != nil {
		t.Errorf("got %v, %v", got, err)
	}
}

// The expensive counter is read only from a dial until after its first timeout. Accepted connections and traffic cause no reads.
func TestDialMonitorReadsTimeoutsOnlyAfterDials(t *testing.T) {
	t.Parallel()
	pod, peer := netnstest.New(t), netnstest.New(t)
	netnstest.Connect(t, "eth0", netnstest.End{In: pod, Addrs: []string{"10.9.0.9/24"}}, netnstest.End{In: peer, Addrs: []string{"10.9.0.1/24"}})
	pod.Listen(t, net.ListenConfig{}, "tcp4", ":80")
	dialFrom := func(from *netnstest.Namespace) {
		from.Do(t, func() error {
			c, err := net.Dial("tcp", "10.9.0.9:80")
			if err == nil {
				t.Cleanup(func() { _ = c.Close() })
			}
			return err
		})
	}
	m, now := DialMonitor{Path: pod.Path}, time.Now()
	defer m.Close()
	wantReads := func(want ...bool) {
		t.Helper()
		for i := range want {
			m.netstat.close() // a read opens it again
			now = now.Add(time.Second)
			if _, err := m.checkTimeouts(now); err != nil || (m.netstat.file != nil) != want[i] {
				t.Errorf("call %d: %v; want a read: %t", i, err, want[i])
			}
		}
	}
	dialFrom(peer)
	wantReads(false)
	dialFrom(pod)
	wantReads(true, true, true, false)
}

// A SYN that waits for its neighbor's link address is never retransmitted, but is found after an idle period too.
func TestListStalledWithoutNeighbor(t *testing.T) {
	t.Parallel()
	pod, peer := netnstest.New(t), netnstest.New(t)
	netnstest.Connect(t, "eth0", netnstest.End{In: pod, Addrs: []string{"10.9.0.9/24"}}, netnstest.End{In: peer, Addrs: []string{"10.9.0.1/24"}})
	pod.Exec(t, "sysctl", "-w", "net.ipv4.neigh.eth0.mcast_solicit=1000")
	m := DialMonitor{Path: pod.Path}
	defer m.Close()
	if stalled, err := m.ListStalled(); len(stalled) > 0 || err != nil {
		t.Fatalf("got %v, %v", stalled, err)
	}
	startDial(t, pod, 2, 80, 0)
	wait.Until(t, "a stalled connection", func() bool {
		stalled, err := m.ListStalled()
		return err == nil && len(stalled) == 1
	})
}

// startDial sends a SYN to a host of 10.9.0.0/24.
func startDial(t *testing.T, pod *netnstest.Namespace, host byte, port, mark int) {
	t.Helper()
	pod.Do(t, func() error {
		fd, err := unix.Socket(unix.AF_INET, unix.SOCK_STREAM|unix.SOCK_NONBLOCK|unix.SOCK_CLOEXEC, 0)
		if err != nil {
			return err
		}
		t.Cleanup(func() { _ = unix.Close(fd) })
		if err := unix.SetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_MARK, mark); err != nil {
			return err
		}
		if err := unix.Connect(fd, &unix.SockaddrInet4{Addr: [4]byte{10, 9, 0, host}, Port: port}); !errors.Is(err, unix.EINPROGRESS) {
			return fmt.Errorf("connect returns %w", err)
		}
		return nil
	})
}

func TestParseCounter(t *testing.T) {
	t.Parallel()
	if n, ok := parseCounter("Ip: B\nIp: 4\nTcp: A B C\nTcp: -1 2 3\nUdp: B\nUdp: 5\n", "Tcp: ", "B"); n != 2 || !ok {
		t.Errorf("got %d, %v; want 2", n, ok)
	}
	for _, c := range []struct{ file, prefix, name string }{
		{"netstat", "TcpExt: ", "TCPTimeouts"}, {"snmp", "Tcp: ", "ActiveOpens"}, {"snmp", "Tcp: ", "RetransSegs"},
	} {
		text, err := os.ReadFile("/proc/thread-self/net/" + c.file)
		if _, ok := parseCounter(string(text), c.prefix, c.name); !ok {
			t.Errorf("this kernel's %s was not found in %s (%v)", c.name, text, err)
		}
	}
}

func FuzzParseCounter(f *testing.F) {
	for _, seed := range []string{"", "Tcp: B", "Tcp: A B\nTcp: 1", "Tcp: B\nTcp: -1", "Tcp: B\nTcp: 7"} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, text string) {
		if n, ok := parseCounter(text, "Tcp: ", "B"); ok && !strings.Contains(text, fmt.Sprint(n)) {
			t.Errorf("found %d in %q", n, text)
		}
	})
}

// The registrar makes this call for every pod, once a second.
func BenchmarkListStalled(b *testing.B) {
	m := DialMonitor{Path: netnstest.New(b).Path}
	defer m.Close()
	for b.Loop() {
		if _, err := m.ListStalled(); err != nil {
			b.Fatal(err)
		}
	}
}
