package connection

import (
	"slices"

	"github.com/portolan-mesh/portolan/plugins/sockdiag"
)

const (
	// indexed is the states of the connections in an index. The kernel counts every socket in these states as in use,
	// unless it has timerTimeWait.
	indexed = live&^handshaking | dialing
	// maxIndexed is the number of connections above which their lookups take longer than a dump on a busy node.
	maxIndexed = 2000
)

// index remembers the connections of one network namespace, because a lookup takes microseconds, whereas a dump walks the
// connections of all namespaces. It is not safe for concurrent use.
type index struct {
	known map[sockdiag.ID]uint8 // the values are address families
	// dumps counts the dumps of connections.
	dumps int
}

// listSockets returns the current state of all listeners and indexed connections, in no particular order and without
// infoAttribute. It dumps the connections only if the kernel counts a socket that the index does not know.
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
	x.known = nil
	if len(connections) <= maxIndexed {
		x.known = make(map[sockdiag.ID]uint8, len(connections))
		for _, s := range connections {
			x.known[s.ID] = s.Family
		}
	}
	return slices.Concat(listeners, connections), nil
}

// lookUpKnown returns the known connections that still exist, and whether exactly inUse of them are in use.
func (x *index) lookUpKnown(d diag, inUse int) (found []socket, isComplete bool, err error) {
	if inUse < 0 || inUse > len(x.known) {
		return nil, false, nil
	}
	for id, family := range x.known {
		s, isOpen, err := d.requestSocket(sockdiag.Request{Family: family, States: indexed, ID: id})
		if err != nil {
			return nil, false, err
		}
		if !isOpen {
			continue
		}
		found = append(found, s)
		if s.Timer != timerTimeWait {
			inUse--
		}
	}
	return found, inUse == 0, nil
}
