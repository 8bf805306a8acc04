package connection

import (
	"slices"

	"golang.org/x/sys/unix"

	"github.com/portolan-mesh/portolan/plugins/sockdiag"
)

const (
	// indexed is the states of the connections in an index. The kernel counts the sockets in these states as in use,
	// unless they have timerTimeWait.
	indexed = live&^handshaking | dialing
	// A dump takes as long as baseLookups lookups, and one more for each socketsPerLookup sockets of the machine.
	baseLookups, socketsPerLookup = 128, 64
)

// index remembers the connections of one network namespace, because a lookup takes microseconds, whereas a dump walks the
// connections of all namespaces. It is not safe for concurrent use.
type index struct {
	known map[sockdiag.ID]uint8 // the values are address families
	// uncounted is how many sockets the kernel's count lacked at the last dump; see mayBeUncounted. Too high a value only
	// causes another dump.
	uncounted int
	// listeners6 are the IPv6 listeners at the last dump. Another one may be uncounted too.
	listeners6 []sockdiag.ID
	// dumps counts the dumps of connections.
	dumps int
}

// listSockets returns the current state of all listeners and indexed connections, in no particular order and without
// infoAttribute. It dumps the connections if the kernel counts a socket that the index does not know,
// or if the IPv6 listeners have changed.
func (x *index) listSockets(d diag) ([]socket, error) {
	// The count is read first. A known connection that is still open afterward is part of it, so it cannot hide a new one.
	inUse := d.countInUse()
	listeners, err := d.dumpSockets(oldRequest{states: listening, brief: true})
	if err != nil {
		return nil, err
	}
	var connections []socket
	var isComplete bool
	if inUse >= 0 && slices.Equal(x.listeners6, listIDs6(listeners)) {
		connections, isComplete, err = x.lookUpKnown(d, inUse+x.uncounted-len(listeners))
	}
	if err == nil && !isComplete {
		connections, err = x.dumpConnections(d, inUse, listeners)
	}
	if err != nil {
		return nil, err
	}
	x.known = make(map[sockdiag.ID]uint8, len(connections))
	for _, s := range connections {
		x.known[s.ID] = s.Family
	}
	return slices.Concat(listeners, connections), nil
}

// dumpConnections also compares the result with the kernel's count, which was inUse before the dump.
func (x *index) dumpConnections(d diag, inUse int, listeners []socket) ([]socket, error) {
	x.dumps++
	connections, err := d.dumpSockets(oldRequest{states: indexed, brief: true})
	if err != nil {
		return nil, err
	}
	found := len(listeners)
	for _, s := range connections {
		if s.Timer != timerTimeWait {
			found++
		}
	}
	x.uncounted, x.listeners6 = max(0, found-min(inUse, d.countInUse())), listIDs6(listeners)
	return connections, nil
}

// listIDs6 returns the IDs of the IPv6 sockets.
func listIDs6(sockets []socket) (ids []sockdiag.ID) {
	for _, s := range sockets {
		if s.Family == unix.AF_INET6 {
			ids = append(ids, s.ID)
		}
	}
	return ids
}

// lookUpKnown returns the known connections that still exist, and whether exactly inUse of them are in use. It gives up if
// a dump is faster, or as soon as too few are left.
func (x *index) lookUpKnown(d diag, inUse int) (found []socket, isComplete bool, err error) {
	left := len(x.known)
	if left > baseLookups && left > baseLookups+d.countOnMachine()/socketsPerLookup {
		return nil, false, nil
	}
	for id, family := range x.known {
		if inUse < 0 || inUse > left {
			return nil, false, nil
		}
		left--
		s, isOpen, err := d.requestSocket(sockdiag.Request{Family: family, States: indexed, ID: id})
		if err != nil {
			return nil, false, err
		}
		if isOpen {
			found = append(found, s)
		}
		if isOpen && s.Timer != timerTimeWait {
			inUse--
		}
	}
	return found, inUse == 0, nil
}
