package connection

import (
	"encoding/binary"
	"fmt"

	"github.com/portolan-mesh/portolan/plugins/sockdiag"
)

// infoBytesReceived is an offset in struct tcp_info.
const infoBytesReceived = 128

// ID returns a value that no other connection has until the machine reboots.
func (c Open) ID() sockdiag.ID { return c.socket.ID }

// CountBytes returns the bytes that each connection from List has received and delivered so far. It omits the connections that
// have closed.
func CountBytes(path string, connections []Open) (map[sockdiag.ID]uint64, error) {
	d, err := openDiag(path)
	if err != nil {
		return nil, err
	}
	defer d.close()
	out := make(map[sockdiag.ID]uint64, len(connections))
	for _, c := range connections {
		s, isOpen, err := d.lookupSocket(c.socket, live)
		if err != nil {
			return nil, fmt.Errorf("count the bytes of the connection from %s to %s: %w", c.Local, c.Remote, err)
		}
		if info, _ := s.Attribute(infoAttribute); isOpen && len(info) >= infoBytesReceived+8 {
			out[c.ID()] = s.acknowledged + binary.NativeEndian.Uint64(info[infoBytesReceived:])
		}
	}
	return out, nil
}
