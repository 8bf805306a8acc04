package pods

import (
	"encoding/binary"
	"errors"
	"fmt"
	"net/netip"

	"github.com/mdlayher/netlink"
	"golang.org/x/sys/unix"
)

// From linux/netfilter/nfnetlink_conntrack.h.
const (
	ctMessageDelete = 2

	ctaTupleOriginal = 1
	ctaTupleIP       = 1
	ctaTupleProto    = 2

	ctaIPv4Source      = 1
	ctaIPv4Destination = 2
	ctaIPv6Source      = 3
	ctaIPv6Destination = 4

	ctaProtoNumber          = 1
	ctaProtoSourcePort      = 2
	ctaProtoDestinationPort = 3
)

// errNoConntrack means that the kernel cannot delete conntrack entries.
var errNoConntrack = errors.New("the kernel lacks CONFIG_NF_CT_NETLINK")

// flow identifies a conntrack entry.
type flow struct {
	protocol      uint8
	local, remote netip.AddrPort
}

func (f flow) family() uint8 {
	if f.remote.Addr().Is4() {
		return unix.AF_INET
	}
	return unix.AF_INET6
}

// conntrack deletes the conntrack entries of one network namespace, which it keeps alive. Safe for concurrent
// use.
type conntrack struct {
	conn *netlink.Conn
}

// openConntrack returns errNoConntrack if the kernel does not support deletion.
func openConntrack(ns *namespace) (*conntrack, error) {
	c := &conntrack{}
	err := ns.do(func() (err error) {
		c.conn, err = netlink.Dial(unix.NETLINK_NETFILTER, nil)
		return err
	})
	if err != nil {
		return nil, fmt.Errorf("open conntrack: %w", err)
	}
	nowhere := netip.AddrPortFrom(netip.IPv4Unspecified(), 0)
	err = c.deleteFlow(flow{protocol: unix.IPPROTO_UDP, local: nowhere, remote: nowhere})
	if errors.Is(err, unix.EINVAL) || errors.Is(err, unix.EOPNOTSUPP) {
		err = errNoConntrack
	}
	if err != nil {
		return nil, errors.Join(err, c.close())
	}
	return c, nil
}

// deleteFlow deletes the entry that packets of f would match, if there is one.
func (c *conntrack) deleteFlow(f flow) error {
	encoder := netlink.NewAttributeEncoder()
	encoder.ByteOrder = binary.BigEndian
	encoder.Nested(ctaTupleOriginal, f.encodeTuple)
	attributes, err := encoder.Encode()
	if err == nil {
		_, err = c.conn.Execute(netlink.Message{
			Header: netlink.Header{Type: unix.NFNL_SUBSYS_CTNETLINK<<8 | ctMessageDelete, Flags: netlink.Request | netlink.Acknowledge},
			Data:   append([]byte{f.family(), unix.NFNETLINK_V0, 0, 0}, attributes...),
		})
	}
	if err != nil && !errors.Is(err, unix.ENOENT) {
		return fmt.Errorf("delete conntrack entry: %w", err)
	}
	return nil
}

func (f flow) encodeTuple(tuple *netlink.AttributeEncoder) error {
	source, destination := uint16(ctaIPv4Source), uint16(ctaIPv4Destination)
	if f.family() == unix.AF_INET6 {
		source, destination = ctaIPv6Source, ctaIPv6Destination
	}
	tuple.Nested(ctaTupleIP, func(ip *netlink.AttributeEncoder) error {
		ip.Bytes(source, f.local.Addr().AsSlice())
		ip.Bytes(destination, f.remote.Addr().AsSlice())
		return nil
	})
	tuple.Nested(ctaTupleProto, func(proto *netlink.AttributeEncoder) error {
		proto.Uint8(ctaProtoNumber, f.protocol)
		proto.Uint16(ctaProtoSourcePort, f.local.Port())
		proto.Uint16(ctaProtoDestinationPort, f.remote.Port())
		return nil
	})
	return nil
}

func (c *conntrack) close() error { return c.conn.Close() }
