// Package conntrack reads entries of the kernel's connection tracking, through a netfilter socket of their network namespace.
package conntrack

import (
	"encoding/binary"
	"errors"
	"fmt"
	"net/netip"

	"github.com/mdlayher/netlink"
	"golang.org/x/sys/unix"
)

// Constants from linux/netfilter/nfnetlink_conntrack.h and nf_conntrack_tcp.h. Rejected: the conntrack functions of
// vishvananda/netlink, which do not report the TCP flags.
const (
	// MessageGet is the type of a request for one entry, or for a dump.
	MessageGet = unix.NFNL_SUBSYS_CTNETLINK<<8 | 1

	ctTupleOriginal, ctTupleReply, ctProtocolInfo, ctMark = 1, 2, 4, 8

	ctTupleIP, ctTupleProtocol                           = 1, 2
	ctSource4, ctDestination4, ctSource6, ctDestination6 = 1, 2, 3, 4
	ctProtocolNumber, ctSourcePort, ctDestinationPort    = 1, 2, 3

	ctInfoTCP, ctFlagsOriginal = 1, 4
	// ctFlagLiberal is set on a connection whose handshake conntrack did not see.
	ctFlagLiberal = 0x08
)

const (
	// sizeOfHeader is the size of netfilter's header, which precedes the attributes.
	sizeOfHeader = 4
	// maxFlowSize is several times the size of an entry's message.
	maxFlowSize = 2 << 10
)

// Tuple is one direction of a connection.
type Tuple struct{ From, To netip.AddrPort }

// Flow is a conntrack entry.
type Flow struct {
	Original, Reply Tuple
	Mark            uint32
	IsTCP           bool
	// SawHandshake is set if Original is known to be the client's direction. Otherwise it is the direction of the first
	// packet that conntrack saw.
	SawHandshake bool
}

// FindFlow returns the entry that has the tuple in either direction. The error is unix.ENOENT if there is none. Nothing else
// may use the socket meanwhile. Rejected: Execute, which would wait forever, because the kernel flags its only response as one
// of several.
func FindFlow(socket *netlink.Conn, protocol uint8, t Tuple) (Flow, error) {
	request, err := buildRequest(protocol, t)
	if err != nil {
		return Flow{}, err
	}
	if _, err := socket.Send(request); err != nil {
		return Flow{}, err
	}
	raw, err := socket.SyscallConn()
	if err != nil {
		return Flow{}, err
	}
	var size int
	var readErr error
	datagram := make([]byte, maxFlowSize)
	if err := raw.Control(func(fd uintptr) { size, readErr = unix.Read(int(fd), datagram) }); err != nil || readErr != nil {
		return Flow{}, errors.Join(err, readErr)
	}
	var response netlink.Message
	if err := response.UnmarshalBinary(datagram[:size]); err != nil {
		return Flow{}, err
	}
	if response.Header.Type == netlink.Error && len(response.Data) >= 4 {
		return Flow{}, fmt.Errorf("look up a conntrack entry: %w", unix.Errno(-binary.NativeEndian.Uint32(response.Data)))
	}
	return ParseFlow(response.Data)
}

func buildRequest(protocol uint8, t Tuple) (netlink.Message, error) {
	family, source, destination := byte(unix.NFPROTO_IPV6), uint16(ctSource6), uint16(ctDestination6)
	if t.From.Addr().Is4() {
		family, source, destination = unix.NFPROTO_IPV4, ctSource4, ctDestination4
	}
	e := netlink.NewAttributeEncoder()
	e.ByteOrder = binary.BigEndian
	e.Nested(ctTupleOriginal, func(e *netlink.AttributeEncoder) error {
		e.Nested(ctTupleIP, func(e *netlink.AttributeEncoder) error {
			e.Bytes(source, t.From.Addr().AsSlice())
			e.Bytes(destination, t.To.Addr().AsSlice())
			return nil
		})
		e.Nested(ctTupleProtocol, func(e *netlink.AttributeEncoder) error {
			e.Uint8(ctProtocolNumber, protocol)
			e.Uint16(ctSourcePort, t.From.Port())
			e.Uint16(ctDestinationPort, t.To.Port())
			return nil
		})
		return nil
	})
	attributes, err := e.Encode()
	return netlink.Message{
		Header: netlink.Header{Type: MessageGet, Flags: netlink.Request},
		Data:   append([]byte{family, unix.NFNETLINK_V0, 0, 0}, attributes...),
	}, err
}

// ParseFlow parses the data of a netlink message.
func ParseFlow(message []byte) (Flow, error) {
	if len(message) < sizeOfHeader {
		return Flow{}, errors.New("truncated header")
	}
	d, err := netlink.NewAttributeDecoder(message[sizeOfHeader:])
	if err != nil {
		return Flow{}, err
	}
	d.ByteOrder = binary.BigEndian
	var f Flow
	for d.Next() {
		switch d.Type() {
		case ctTupleOriginal:
			f.Original = parseTuple(d)
		case ctTupleReply:
			f.Reply = parseTuple(d)
		case ctMark:
			f.Mark = d.Uint32()
		case ctProtocolInfo:
			visitLeaves(d, func(group uint16, leaf *netlink.AttributeDecoder) {
				if flags := leaf.Bytes(); group == ctInfoTCP && leaf.Type() == ctFlagsOriginal && len(flags) > 0 {
					f.IsTCP, f.SawHandshake = true, flags[0]&ctFlagLiberal == 0
				}
			})
		}
	}
	return f, d.Err()
}

func parseTuple(d *netlink.AttributeDecoder) Tuple {
	var from, to netip.Addr
	var fromPort, toPort uint16
	visitLeaves(d, func(group uint16, leaf *netlink.AttributeDecoder) {
		switch kind := leaf.Type(); {
		case group == ctTupleIP && (kind == ctSource4 || kind == ctSource6):
			from, _ = netip.AddrFromSlice(leaf.Bytes())
		case group == ctTupleIP && (kind == ctDestination4 || kind == ctDestination6):
			to, _ = netip.AddrFromSlice(leaf.Bytes())
		case group == ctTupleProtocol && kind == ctSourcePort:
			fromPort = leaf.Uint16()
		case group == ctTupleProtocol && kind == ctDestinationPort:
			toPort = leaf.Uint16()
		}
	})
	return Tuple{netip.AddrPortFrom(from, fromPort), netip.AddrPortFrom(to, toPort)}
}

// visitLeaves calls visit for each attribute two levels below the current attribute. Errors go to d.Err.
func visitLeaves(d *netlink.AttributeDecoder, visit func(group uint16, leaf *netlink.AttributeDecoder)) {
	d.Nested(func(groups *netlink.AttributeDecoder) error {
		for groups.Next() {
			if groups.TypeFlags()&netlink.Nested == 0 { // the zone of a tuple
				continue
			}
			groups.Nested(func(leaves *netlink.AttributeDecoder) error {
				for leaves.Next() {
					visit(groups.Type(), leaves)
				}
				return nil
			})
		}
		return nil
	})
}
