package connection

import (
	"slices"

	"github.com/portolan-mesh/portolan/plugins/sockdiag"
)

const (
	// indexed is the states of the connections in an index. The kernel counts every socket in these states as in use,
	// unless it has timerTimeWait.
	indexed = live&^handshaking | dialing
	// A dump takes as long as baseLookups lookups, and one more for each socketsPerLookup sockets of the machine.
	baseLookups, socketsPerLookup = 128, 64
)

// index remembers the connections of one network namespace, because a lookup takes microseconds, whereas a dump walks the
// connections of all namespaces. It is not safe for concurrent use.
type index struct {
	known map[sockdiag.ID]uint8 // the values are address families
	// dumps counts the dumps of connections.
	dumps int
}

// listSockets returns the current state of all listeners and indexed connections, in no particular order and without
// infoAttribute. It dumps the connections if the kernel counts a socket that the index does not know.
func (x *index) listSockets(d diag) ([]socket, error) {
	// The count is read first. A known connection that is still open afterward is part of it, so it cannot hide a new one.
	inUse := d.countInUse()
	listeners, err := d.dumpSockets(oldRequest{states: listening, brief: true})
	if err != nil {
		return nil, err
	}
	connections, isComplete, err := x.lookUpKnown(d, inUse-len(listeners))
	if err == nil && !isComplete {
		x.dumps++
		connections, err = d.dumpSockets(oldRequest{states: indexed, brief: true})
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
