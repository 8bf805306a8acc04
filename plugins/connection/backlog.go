package connection

import (
	"cmp"
	"encoding/binary"
	"slices"
	"time"

	"github.com/portolan-mesh/portolan/plugins/sockdiag"
)

// Backlog is the data that waits in the TCP sockets of a network namespace.
type Backlog struct {
	// Bytes is the sum of all send and receive queues. It includes the sockets of every process and port.
	Bytes int
	// Stalled starts with the connection that has been idle for the longest time.
	Stalled []Stalled

	// blockedSince holds when each connection that awaits its peer last made progress, at the latest.
	blockedSince map[progress]time.Time
}

// progress identifies a connection for as long as its peer acknowledges nothing new.
type progress struct {
	id           sockdiag.ID
	acknowledged uint64
}

// Stalled is a connection whose data waits for the peer or for the local process to read it.
type Stalled struct {
	Open

	// Idle is the time since data last moved in the stalled direction.
	Idle time.Duration
}

// MeasureBacklog returns the backlog of the network namespace at path, with the stalled connections to these local ports.
//
// earlier is the previous result for the namespace, if there is one. The kernel records when it last sent data, but a
// retransmission renews that time. Only a comparison of the acknowledged bytes shows how long such a connection has been idle.
func MeasureBacklog(path string, ports []uint16, earlier Backlog) (out Backlog, err error) {
	out.blockedSince = map[progress]time.Time{}
	err = inspectConnections(path, func(d diag) error {
		sockets, err := d.dumpSockets(oldRequest{states: live &^ handshaking})
		now := time.Now()
		for _, s := range sockets {
			out.Bytes += int(s.Unread) + int(s.Unacknowledged)
			if !s.isLive() || !s.isStalled() || !slices.Contains(ports, s.Local.Port()) {
				continue
			}
			idle := s.measureStall()
			if s.awaitsPeer() {
				key := progress{s.ID, s.acknowledged}
				if since, ok := earlier.blockedSince[key]; ok {
					idle = max(idle, now.Sub(since))
				}
				out.blockedSince[key] = now.Add(-idle)
			}
			out.Stalled = append(out.Stalled, Stalled{Open{Local: s.Local, Remote: s.Remote, socket: s}, idle})
		}
		return err
	})
	slices.SortStableFunc(out.Stalled, func(a, b Stalled) int { return cmp.Compare(b.Idle, a.Idle) })
	return out, err
}

// measureStall returns the time since the last segment with data in the stalled direction, or 0 if it is unknown. Window probes
// carry no data.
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
