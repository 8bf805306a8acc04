package connection

import "encoding/binary"

// infoUnsent is the offset of tcpi_notsent_bytes in struct tcp_info.
const infoUnsent = 144

// OmitSending returns those of the connections that are still open and have sent all their data. On loopback, the other end can then
// read that data even after a reset.
func OmitSending(path string, connections []Open) (sent []Open, err error) {
	d, err := openDiag(path)
	if err != nil {
		return nil, err
	}
	defer d.close()
	for _, c := range connections {
		s, isOpen, err := d.lookupSocket(c.socket, connected)
		if err != nil {
			return nil, err
		}
		if info, _ := s.Attribute(infoAttribute); isOpen && (len(info) < infoUnsent+4 || binary.NativeEndian.Uint32(info[infoUnsent:]) == 0) {
			sent = append(sent, c)
		}
	}
	return sent, nil
}
