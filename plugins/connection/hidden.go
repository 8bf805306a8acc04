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

// hasHiddenData reports whether data of a connection that the application has closed may still wait outside the namespace's
// sockets, and be lost with them. The proxy keeps such a connection half-closed until the peer has closed it too. That alone
// is no reason to wait, because a peer need not read an idle connection.
func (dl Delivery) hasHiddenData(d diag, sockets []socket) bool {
	var usesNode bool
	for _, s := range sockets {
		isUpgraded := slices.Contains(dl.HTTPPorts, s.Local.Port()) // the proxy closes other HTTP connections immediately
		isSelected := isUpgraded || s.Local.Port() == dl.NodePort
		if !isSelected || s.State != unix.BPF_TCP_CLOSE_WAIT || !s.Local.Addr().IsLoopback() || !dl.selects(s.Remote.Addr()) {
			continue
		}
		if d.countReceived(s) >= hiddenSize {
			if isUpgraded {
				return true
			}
			usesNode = true
		}
	}
	return usesNode && hasBacklog(dl.NodePath)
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

// hasBacklog reports whether any socket in the network namespace at path has hiddenSize bytes to send. A socket does not
// show for which pod the proxy has opened it.
func hasBacklog(path string) (found bool) {
	_ = inspectConnections(path, func(d diag) error {
		sockets, err := d.dumpSockets(oldRequest{states: connected, brief: true})
		found = slices.ContainsFunc(sockets, func(s socket) bool { return s.Unacknowledged >= hiddenSize })
		return err
	})
	return found
}
