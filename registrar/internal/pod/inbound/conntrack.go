package inbound

import (
	"encoding/binary"
	"errors"
	"fmt"
	"net/netip"

	"github.com/mdlayher/netlink"
	"golang.org/x/sys/unix"

	"github.com/portolan-mesh/portolan/plugins/connection"
)

// Constants from linux/netfilter/nfnetlink_conntrack.h and nf_conntrack_tcp.h. Rejected: the conntrack functions of
// vishvananda/netlink, which do not report the TCP flags.
const (
	ctMessageGet = 1

	ctTupleOriginal, ctTupleReply, ctProtocolInfo, ctMark = 1, 2, 4, 8

	ctTupleIP, ctTupleProtocol                           = 1, 2
	ctSource4, ctDestination4, ctSource6, ctDestination6 = 1, 2, 3, 4
	ctProtocolNumber, ctSourcePort, ctDestinationPort    = 1, 2, 3

	ctInfoTCP, ctFlagsOriginal = 1, 4
	// ctFlagLiberal is set on a connection whose handshake conntrack did not see.
	ctFlagLiberal = 0x08
)

// tuple is one direction of a connection.
type tuple struct{ from, to netip.AddrPort }

// flow is a conntrack entry.
type flow struct {
	original, reply tuple
	mark            uint32
	isTCP           bool
	// sawHandshake is set if original is known to be the client's direction. Otherwise it is the direction of the first
	// packet that conntrack saw.
	sawHandshake bool
}

const (
	// maxFlowLookups is the number of connections above which their lookups take longer than listFlows.
	maxFlowLookups = 200
	// maxFlowSize is several times the size of an entry's message.
	maxFlowSize = 2 << 10
)

// findFlows returns at least the entries of these connections. It prefers lookups, because listFlows walks a table that all
// namespaces share.
func findFlows(path string, connections []connection.Open) ([]flow, error) {
	if len(connections) <= maxFlowLookups {
		// A lookup also fails for an entry in another conntrack zone.
		if flows, err := lookUpFlows(path, connections); err == nil {
			return flows, nil
		}
	}
	return listFlows(path)
}

// lookUpFlows returns the entry of each connection, or an error if one is missing.
func lookUpFlows(path string, connections []connection.Open) ([]flow, error) {
	c, err := dialPod(path)
	if err != nil {
		return nil, err
	}
	defer func() { _ = c.CloseLasting() }()
	flows := make([]flow, len(connections))
	for i, open := range connections {
		if flows[i], err = c.lookUpFlow(tuple{from: open.Local, to: open.Remote}); err != nil {
			return nil, err
		}
	}
	return flows, nil
}

// lookUpFlow returns the entry that has the tuple in either direction. Rejected: Execute, which would wait forever, because the
// kernel flags its only response as one of several.
func (c conn) lookUpFlow(t tuple) (flow, error) {
	request, err := buildFlowRequest(t)
	if err != nil {
		return flow{}, err
	}
	if _, err := c.socket.Send(request); err != nil {
		return flow{}, err
	}
	raw, err := c.socket.SyscallConn()
	if err != nil {
		return flow{}, err
	}
	var size int
	var readErr error
	datagram := make([]byte, maxFlowSize)
	if err := raw.Control(func(fd uintptr) { size, readErr = unix.Read(int(fd), datagram) }); err != nil || readErr != nil {
		return flow{}, errors.Join(err, readErr)
	}
	var response netlink.Message
	if err := response.UnmarshalBinary(datagram[:size]); err != nil {
		return flow{}, err
	}
	if response.Header.Type == netlink.Error {
		return flow{}, errors.New("conntrack has not found the connection")
	}
	return parseFlow(response.Data)
}

func buildFlowRequest(t tuple) (netlink.Message, error) {
	family, source, destination := byte(unix.NFPROTO_IPV6), uint16(ctSource6), uint16(ctDestination6)
	if t.from.Addr().Is4() {
		family, source, destination = unix.NFPROTO_IPV4, ctSource4, ctDestination4
	}
	e := netlink.NewAttributeEncoder()
	e.ByteOrder = binary.BigEndian
	e.Nested(ctTupleOriginal, func(e *netlink.AttributeEncoder) error {
		e.Nested(ctTupleIP, func(e *netlink.AttributeEncoder) error {
			e.Bytes(source, t.from.Addr().AsSlice())
			e.Bytes(destination, t.to.Addr().AsSlice())
			return nil
		})
		e.Nested(ctTupleProtocol, func(e *netlink.AttributeEncoder) error {
			e.Uint8(ctProtocolNumber, unix.IPPROTO_TCP)
			e.Uint16(ctSourcePort, t.from.Port())
			e.Uint16(ctDestinationPort, t.to.Port())
			return nil
		})
		return nil
	})
	attributes, err := e.Encode()
	return netlink.Message{
		Header: netlink.Header{Type: unix.NFNL_SUBSYS_CTNETLINK<<8 | ctMessageGet, Flags: netlink.Request},
		Data:   append([]byte{family, unix.NFNETLINK_V0, 0, 0}, attributes...),
	}, err
}

// listFlows returns the TCP connections that conntrack knows in the namespace at path.
func listFlows(path string) ([]flow, error) {
	c, err := dialPod(path)
	if err != nil {
		return nil, err
	}
	defer func() { _ = c.CloseLasting() }()
	messages, err := c.dump(unix.NFNL_SUBSYS_CTNETLINK<<8|ctMessageGet, unix.NFPROTO_UNSPEC, nil)
	if err != nil {
		return nil, fmt.Errorf("list conntrack entries: %w", err)
	}
	var out []flow
	for _, m := range messages {
		f, err := parseFlow(m.Data)
		if err != nil {
			return nil, fmt.Errorf("parse a conntrack entry: %w", err)
		}
		if f.isTCP {
			out = append(out, f)
		}
	}
	return out, nil
}

func parseFlow(message []byte) (flow, error) {
	d, err := newDecoder(message)
	if err != nil {
		return flow{}, err
	}
	var f flow
	for d.Next() {
		switch d.Type() {
		case ctTupleOriginal:
			f.original = parseTuple(d)
		case ctTupleReply:
			f.reply = parseTuple(d)
		case ctMark:
			f.mark = d.Uint32()
		case ctProtocolInfo:
			visitLeaves(d, func(group uint16, leaf *netlink.AttributeDecoder) {
				if flags := leaf.Bytes(); group == ctInfoTCP && leaf.Type() == ctFlagsOriginal && len(flags) > 0 {
					f.isTCP, f.sawHandshake = true, flags[0]&ctFlagLiberal == 0
				}
			})
		}
	}
	return f, d.Err()
}

func parseTuple(d *netlink.AttributeDecoder) tuple {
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
	return tuple{netip.AddrPortFrom(from, fromPort), netip.AddrPortFrom(to, toPort)}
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
