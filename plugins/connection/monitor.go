package connection

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"time"

	"golang.org/x/sys/unix"

	"github.com/portolan-mesh/portolan/plugins/netns"
	"github.com/portolan-mesh/portolan/plugins/sockdiag"
)

// Monitor resets outgoing connections that have data to send while their peer is unreachable.
//
// The kernel takes 15 minutes for that, and sends no keepalive probes while data is pending.
// TCP_USER_TIMEOUT would shorten the time, but it also closes connections whose peer is alive and
// does not read. Such a peer still sends segments, so the Monitor watches those.
//
// A Monitor is not safe for concurrent use.
type Monitor struct {
	// Path is the network namespace.
	Path string
	// Ports selects the connections to these remote ports. Their peers must send keepalive probes more often
	// than Timeout.
	Ports []uint16
	// Marks also select the sockets that have one of these marks, with the same requirement.
	Marks []uint32
	// Timeout is how long a peer may send nothing.
	Timeout time.Duration
	// HTTPTimeout, unless it is 0, is how long the peer of an HTTP socket may ignore retransmissions. Such a socket is
	// recognized by its option IP_FREEBIND.
	HTTPTimeout time.Duration
	// PlaintextMark, unless it is 0, also selects the HTTP sockets with this mark. Their peers need not send probes.
	PlaintextMark uint32
	// Cache is optional.
	Cache *Cache

	// others are the additional peers to which connections exist.
	others map[netip.AddrPort]bool
	// pending are the connections that had data to send at the last call, by socket ID.
	pending map[sockdiag.ID]activity
}

// activity is a count of received segments, and when it was first seen.
type activity struct {
	segments uint32
	since    time.Time
}

// ResetUnreachable resets the connections whose peer has sent nothing for Timeout, and returns those
// peers. Call it periodically. Connections to others are selected too, until the last one has closed.
//
// It needs CAP_NET_ADMIN and a kernel with INET_DIAG_DESTROY. Without the latter the error wraps
// errors.ErrUnsupported.
func (m *Monitor) ResetUnreachable(now time.Time, others ...netip.AddrPort) ([]netip.AddrPort, error) {
	d, err := openDiag(m.Path)
	if err != nil {
		return nil, err
	}
	defer d.close()
	sockets, err := m.Cache.listSocketsWith(d, sending|listening)
	if err != nil {
		return nil, err
	}
	previous := m.pending
	m.pending = make(map[sockdiag.ID]activity)
	var reset []netip.AddrPort
	for _, s := range m.selectPending(sockets, others) {
		s, isOpen, err := d.lookupSocket(s, sending)
		if err != nil {
			return reset, err
		}
		if !isOpen {
			continue
		}
		last, known := previous[s.ID]
		if !known || last.segments != s.segmentsIn {
			last = activity{segments: s.segmentsIn, since: now}
		}
		m.pending[s.ID] = last
		if !m.isUnreachable(s, now.Sub(last.since)) {
			continue
		}
		switch err := d.destroySocket(s); {
		case err == nil:
			reset = append(reset, s.Remote)
		case !errors.Is(err, unix.ENOENT):
			return reset, fmt.Errorf("reset the connection to %s: %w", s.Remote, err)
		}
	}
	return reset, nil
}

// selectPending returns the selected outgoing sockets that have data to send, and updates m.others.
func (m *Monitor) selectPending(sockets []socket, others []netip.AddrPort) []socket {
	selected := m.others
	if selected == nil {
		selected = make(map[netip.AddrPort]bool)
	}
	for _, peer := range others {
		selected[peer] = true
	}
	// The client of an accepted connection can have any port, too.
	served := make(map[uint16]bool)
	for _, s := range sockets {
		if s.Remote.Port() == 0 {
			served[s.Local.Port()] = true
		}
	}
	m.others = make(map[netip.AddrPort]bool)
	return slices.DeleteFunc(sockets, func(s socket) bool {
		peer := s.Remote
		if selected[peer] {
			m.others[peer] = true
		}
		isPlaintext := m.PlaintextMark != 0 && s.hasMark(m.PlaintextMark) && s.isHTTP()
		return s.Unacknowledged == 0 || served[s.Local.Port()] || !m.expectsKeepalive(s) && !selected[peer] && !isPlaintext
	})
}

// isUnreachable reports whether a live peer would have sent something by now. The kernel backs off to probing a
// full receive window only every two minutes, and one probe can be lost. A peer's keepalive probes arrive sooner,
// unless the peer is blocked too.
func (m *Monitor) isUnreachable(s socket, silence time.Duration) bool {
	if s.Retransmits >= 2 {
		return max(silence, s.sinceAck) >= m.Timeout || m.HTTPTimeout > 0 && s.isHTTP() && silence >= m.HTTPTimeout
	}
	return silence >= m.Timeout && m.expectsKeepalive(s) && s.Unread == 0
}

func (m *Monitor) expectsKeepalive(s socket) bool {
	return slices.Contains(m.Ports, s.Remote.Port()) || s.hasMark(m.Marks...)
}

// optionsAttribute is INET_DIAG_SOCKOPT, which holds one bit for each of several socket options.
const optionsAttribute = 22

// isHTTP reports whether the socket has IP_FREEBIND.
func (s socket) isHTTP() bool {
	const freebind = 1 << 2
	options, err := s.Attribute(optionsAttribute)
	return err == nil && len(options) > 0 && options[0]&freebind != 0
}

// Probe resets a temporary loopback socket in the Monitor's namespace. The error wraps
// errors.ErrUnsupported if the kernel has no INET_DIAG_DESTROY.
func (m *Monitor) Probe(ctx context.Context) error {
	var config net.ListenConfig
	config.SetMultipathTCP(false) // sock_diag treats such sockets differently
	l, err := netns.Open(m.Path, func() (net.Listener, error) { return config.Listen(ctx, "tcp4", "127.0.0.1:0") })
	if err != nil {
		return fmt.Errorf("listen on loopback: %w", err)
	}
	defer func() { _ = l.Close() }()
	address, err := netip.ParseAddrPort(l.Addr().String())
	if err != nil {
		return err
	}
	d, err := openDiag(m.Path)
	if err != nil {
		return err
	}
	defer d.close()
	listeners, err := d.dumpSockets(oldRequest{states: listening, brief: true})
	if err != nil {
		return err
	}
	for _, s := range listeners {
		if s.Local == address {
			return d.destroySocket(s)
		}
	}
	return fmt.Errorf("sock_diag does not list the socket %s", address)
}
