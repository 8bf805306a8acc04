package pin_test

import (
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"testing"

	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netns"
	"golang.org/x/sys/unix"

	"github.com/portolan-mesh/portolan/plugins/portolan/internal/pin"
	"github.com/portolan-mesh/portolan/scripts/harness/nettest"
	"github.com/portolan-mesh/portolan/scripts/harness/sandbox"
	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

func TestMain(m *testing.M) { os.Exit(sandbox.Run(m.Run)) }

// newUnpreparedDir returns a directory for pins, which is unmounted after the test.
func newUnpreparedDir(t *testing.T) string {
	t.Helper()
	dir := filepath.Join(t.TempDir(), "netns")
	t.Cleanup(func() {
		for unix.Unmount(dir, unix.MNT_DETACH) == nil {
			continue
		}
	})
	return dir
}

// newPinDir returns a prepared directory for pins.
func newPinDir(t *testing.T) string {
	t.Helper()
	dir := newUnpreparedDir(t)
	if err := pin.Prepare(dir); err != nil {
		t.Fatal(err)
	}
	return dir
}

func handleOf(t *testing.T, path string) netns.NsHandle {
	t.Helper()
	handle, err := netns.GetFromPath(path)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = handle.Close() })
	return handle
}

func openNamespace(t *testing.T, path string) *pin.Namespace {
	t.Helper()
	n, err := pin.Open(path)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = n.Close() })
	return n
}

// The addresses of a pod are complete even while others come and go.
func TestAddressesThatChange(t *testing.T) {
	pod := nettest.New(t)
	const kept = 500 // more than the kernel lists in one message
	address := func(i int) *netlink.Addr {
		return &netlink.Addr{IPNet: &net.IPNet{IP: net.IPv4(10, 9, byte(i>>8), byte(i)), Mask: net.CIDRMask(32, 32)}}
	}
	h, err := netlink.NewHandleAt(handleOf(t, pod.Path))
	if err != nil {
		t.Fatal(err)
	}
	defer h.Close()
	loopback, err := h.LinkByIndex(1)
	if err != nil {
		t.Fatal(err)
	}
	for i := range kept {
		if err := h.AddrAdd(loopback, address(i)); err != nil {
			t.Fatal(err)
		}
	}
	change, changed := make(chan struct{}), make(chan struct{})
	go func() {
		defer close(changed)
		for range change {
			if err := errors.Join(h.AddrAdd(loopback, address(kept)), h.AddrDel(loopback, address(kept))); err != nil {
				t.Error(err)
			}
		}
	}()
	n := openNamespace(t, pod.Path)
	for range 200 {
		change <- struct{}{}
		if got, err := n.Addresses(); err != nil || len(got) < kept {
			t.Errorf("%d addresses, %v; want at least %d", len(got), err, kept)
			break
		}
	}
	close(change)
	<-changed
}

// A pin outlives the runtime's path, pinning again changes nothing, another namespace
// replaces it, and unpinning twice is not an error.
func TestPin(t *testing.T) {
	dir := newPinDir(t)
	first, second := nettest.New(t), nettest.New(t)
	a, b := openNamespace(t, first.Path), openNamespace(t, second.Path)
	if a.ID == b.ID {
		t.Fatal("two namespaces have one ID")
	}
	var mounted uint64
	for range 3 {
		path, err := pin.Pin(dir, "c1-eth0", a)
		if err != nil || path != filepath.Join(dir, "c1-eth0") {
			t.Fatalf("Pin = %q, %v", path, err)
		}
		// Envoy may open the path at any time: the mount must not be replaced.
		if id := mountID(t, path); mounted != 0 && id != mounted {
			t.Error("the pin was mounted again")
		} else {
			mounted = id
		}
	}
	first.Unmount(t)
	if id, err := pin.Identify(filepath.Join(dir, "c1-eth0")); err != nil || id != a.ID {
		t.Errorf("the pin leads to %v, %v, want %v", id, err, a.ID)
	}
	if got := countMounts(t, filepath.Join(dir, "c1-eth0")); got != 1 {
		t.Errorf("%d mounts on the pin, want 1", got)
	}
	path, err := pin.Pin(dir, "c1-eth0", b)
	if err != nil {
		t.Fatal(err)
	}
	if id, err := pin.Identify(path); err != nil || id != b.ID {
		t.Errorf("after another namespace: the pin leads to %v, %v, want %v", id, err, b.ID)
	}
	for range 2 {
		if err := pin.Unpin(dir, "c1-eth0"); err != nil {
			t.Fatal(err)
		}
	}
	if _, err := os.Lstat(path); !errors.Is(err, fs.ErrNotExist) || countMounts(t, path) != 0 {
		t.Errorf("the pin is still there: %v", err)
	}
	if err := pin.Unpin(filepath.Join(dir, "none"), "c1-eth0"); err != nil {
		t.Errorf("Unpin in a directory that is not there: %v", err)
	}
}

// mountID returns the kernel's ID of the mount at path, which is never reused from Linux
// 6.8 on.
func mountID(t *testing.T, path string) uint64 {
	t.Helper()
	var st unix.Statx_t
	if err := unix.Statx(unix.AT_FDCWD, path, 0, unix.STATX_MNT_ID_UNIQUE, &st); err != nil {
		t.Fatal(err)
	}
	return st.Mnt_id
}

func countMounts(t *testing.T, path string) int {
	t.Helper()
	text, err := os.ReadFile("/proc/self/mountinfo")
	if err != nil {
		t.Fatal(err)
	}
	return strings.Count(string(text), " "+path+" ")
}

// Pin removes a stale file or stacked mounts at its path.
func TestPinOverLeftovers(t *testing.T) {
	dir := newPinDir(t)
	n := openNamespace(t, nettest.New(t).Path)
	path := filepath.Join(dir, "c1-eth0")
	if err := os.WriteFile(path, []byte("x"), 0o600); err != nil {
		t.Fatal(err)
	}
	if _, err := pin.Pin(dir, "c1-eth0", n); err != nil {
		t.Fatal(err)
	}
	for range 3 {
		if err := unix.Mount("/proc/self/ns/net", path, "", unix.MS_BIND, ""); err != nil {
			t.Fatal(err)
		}
	}
	if _, err := pin.Pin(dir, "c1-eth0", n); err != nil {
		t.Fatal(err)
	}
	if id, err := pin.Identify(path); err != nil || id != n.ID || countMounts(t, path) != 1 {
		t.Errorf("pin = %v, %v with %d mounts", id, err, countMounts(t, path))
	}
	if err := pin.Unpin(dir, "c1-eth0"); err != nil {
		t.Error(err)
	}
	// The error names an obstacle that is not ours to remove.
	if err := os.MkdirAll(filepath.Join(dir, "c2-eth0", "x"), 0o700); err != nil {
		t.Fatal(err)
	}
	if _, err := pin.Pin(dir, "c2-eth0", n); err == nil || !strings.Contains(err.Error(), filepath.Join(dir, "c2-eth0")) {
		t.Errorf("Pin over a directory = %v", err)
	}
}

// A process in a separate mount namespace, created after the directory was prepared, sees
// later pins and their removal.
func TestPinIsSeenElsewhere(t *testing.T) {
	dir := newPinDir(t)
	n := openNamespace(t, nettest.New(t).Path)
	cmd := exec.CommandContext(wait.Context(t), "sh", "-c", `mount --make-rslave / && echo ready && read x && stat -c %i "$0/c1-eth0"; read x; test -e "$0/c1-eth0" || echo gone`, dir)
	cmd.SysProcAttr = &syscall.SysProcAttr{Cloneflags: syscall.CLONE_NEWNS}
	in, err := cmd.StdinPipe()
	if err != nil {
		t.Fatal(err)
	}
	out, err := cmd.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	proceed := func() {
		if _, err := in.Write([]byte("\n")); err != nil {
			t.Error(err)
		}
	}
	expect := func(want string) {
		t.Helper()
		var got string
		if _, err := fmt.Fscanln(out, &got); err != nil || got != want {
			t.Errorf("the other process printed %q, %v, want %q", got, err, want)
		}
	}
	expect("ready")
	if _, err := pin.Pin(dir, "c1-eth0", n); err != nil {
		t.Fatal(err)
	}
	proceed()
	expect(fmt.Sprint(n.ID.Ino))
	if err := pin.Unpin(dir, "c1-eth0"); err != nil {
		t.Fatal(err)
	}
	proceed()
	expect("gone")
	if err := cmd.Wait(); err != nil {
		t.Error(err)
	}
}

// Plugins that run at the same time make the directory one shared mount, not a stack of them.
func TestPinParallel(t *testing.T) {
	n := openNamespace(t, nettest.New(t).Path)
	for range 20 {
		dir := newUnpreparedDir(t)
		var all sync.WaitGroup
		start := make(chan struct{})
		errs := make([]error, 16)
		for i := range errs {
			all.Go(func() {
				<-start
				name := fmt.Sprintf("c%d-eth0", i)
				prepared := pin.Prepare(dir)
				_, err := pin.Pin(dir, name, n)
				errs[i] = errors.Join(prepared, err, pin.Unpin(dir, name))
			})
		}
		close(start)
		all.Wait()
		if err := errors.Join(errs...); err != nil {
			t.Fatal(err)
		}
		if got := countMounts(t, dir); got != 1 {
			t.Fatalf("%d mounts on the directory, want 1", got)
		}
	}
}

// A plugin waits while another one makes the directory a mount.
func TestPrepareWaitsForLock(t *testing.T) {
	dir := newUnpreparedDir(t)
	lock, err := os.Open(filepath.Dir(dir))
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = lock.Close() }()
	if err := unix.Flock(int(lock.Fd()), unix.LOCK_EX); err != nil {
		t.Fatal(err)
	}
	done := make(chan error, 1)
	go func() { done <- pin.Prepare(dir) }()
	for waiting := false; !waiting; {
		select {
		case err := <-done:
			t.Fatalf("Prepare did not wait: %v", err)
		default:
		}
		locks, err := os.ReadFile("/proc/locks")
		if err != nil {
			t.Fatal(err)
		}
		waiting = strings.Contains(string(locks), "-> FLOCK")
	}
	if got := countMounts(t, dir); got != 0 {
		t.Errorf("%d mounts on the directory while another plugin has the lock", got)
	}
	if err := unix.Flock(int(lock.Fd()), unix.LOCK_UN); err != nil {
		t.Fatal(err)
	}
	if err := <-done; err != nil {
		t.Error(err)
	}
	info, err := os.Stat(dir)
	if err != nil || info.Mode() != fs.ModeDir|0o711 {
		t.Errorf("directory = %v, %v, want drwx--x--x: Envoy passes through, and lists nothing", info.Mode(), err)
	}
	if err := pin.Prepare("/proc/none"); err == nil || !strings.Contains(err.Error(), "/proc/none") {
		t.Errorf("Prepare of an impossible directory = %v", err)
	}
}

// Open accepts only network namespaces.
func TestOpenRefuses(t *testing.T) {
	dir := t.TempDir()
	file, fifo := filepath.Join(dir, "file"), filepath.Join(dir, "fifo")
	if err := errors.Join(os.WriteFile(file, nil, 0o600), unix.Mkfifo(fifo, 0o600)); err != nil {
		t.Fatal(err)
	}
	for _, path := range []string{file, fifo, dir, "/proc/self/ns/mnt", "/dev/null"} {
		if _, err := pin.Open(path); !errors.Is(err, pin.ErrNotNamespace) || !strings.Contains(err.Error(), path) {
			t.Errorf("Open(%s) = %v, want ErrNotNamespace with the path", path, err)
		}
	}
	if _, err := pin.Open(filepath.Join(dir, "gone")); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("Open of nothing = %v", err)
	}
	own, err := pin.Own()
	if err != nil {
		t.Fatal(err)
	}
	if id, err := pin.Identify("/proc/self/ns/net"); err != nil || id != own {
		t.Errorf("Own = %v, /proc/self/ns/net = %v, %v", own, id, err)
	}
}
