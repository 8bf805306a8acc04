package connection

import (
	"errors"
	"fmt"
	"io"
	"maps"
	"net/netip"
	"os"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/portolan-mesh/portolan/plugins/netns"
)

const (
	// dialing is the state TCP_SYN_SENT, as a bit.
	dialing = 1 << 2
	// firstTimeout is longer than the second after which the kernel first retransmits a SYN.
	firstTimeout = 1500 * time.Millisecond
)

// DialMonitor finds outgoing connections whose SYN gets no response. It is not safe for concurrent use. It keeps the
// namespace alive, so Close it when the pod is deleted.
type DialMonitor struct {
	// Path is the network namespace.
	Path string
	// OwnMarks are the marks of the mesh's own sockets in the namespace.
	OwnMarks []uint32

	snmp, netstat counterFile
	// attempts is the namespace's count of dials and retransmissions at the last call, and timeouts its count of
	// retransmission timeouts at the last search.
	attempts, timeouts uint64
	// settles is the time by which the last attempt has had its first timeout, if any. It is zero once a call has passed it.
	settles time.Time
	// redirected is the last result of ListRedirected, and dials is the namespace's count of dials at that time.
	redirected []netip.AddrPort
	dials      uint64
}

// Dial is an outgoing connection that is not established yet.
type Dial struct {
	To   netip.AddrPort
	Mark uint32
	// IsHTTP is set for a socket that Monitor recognizes as HTTP.
	IsHTTP bool
}

// ListStalled returns the connections that are retransmitting their SYN. A search takes milliseconds, so it
// returns nothing unless the namespace has had a retransmission timeout since the last call.
func (m *DialMonitor) ListStalled() ([]Dial, error) {
	hasTimedOut, err := m.checkTimeouts(time.Now())
	if err != nil {
		return nil, fmt.Errorf("read the TCP counters in %s: %w", m.Path, err)
	}
	if !hasTimedOut {
		return nil, nil
	}
	sockets, err := m.listSockets(dialing)
	var stalled []Dial
	for _, s := range sockets {
		if s.Retransmits > 0 {
			stalled = append(stalled, Dial{To: s.Remote, Mark: s.readMark(), IsHTTP: s.isHTTP()})
		}
	}
	return stalled, err
}

// ListRedirected returns the distinct addresses that were dialed for the connections to these ports on loopback. It repeats
// its last result until the namespace dials again, so always pass the same ports.
func (m *DialMonitor) ListRedirected(ports ...uint16) ([]netip.AddrPort, error) {
	snmp, err := m.snmp.read(m.Path, "snmp")
	if err != nil {
		return nil, fmt.Errorf("read the TCP counters in %s: %w", m.Path, err)
	}
	dials, ok := parseCounter(snmp, "Tcp: ", "ActiveOpens")
	if ok && dials == m.dials {
		return m.redirected, nil
	}
	sockets, err := m.listSockets(live)
	if err != nil {
		return nil, err
	}
	clients := map[netip.AddrPort]bool{}
	for _, s := range sockets {
		if s.Local.Addr().IsLoopback() && slices.Contains(ports, s.Local.Port()) {
			clients[s.Remote] = true
		}
	}
	dialed := map[netip.AddrPort]bool{}
	for _, s := range sockets {
		// The client's socket does not see the redirection. One of Envoy's connections can have the same source port.
		if clients[s.Local] && !s.hasMark(m.OwnMarks...) {
			dialed[s.Remote] = true
		}
	}
	m.dials, m.redirected = dials, slices.SortedFunc(maps.Keys(dialed), netip.AddrPort.Compare)
	return m.redirected, nil
}

func (m *DialMonitor) listSockets(states uint32) ([]socket, error) {
	d, err := openDiag(m.Path)
	if err != nil {
		return nil, err
	}
	defer d.close()
	return d.dumpSockets(oldRequest{states: states, brief: true})
}

// checkTimeouts reports whether the namespace may have had a retransmission timeout since the last call. It reads that counter
// only after a dial or a retransmission, because its file costs three times as much as theirs.
//
// The retransmissions alone would miss a SYN that still waits for its neighbor's link address.
func (m *DialMonitor) checkTimeouts(now time.Time) (bool, error) {
	snmp, err := m.snmp.read(m.Path, "snmp")
	if err != nil {
		return false, err
	}
	dials, hasDials := parseCounter(snmp, "Tcp: ", "ActiveOpens")
	retransmissions, hasRetransmissions := parseCounter(snmp, "Tcp: ", "RetransSegs")
	if !hasDials || !hasRetransmissions || dials+retransmissions != m.attempts {
		m.attempts, m.settles = dials+retransmissions, now.Add(firstTimeout)
	}
	if m.settles.IsZero() {
		return false, nil
	}
	netstat, err := m.netstat.read(m.Path, "netstat")
	if err != nil {
		return false, err
	}
	if now.After(m.settles) {
		m.settles = time.Time{}
	}
	timeouts, ok := parseCounter(netstat, "TcpExt: ", "TCPTimeouts")
	hasChanged := !ok || timeouts != m.timeouts
	m.timeouts = timeouts
	return hasChanged, nil
}

// Close releases the namespace.
func (m *DialMonitor) Close() {
	m.snmp.close()
	m.netstat.close()
}

// counterFile is a file in a namespace's /proc/net. It stays open, because entering the namespace costs several times as much
// as reading it.
type counterFile struct{ file *os.File }

func (c *counterFile) read(path, name string) (_ string, err error) {
	if c.file == nil {
		if c.file, err = netns.Open(path, func() (*os.File, error) { return os.Open("/proc/thread-self/net/" + name) }); err != nil {
			return "", err
		}
	}
	var start [8192]byte // about three times the size of the TCP counters
	n, err := c.file.ReadAt(start[:], 0)
	if err != nil && !errors.Is(err, io.EOF) {
		return "", err
	}
	return string(start[:n]), nil
}

func (c *counterFile) close() {
	_ = c.file.Close() // accepts nil
	c.file = nil
}

// parseCounter returns a counter from a line of names and the following line of values, which both start with prefix.
func parseCounter(text, prefix, name string) (n uint64, ok bool) {
	_, group, _ := strings.Cut(text, prefix)
	names, rest, _ := strings.Cut(group, "\n")
	line, _, _ := strings.Cut(strings.TrimPrefix(rest, prefix), "\n")
	i, values := slices.Index(strings.Fields(names), name), strings.Fields(line)
	if i < 0 || i >= len(values) {
		return 0, false
	}
	n, err := strconv.ParseUint(values[i], 10, 64)
	return n, err == nil
}
