package inbound

import (
	"encoding/binary"
	"errors"
	"fmt"
	"net/netip"
	"slices"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"
	"golang.org/x/sys/unix"

	"github.com/portolan-mesh/portolan/plugins/connection"
	"github.com/portolan-mesh/portolan/plugins/netns"
	"github.com/portolan-mesh/portolan/plugins/nft"
	"github.com/portolan-mesh/portolan/registrar/internal/host/conntrack"
)

// BlockTable is the table, of the family inet, with the connections that Block has cut off in a pod.
const BlockTable = "portolan_blocked"

// deleteElement is NFT_DYNSET_OP_DELETE.
const deleteElement = 2

// Block is like connection.ResetOne, for a kernel without INET_DIAG_DESTROY. The connection passes no more data in either
// direction, and the pod's socket gets a reset. The peer gets a reset only when it next sends a packet. A namespace that
// no longer exists has no connections.
func Block(path string, local, remote netip.AddrPort) error {
	normalize := func(a netip.AddrPort) netip.AddrPort {
		return netip.AddrPortFrom(a.Addr().Unmap().WithZone(""), a.Port())
	}
	local, remote = normalize(local), normalize(remote)
	if !local.IsValid() || !remote.IsValid() || local.Addr().Is4() != remote.Addr().Is4() {
		return fmt.Errorf("block the connection from %s to %s: the addresses must be of the same family", remote, local)
	}
	if err := blockAll(path, []conntrack.Tuple{{From: local, To: remote}}); !errors.Is(err, netns.ErrGone) {
		return err
	}
	return nil
}

// blockAll blocks connections, given as the direction in which the pod sends. The table answers each of their packets
// with a reset, so a socket closes as soon as it sends one.
func blockAll(path string, connections []conntrack.Tuple) error {
	c, err := dialPod(path)
	if err != nil {
		return err
	}
	defer nft.CloseLate(c.Conn)
	t := buildBlockTable()
	if err := ensureTable(c, t); err != nil {
		return fmt.Errorf("block connections in %s: %w", path, err)
	}
	if err := changeBlocked(c, c.SetAddElements, connections); err != nil {
		return fmt.Errorf("block connections in %s: %w", path, err)
	}
	// The connections are blocked now. The rest only frees their sockets and their elements sooner.
	_ = netns.Do(path, func() error { return provokeSockets(connections) })
	_ = unblockClosed(c, path)
	return nil
}

func ensureTable(c conn, t table) error {
	if intact, err := t.verify(c); intact || err != nil {
		return err
	}
	state, err := t.readState(c)
	if err != nil {
		return err
	}
	return t.apply(c, state)
}

// queueElements is the method SetAddElements or SetDeleteElements of a conn.
type queueElements func(*nftables.Set, []nftables.SetElement) error

// changeBlocked adds or deletes the connections' elements in one transaction.
func changeBlocked(c conn, queue queueElements, connections []conntrack.Tuple) error {
	if err := queueConnections(queue, buildBlockSet, connections); err != nil {
		return err
	}
	return table{name: BlockTable}.commit(c)
}

// queueConnections passes each connection's element to the set of its family.
func queueConnections(queue queueElements, buildSet func(v4 bool) nftables.Set, connections []conntrack.Tuple) error {
	for _, v4 := range []bool{true, false} {
		var elements []nftables.SetElement
		for _, t := range connections {
			if t.From.Addr().Is4() == v4 {
				elements = append(elements, nftables.SetElement{Key: encodeBlockKey(t)})
			}
		}
		if err := queue(new(buildSet(v4)), elements); err != nil {
			return err
		}
	}
	return nil
}

// unblockClosed deletes the elements whose sockets have closed. The kernel itself resets their peers from then on.
func unblockClosed(c conn, path string) error {
	var closed []conntrack.Tuple
	for _, v4 := range []bool{true, false} {
		elements, err := c.listElements(buildBlockSet(v4))
		if err != nil {
			return err
		}
		for _, e := range elements {
			t := parseBlockKey(e.Key)
			if found, err := connection.ResetOne(path, t.From, t.To); !found && err == nil {
				closed = append(closed, t)
			}
		}
	}
	return changeBlocked(c, c.SetDeleteElements, closed)
}

// buildBlockTable returns a table that sees the addresses as the pod's sockets do: before NAT on the way out, and after
// NAT on the way in. A socket accepts no data in a SYN or an RST, so these can pass.
func buildBlockTable() table {
	reset := []expr.Any{&expr.Reject{Type: unix.NFT_REJECT_TCP_RST}}
	input := chain{name: "input", hook: nftables.ChainHookInput, priority: new(*nftables.ChainPriorityNATSource + 1)}
	output := chain{name: "output", hook: nftables.ChainHookOutput, priority: nftables.ChainPriorityRaw}
	t := table{name: BlockTable}
	for _, v4 := range []bool{true, false} {
		set := buildBlockSet(v4)
		t.sets = append(t.sets, set)
		sent, received := loadBlockKey(v4, true), loadBlockKey(v4, false)
		isBlocked := matchElement(set)
		input.rules = append(input.rules, newRule("from the peer", nft.MatchFlags(nft.FlagSYN|nft.FlagRST, 0), received, isBlocked, reset))
		output.rules = append(output.rules,
			// An open socket sends no SYN-ACK, so the blocked one is gone.
			newRule("a new connection with the same addresses", nft.MatchHandshake(nft.FlagSYN|nft.FlagACK), sent,
				[]expr.Any{&expr.Dynset{SrcRegKey: unix.NFT_REG_1, SetName: set.Name, Operation: deleteElement}}),
			newRule("to the peer", nft.MatchFlags(nft.FlagRST, 0), sent, isBlocked, reset),
			// NAT must not change the packets that close the pod's socket.
			newRule("in the peer's name", nft.MatchL4Proto(unix.IPPROTO_TCP), received, isBlocked, []expr.Any{&expr.Notrack{}}),
		)
	}
	t.chains = []chain{input, output}
	return t
}

// buildBlockSet returns a set whose keys are the pod's address and port, and the peer's address and port.
func buildBlockSet(v4 bool) nftables.Set {
	name, address := "blocked6", nftables.TypeIP6Addr
	if v4 {
		name, address = "blocked4", nftables.TypeIPAddr
	}
	return nftables.Set{
		Table: table{name: BlockTable}.toTable(), Name: name, Dynamic: true,
		KeyType: nftables.MustConcatSetType(address, nftables.TypeInetService, address, nftables.TypeInetService),
	}
}

// loadBlockKey puts the key of a packet that the pod sends or receives into the registers from NFT_REG_1.
func loadBlockKey(v4, isSent bool) []expr.Any {
	size, source := uint32(16), uint32(8)
	if v4 {
		size, source = 4, 12
	}
	ends := []struct{ address, port uint32 }{{source, nft.OffsetSourcePort}, {source + size, nft.OffsetDestinationPort}}
	if !isSent {
		slices.Reverse(ends)
	}
	out, register := nft.MatchFamily(v4), uint32(unix.NFT_REG32_00)
	for _, end := range ends {
		out = append(out,
			&expr.Payload{DestRegister: register, Base: expr.PayloadBaseNetworkHeader, Offset: end.address, Len: size},
			nft.LoadTransport(register+size/4, end.port, 2))
		register += size/4 + 1
	}
	return out
}

func encodeBlockKey(t conntrack.Tuple) []byte {
	var key []byte
	for _, end := range []netip.AddrPort{t.From, t.To} {
		key = append(binary.BigEndian.AppendUint16(append(key, end.Addr().AsSlice()...), end.Port()), 0, 0)
	}
	return key
}

// parseBlockKey is the reverse of encodeBlockKey. The addresses of a malformed key are invalid.
func parseBlockKey(key []byte) conntrack.Tuple {
	from, _ := parseKey(key[:len(key)/2])
	to, _ := parseKey(key[len(key)/2:])
	return conntrack.Tuple{From: from, To: to}
}
