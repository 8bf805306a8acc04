package inbound

import (
	"bytes"
	"crypto/rand"
	"encoding/binary"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strings"
	"sync"

	"github.com/google/nftables"
	"github.com/google/nftables/binaryutil"
	"github.com/google/nftables/expr"
	"github.com/google/nftables/userdata"
	"golang.org/x/sys/unix"

	"github.com/portolan-mesh/portolan/plugins/nft"
)

// NoTokenPriority is the SO_PRIORITY of root's sockets on the node that must get no token, because a user or a peer
// chooses their destination. The default queuing disciplines treat it like priority 0.
//
// Rejected: a socket mark. Setting it needs CAP_NET_ADMIN, and kube-proxy and the network plugins claim every bit.
const NoTokenPriority = 4

// tokenMask selects the 48 bits that fit into the acknowledgment number and the urgent pointer.
const tokenMask = 1<<48 - 1

// Offsets in the TCP header.
const (
	offsetAck      = 8
	offsetChecksum = 16
	offsetUrgent   = 18
)

const chainTokens = "tokens"

// nodeTableLock serializes the use of NodeTable. The kernel lists a long chain in parts, and skips or repeats rules if
// the chain changes in between.
var nodeTableLock sync.Mutex //nolint:gochecknoglobals // All values of Tokens share the table.

// NewToken returns a random token, which is never 0.
func NewToken() uint64 {
	for {
		var random [8]byte
		_, _ = rand.Read(random[:]) // never fails
		if token := binary.BigEndian.Uint64(random[:]) & tokenMask; token != 0 {
			return token
		}
	}
}

func splitToken(token uint64) (ack, urgent []byte) {
	b := binary.BigEndian.AppendUint64(nil, token)
	return b[2:6], b[6:]
}

func matchToken(token uint64) []expr.Any {
	ack, urgent := splitToken(token)
	return append(nft.MatchL4Proto(unix.IPPROTO_TCP),
		nft.LoadTransport(unix.NFT_REG_1, offsetAck, 4), nft.Equal(ack),
		nft.LoadTransport(unix.NFT_REG_1, offsetUrgent, 2), nft.Equal(urgent))
}

func writeToken(token uint64) []expr.Any {
	write := func(offset uint32, data []byte) []expr.Any {
		return []expr.Any{
			&expr.Immediate{Register: unix.NFT_REG_1, Data: data},
			&expr.Payload{
				OperationType: expr.PayloadWrite, SourceRegister: unix.NFT_REG_1,
				Base: expr.PayloadBaseTransportHeader, Offset: offset, Len: uint32(len(data)),
				CsumType: expr.CsumTypeInet, CsumOffset: offsetChecksum,
			},
		}
	}
	ack, urgent := splitToken(token)
	return slices.Concat(nft.MatchL4Proto(unix.IPPROTO_TCP), write(offsetAck, ack), write(offsetUrgent, urgent))
}

// Tokens maps the addresses of a node's pods to their tokens. Its methods work on NodeTable in the calling thread's
// network namespace. They are safe for concurrent use, but Apply undoes a concurrent Add or Insert that it does not include.
type Tokens map[netip.Addr]uint64

// Apply replaces all tokens in one transaction.
func (t Tokens) Apply() error {
	return t.useTable("apply", func(c conn, want table) error {
		state, err := want.readState(c)
		if err != nil {
			return err
		}
		return explainRefusal(want.apply(c, state))
	})
}

// Verify reports whether the node has exactly these tokens.
func (t Tokens) Verify() (intact bool, err error) {
	err = t.useTable("verify", func(c conn, want table) (err error) {
		intact, err = want.verify(c)
		return err
	})
	return intact, err
}

// Add sets the tokens of these addresses, and keeps the tokens of other addresses. It creates the table if needed.
func (t Tokens) Add() error {
	return t.useTable("add", func(c conn, want table) error {
		if err := t.queueRemoval(c, want); err != nil {
			return err
		}
		return t.insertRules(c, want)
	})
}

// Insert is like Add for addresses that have no token, and does not read the tokens of other addresses. If an address
// does have a token, the new one takes precedence, but Verify reports the old one until Add or Apply removes it.
func (t Tokens) Insert() error { return t.useTable("insert", t.insertRules) }

// RemoveTokens deletes NodeTable from the calling thread's network namespace, if it exists.
func RemoveTokens() error {
	return Tokens{}.useTable("remove", func(c conn, want table) error { return want.remove(c) })
}

func (t Tokens) useTable(verb string, use func(conn, table) error) error {
	for address := range t {
		if !address.IsValid() || address.Is4In6() || address.Zone() != "" {
			return fmt.Errorf("%s probe tokens: %q is not a pod address: pass it without a zone or an IPv4 mapping", verb, address)
		}
	}
	nodeTableLock.Lock()
	defer nodeTableLock.Unlock()
	c, err := dialNode()
	if err == nil {
		err = use(c, t.buildTable())
		nft.CloseLate(c.Conn) // even after reading, because kube-proxy also deletes rules in this namespace
	}
	if err != nil {
		return fmt.Errorf("%s probe tokens: %w", verb, err)
	}
	return nil
}

// queueRemoval queues the deletion of the rules for these addresses.
func (t Tokens) queueRemoval(c conn, want table) error {
	current, err := want.listRules(c, chainTokens)
	if err != nil {
		return err
	}
	for _, r := range current {
		comment, _ := userdata.GetString(r.UserData, userdata.TypeComment)
		text, _, _ := strings.Cut(comment, " ")
		address, _ := netip.ParseAddr(text)
		if _, isReplaced := t[address]; !isReplaced {
			continue
		}
		if err := c.DelRule(r); err != nil {
			return fmt.Errorf("delete rule %d: %w", r.Handle, err)
		}
	}
	return nil
}

// insertRules puts the tokens before all others, repairs the entry chain, and commits the transaction.
func (t Tokens) insertRules(c conn, want table) error {
	entry := buildEntryChain()
	rules, err := want.listRules(c, entry.name)
	if err != nil {
		return err
	}
	if !slices.EqualFunc(rules, entry.rules, func(got *nftables.Rule, r rule) bool { return bytes.Equal(got.UserData, r.encodeLabel()) }) {
		if err := want.queueObjects(c); err != nil {
			return err
		}
		c.FlushChain(want.toChain(entry))
		for _, r := range entry.rules {
			c.AddRule(want.toRule(entry.name, r))
		}
	}
	for _, r := range t.buildRules() {
		c.InsertRule(want.toRule(chainTokens, r))
	}
	return explainRefusal(want.commit(c))
}

func (t Tokens) buildTable() table {
	return table{name: NodeTable, chains: []chain{buildEntryChain(), {name: chainTokens, rules: t.buildRules(), unordered: true}}}
}

// buildEntryChain returns the chain that selects root's SYNs. Forwarded packets have no socket, and so no user. The
// chain runs before DNAT, so a connection to a Service gets no token.
func buildEntryChain() chain {
	return chain{name: "output", hook: nftables.ChainHookOutput, priority: nftables.ChainPriorityRaw, rules: []rule{
		newRule("new connections of root, except the mesh's",
			nft.MatchHandshake(nft.FlagSYN), nft.MatchMeta(expr.MetaKeySKUID, binaryutil.NativeEndian.PutUint32(0)),
			[]expr.Any{
				&expr.Meta{Key: expr.MetaKeyPRIORITY, Register: unix.NFT_REG_1},
				&expr.Cmp{Op: expr.CmpOpNeq, Register: unix.NFT_REG_1, Data: binaryutil.NativeEndian.PutUint32(NoTokenPriority)},
			},
			goTo(chainTokens)),
	}}
}

// buildRules returns a rule for each address, with the address as its comment. Rejected: a map, in which a lookup can
// miss an element while a transaction replaces it.
func (t Tokens) buildRules() []rule {
	var out []rule
	for _, address := range slices.SortedFunc(maps.Keys(t), netip.Addr.Compare) {
		to := nft.MatchDestination(netip.PrefixFrom(address, address.BitLen()))
		out = append(out, newRule(address.String(), to, writeToken(t[address]), nft.Accept()))
	}
	return out
}
