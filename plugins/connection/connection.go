package connection

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net/netip"
	"time"

	"golang.org/x/sys/unix"
)

// resetTimeout is how long End waits for responses in flight.
const resetTimeout = time.Second

// pollInterval is the time between two checks of the open connections.
const pollInterval = 3 * time.Millisecond

// Inbound selects the connections that a network namespace accepts.
type Inbound struct {
	// Path is the network namespace.
	Path string
	// Ports are the local ports.
	Ports []uint16
	// To are the local addresses. If it is empty, all addresses are selected.
	To []netip.Addr
}

// Count returns the number of connections.
func (in Inbound) Count() (int, error) {
	d, err := openDiag(in.Path)
	if err != nil {
		return 0, err
	}
	defer d.close()
	found, err := d.findConnections(in.Ports, in.To)
	return len(found), err
}

// AwaitIdle waits until all connections are closed, or until ctx is done, and returns how many are left. It ignores
// connections that are opened after the call; use Refuse to prevent them.
func (in Inbound) AwaitIdle(ctx context.Context) (int, error) {
	d, err := openDiag(in.Path)
	if err != nil {
		return 0, err
	}
	defer d.close()
	open, err := d.findConnections(in.Ports, in.To)
	if err != nil || len(open) == 0 {
		return len(open), err
	}
	ticker := time.NewTicker(pollInterval)
	defer ticker.Stop()
	for {
		if open, err = d.refreshSockets(open); err != nil || len(open) == 0 {
			return len(open), err
		}
		select {
		case <-ctx.Done():
			return len(open), nil
		case <-ticker.C:
		}
	}
}

// End refuses new connections and resets the open ones. A namespace that no longer exists has none.
func (in Inbound) End() error {
	refused := in.Refuse()
	if errors.Is(refused, fs.ErrNotExist) {
		return nil
	}
	_, err := in.Reset(resetTimeout)
	return errors.Join(refused, err)
}

// Reset aborts all connections, so that each peer gets a reset, and returns their number. Listeners stay open.
//
// A reset discards the data in flight. So Reset waits, for at most timeout, until the pod has sent its response on
// a connection and nothing is in flight. At first it requires a pause in which the peer has acknowledged
// everything, because a response may have several parts. A connection with about 25 requests per second may never
// have such a pause, so after half of the timeout the shortest pause that the kernel can measure is enough. A
// request that the peer sends between the last check and the reset is lost. On a busy connection, that happens in
// one of several hundred resets.
//
// It needs CAP_NET_ADMIN in the namespace and a kernel with INET_DIAG_DESTROY. Without the
// latter the error wraps errors.ErrUnsupported.
func (in Inbound) Reset(timeout time.Duration) (int, error) {
	d, err := openDiag(in.Path)
	if err != nil {
		return 0, err
	}
	defer d.close()
	open, err := d.findConnections(in.Ports, in.To)
	if err != nil {
		return 0, err
	}
	return d.resetWhenIdle(open, timeout)
}

// ResetWhenIdle is like Inbound.Reset for accepted connections that List returned.
func ResetWhenIdle(path string, connections []Open, timeout time.Duration) (int, error) {
	d, err := openDiag(path)
	if err != nil {
		return 0, err
	}
	defer d.close()
	open := make([]socket, len(connections))
	for i, c := range connections {
		open[i] = c.socket
	}
	return d.resetWhenIdle(open, timeout)
}

func (d diag) resetWhenIdle(open []socket, timeout time.Duration) (int, error) {
	count := 0
	for begin := time.Now(); ; time.Sleep(pollInterval) {
		var busy []socket
		for _, s := range open {
			s, isOpen, err := d.lookupSocket(s, connected) // right before its reset: the next request may come at any time
			if err != nil {
				return count, err
			}
			if !isOpen {
				continue
			}
			if !s.isIdle(time.Since(begin), timeout) {
				busy = append(busy, s)
				continue
			}
			switch err := d.destroySocket(s); {
			case err == nil:
				count++
			case errors.Is(err, unix.ENOENT): // it was already closed
			default:
				return count, fmt.Errorf("reset a connection in %s: %w", d.path, err)
			}
		}
		if open = busy; len(open) == 0 {
			return count, nil
		}
	}
}

// isIdle reports whether nothing is in flight. The test becomes less strict as waited approaches timeout.
func (s socket) isIdle(waited, timeout time.Duration) bool {
	switch {
	case waited < timeout/2:
		return s.quiet >= maxTickMillis && s.Unacknowledged == 0 // the peer acknowledges with its next request, or after 40 ms
	case waited < timeout:
		return s.quiet > readTickMillis()
	}
	return true
}
