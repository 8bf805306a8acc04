package connection

import (
	"encoding/binary"
	"slices"

	"golang.org/x/sys/unix"
)

// hiddenSize is how much a connection must have carried before any of it can wait in a proxy's own buffers. The kernel's
// buffers take less than that immediately.
const hiddenSize = 128 << 10

// infoBytesReceived is an offset in struct tcp_info.
const infoBytesReceived = 128

// importPriority is the SO_PRIORITY of the proxy's connections to other meshes. Package nodesocket has the same value.
const importPriority = 4

// hasHiddenData reports whether data of a connection that the application has closed may still wait in the proxy's socket on
// the node's network. The proxy keeps such a connection half-closed until the peer has closed it too. That alone is no reason
// to wait, because a peer need not read an idle connection.
func (dl Delivery) hasHiddenData(d diag, sockets []socket) bool {
	mayContinue := func(s socket) bool {
		isClosed := s.State == unix.BPF_TCP_CLOSE_WAIT && s.Local.Addr().IsLoopback() && slices.Contains(dl.NodePorts, s.Local.Port())
		return isClosed && dl.selects(s.Remote.Addr()) && d.countReceived(s) >= hiddenSize
	}
	return slices.ContainsFunc(sockets, mayContinue) && dl.hasNodeBacklog()
}

// countReceived returns the bytes that a connection has received, or 0 if that is unknown.
func (d diag) countReceived(known socket) uint64 {
	s, _, _ := d.lookupSocket(known, live)
	info, err := s.Attribute(infoAttribute)
	if err != nil || len(info) < infoBytesReceived+8 {
		return 0
	}
	return binary.NativeEndian.Uint64(info[infoBytesReceived:])
}

// hasNodeBacklog reports whether any of the proxy's connections from the node has hiddenSize bytes to send. A socket does not
// show for which pod the proxy has opened it.
func (dl Delivery) hasNodeBacklog() (found bool) {
	_ = inspectConnections(dl.NodePath, func(d diag) error {
		sockets, err := d.dumpSockets(oldRequest{states: connected, brief: true, withPriority: true})
		found = slices.ContainsFunc(sockets, func(s socket) bool {
			return s.Unacknowledged >= hiddenSize && (slices.Contains(dl.InboundPorts, s.Remote.Port()) || s.hasPriority(importPriority))
		})
		return err
	})
	return found
}

func (s socket) hasPriority(priority uint32) bool {
	value, err := s.Attribute(priorityAttribute)
	return err == nil && len(value) == 4 && binary.NativeEndian.Uint32(value) == priority
}
