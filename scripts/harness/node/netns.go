package node

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"runtime"
	"syscall"

	"github.com/containernetworking/plugins/pkg/ns"
	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/portolan-mesh/portolan/scripts/harness/nsdial"
)

// netnsDir is where runtimes mount network namespaces.
const netnsDir = "/run/netns"

// newNetns creates a network namespace with lo up and mounts it at path, as
// runtimes do before they call the first plugin.
func newNetns(path string) error {
	if err := os.WriteFile(path, nil, 0o444); err != nil {
		return fmt.Errorf("create %s: %w", path, err)
	}
	done := make(chan error)
	go func() {
		runtime.LockOSThread()
		clean, err := mountNetns(path)
		if clean {
			runtime.UnlockOSThread()
		}
		done <- err
	}()
	if err := <-done; err != nil {
		return errors.Join(fmt.Errorf("create the network namespace %s: %w", path, err), removeMount(path))
	}
	return nil
}

// mountNetns does the work of newNetns on the calling thread, and reports whether the thread is back in its
// original namespace. The thread must switch back, because Go never terminates the main thread, which would keep
// the new namespace alive until the process exits.
func mountNetns(path string) (clean bool, err error) {
	home, err := ns.GetCurrentNS()
	if err != nil {
		return true, err
	}
	defer home.Close()
	if err := unix.Unshare(unix.CLONE_NEWNET); err != nil {
		return true, err
	}
	err = errors.Join(upLoopback(), unix.Mount("/proc/thread-self/ns/net", path, "", unix.MS_BIND, ""))
	back := home.Set()
	return back == nil, errors.Join(err, back)
}

func upLoopback() error {
	lo, err := netlink.LinkByName("lo")
	if err != nil {
		return fmt.Errorf("find lo: %w", err)
	}
	if err := netlink.LinkSetUp(lo); err != nil {
		return fmt.Errorf("set lo up: %w", err)
	}
	return nil
}

// Dial is nsdial.Dial.
func Dial(ctx context.Context, path, network, address string) (net.Conn, error) {
	return nsdial.Dial(ctx, path, network, address)
}

// removeMount unmounts and removes a mount point, such as a network namespace. A missing one is not an error.
func removeMount(path string) error {
	if err := syscall.Unmount(path, syscall.MNT_DETACH); err != nil && !errors.Is(err, syscall.EINVAL) && !errors.Is(err, syscall.ENOENT) {
		return fmt.Errorf("unmount %s: %w", path, err)
	}
	if err := os.Remove(path); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("remove %s: %w", path, err)
	}
	return nil
}
