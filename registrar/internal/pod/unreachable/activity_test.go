package unreachable

import (
	"net"
	"os"
	"path/filepath"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/portolan-mesh/portolan/scripts/harness/netnstest"
	"github.com/portolan-mesh/portolan/scripts/harness/sandbox"
	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

func TestMain(m *testing.M) { os.Exit(sandbox.Run(m.Run)) }

// A pod is active after it has dialed, and again whenever it retransmits. Its incoming connections, such as probes, do not count.
func TestActivity(t *testing.T) {
	t.Parallel()
	pod, peer := netnstest.New(t), netnstest.New(t)
	netnstest.Connect(t, "eth0", netnstest.End{In: pod, Addrs: []string{"192.0.2.2/24"}}, netnstest.End{In: peer, Addrs: []string{"192.0.2.1/24"}})
	a, now := &Activity{Path: pod.Path}, time.Now()
	defer a.Close()
	expect := func(when string, elapsed time.Duration, want bool) {
		t.Helper()
		if now = now.Add(elapsed); a.IsActive(now) != want {
			t.Fatalf("%s: want active=%v", when, want)
		}
	}
	expect("at first", 0, true)
	expect("while idle", activePeriod, false)

	pod.Listen(t, net.ListenConfig{}, "tcp4", ":80")
	peer.Do(t, func() error {
		conn, err := net.Dial("tcp", "192.0.2.2:80")
		if err == nil {
			t.Cleanup(func() { _ = conn.Close() })
		}
		return err
	})
	expect("after a probe", time.Second, false)

	peer.Exec(t, "nft", "table inet silent { chain input { type filter hook input priority 0; policy drop; }; }")
	pod.Do(t, func() error {
		fd, err := unix.Socket(unix.AF_INET, unix.SOCK_STREAM|unix.SOCK_NONBLOCK|unix.SOCK_CLOEXEC, 0)
		if err == nil {
			t.Cleanup(func() { _ = unix.Close(fd) })
			_ = unix.Connect(fd, &unix.SockaddrInet4{Addr: [4]byte{192, 0, 2, 1}, Port: 80}) // stays in progress
		}
		return err
	})
	expect("after a dial", time.Second, true)
	expect("when its first timeouts are due", activePeriod-time.Second, true)
	wait.Until(t, "a retransmission is seen", func() bool { return a.IsActive(now.Add(activePeriod)) })
}

func TestUnknownActivity(t *testing.T) {
	t.Parallel()
	a, now := &Activity{Path: filepath.Join(t.TempDir(), "missing")}, time.Now()
	defer a.Close()
	if !a.IsActive(now) || !a.IsActive(now.Add(time.Hour)) {
		t.Error("a namespace that cannot be read is inactive")
	}
}

func FuzzParseCounts(f *testing.F) {
	f.Add("Ip: Forwarding\nIp: 1\nTcp: ActiveOpens RetransSegs\nTcp: 1 2\n")
	f.Fuzz(func(t *testing.T, snmp string) {
		if counts, ok := parseCounts(snmp); ok != (counts != dialCounts{}) {
			t.Errorf("got %+v, %v", counts, ok)
		}
	})
}
