package connection

import (
	"errors"
	"fmt"
	"os"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/portolan-mesh/portolan/scripts/harness/netnstest"
	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

// Only the selected connections count as stalled.
func TestListStalled(t *testing.T) {
	t.Parallel()
	pod, peer := netnstest.New(t), netnstest.New(t)
	netnstest.Connect(t, "eth0", netnstest.End{In: pod, Addrs: []string{"10.9.0.9/24"}},
		netnstest.End{In: peer, Addrs: []string{"10.9.0.1/24", "10.9.0.2/24", "10.9.0.3/24"}})
	peer.Exec(t, "nft", "table inet outage { chain in { type filter hook input priority 0; policy drop; }; }")
	dial := func(host byte, port, mark int) {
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
	dial(1, 80, 0)
	dial(2, 81, 7)
	dial(3, 80, 7)
	m := DialMonitor{Path: pod.Path, Selects: func(port uint16, mark uint32) bool { return port == 80 && mark == 7 }}
	defer m.Close()
	wait.Until(t, "a stalled connection", func() bool {
		stalled, err := m.ListStalled()
		if err != nil || len(stalled) > 0 && fmt.Sprint(stalled) != "[10.9.0.3:80]" {
			t.Fatalf("got %v, %v", stalled, err)
		}
		return len(stalled) > 0
	})
}

func TestParseTimeouts(t *testing.T) {
	t.Parallel()
	if n, ok := parseTimeouts("TcpExt: A TCPTimeouts B\nTcpExt: 1 2 3\nIpExt: C\nIpExt: 4\n"); n != 2 || !ok {
		t.Errorf("got %d, %v; want 2", n, ok)
	}
	netstat, err := os.ReadFile("/proc/thread-self/net/netstat")
	if _, ok := parseTimeouts(string(netstat)); !ok {
		t.Errorf("this kernel's counter was not found in %s (%v)", netstat, err)
	}
}

func FuzzParseTimeouts(f *testing.F) {
	for _, seed := range []string{"", "TCPTimeouts", "A TCPTimeouts\n1", "TCPTimeouts\n-1", "TCPTimeouts\n7"} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, netstat string) {
		if n, ok := parseTimeouts(netstat); ok && !strings.Contains(netstat, fmt.Sprint(n)) {
			t.Errorf("found %d in %q", n, netstat)
		}
	})
}

// The registrar makes this call for every pod, once a second.
func BenchmarkListStalled(b *testing.B) {
	m := DialMonitor{Path: netnstest.New(b).Path, Selects: func(uint16, uint32) bool { return true }}
	defer m.Close()
	for b.Loop() {
		if _, err := m.ListStalled(); err != nil {
			b.Fatal(err)
		}
	}
}
