package connection

import (
	"errors"
	"fmt"
	"io"
	"net/netip"
	"os"
	"slices"
	"strconv"
	"strings"

	"github.com/portolan-mesh/portolan/plugins/internal/netns"
)

// dialing is the state TCP_SYN_SENT, as a bit.
const dialing = 1 << 2

// DialMonitor finds outgoing connections whose SYN gets no response. It is not safe for concurrent use. It keeps the
// namespace alive, so Close it when the pod is deleted.
type DialMonitor struct {
	// Path is the network namespace.
	Path string
	// Selects selects the connections by their remote port and their socket mark.
	Selects func(port uint16, mark uint32) bool

	// netstat stays open, because entering the namespace costs several times as much as reading it.
	netstat *os.File
	// timeouts is the namespace's count of retransmission timeouts at the last search.
	timeouts uint64
}

// ListStalled returns the peer of each connection that is retransmitting its SYN. A search takes milliseconds, so it
// returns nothing unless the namespace has had a retransmission timeout since the last call.
func (m *DialMonitor) ListStalled() ([]netip.AddrPort, error) {
	netstat, err := m.readNetstat()
	if err != nil {
		return nil, fmt.Errorf("read the TCP counters in %s: %w", m.Path, err)
	}
	timeouts, ok := parseTimeouts(netstat)
	if ok && timeouts == m.timeouts {
		return nil, nil
	}
	m.timeouts = timeouts
	d, err := openDiag(m.Path)
	if err != nil {
		return nil, err
	}
	defer d.close()
	sockets, err := d.dumpSockets(oldRequest{states: dialing, brief: true})
	var peers []netip.AddrPort
	for _, s := range sockets {
		if s.Retransmits > 0 && m.Selects(s.Remote.Port(), s.readMark()) {
			peers = append(peers, s.Remote)
		}
	}
	return peers, err
}

// Close releases the namespace.
func (m *DialMonitor) Close() {
	_ = m.netstat.Close() // accepts nil
	m.netstat = nil
}

func (m *DialMonitor) readNetstat() (_ string, err error) {
	if m.netstat == nil {
		if m.netstat, err = netns.Open(m.Path, func() (*os.File, error) { return os.Open("/proc/thread-self/net/netstat") }); err != nil {
			return "", err
		}
	}
	var start [8192]byte // about three times the size of the TCP counters
	n, err := m.netstat.ReadAt(start[:], 0)
	if err != nil && !errors.Is(err, io.EOF) {
		return "", err
	}
	return string(start[:n]), nil
}

// parseTimeouts returns TCPTimeouts from netstat, which starts with a line of names and a line of values.
// TCPSynRetrans would miss a SYN that still waits for its neighbor's link address.
func parseTimeouts(netstat string) (n uint64, ok bool) {
	names, rest, _ := strings.Cut(netstat, "\n")
	line, _, _ := strings.Cut(rest, "\n")
	i, values := slices.Index(strings.Fields(names), "TCPTimeouts"), strings.Fields(line)
	if i < 0 || i >= len(values) {
		return 0, false
	}
	n, err := strconv.ParseUint(values[i], 10, 64)
	return n, err == nil
}
