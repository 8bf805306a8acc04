// Package sockdiag encodes and decodes the TCP messages of sock_diag(7), without their netlink headers.
// It does no I/O. Integers are in host byte order; ports and addresses are in network byte order.
//
// Rejected: the sock_diag functions of vishvananda/netlink, which cannot filter by state.
package sockdiag

import (
	"encoding/binary"
	"fmt"
	"math"
	"net/netip"

	"golang.org/x/sys/unix"
)

// ID is a struct inet_diag_sockid, which identifies a socket to the kernel.
type ID [48]byte

// Offsets in struct inet_diag_sockid.
const (
	idRemotePort = 2
	idLocal      = 4
	idRemote     = 20
	idDevice     = 36
	idCookie     = 40
)

// NewID returns the ID that selects sockets by local address and interface index, regardless of their
// cookie. A dump considers only the port, so the address may be the zero netip.Addr.
func NewID(local netip.AddrPort, device uint32) ID {
	var id ID
	binary.BigEndian.PutUint16(id[:], local.Port())
	copy(id[idLocal:idRemote], local.Addr().AsSlice())
	binary.NativeEndian.PutUint32(id[idDevice:], device)
	binary.NativeEndian.PutUint64(id[idCookie:], math.MaxUint64) // INET_DIAG_NOCOOKIE
	return id
}

// WithRemote returns the ID with a remote address and port. A dump considers only the port.
func (id ID) WithRemote(remote netip.AddrPort) ID {
	binary.BigEndian.PutUint16(id[idRemotePort:], remote.Port())
	copy(id[idRemote:idDevice], remote.Addr().AsSlice())
	return id
}

// Request is a struct inet_diag_req_v2 for TCP.
type Request struct {
	Family uint8
	// Extensions selects optional attributes of the response: bit n-1 selects the attribute of type n.
	Extensions uint8
	// States selects the TCP states of a dump: bit n selects state n.
	States uint32
	ID     ID
}

// Append appends the encoded request to b.
func (r Request) Append(b []byte) []byte {
	b = append(b, r.Family, unix.IPPROTO_TCP, r.Extensions, 0)
	b = binary.NativeEndian.AppendUint32(b, r.States)
	return append(b, r.ID[:]...)
}

// Socket is a struct inet_diag_msg, the kernel's description of one socket.
type Socket struct {
	Family, State uint8
	// Timer is the kind of the running timer.
	Timer uint8
	// Retransmits counts the consecutive retransmissions or probes that the peer has not acknowledged.
	Retransmits uint8
	ID          ID
	// Local and Remote are never IPv4-mapped addresses.
	Local, Remote netip.AddrPort
	// Device is the index of the interface that the socket is bound to, or 0.
	Device uint32
	// Unread and Unacknowledged are the bytes in the receive and send queues of a connection.
	Unread, Unacknowledged uint32
	// Inode is the number in the links of /proc/PID/fd. It is 0 unless a process has the socket open.
	Inode uint32

	attributes []byte
}

// The layout of struct inet_diag_msg, which is followed by attributes.
const (
	socketID             = 4
	socketUnread         = 56
	socketUnacknowledged = 60
	socketInode          = 68
	socketSize           = 72
)

// ParseSocket decodes the body of a response. The result refers to b for its attributes.
func ParseSocket(b []byte) (Socket, error) {
	if len(b) < socketSize {
		return Socket{}, fmt.Errorf("socket of %d bytes", len(b))
	}
	family, id := b[0], ID(b[socketID:])
	return Socket{
		Family: family, State: b[1], Timer: b[2], Retransmits: b[3], ID: id,
		Local:          netip.AddrPortFrom(parseAddress(family, id[idLocal:]), binary.BigEndian.Uint16(id[:])),
		Remote:         netip.AddrPortFrom(parseAddress(family, id[idRemote:]), binary.BigEndian.Uint16(id[idRemotePort:])),
		Device:         binary.NativeEndian.Uint32(id[idDevice:]),
		Unread:         binary.NativeEndian.Uint32(b[socketUnread:]),
		Unacknowledged: binary.NativeEndian.Uint32(b[socketUnacknowledged:]),
		Inode:          binary.NativeEndian.Uint32(b[socketInode:]),
		attributes:     b[socketSize:],
	}, nil
}

func parseAddress(family uint8, b []byte) netip.Addr {
	if family == unix.AF_INET {
		return netip.AddrFrom4([4]byte(b))
	}
	return netip.AddrFrom16([16]byte(b)).Unmap() // a dual-stack socket also has IPv4 peers
}

// Attribute returns the value of the last attribute of a type, or nil if there is none. It returns an
// error if any attribute is malformed.
func (s Socket) Attribute(kind uint16) ([]byte, error) {
	const flags = unix.NLA_F_NESTED | unix.NLA_F_NET_BYTEORDER
	var value []byte
	for b := s.attributes; len(b) > 0; {
		if len(b) < unix.SizeofNlAttr {
			return nil, fmt.Errorf("%d bytes where an attribute must be", len(b))
		}
		size := int(binary.NativeEndian.Uint16(b))
		if size < unix.SizeofNlAttr || size > len(b) {
			return nil, fmt.Errorf("attribute of %d bytes in %d", size, len(b))
		}
		if binary.NativeEndian.Uint16(b[2:])&^flags == kind {
			value = b[unix.SizeofNlAttr:size]
		}
		padded := (size + unix.NLA_ALIGNTO - 1) &^ (unix.NLA_ALIGNTO - 1)
		b = b[min(padded, len(b)):]
	}
	return value, nil
}
