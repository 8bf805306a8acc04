// Package descriptors finds out which sockets belong to one of a node's Envoys.
//
// The kernel tells that only in /proc/PID/fd, and in a cluster the registrar is outside Envoy's PID namespace. A process
// inside it therefore opens that directory, and passes it to the registrar over a unix socket.
//
// Rejected: hostPID, which shows the registrar every process of the node; a socket's cgroup, which two Envoys can share;
// and SO_PEERPIDFD, which needs Linux 6.5.
package descriptors

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/portolan-mesh/portolan/registrar/internal/host/unixsocket"
)

// Suffix follows the path of an Envoy's admin socket in the path at which Share listens.
const Suffix = ".fd"

// exchangeTimeout limits the wait for the directory.
const exchangeTimeout = 5 * time.Second

// errHidden means that neither this process nor one that runs Share can see the Envoy.
var errHidden = errors.New("no `registrar envoy drain` of this release runs in Envoy's PID namespace")

// Share lets the processes of this user call ListSockets for the Envoy with this admin socket, until ctx is canceled.
func Share(ctx context.Context, admin string) error {
	path := admin + Suffix
	if err := os.Remove(path); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	l, err := net.ListenUnix("unix", &net.UnixAddr{Name: path})
	if err != nil {
		return err
	}
	l.SetUnlinkOnClose(false) // a later call may have taken the path
	defer func() { _ = l.Close() }()
	defer context.AfterFunc(ctx, func() { _ = l.Close() })()
	for {
		conn, err := l.AcceptUnix()
		if ctx.Err() != nil {
			return nil
		}
		if err != nil {
			return err
		}
		sendDirectory(ctx, conn, admin)
	}
}

// sendDirectory closes conn. Its peer notices any failure, because it gets no descriptor.
func sendDirectory(ctx context.Context, conn *net.UnixConn, admin string) {
	defer func() { _ = conn.Close() }()
	if peer, err := unixsocket.PeerOf(conn); err != nil || peer.UID != 0 && int(peer.UID) != os.Geteuid() {
		return
	}
	if dir, err := openDirectory(ctx, admin); err == nil {
		_, _, _ = conn.WriteMsgUnix([]byte{0}, unix.UnixRights(int(dir.Fd())), nil)
		_ = dir.Close()
	}
}

// ListSockets returns the inode numbers of the sockets of the Envoy with this admin socket.
func ListSockets(ctx context.Context, admin string) (map[uint32]bool, error) {
	dir, err := receiveDirectory(ctx, admin)
	if err != nil {
		dir, err = openDirectory(ctx, admin)
	}
	if err != nil {
		return nil, fmt.Errorf("find Envoy's sockets: %w", err)
	}
	defer func() { _ = dir.Close() }()
	inodes, err := readSockets(dir)
	if err != nil {
		return nil, fmt.Errorf("read Envoy's descriptors: %w", err)
	}
	return inodes, nil
}

// openDirectory opens /proc/PID/fd of the process that listens on the admin socket.
func openDirectory(ctx context.Context, admin string) (*os.File, error) {
	conn, err := dialSocket(ctx, admin)
	if err != nil {
		return nil, err
	}
	defer func() { _ = conn.Close() }()
	peer, err := unixsocket.PeerOf(conn)
	if err != nil {
		return nil, err
	}
	if peer.PID <= 0 {
		return nil, errHidden
	}
	return os.Open(fmt.Sprintf("/proc/%d/fd", peer.PID))
}

// receiveDirectory asks Share for the directory.
func receiveDirectory(ctx context.Context, admin string) (*os.File, error) {
	conn, err := dialSocket(ctx, admin+Suffix)
	if err != nil {
		return nil, err
	}
	defer func() { _ = conn.Close() }()
	_ = conn.SetReadDeadline(time.Now().Add(exchangeTimeout))
	control := make([]byte, unix.CmsgLen(4)) // the kernel closes the descriptors that do not fit
	_, size, _, _, err := conn.ReadMsgUnix(make([]byte, 1), control)
	if err != nil {
		return nil, err
	}
	messages, err := unix.ParseSocketControlMessage(control[:size])
	if err != nil || len(messages) != 1 {
		return nil, errors.Join(errHidden, err)
	}
	fds, err := unix.ParseUnixRights(&messages[0])
	if err != nil || len(fds) != 1 {
		return nil, errors.Join(errHidden, err)
	}
	return os.NewFile(uintptr(fds[0]), "/proc/PID/fd"), nil
}

func dialSocket(ctx context.Context, path string) (*net.UnixConn, error) {
	return new(net.Dialer).DialUnix(ctx, "unix", nil, &net.UnixAddr{Name: path, Net: "unix"})
}

func readSockets(dir *os.File) (map[uint32]bool, error) {
	names, err := dir.Readdirnames(0)
	if err != nil {
		return nil, err
	}
	inodes := make(map[uint32]bool, len(names))
	var target [32]byte // enough for any socket
	for _, name := range names {
		size, err := unix.Readlinkat(int(dir.Fd()), name, target[:])
		if errors.Is(err, fs.ErrNotExist) { // Envoy has closed it
			continue
		}
		if err != nil {
			return nil, err
		}
		if number, ok := strings.CutPrefix(string(target[:size]), "socket:["); ok {
			if inode, err := strconv.ParseUint(strings.TrimSuffix(number, "]"), 10, 32); err == nil {
				inodes[uint32(inode)] = true
			}
		}
	}
	return inodes, nil
}
