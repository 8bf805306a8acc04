package unreachable

import (
	"errors"
	"io"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/containernetworking/plugins/pkg/ns"
)

// activePeriod is how long a pod counts as active. It covers the first timeouts of a SYN that waits for its neighbor's link
// address, which the kernel does not count as retransmissions.
const activePeriod = 5 * time.Second

// Activity tells whether a network namespace can have a stalled connection, from counters that cost a third as much to read as
// its count of timeouts. It is not safe for concurrent use. It keeps the namespace alive, so Close it when the pod is deleted.
type Activity struct {
	// Path is the network namespace.
	Path string

	snmp *os.File
	last dialCounts
	// until is the time until which the counters are not read again.
	until time.Time
}

// dialCounts are the numbers of outgoing TCP connections and of retransmitted segments.
type dialCounts struct{ opens, retransmissions string }

// IsActive reports whether the namespace has recently dialed or retransmitted. It returns true if that is unknown.
func (a *Activity) IsActive(now time.Time) bool {
	if now.Before(a.until) {
		return true
	}
	counts, ok := a.readCounts()
	if ok && counts == a.last {
		return false
	}
	a.last, a.until = counts, now.Add(activePeriod)
	return true
}

// Close releases the namespace.
func (a *Activity) Close() {
	_ = a.snmp.Close() // accepts nil
	a.snmp = nil
}

func (a *Activity) readCounts() (counts dialCounts, ok bool) {
	if a.snmp == nil {
		_ = ns.WithNetNSPath(a.Path, func(ns.NetNS) (err error) { // after an error, ReadAt fails too
			a.snmp, err = os.Open("/proc/thread-self/net/snmp")
			return err
		})
	}
	var text [4096]byte // about three times the usual size
	n, err := a.snmp.ReadAt(text[:], 0)
	if !errors.Is(err, io.EOF) {
		return dialCounts{}, false
	}
	return parseCounts(string(text[:n]))
}

// parseCounts parses the file snmp, which has a line of names and a line of values for each protocol.
func parseCounts(snmp string) (counts dialCounts, ok bool) {
	_, rest, _ := strings.Cut(snmp, "\nTcp:")
	header, rest, _ := strings.Cut(rest, "\nTcp:")
	line, _, _ := strings.Cut(rest, "\n")
	names, values := strings.Fields(header), strings.Fields(line)
	opens, retransmissions := slices.Index(names, "ActiveOpens"), slices.Index(names, "RetransSegs")
	if opens < 0 || retransmissions < 0 || len(values) != len(names) {
		return dialCounts{}, false
	}
	return dialCounts{opens: values[opens], retransmissions: values[retransmissions]}, true
}
