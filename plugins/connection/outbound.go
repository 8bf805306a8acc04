package connection

import (
	"encoding/binary"
	"net/netip"
	"slices"
)

// Outbound selects the connections that a proxy has opened from inside a network namespace. They outlive the
// processes of the pod, because the proxy keeps idle connections for later requests.
type Outbound struct {
	// Path is the network namespace.
	Path string
	// Marks are the marks of the proxy's sockets.
	Marks []uint32
	// Port is optional. It is the remote port of the proxy's sockets that have no mark.
	Port uint16
	// Addresses select the connections that have one of them at either end. If it is empty, all are selected.
	Addresses []netip.Addr
}

// Reset aborts the connections, so that each server gets a reset. A connection that the proxy has closed is left
// to deliver its data. A namespace that no longer exists has no connections.
//
// It has the same requirements as Inbound.Reset.
func (out Outbound) Reset() error {
	_, err := resetConnections(out.Path, func(d diag) ([]socket, error) {
		open, err := d.dumpSockets(oldRequest{states: connected, brief: true})
		return slices.DeleteFunc(open, func(s socket) bool { return !out.selects(s) }), err
	})
	return err
}

// markAttribute is INET_DIAG_MARK. The kernel includes it for a process with CAP_NET_ADMIN.
const markAttribute = 15

// readMark returns the socket's mark, or 0 if it is unknown.
func (s socket) readMark() uint32 {
	mark, err := s.Attribute(markAttribute)
	if err != nil || len(mark) != 4 {
		return 0
	}
	return binary.NativeEndian.Uint32(mark)
}

func (s socket) hasMark(marks ...uint32) bool { return slices.Contains(marks, s.readMark()) }

func (out Outbound) selects(s socket) bool {
	if !s.hasMark(out.Marks...) && s.Remote.Port() != out.Port {
		return false
	}
	return len(out.Addresses) == 0 || slices.Contains(out.Addresses, s.Local.Addr()) || slices.Contains(out.Addresses, s.Remote.Addr())
}
