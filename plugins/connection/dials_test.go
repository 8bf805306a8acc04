package connection

import (
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/portolan-mesh/portolan/scripts/harness/netnstest"
)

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
	m := DialMonitor{Path: netnstest.New(b).Path, Port: 1}
	defer m.Close()
	for b.Loop() {
		if _, err := m.ListStalled(); err != nil {
			b.Fatal(err)
		}
	}
}
