package sendbuffer

import (
	"errors"
	"os"
	"runtime"
	"strconv"
	"strings"
	"testing"

	"golang.org/x/sys/unix"
)

// A size within net.core.wmem_max needs no privilege, and a larger size needs CAP_NET_ADMIN.
func TestProbe(t *testing.T) {
	t.Parallel()
	text, err := os.ReadFile("/proc/sys/net/core/wmem_max")
	limit, parseErr := strconv.Atoi(strings.TrimSpace(string(text)))
	if err := errors.Join(err, parseErr); err != nil {
		t.Fatal(err)
	}
	within, beyond := 2*limit, 2*limit+2
	if a, b := Probe(within), Probe(beyond); a != Plain || b != Forced {
		t.Errorf("as root: %v and %v, want %v and %v", a, b, Plain, Forced)
	}

	runtime.LockOSThread() // the thread exits with the test, so no other code runs without the capability
	header, sets := unix.CapUserHeader{Version: unix.LINUX_CAPABILITY_VERSION_3}, [2]unix.CapUserData{}
	err = unix.Capget(&header, &sets[0])
	sets[0].Effective &^= 1 << unix.CAP_NET_ADMIN
	if err := errors.Join(err, unix.Capset(&header, &sets[0])); err != nil {
		t.Fatal(err)
	}
	if a, b := Probe(within), Probe(beyond); a != Plain || b != Capped {
		t.Errorf("without CAP_NET_ADMIN: %v and %v, want %v and %v", a, b, Plain, Capped)
	}
}
