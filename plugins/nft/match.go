package nft

import (
	"encoding/binary"
	"net"
	"net/netip"

	"github.com/google/nftables/binaryutil"
	"github.com/google/nftables/expr"
	"golang.org/x/sys/unix"
)

// Offsets of the ports in the headers of TCP and UDP.
const (
	OffsetSourcePort      = 0
	OffsetDestinationPort = 2
)

// offsetFlags is the offset of the flags in the TCP header.
const offsetFlags = 13

// Flags of the TCP header.
const (
	FlagFIN = 0x01
	FlagSYN = 0x02
	FlagRST = 0x04
	FlagACK = 0x10
)

// LoopbackIndex is the interface index of lo in every network namespace.
const LoopbackIndex = 1

// Accept accepts the packet.
func Accept() []expr.Any { return []expr.Any{&expr.Verdict{Kind: expr.VerdictAccept}} }

// Equal matches if NFT_REG_1 holds data.
func Equal(data []byte) expr.Any {
	return &expr.Cmp{Op: expr.CmpOpEq, Register: unix.NFT_REG_1, Data: data}
}

// MatchMeta matches a packet property that equals data.
func MatchMeta(key expr.MetaKey, data []byte) []expr.Any {
	return []expr.Any{&expr.Meta{Key: key, Register: unix.NFT_REG_1}, Equal(data)}
}

// MatchLoopback matches if the interface that key selects is lo.
func MatchLoopback(key expr.MetaKey) []expr.Any {
	return MatchMeta(key, binaryutil.NativeEndian.PutUint32(LoopbackIndex))
}

// MatchInputInterface matches the packets that arrived on an interface, rather than from a local socket.
func MatchInputInterface() []expr.Any {
	return []expr.Any{&expr.Meta{Key: expr.MetaKeyIIF, Register: unix.NFT_REG_1}, &expr.Cmp{Op: expr.CmpOpNeq, Register: unix.NFT_REG_1, Data: make([]byte, 4)}}
}

// MatchMark matches the packets that have the mark.
func MatchMark(mark uint32) []expr.Any {
	return MatchMeta(expr.MetaKeyMARK, binaryutil.NativeEndian.PutUint32(mark))
}

// SetMark sets the packet's mark.
func SetMark(mark uint32) []expr.Any {
	return []expr.Any{
		&expr.Immediate{Register: unix.NFT_REG_1, Data: binaryutil.NativeEndian.PutUint32(mark)},
		&expr.Meta{Key: expr.MetaKeyMARK, Register: unix.NFT_REG_1, SourceRegister: true},
	}
}

// MatchL4Proto matches a transport protocol.
func MatchL4Proto(proto byte) []expr.Any { return MatchMeta(expr.MetaKeyL4PROTO, []byte{proto}) }

// MatchFamily matches packets of one family. Rules of an inet table see both families.
func MatchFamily(v4 bool) []expr.Any {
	if v4 {
		return MatchMeta(expr.MetaKeyNFPROTO, []byte{unix.NFPROTO_IPV4})
	}
	return MatchMeta(expr.MetaKeyNFPROTO, []byte{unix.NFPROTO_IPV6})
}

// LoadSource puts the source address into NFT_REG_1.
func LoadSource(v4 bool) []expr.Any {
	if v4 {
		return loadNetwork(12, net.IPv4len)
	}
	return loadNetwork(8, net.IPv6len)
}

// LoadDestination puts the destination address into NFT_REG_1.
func LoadDestination(v4 bool) []expr.Any {
	if v4 {
		return loadNetwork(16, net.IPv4len)
	}
	return loadNetwork(24, net.IPv6len)
}

func loadNetwork(offset, size uint32) []expr.Any {
	return []expr.Any{&expr.Payload{DestRegister: unix.NFT_REG_1, Base: expr.PayloadBaseNetworkHeader, Offset: offset, Len: size}}
}

// LoadTransport puts a field of the transport header into a register.
func LoadTransport(register, offset, size uint32) expr.Any {
	return &expr.Payload{DestRegister: register, Base: expr.PayloadBaseTransportHeader, Offset: offset, Len: size}
}

// MatchSource matches a source inside a range.
func MatchSource(p netip.Prefix) []expr.Any { return matchRange(LoadSource, p) }

// MatchDestination matches a destination inside a range.
func MatchDestination(p netip.Prefix) []expr.Any { return matchRange(LoadDestination, p) }

func matchRange(load func(v4 bool) []expr.Any, p netip.Prefix) []expr.Any {
	out := append(MatchFamily(p.Addr().Is4()), load(p.Addr().Is4())...)
	if !p.IsSingleIP() {
		out = append(out, applyMask(net.CIDRMask(p.Bits(), p.Addr().BitLen())))
	}
	return append(out, Equal(p.Addr().AsSlice()))
}

// MatchBits matches if the bits of NFT_REG_1 that are in mask equal value. Both are in host byte order.
func MatchBits(mask, value uint32) []expr.Any {
	return []expr.Any{applyMask(binaryutil.NativeEndian.PutUint32(mask)), Equal(binaryutil.NativeEndian.PutUint32(value))}
}

// MatchConnectionMark matches the packets whose conntrack entry has the mark.
func MatchConnectionMark(mark uint32) []expr.Any {
	return []expr.Any{&expr.Ct{Key: expr.CtKeyMARK, Register: unix.NFT_REG_1}, Equal(binaryutil.NativeEndian.PutUint32(mark))}
}

// MatchConnectionStatus matches the packets whose conntrack entry has a status in which the bits in mask equal value.
func MatchConnectionStatus(mask, value uint32) []expr.Any {
	return append([]expr.Any{&expr.Ct{Key: expr.CtKeySTATUS, Register: unix.NFT_REG_1}}, MatchBits(mask, value)...)
}

// MatchInvalid matches the packets that conntrack has rejected, for example because of their checksum.
func MatchInvalid() []expr.Any {
	return append([]expr.Any{&expr.Ct{Key: expr.CtKeySTATE, Register: unix.NFT_REG_1}}, MatchBits(expr.CtStateBitINVALID, expr.CtStateBitINVALID)...)
}

// MatchOriginalDirection matches the packets from the side that has started their connection.
func MatchOriginalDirection() []expr.Any {
	return []expr.Any{&expr.Ct{Key: expr.CtKeyDIRECTION, Register: unix.NFT_REG_1}, Equal([]byte{0})}
}

// SetConnectionMark sets the mark of the packet's conntrack entry.
func SetConnectionMark(mark uint32) []expr.Any {
	return []expr.Any{
		&expr.Immediate{Register: unix.NFT_REG_1, Data: binaryutil.NativeEndian.PutUint32(mark)},
		&expr.Ct{Key: expr.CtKeyMARK, Register: unix.NFT_REG_1, SourceRegister: true},
	}
}

func applyMask(mask []byte) expr.Any {
	return &expr.Bitwise{
		SourceRegister: unix.NFT_REG_1, DestRegister: unix.NFT_REG_1,
		Len: uint32(len(mask)), Mask: mask, Xor: make([]byte, len(mask)),
	}
}

// MatchPort matches a port and leaves it in NFT_REG_1.
func MatchPort(offset uint32, number uint16) []expr.Any {
	return []expr.Any{LoadTransport(unix.NFT_REG_1, offset, 2), Equal(binary.BigEndian.AppendUint16(nil, number))}
}

// MatchHandshake matches the TCP packets in which FlagSYN and FlagACK are as in flags. It ignores the other flags.
func MatchHandshake(flags byte) []expr.Any { return MatchFlags(FlagSYN|FlagACK, flags) }

// MatchFlags matches the TCP packets in which the flags in mask are as in flags.
func MatchFlags(mask, flags byte) []expr.Any {
	return append(MatchL4Proto(unix.IPPROTO_TCP),
		LoadTransport(unix.NFT_REG_1, offsetFlags, 1), applyMask([]byte{mask}), Equal([]byte{flags}))
}

// SetFlags replaces all flags of a TCP packet. It is only for packets from a local socket, whose checksum the kernel has
// not computed yet.
func SetFlags(flags byte) []expr.Any {
	return []expr.Any{
		&expr.Immediate{Register: unix.NFT_REG_1, Data: []byte{flags}},
		// Newer kernels ignore a write that includes the byte before the flags, as nft's does.
		&expr.Payload{OperationType: expr.PayloadWrite, SourceRegister: unix.NFT_REG_1, Base: expr.PayloadBaseTransportHeader, Offset: offsetFlags, Len: 1},
	}
}
