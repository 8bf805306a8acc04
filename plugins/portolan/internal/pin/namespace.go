package pin

import (
	"errors"
	"fmt"
	"net/netip"
	"os"

	"github.com/vishvananda/netlink"
	nshandle "github.com/vishvananda/netns"
	"golang.org/x/sys/unix"

	"github.com/portolan-mesh/portolan/plugins/netns"
)

// ErrNotNamespace is the error for a file that is not a network namespace.
var ErrNotNamespace = errors.New("not a network namespace")

// ID identifies a network namespace on this machine while it exists.
type ID struct {
	// Dev and Ino identify the namespace's file in nsfs.
	Dev, Ino uint64
}

// Namespace is an open network namespace. While it is open, the kernel cannot reuse its ID,
// whatever happens to the path.
type Namespace struct {
	// ID of the namespace.
	ID   ID
	file *os.File
}

// Open opens the namespace at path. The error wraps fs.ErrNotExist if the path is missing,
// and ErrNotNamespace if the file is of another kind. The caller closes it.
func Open(path string) (*Namespace, error) {
	// Not blocking, in case the path is a FIFO.
	f, err := os.OpenFile(path, os.O_RDONLY|unix.O_NONBLOCK, 0)
	if err != nil {
		return nil, err
	}
	id, err := identifyFile(f)
	if err != nil {
		return nil, errors.Join(fmt.Errorf("%s: %w", path, err), f.Close())
	}
	return &Namespace{ID: id, file: f}, nil
}

// Path returns a path to the open namespace. It is valid only in this process, and until
// Close.
func (n *Namespace) Path() string { return fmt.Sprintf("/proc/self/fd/%d", n.file.Fd()) }

// Addresses returns the addresses of all its interfaces.
func (n *Namespace) Addresses() ([]netip.Addr, error) {
	h, err := netlink.NewHandleAt(nshandle.NsHandle(n.file.Fd()), unix.NETLINK_ROUTE)
	if err != nil {
		return nil, fmt.Errorf("open the addresses of a network namespace: %w", err)
	}
	defer h.Close()
	var out []netip.Addr
	// One request for all families would wait while the kernel changes interfaces of other pods.
	for _, family := range []int{netlink.FAMILY_V4, netlink.FAMILY_V6} {
		list, err := netns.Dump(func() ([]netlink.Addr, error) { return h.AddrList(nil, family) })
		if err != nil {
			return nil, fmt.Errorf("list the addresses of a network namespace: %w", err)
		}
		for _, a := range list {
			if addr, ok := netip.AddrFromSlice(a.IP); ok {
				out = append(out, addr.Unmap())
			}
		}
	}
	return out, nil
}

// Close closes the namespace.
func (n *Namespace) Close() error { return n.file.Close() }

// identifyFile returns the ID of an open namespace.
func identifyFile(f *os.File) (ID, error) {
	var fst unix.Statfs_t
	if err := unix.Fstatfs(int(f.Fd()), &fst); err != nil {
		return ID{}, fmt.Errorf("fstatfs: %w", err)
	}
	if fst.Type != unix.NSFS_MAGIC {
		return ID{}, ErrNotNamespace
	}
	kind, err := unix.IoctlRetInt(int(f.Fd()), unix.NS_GET_NSTYPE)
	if err != nil || kind != unix.CLONE_NEWNET {
		return ID{}, ErrNotNamespace
	}
	var st unix.Stat_t
	if err := unix.Fstat(int(f.Fd()), &st); err != nil {
		return ID{}, fmt.Errorf("fstat: %w", err)
	}
	return ID{Dev: st.Dev, Ino: st.Ino}, nil
}

// Own returns the ID of the plugin's own namespace.
func Own() (ID, error) {
	n, err := Open("/proc/thread-self/ns/net")
	if err != nil {
		return ID{}, fmt.Errorf("own network namespace: %w", err)
	}
	return n.ID, n.Close()
}

// Identify returns the ID of the namespace at path; it fails as Open does.
func Identify(path string) (ID, error) {
	n, err := Open(path)
	if err != nil {
		return ID{}, err
	}
	return n.ID, n.Close()
}
