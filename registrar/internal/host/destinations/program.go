package destinations

import (
	"encoding/binary"
	"net/netip"
	"slices"

	"github.com/cilium/ebpf"
	"github.com/cilium/ebpf/asm"
	"golang.org/x/sys/unix"

	"github.com/portolan-mesh/portolan/api/port"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// The layout of a key: an IPv6 or IPv4-mapped address, a port in network byte order, and padding.
const (
	keyIPv4 = 12
	keyPort = 16
	keySize = 20
)

type key [keySize]byte

func encodeKey(at netip.AddrPort) key {
	var k key
	*(*[keyPort]byte)(k[:]) = at.Addr().As16()
	binary.BigEndian.PutUint16(k[keyPort:], at.Port())
	return k
}

func (k key) decode() netip.AddrPort {
	return netip.AddrPortFrom(netip.AddrFrom16([keyPort]byte(k[:])).Unmap(), binary.BigEndian.Uint16(k[keyPort:]))
}

// The programs' variables, as offsets from the frame pointer, and their registers that survive calls.
const (
	stackKey  = -24
	stackByte = -32

	regPacket    = asm.R6
	regTCPOffset = asm.R7
)

// The labels that the programs jump to.
const (
	labelIPv6    = "ipv6"
	labelPort    = "port"
	labelMatch   = "match"
	labelNoMatch = "no_match"
)

// buildProgram returns a socket filter that accepts a TCP packet if the map has the value want for its destination. The
// filter for model.Refused also counts the packet in refusals.
func buildProgram(m, refusals *ebpf.Map, want model.Destination) asm.Instructions {
	program := loadKey()
	if want == model.ToPod {
		// A pod's entry has port 0. Connections to the inbound listeners already have mutual TLS.
		program = append(program,
			asm.LoadMem(asm.R0, asm.RFP, stackKey+keyPort, asm.Half),
			asm.HostTo(asm.BE, asm.R0, asm.Half),
			asm.JEq.Imm(asm.R0, port.MeshInbound, labelNoMatch),
			asm.JEq.Imm(asm.R0, port.ServicesInbound, labelNoMatch),
			asm.StoreImm(asm.RFP, stackKey+keyPort, 0, asm.Half),
		)
	}
	program = append(program,
		asm.LoadMapPtr(asm.R1, m.FD()),
		asm.Mov.Reg(asm.R2, asm.RFP),
		asm.Add.Imm(asm.R2, stackKey),
		asm.FnMapLookupElem.Call(),
		asm.JEq.Imm(asm.R0, 0, labelNoMatch),
		asm.LoadMem(asm.R0, asm.R0, 0, asm.Word),
		asm.JNE.Imm(asm.R0, int32(want), labelNoMatch),
	)
	if want == model.Refused {
		program = append(program, countRefusal(refusals)...)
	}
	return append(program,
		asm.Mov.Imm(asm.R0, 1).WithSymbol(labelMatch),
		asm.Return(),
		asm.Mov.Imm(asm.R0, 0).WithSymbol(labelNoMatch),
		asm.Return(),
	)
}

// loadKey returns the instructions that store the packet's destination at stackKey. A packet with IPv6 extension
// headers does not match.
func loadKey() asm.Instructions {
	const (
		ipv4Destination, ipv6Destination = 16, 24
		ipv6NextHeader, ipv6HeaderSize   = 6, 40
		tcpDestination                   = 2
	)
	at := func(offset int32) asm.Instruction { return asm.Mov.Imm(asm.R2, offset) }
	program := asm.Instructions{asm.Mov.Reg(regPacket, asm.R1)}
	for offset := int16(0); offset < keySize; offset += 4 {
		program = append(program, asm.StoreImm(asm.RFP, stackKey+offset, 0, asm.Word))
	}
	return slices.Concat(program,
		copyFromPacket(at(0), stackByte, 1),
		asm.Instructions{
			// The first byte holds the IP version and, for IPv4, the header's length in words.
			asm.LoadMem(regTCPOffset, asm.RFP, stackByte, asm.Byte),
			asm.JGE.Imm(regTCPOffset, 6<<4, labelIPv6),
			asm.And.Imm(regTCPOffset, 0x0f),
			asm.LSh.Imm(regTCPOffset, 2),
			asm.StoreImm(asm.RFP, stackKey+keyIPv4-2, 0xffff, asm.Half),
		},
		copyFromPacket(at(ipv4Destination), stackKey+keyIPv4, 4),
		asm.Instructions{asm.Ja.Label(labelPort)},

		copyFromPacket(at(ipv6NextHeader).WithSymbol(labelIPv6), stackByte, 1),
		asm.Instructions{
			asm.LoadMem(asm.R0, asm.RFP, stackByte, asm.Byte),
			asm.JNE.Imm(asm.R0, unix.IPPROTO_TCP, labelNoMatch),
			asm.Mov.Imm(regTCPOffset, ipv6HeaderSize),
		},
		copyFromPacket(at(ipv6Destination), stackKey, 16),

		asm.Instructions{asm.Add.Imm(regTCPOffset, tcpDestination).WithSymbol(labelPort)},
		copyFromPacket(asm.Mov.Reg(asm.R2, regTCPOffset), stackKey+keyPort, 2),
	)
}

// copyFromPacket returns the instructions that copy size bytes to the stack. setOffset must put their offset in the
// packet into R2. A packet that is too short does not match.
func copyFromPacket(setOffset asm.Instruction, to, size int32) asm.Instructions {
	return asm.Instructions{
		setOffset,
		asm.Mov.Reg(asm.R1, regPacket),
		asm.Mov.Reg(asm.R3, asm.RFP),
		asm.Add.Imm(asm.R3, to),
		asm.Mov.Imm(asm.R4, size),
		asm.FnSkbLoadBytes.Call(),
		asm.JNE.Imm(asm.R0, 0, labelNoMatch),
	}
}
