package inbound

import (
	"encoding/binary"
	"errors"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/portolan-mesh/portolan/plugins/nft"
	"github.com/portolan-mesh/portolan/registrar/internal/host/conntrack"
)

// provokeSockets makes sockets in the calling thread's network namespace send a packet, even if they are idle. It sends
// each one a SYN in its peer's name over loopback, to which an open socket responds with an ACK (RFC 5961, section 4).
// It needs CAP_NET_RAW.
func provokeSockets(connections []conntrack.Tuple) error {
	var errs error
	for _, t := range connections {
		errs = errors.Join(errs, sendSYN(conntrack.Tuple{From: t.To, To: t.From}))
	}
	return errs
}

func sendSYN(t conntrack.Tuple) error {
	family, to := unix.AF_INET6, unix.Sockaddr(&unix.SockaddrInet6{Addr: t.To.Addr().As16()})
	if t.To.Addr().Is4() {
		family, to = unix.AF_INET, &unix.SockaddrInet4{Addr: t.To.Addr().As4()}
	}
	fd, err := unix.Socket(family, unix.SOCK_RAW|unix.SOCK_CLOEXEC, unix.IPPROTO_RAW)
	if err != nil {
		return err
	}
	return errors.Join(unix.Sendto(fd, encodeSYN(t), unix.MSG_DONTWAIT, to), unix.Close(fd))
}

// encodeSYN returns an IP packet with a SYN. The kernel fills in the length and the checksum of an IPv4 header.
func encodeSYN(t conntrack.Tuple) []byte {
	const size, offsetSize, offsetFlags, hopLimit = 20, 12, 13, 64
	addresses := slices.Concat(t.From.Addr().AsSlice(), t.To.Addr().AsSlice())
	segment := make([]byte, size)
	binary.BigEndian.PutUint16(segment[nft.OffsetSourcePort:], t.From.Port())
	binary.BigEndian.PutUint16(segment[nft.OffsetDestinationPort:], t.To.Port())
	segment[offsetSize], segment[offsetFlags] = size/4<<4, nft.FlagSYN
	binary.BigEndian.PutUint16(segment[offsetChecksum:], computeChecksum(slices.Concat(addresses, []byte{0, unix.IPPROTO_TCP, 0, size}, segment)))
	header := []byte{6 << 4, 0, 0, 0, 0, size, unix.IPPROTO_TCP, hopLimit}
	if t.To.Addr().Is4() {
		header = []byte{4<<4 | 5, 0, 0, 0, 0, 0, 0, 0, hopLimit, unix.IPPROTO_TCP, 0, 0}
	}
	return slices.Concat(header, addresses, segment)
}

// computeChecksum returns the Internet checksum of an even number of bytes.
func computeChecksum(data []byte) uint16 {
	var sum uint32
	for word := range slices.Chunk(data, 2) {
		sum += uint32(binary.BigEndian.Uint16(word))
		sum = sum&0xffff + sum>>16
	}
	return ^uint16(sum)
}
