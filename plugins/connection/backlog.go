package connection

import (
	"cmp"
	"encoding/binary"
	"slices"
	"time"
)

// Backlog is the data that waits in the TCP sockets of a network namespace.
type Backlog struct {
	// Bytes is the sum of all send and receive queues. It includes the sockets of every process and port.
	Bytes int
	// Stalled starts with the connection that has been idle for the longest time.
	Stalled []Stalled
}

// Stalled is a connection for which [Cache.ListAccepted] sets IsStalled.
type Stalled struct {
	Open

	// Idle is the time since data last moved in the stalled direction.
	Idle time.Duration
}

// MeasureBacklog returns the backlog of the network namespace at path, with the stalled connections to these local ports.
func MeasureBacklog(path string, ports []uint16) (out Backlog, err error) {
	err = inspectConnections(path, func(d diag) error {
		sockets, err := d.dumpSockets(oldRequest{states: live &^ handshaking})
		for _, s := range sockets {
			out.Bytes += int(s.Unread) + int(s.Unacknowledged)
			if s.isLive() && s.isStalled() && slices.Contains(ports, s.Local.Port()) {
				out.Stalled = append(out.Stalled, Stalled{Open{Local: s.Local, Remote: s.Remote, socket: s}, s.measureStall()})
			}
		}
		return err
	})
	slices.SortStableFunc(out.Stalled, func(a, b Stalled) int { return cmp.Compare(b.Idle, a.Idle) })
	return out, err
}

// measureStall returns the time since data last moved in the stalled direction, or 0 if it is unknown. Window probes carry no data.
func (s socket) measureStall() time.Duration {
	info, err := s.Attribute(infoAttribute)
	if err != nil || len(info) < infoLastReceive+4 {
		return 0
	}
	offset := infoLastReceive
	if s.awaitsPeer() {
		offset = infoLastSent
	}
	return time.Duration(binary.NativeEndian.Uint32(info[offset:])) * time.Millisecond
}
