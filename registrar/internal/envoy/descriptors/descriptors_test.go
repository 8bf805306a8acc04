package descriptors

import (
	"errors"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

// adminEnv makes the test binary print the result of ListSockets for this admin socket.
const adminEnv = "DESCRIPTORS_TEST_ADMIN"

// A process in another PID namespace learns an Envoy's sockets while Share runs, and otherwise gets an error that says so.
// The test's own process has the role of Envoy.
func TestListSocketsFromAnotherPIDNamespace(t *testing.T) {
	t.Parallel()
	if admin := os.Getenv(adminEnv); admin != "" {
		inodes, err := ListSockets(t.Context(), admin)
		t.Log(inodes, err)
		return
	}
	admin := filepath.Join(t.TempDir(), "a")
	l, err := net.ListenUnix("unix", &net.UnixAddr{Name: admin})
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	file, err := l.File()
	if err != nil {
		t.Fatal(err)
	}
	var socket unix.Stat_t
	if err := errors.Join(unix.Fstat(int(file.Fd()), &socket), file.Close()); err != nil {
		t.Fatal(err)
	}
	listOutside := func() string {
		cmd := exec.CommandContext(t.Context(), os.Args[0], "-test.v", "-test.run=^"+t.Name()+"$")
		cmd.Env, cmd.SysProcAttr = append(os.Environ(), adminEnv+"="+admin), &syscall.SysProcAttr{Cloneflags: unix.CLONE_NEWPID}
		out, err := cmd.CombinedOutput()
		if err != nil {
			t.Fatalf("%v: %s", err, out)
		}
		return string(out)
	}

	if inodes, err := ListSockets(t.Context(), admin); !inodes[uint32(socket.Ino)] {
		t.Errorf("in the same namespace: got %v (%v), want inode %d", inodes, err, socket.Ino)
	}
	if out := listOutside(); !strings.Contains(out, errHidden.Error()) {
		t.Errorf("without Share: got %s", out)
	}
	shared := make(chan error, 1)
	go func() { shared <- Share(t.Context(), admin) }()
	t.Cleanup(func() {
		if err := <-shared; err != nil {
			t.Error(err)
		}
	})
	wait.Until(t, "the other namespace sees the socket", func() bool {
		return strings.Contains(listOutside(), strconv.FormatUint(socket.Ino, 10)+":true")
	})
}
