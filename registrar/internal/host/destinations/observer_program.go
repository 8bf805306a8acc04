package destinations

import (
	"slices"

	"github.com/cilium/ebpf"
	"github.com/cilium/ebpf/asm"

	"github.com/portolan-mesh/portolan/api/port"
)

// The layout of a flow, which is a connection that has not been counted yet. Its key is the client's address and port.
const (
	// flowDialed is the key of the dialed address and port.
	flowDialed = 0
	// flowClientStart and flowServerStart are the sequence numbers of each side's first byte.
	flowClientStart = keySize
	flowServerStart = keySize + 4
	// flowClientKind and flowServerKind are 0 until that side has sent data.
	flowClientKind = keySize + 8
	flowServerKind = keySize + 12
	// flowListener is the port of Envoy's listener, which tells a pod IP from a ClusterIP.
	flowListener = keySize + 16
	flowSize     = keySize + 20
)

// The kinds of first bytes, in the order of the fields of model.Observation.
const (
	kindHTTP1 = iota + 1
	kindHTTP2
	kindOther
)

// The fields of a TCP header.
const (
	tcpSequence   = 4
	tcpAck        = 8
	tcpDataOffset = 12
	tcpFlags      = 13
	tcpFlagSYN    = 0x02
)

// The observer's variables and registers, in addition to those of loadKey.
const (
	stackTCP     = -48
	stackPayload = -64
	stackClient  = -88
	stackValue   = -128

	// regPayloadOffset replaces regTCPOffset once the header is copied.
	regPayloadOffset = regTCPOffset
	// regCounts replaces regPayloadOffset once the flow is classified.
	regCounts = regTCPOffset
	regFlow   = asm.R8
	regKind   = asm.R9
)

// The labels of the observer's parts.
const (
	labelListener = "listener"
	labelServer   = "server"
	labelClient   = "client"
	labelDecide   = "decide"
)

// buildObserver returns a socket filter that counts the connections to Envoy's listeners for raw TCP, by
// the first bytes in each direction. Those bytes never leave its stack.
func buildObserver(pending, services, pods *ebpf.Map) asm.Instructions {
	return slices.Concat(
		loadKey(),
		copyFromPacket(asm.Mov.Imm(asm.R2, 0), stackByte, 1), // loadSource needs the IP version
		asm.Instructions{asm.Sub.Imm(regTCPOffset, 2)},       // loadKey leaves it at the destination port
		copyFromPacket(asm.Mov.Reg(asm.R2, regTCPOffset), stackTCP, tcpFlags+1),
		asm.Instructions{
			asm.LoadMem(asm.R0, asm.RFP, stackTCP+tcpDataOffset, asm.Byte),
			asm.RSh.Imm(asm.R0, 4),
			asm.LSh.Imm(asm.R0, 2),
			asm.Add.Reg(regPayloadOffset, asm.R0),
			asm.LoadMem(asm.R1, asm.RFP, stackTCP, asm.Half),
			asm.HostTo(asm.BE, asm.R1, asm.Half),
			asm.JEq.Imm(asm.R1, port.ServicesPod, labelListener),
			asm.JNE.Imm(asm.R1, port.ServicesTCP, labelClient),
			asm.LoadMem(asm.R0, asm.RFP, stackTCP+tcpFlags, asm.Byte).WithSymbol(labelListener),
			asm.And.Imm(asm.R0, tcpFlagSYN),
			asm.JEq.Imm(asm.R0, 0, labelServer),
		},
		addFlow(pending),

		setLabel(labelServer, requirePayload()),
		copyKey(asm.RFP, stackClient, asm.RFP, stackKey),
		findFlow(pending, flowServerStart),
		classifyResponse(),
		asm.Instructions{asm.Ja.Label(labelDecide)},

		setLabel(labelClient, requirePayload()),
		loadSource(),
		findFlow(pending, flowClientStart),
		copyKey(regFlow, flowDialed, asm.RFP, stackKey),
		classifyRequest(),

		setLabel(labelDecide, decideKind()),
		countFlow(pending, services, pods),
		asm.Instructions{asm.Mov.Imm(asm.R0, 0).WithSymbol(labelNoMatch), asm.Return()},
	)
}

// addFlow handles Envoy's SYN-ACK, which has the initial sequence numbers of both sides. R1 holds its source port.
func addFlow(pending *ebpf.Map) asm.Instructions {
	return slices.Concat(
		clearValue(),
		asm.Instructions{asm.StoreMem(asm.RFP, stackValue+flowListener, asm.R1, asm.Word)},
		loadTCPNumber(tcpAck),
		asm.Instructions{asm.StoreMem(asm.RFP, stackValue+flowClientStart, asm.R0, asm.Word)},
		loadTCPNumber(tcpSequence),
		asm.Instructions{asm.Add.Imm(asm.R0, 1), asm.StoreMem(asm.RFP, stackValue+flowServerStart, asm.R0, asm.Word)},
		putValue(selectMap(pending), stackKey, ebpf.UpdateAny),
		asm.Instructions{asm.Ja.Label(labelNoMatch)},
	)
}

func requirePayload() asm.Instructions {
	const packetLength = 0 // in struct __sk_buff
	return asm.Instructions{asm.LoadMem(asm.R0, regPacket, packetLength, asm.Word), asm.JGE.Reg(regPayloadOffset, asm.R0, labelNoMatch)}
}

// loadSource stores the packet's source at stackClient.
func loadSource() asm.Instructions {
	const (
		ipv4Source, ipv6Source = 12, 8
		ipv6, done             = "source_ipv6", "source_port"
	)
	return slices.Concat(
		copyKey(asm.RFP, stackClient, asm.RFP, stackKey), // for the padding, and the prefix of an IPv4 address
		asm.Instructions{asm.LoadMem(asm.R0, asm.RFP, stackByte, asm.Byte), asm.JGE.Imm(asm.R0, 6<<4, ipv6)},
		copyFromPacket(asm.Mov.Imm(asm.R2, ipv4Source), stackClient+keyIPv4, 4),
		asm.Instructions{asm.Ja.Label(done)},
		copyFromPacket(asm.Mov.Imm(asm.R2, ipv6Source).WithSymbol(ipv6), stackClient, 16),
		asm.Instructions{
			asm.LoadMem(asm.R0, asm.RFP, stackTCP, asm.Half).WithSymbol(done),
			asm.StoreMem(asm.RFP, stackClient+keyPort, asm.R0, asm.Half),
		},
	)
}

// findFlow sets regFlow. It exits unless the packet has the sequence number in the flow's field start.
func findFlow(pending *ebpf.Map, start int16) asm.Instructions {
	return slices.Concat(
		callWithKey(asm.FnMapLookupElem, selectMap(pending), stackClient),
		asm.Instructions{asm.JEq.Imm(asm.R0, 0, labelNoMatch), asm.Mov.Reg(regFlow, asm.R0)},
		loadTCPNumber(tcpSequence),
		asm.Instructions{asm.LoadMem(asm.R1, regFlow, start, asm.Word), asm.JNE.Reg(asm.R0, asm.R1, labelNoMatch)},
	)
}

// classifyRequest sets flowClientKind. HTTP/1 is an uppercase method followed by a path. That excludes the requests to
// a forward proxy, whose port must stay raw TCP. So must a port that gets CONNECT with a path, as from Go's net/rpc.
func classifyRequest() asm.Instructions {
	const (
		preface                     = "PRI * HTTP/2.0\r\n"
		connect, method, path, done = "connect", "method", "path", "request_done"
	)
	program := slices.Concat(loadPayload(len(preface), done), matchPayload(preface, kindHTTP2, done, connect),
		setLabel(connect, matchPayload("CONNECT ", kindOther, done, method)))
	var letters asm.Instructions
	for i := range int16(len(preface) - 2) {
		letters = append(letters,
			asm.LoadMem(asm.R0, asm.RFP, stackPayload+i, asm.Byte),
			asm.JLT.Imm(asm.R0, 'A', done),
			asm.JGT.Imm(asm.R0, 'Z', done),
			asm.LoadMem(asm.R0, asm.RFP, stackPayload+i+1, asm.Byte),
			asm.LoadMem(asm.R1, asm.RFP, stackPayload+i+2, asm.Byte),
			asm.JEq.Imm(asm.R0, ' ', path),
		)
	}
	return slices.Concat(program, setLabel(method, letters), asm.Instructions{
		asm.Ja.Label(done),
		asm.JNE.Imm(asm.R1, '/', done).WithSymbol(path),
		asm.Mov.Imm(regKind, kindHTTP1),
		asm.StoreMem(regFlow, flowClientKind, regKind, asm.Word).WithSymbol(done),
	})
}

// classifyResponse sets flowServerKind. An upgrade does not count as HTTP, because an HTTP port supports only some
// upgrades, and the first bytes do not say which one it is.
func classifyResponse() asm.Instructions {
	const (
		settingsFrame       = "\x00\x00?\x04\x00\x00\x00\x00\x00"
		upgrade             = "HTTP/1.? 101"
		http1, status, done = "http1", "status", "response_done"
	)
	return slices.Concat(
		loadPayload(len(settingsFrame), done),
		matchPayload(settingsFrame, kindHTTP2, done, http1),
		setLabel(http1, loadPayload(len(upgrade), done)),
		matchPayload(upgrade, kindOther, done, status),
		setLabel(status, matchPayload("HTTP/1.? ", kindHTTP1, done, done)),
		asm.Instructions{asm.StoreMem(regFlow, flowServerKind, regKind, asm.Word).WithSymbol(done)},
	)
}

// loadPayload sets regKind to kindOther, and copies size bytes to stackPayload or jumps to tooShort.
func loadPayload(size int, tooShort string) asm.Instructions {
	program := copyFromPacket(asm.Mov.Reg(asm.R2, regPayloadOffset), stackPayload, int32(size))
	program[len(program)-1] = asm.JNE.Imm(asm.R0, 0, tooShort)
	return slices.Insert(program, 0, asm.Mov.Imm(regKind, kindOther))
}

// matchPayload sets regKind if the payload starts with pattern, in which ? is any byte. It jumps to one of the labels.
func matchPayload(pattern string, kind int32, matched, otherwise string) (program asm.Instructions) {
	for i, b := range []byte(pattern) {
		if b != '?' {
			program = append(program, asm.LoadMem(asm.R0, asm.RFP, stackPayload+int16(i), asm.Byte), asm.JNE.Imm(asm.R0, int32(b), otherwise))
		}
	}
	return append(program, asm.Mov.Imm(regKind, kind), asm.Ja.Label(matched))
}

// decideKind sets regKind and stackKey for the whole flow, or exits if the kind depends on data that is still to come.
// A flow to a pod IP always waits for the server. Envoy accepts it on any port, so a port scan would otherwise fill the map.
func decideKind() asm.Instructions {
	const response, decided = "response", "decided"
	return append(asm.Instructions{
		asm.LoadMem(regKind, regFlow, flowClientKind, asm.Word),
		asm.JEq.Imm(regKind, 0, labelNoMatch),
		asm.JNE.Imm(regKind, kindOther, response),
		asm.LoadMem(asm.R0, regFlow, flowListener, asm.Word),
		asm.JEq.Imm(asm.R0, port.ServicesTCP, decided),
		asm.LoadMem(asm.R0, regFlow, flowServerKind, asm.Word).WithSymbol(response),
		asm.JEq.Imm(asm.R0, 0, labelNoMatch),
		asm.JEq.Reg(asm.R0, regKind, decided),
		asm.Mov.Imm(regKind, kindOther),
	}, setLabel(decided, copyKey(asm.RFP, stackKey, regFlow, flowDialed))...)
}

// countFlow deletes the flow and counts it. If both sides send concurrently, only one of the deletions succeeds.
func countFlow(pending, services, pods *ebpf.Map) asm.Instructions {
	const selected, found, increment = "selected", "found", "increment"
	counts := asm.Mov.Reg(asm.R1, regCounts)
	return slices.Concat(
		asm.Instructions{
			asm.LoadMapPtr(regCounts, services.FD()),
			asm.LoadMem(asm.R0, regFlow, flowListener, asm.Word),
			asm.JEq.Imm(asm.R0, port.ServicesTCP, selected),
			asm.LoadMapPtr(regCounts, pods.FD()),
		},
		setLabel(selected, callWithKey(asm.FnMapDeleteElem, selectMap(pending), stackClient)),
		asm.Instructions{asm.JNE.Imm32(asm.R0, 0, labelNoMatch)},
		callWithKey(asm.FnMapLookupElem, counts, stackKey),
		asm.Instructions{asm.JNE.Imm(asm.R0, 0, found)},
		clearValue(),
		putValue(counts, stackKey, ebpf.UpdateNoExist),
		callWithKey(asm.FnMapLookupElem, counts, stackKey),
		asm.Instructions{
			asm.JEq.Imm(asm.R0, 0, labelNoMatch),
			asm.JEq.Imm(regKind, kindHTTP1, increment).WithSymbol(found),
			asm.Add.Imm(asm.R0, 8),
			asm.JEq.Imm(regKind, kindHTTP2, increment),
			asm.Add.Imm(asm.R0, 8),
			asm.Mov.Imm(asm.R1, 1).WithSymbol(increment),
			asm.StoreXAdd(asm.R0, asm.R1, asm.DWord),
		},
	)
}

// loadTCPNumber puts a 32-bit field of the TCP header into R0.
func loadTCPNumber(field int16) asm.Instructions {
	return asm.Instructions{asm.LoadMem(asm.R0, asm.RFP, stackTCP+field, asm.Word), asm.HostTo(asm.BE, asm.R0, asm.Word)}
}

// clearValue zeroes stackValue, which has room for a value of either map.
func clearValue() (program asm.Instructions) {
	for i := int16(0); i < flowSize; i += 4 {
		program = append(program, asm.StoreImm(asm.RFP, stackValue+i, 0, asm.Word))
	}
	return program
}

// putValue stores stackValue under the key at keyOffset.
func putValue(setMap asm.Instruction, keyOffset int32, flags ebpf.MapUpdateFlags) asm.Instructions {
	return append(asm.Instructions{asm.Mov.Reg(asm.R3, asm.RFP), asm.Add.Imm(asm.R3, stackValue), asm.Mov.Imm(asm.R4, int32(flags))},
		callWithKey(asm.FnMapUpdateElem, setMap, keyOffset)...)
}

func selectMap(m *ebpf.Map) asm.Instruction { return asm.LoadMapPtr(asm.R1, m.FD()) }

// callWithKey calls a function of the map that setMap puts into R1.
func callWithKey(fn asm.BuiltinFunc, setMap asm.Instruction, keyOffset int32) asm.Instructions {
	return asm.Instructions{setMap, asm.Mov.Reg(asm.R2, asm.RFP), asm.Add.Imm(asm.R2, keyOffset), fn.Call()}
}

func copyKey(to asm.Register, toOffset int16, from asm.Register, fromOffset int16) (program asm.Instructions) {
	for i := int16(0); i < keySize; i += 4 {
		program = append(program, asm.LoadMem(asm.R0, from, fromOffset+i, asm.Word), asm.StoreMem(to, toOffset+i, asm.R0, asm.Word))
	}
	return program
}

func setLabel(label string, program asm.Instructions) asm.Instructions {
	program[0] = program[0].WithSymbol(label)
	return program
}
