package pods

import (
	"encoding/binary"
	"net/netip"
	"os"
	"slices"

	"golang.org/x/net/icmp"
	"golang.org/x/net/ipv4"
	"golang.org/x/net/ipv6"
	"golang.org/x/sys/unix"

	"github.com/portolan-mesh/portolan/registrar/internal/host/conntrack"
)

// The codes of ICMP's "destination unreachable" (RFC 792, 1812 and 4443).
const (
	portUnreachable4, prohibited4 = 3, 13
	portUnreachable6, prohibited6 = 4, 1
)

// sendUnreachable gives a client the ICMP error that its relayed query has caused. The client would otherwise wait for its
// timeout before it asks its next nameserver.
func (d *dialer) sendUnreachable(origin conntrack.Tuple, isPortClosed bool) error {
	message := icmp.Message{Type: ipv4.ICMPTypeDestinationUnreachable, Code: prohibited4, Body: &icmp.DstUnreach{Data: encodeHeaders(origin)}}
	closed := portUnreachable4
	if origin.From.Addr().Is6() {
		message.Type, message.Code, closed = ipv6.ICMPTypeDestinationUnreachable, prohibited6, portUnreachable6
	}
	if isPortClosed {
		message.Code = closed
	}
	packet, err := message.Marshal(nil) // the kernel adds the checksum of ICMPv6
	if err != nil {
		return err
	}
	family, client := toSockaddr(netip.AddrPortFrom(origin.From.Addr(), 0))
	fd, err := d.openSocket(family, unix.SOCK_RAW, message.Type.Protocol())
	if err != nil {
		return err
	}
	defer unix.Close(fd)
	return os.NewSyscallError("sendto", unix.Sendto(fd, packet, unix.MSG_DONTWAIT, client))
}

// encodeHeaders returns the IP and UDP headers of an empty datagram. The kernel needs them only to find the client's socket.
func encodeHeaders(t conntrack.Tuple) []byte {
	const udpSize, hops = 8, 64
	ip := []byte{0x45, 0, 0, ipv4.HeaderLen + udpSize, 0, 0, 0, 0, hops, unix.IPPROTO_UDP, 0, 0}
	if t.From.Addr().Is6() {
		ip = []byte{0x60, 0, 0, 0, 0, udpSize, unix.IPPROTO_UDP, hops}
	}
	out := slices.Concat(ip, t.From.Addr().AsSlice(), t.To.Addr().AsSlice())
	for _, field := range []uint16{t.From.Port(), t.To.Port(), udpSize, 0} {
		out = binary.BigEndian.AppendUint16(out, field)
	}
	return out
}
