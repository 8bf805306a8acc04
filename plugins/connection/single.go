package connection

import (
	"errors"
	"fmt"
	"io/fs"
	"net/netip"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/portolan-mesh/portolan/plugins/sockdiag"
)

// ErrResetUnsupported means that the kernel cannot reset connections. It wraps errors.ErrUnsupported.
var ErrResetUnsupported = fmt.Errorf("%w: the kernel has no INET_DIAG_DESTROY", errors.ErrUnsupported)

// timerTimeWait is the timer of a connection that its process has closed, and that can no longer carry data. Such a
// connection can have the state TCP_FIN_WAIT2, and older kernels refuse to destroy it.
const timerTimeWait = 3

// Open is a TCP connection that can still carry data, or whose handshake is in progress.
type Open struct {
	// Local and Remote have no zone, and are never IPv4-mapped addresses.
	Local, Remote netip.AddrPort
	// HasListener reports whether a socket listens on Local.
	HasListener bool

	socket socket
}

// IsEstablished reports whether the handshake is complete, and neither side has closed the connection.
func (c Open) IsEstablished() bool { return c.socket.State == unix.BPF_TCP_ESTABLISHED }

// IsConnecting reports whether the pod has sent the connection's SYN once, and is waiting for the response.
func (c Open) IsConnecting() bool { return c.socket.hasState(dialing) && c.socket.Retransmits == 0 }

// HasMark reports whether the connection's socket has one of the marks.
func (c Open) HasMark(marks ...uint32) bool { return c.socket.hasMark(marks...) }

// Inode returns the inode number of the connection's socket, or 0 if no process has it open.
func (c Open) Inode() uint32 { return c.socket.Inode }

// Lister is [List], or [Cache.List]. The caller may modify its result.
type Lister func(path string) ([]Open, error)

// List returns the connections in the network namespace at path, in both directions.
func List(path string) ([]Open, error) { return listInStates(path, live) }

// ListWithDials is like List, but includes the outgoing connections whose SYN has no response yet.
func ListWithDials(path string) ([]Open, error) { return listInStates(path, live|dialing) }

func listInStates(path string, states uint32) ([]Open, error) {
	d, err := openDiag(path)
	if err != nil {
		return nil, err
	}
	defer d.close()
	sockets, err := d.dumpSockets(oldRequest{states: states | listening, brief: true})
	return selectOpen(sockets), err
}

// selectOpen returns the connections among the sockets, which must include the listeners.
func selectOpen(sockets []socket) []Open {
	listeners := map[uint16][]netip.Addr{}
	for _, s := range sockets {
		if s.hasState(listening) {
			listeners[s.Local.Port()] = append(listeners[s.Local.Port()], s.Local.Addr())
		}
	}
	var out []Open
	for _, s := range sockets {
		if s.isLive() || s.hasState(dialing) {
			covers := func(a netip.Addr) bool { return a.IsUnspecified() || a == s.Local.Addr() }
			out = append(out, Open{Local: s.Local, Remote: s.Remote, HasListener: slices.ContainsFunc(listeners[s.Local.Port()], covers), socket: s})
		}
	}
	return out
}

// ResetAll aborts connections that List returned, without waiting for data in flight, and returns how many were still
// open. It has the same requirements as Inbound.Reset.
func ResetAll(path string, connections []Open) (int, error) {
	d, err := openDiag(path)
	if err != nil {
		return 0, err
	}
	defer d.close()
	count := 0
	for _, c := range connections {
		found, err := d.resetIfLive(c.socket)
		if err != nil {
			return count, err
		}
		if found {
			count++
		}
	}
	return count, nil
}

// ResetOne aborts the connection between two addresses in the network namespace at path, without waiting for data in
// flight. found is false if the connection or the namespace no longer exists. Without INET_DIAG_DESTROY, the error
// wraps ErrResetUnsupported.
func ResetOne(path string, local, remote netip.AddrPort) (found bool, err error) {
	local, remote = normalizeAddress(local), normalizeAddress(remote)
	if !local.IsValid() || !remote.IsValid() || local.Addr().Is4() != remote.Addr().Is4() {
		return false, fmt.Errorf("reset the connection from %s to %s: the addresses must be of the same family", remote, local)
	}
	d, err := openDiag(path)
	if errors.Is(err, fs.ErrNotExist) {
		return false, nil
	}
	if err != nil {
		return false, err
	}
	defer d.close()
	wanted := socket{Family: unix.AF_INET6, ID: sockdiag.NewID(local, 0).WithRemote(remote)}
	if local.Addr().Is4() {
		wanted.Family = unix.AF_INET // also finds the IPv4 connections of dual-stack sockets
	}
	if !local.Addr().IsLinkLocalUnicast() && !remote.Addr().IsLinkLocalUnicast() {
		return d.resetIfLive(wanted)
	}
	// The socket is bound to an interface, whose index a lookup needs. A dump does not, but takes milliseconds.
	sockets, err := d.dumpSockets(oldRequest{states: live, id: wanted.ID, brief: true})
	if i := slices.IndexFunc(sockets, func(s socket) bool { return s.Local == local && s.Remote == remote }); i >= 0 {
		return d.resetIfLive(sockets[i])
	}
	return false, err
}

// resetIfLive looks the socket up before it destroys it. If an ID without a cookie matches no connection, the kernel
// selects the port's listener instead.
func (d diag) resetIfLive(wanted socket) (found bool, err error) {
	s, found, err := d.lookupSocket(wanted, live)
	if err != nil || !found || !s.isLive() {
		return false, err
	}
	switch err := d.destroySocket(s); {
	case errors.Is(err, unix.ENOENT): // it closed after the lookup
		return false, nil
	case err != nil:
		return true, fmt.Errorf("reset the connection from %s to %s in %s: %w", s.Remote, s.Local, d.path, err)
	}
	if s.hasState(handshaking) {
		// If the handshake completed in the meantime, the kernel destroyed only the request.
		if now, found, _ := d.lookupSocket(s, live&^handshaking); found {
			_, err = d.resetIfLive(now)
		}
	}
	return true, err
}

func (s socket) hasState(states uint32) bool { return states&(1<<s.State) != 0 }

func (s socket) isLive() bool { return s.hasState(live) && s.Timer != timerTimeWait }

func normalizeAddress(a netip.AddrPort) netip.AddrPort {
	return netip.AddrPortFrom(a.Addr().Unmap().WithZone(""), a.Port())
}
