package capture

import (
	"slices"
	"time"

	"github.com/google/nftables"
	"github.com/google/nftables/binaryutil"
	"github.com/google/nftables/expr"
	"golang.org/x/sys/unix"

	"github.com/portolan-mesh/portolan/plugins/nft"
)

// An HTTP server may respond and close before it has read the whole request. Its kernel then resets the connection,
// and Envoy, whose next write fails, closes without reading the response that waits in its socket. The rules in this
// file let Envoy read first. They turn the application's reset into a FIN, which Envoy's HTTP client treats alike, and
// for resetDelay they drop the resets that further data provokes.

// ResponseTable is the table, of the family inet, with those rules. It is separate from Table, because a pod works
// without it.
const ResponseTable = "portolan_responses"

// HTTPPriority is the SO_PRIORITY of the sockets that carry HTTP from Envoy to an application. It needs no capability,
// and no value of IP_TOS selects it.
const HTTPPriority = 5

const (
	// resetDelay is how long Envoy has to read the response. The next reset frees the rest of the request in its socket.
	resetDelay = time.Second
	// requestTimeout is how long the rules know a connection after its last data from Envoy.
	requestTimeout = 10 * time.Minute
	// minRequestPacket is a power of two between the lengths of an empty packet and of a request. A connection that
	// is reset before its first request must still count as refused, so that the request goes to another pod.
	minRequestPacket = 128

	// dynsetDelete is NFT_DYNSET_OP_DELETE.
	dynsetDelete = 2
)

func buildResponseRuleset() ruleset {
	// Envoy's packets have their final source port only after source NAT.
	requests := chainSpec{
		name: "requests", kind: nftables.ChainTypeFilter, hook: nftables.ChainHookPostrouting,
		priority: new(*nftables.ChainPriorityNATSource + 1),
		rules: []ruleSpec{{"Envoy reaches applications over loopback", []expr.Any{
			&expr.Meta{Key: expr.MetaKeyOIF, Register: unix.NFT_REG_1},
			&expr.Cmp{Op: expr.CmpOpNeq, Register: unix.NFT_REG_1, Data: binaryutil.NativeEndian.PutUint32(nft.LoopbackIndex)},
			&expr.Verdict{Kind: expr.VerdictAccept},
		}}},
	}
	// Conntrack must see the FIN, or it would not translate the packets that acknowledge it.
	closes := chainSpec{
		name: "closes", kind: nftables.ChainTypeFilter, hook: nftables.ChainHookOutput, priority: nftables.ChainPriorityRaw,
		rules: []ruleSpec{{"neither a close nor a reset", slices.Concat(nft.MatchFlags(nft.FlagFIN|nft.FlagRST, 0), nft.Accept())}},
	}
	var sets []setSpec
	for _, f := range []responseSets{{true, "open4", "closed4"}, {false, "open6", "closed6"}} {
		sets = append(sets, f.buildSet(f.open, requestTimeout), f.buildSet(f.closed, resetDelay))
		requests.rules = append(requests.rules, f.buildRequestRules()...)
		closes.rules = append(closes.rules, f.buildCloseRules()...)
	}
	return ruleset{sets: sets, chains: []chainSpec{requests, closes}}
}

// responseSets names the sets of one IP family. open holds the connections on which Envoy has sent a request, and closed
// holds the connections among them that the application has just closed.
type responseSets struct {
	v4           bool
	open, closed string
}

func (f responseSets) buildSet(name string, timeout time.Duration) setSpec {
	address := nftables.TypeIP6Addr
	if f.v4 {
		address = nftables.TypeIPAddr
	}
	key := nftables.MustConcatSetType(address, nftables.TypeInetService, nftables.TypeInetService)
	return setSpec{name: name, key: key, concat: true, timeout: timeout, dynamic: true}
}

func (f responseSets) buildRequestRules() []ruleSpec {
	hasData := []expr.Any{
		&expr.Meta{Key: expr.MetaKeyLEN, Register: unix.NFT_REG_1},
		&expr.Bitwise{
			SourceRegister: unix.NFT_REG_1, DestRegister: unix.NFT_REG_1,
			Len: 4, Mask: binaryutil.NativeEndian.PutUint32(^uint32(minRequestPacket - 1)), Xor: make([]byte, 4),
		},
		&expr.Cmp{Op: expr.CmpOpNeq, Register: unix.NFT_REG_1, Data: make([]byte, 4)},
	}
	key, isNew := f.loadKey(true), nft.MatchHandshake(nft.FlagSYN)
	return []ruleSpec{
		{"an HTTP request from Envoy", slices.Concat(
			nft.MatchMeta(expr.MetaKeyPRIORITY, binaryutil.NativeEndian.PutUint32(HTTPPriority)), hasData, nft.MatchL4Proto(unix.IPPROTO_TCP),
			key, changeSet(unix.NFT_DYNSET_OP_UPDATE, f.open), nft.Accept())},
		{"a new connection reuses the ports", slices.Concat(isNew, key, changeSet(dynsetDelete, f.open), key, changeSet(dynsetDelete, f.closed))},
	}
}

// buildCloseRules tells the two kinds of reset apart by their ACK flag. Only the reset that a close sends has it.
func (f responseSets) buildCloseRules() []ruleSpec {
	key := f.loadKey(false)
	isIn := func(set string) []expr.Any {
		return append(slices.Clip(key), &expr.Lookup{SourceRegister: unix.NFT_REG_1, SetName: set})
	}
	markClosed := slices.Concat(isIn(f.open), key, changeSet(unix.NFT_DYNSET_OP_UPDATE, f.closed), key, changeSet(dynsetDelete, f.open))
	// The packet stays on loopback, so it never gets a checksum.
	setFIN := nft.SetFlags(nft.FlagFIN | nft.FlagACK)
	const closeWithReset = nft.FlagRST | nft.FlagACK
	return []ruleSpec{
		{"Envoy reads the response first", slices.Concat(nft.MatchFlags(nft.FlagRST, nft.FlagRST), isIn(f.closed), []expr.Any{&expr.Verdict{Kind: expr.VerdictDrop}})},
		{"the application closes", slices.Concat(nft.MatchFlags(nft.FlagFIN, nft.FlagFIN), markClosed)},
		{"the application closes with unread data", slices.Concat(nft.MatchFlags(closeWithReset, closeWithReset), markClosed, setFIN)},
	}
}

// loadKey matches the IP family, and loads the address and the port of Envoy's socket, and the application's port.
func (f responseSets) loadKey(fromEnvoy bool) []expr.Any {
	address, ports := nft.LoadDestination(f.v4), []uint32{nft.OffsetDestinationPort, nft.OffsetSourcePort}
	if fromEnvoy {
		address, ports = nft.LoadSource(f.v4), []uint32{nft.OffsetSourcePort, nft.OffsetDestinationPort}
	}
	// The registers that follow an address of 16 or 4 bytes in NFT_REG_1.
	registers := []uint32{unix.NFT_REG_2, unix.NFT_REG32_05}
	if f.v4 {
		registers = []uint32{unix.NFT_REG32_01, unix.NFT_REG32_02}
	}
	return slices.Concat(nft.MatchFamily(f.v4), address,
		[]expr.Any{nft.LoadTransport(registers[0], ports[0], 2), nft.LoadTransport(registers[1], ports[1], 2)})
}

// changeSet applies an operation to the element in the registers.
func changeSet(operation uint32, set string) []expr.Any {
	return []expr.Any{&expr.Dynset{SrcRegKey: unix.NFT_REG_1, SetName: set, Operation: operation}}
}
