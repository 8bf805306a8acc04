package inbound

import (
	"encoding/binary"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"time"

	"golang.org/x/sys/unix"

	"github.com/portolan-mesh/portolan/plugins/capture"
	"github.com/portolan-mesh/portolan/plugins/connection"
	"github.com/portolan-mesh/portolan/plugins/nft"
)

// Destination is a server outside the mesh. The protocol is TCP unless UDP is set.
type Destination struct {
	netip.AddrPort
	UDP bool
}

// Counter is an element of a set. It starts again at zero after it has expired.
type Counter struct {
	Value uint64
	// Expires is DestinationTimeout after the last increment.
	Expires time.Time
}

// OutsideTraffic holds the counts of OutsideTable.
type OutsideTraffic struct {
	// Opened counts TCP connections and UDP flows, and Answered counts their SYN-ACKs. Answered is read later, so it can be
	// ahead. It also includes Envoy's connections to the same destinations.
	Opened, Answered map[Destination]Counter
	// Overflow counts the connections that are missing from Opened, because it had MaxDestinations.
	Overflow uint64
	// Open counts the established TCP connections, even if they are older than the table. Connecting counts those that have
	// sent their first SYN, and may still be answered.
	Open, Connecting map[Destination]int
}

// ReadOutside returns the counts of OutsideTable in the namespace at path. It fails until EnsureOutside has programmed the whole
// table. If the namespace no longer exists, the error wraps fs.ErrNotExist.
//
// Open has only the servers for which selects returns true, but Connecting has all. Listing them takes milliseconds, and a nil
// selects omits both.
func ReadOutside(path string, selects func(server netip.AddrPort) bool) (OutsideTraffic, error) {
	var traffic OutsideTraffic
	c, err := dialPod(path)
	if err == nil {
		traffic, err = readOutside(c, path, selects)
		err = errors.Join(err, c.CloseLasting())
	}
	if err != nil {
		return OutsideTraffic{}, fmt.Errorf("read the counts of outgoing connections in %s: %w", path, err)
	}
	return traffic, nil
}

// readOutside reads in the order of a handshake. Each connection in Opened that a server is about to answer is then in
// Connecting or in Answered.
func readOutside(c conn, path string, selects func(netip.AddrPort) bool) (t OutsideTraffic, err error) {
	if t.Opened, err = readDestinations(c, setOpened); err != nil {
		return t, err
	}
	if selects != nil {
		if t.Open, t.Connecting, err = countOutgoing(path, selects); err != nil {
			return t, err
		}
	}
	if t.Answered, err = readDestinations(c, setAnswered); err != nil {
		return t, err
	}
	counters, err := table{name: OutsideTable}.readCounters(c)
	if err != nil {
		return t, err
	}
	// The counter is created together with the rules, after the sets. Without it, the table counts nothing.
	overflow, ok := counters[counterOverflow]
	if !ok {
		return t, fmt.Errorf("read counter %s: %w", counterOverflow, nft.ErrNoObject)
	}
	t.Overflow = overflow
	return t, nil
}

func readDestinations(c conn, kind string) (map[Destination]Counter, error) {
	out := map[Destination]Counter{}
	for _, v4 := range []bool{true, false} {
		elements, err := c.listElements(buildOutsideSet(kind, v4))
		if err != nil {
			return nil, err
		}
		now := time.Now()
		for _, e := range elements {
			if to, ok := parseDestination(e.Key); ok && e.Counter != nil {
				out[to] = Counter{Value: e.Counter.Packets, Expires: now.Add(e.Expires)}
			}
		}
	}
	return out, nil
}

// parseDestination parses an address, a protocol and a port. The last two are each padded to 4 bytes.
func parseDestination(key []byte) (Destination, bool) {
	split := max(len(key)-8, 0)
	address, ok := netip.AddrFromSlice(key[:split])
	if !ok {
		return Destination{}, false
	}
	return Destination{netip.AddrPortFrom(address, binary.BigEndian.Uint16(key[split+4:])), key[split] == unix.IPPROTO_UDP}, true
}

// countOutgoing counts the pod's own TCP connections by their server. Unlike ListUncaptured it does not read conntrack, which
// would take long in every pod of a node, so selects must reject the servers whose connections are captured.
func countOutgoing(path string, selects func(netip.AddrPort) bool) (open, connecting map[Destination]int, err error) {
	all, err := connection.ListWithDials(path)
	if err != nil {
		return nil, nil, err
	}
	open, connecting = map[Destination]int{}, map[Destination]int{}
	marks := capture.ListMeshMarks()
	for _, c := range all {
		if c.IsConnecting() && !isMeshDial(c, marks) {
			connecting[Destination{AddrPort: c.Remote}]++
		}
	}
	var first []connection.Open
	isOutside := func(to netip.AddrPort) bool { return !to.Addr().IsLoopback() && to.Port() != portDNS && selects(to) }
	for _, c := range slices.DeleteFunc(selectCandidates(all, isOutside), func(c connection.Open) bool { return c.HasMark(marks...) }) {
		to := Destination{AddrPort: c.Remote}
		if open[to]++; open[to] == 1 && len(first) < MaxDestinations {
			first = append(first, c)
		}
	}
	if len(first) == 0 {
		return open, connecting, nil
	}
	// An accepted connection can outlive its listener. That is rare, so the search for them is limited.
	directions, err := connection.FindDirections(path, first)
	for i, direction := range directions {
		if direction == connection.Incoming {
			delete(open, Destination{AddrPort: first[i].Remote})
		}
	}
	return open, connecting, err
}
