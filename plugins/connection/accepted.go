package connection

import (
	"errors"
	"io/fs"
	"slices"
)

const (
	// timerZeroWindow is the timer of a socket whose peer has no room for more data.
	timerZeroWindow = 4
	// stalledBytes is more unread data than a burst of requests, and less than the smallest default receive buffer.
	stalledBytes = 32 << 10
)

// Accepted is a connection that a listener has accepted.
type Accepted struct {
	Open

	// IsStalled is set if data waits for the peer or for the local process to read it. AwaitsPeer is set in the first case.
	IsStalled, AwaitsPeer bool
	// HasUnread is set if the local process has not read all data that has arrived.
	HasUnread bool
}

// ListAccepted returns the connections to these local ports in the network namespace at path. It does not set
// HasListener. A namespace that no longer exists has no connections.
func (c *Cache) ListAccepted(path string, ports []uint16) ([]Accepted, error) {
	sockets, err := c.listSockets(path, live)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	var out []Accepted
	for _, s := range sockets {
		if s.isLive() && slices.Contains(ports, s.Local.Port()) {
			open := Open{Local: s.Local, Remote: s.Remote, socket: s}
			out = append(out, Accepted{Open: open, IsStalled: s.isStalled(), AwaitsPeer: s.awaitsPeer(), HasUnread: s.Unread > 0})
		}
	}
	return out, err
}

func (s socket) isStalled() bool { return s.Unread >= stalledBytes || s.awaitsPeer() }

// awaitsPeer also counts retransmissions, because a kernel that is short of memory drops segments instead of closing
// its receive window. If it does both, Retransmits stays 0, and only a socket with infoAttribute shows the timeouts.
func (s socket) awaitsPeer() bool {
	return s.Unacknowledged > 0 && (s.Timer == timerZeroWindow || s.Retransmits > 0 || s.backoff > 0)
}
