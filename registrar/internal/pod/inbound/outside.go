package inbound

import (
	"fmt"
	"slices"
	"time"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"
	"golang.org/x/sys/unix"

	"github.com/portolan-mesh/portolan/api/port"
	"github.com/portolan-mesh/portolan/plugins/capture"
	"github.com/portolan-mesh/portolan/plugins/nft"
)

// OutsideTable is the table, of the family inet, that counts the connections that leave a pod without the mesh. It never
// drops or redirects a packet.
const OutsideTable = "portolan_outside"

const (
	// MaxDestinations limits the destinations that OutsideTable counts separately, in each IP family.
	MaxDestinations = 384
	// DestinationTimeout is how long OutsideTable remembers a destination after its last connection.
	DestinationTimeout = 5 * time.Minute
	// collectInterval is how often the kernel scans a set for expired elements. The default is every second, in every pod.
	collectInterval = time.Minute
)

// The sets of OutsideTable, without the suffix for the IP family. Their keys are an address, a protocol and a port.
const (
	setOpened   = "opened"
	setAnswered = "answered"
	// setKnown has the elements of setOpened without counters, because a lookup would increment them.
	setKnown = "known"
)

const (
	// setRetransmitted has the sequence numbers of retransmitted SYNs. Conntrack forgets an unanswered connection after a few
	// seconds, so that its later SYNs look like first packets.
	setRetransmitted = "retransmitted"
	// retransmitTimeout exceeds the kernel's longest pause between two SYNs.
	retransmitTimeout = 130 * time.Second
	offsetSequence    = 4
)

const (
	counterOverflow = "overflow"
	chainNew        = "new"
	chainCount      = "count"
	portDNS         = 53
)

// Bits of a conntrack entry's status, from enum ip_conntrack_status.
const (
	statusAssured   = 1 << 2
	statusConfirmed = 1 << 3
)

// EnsureOutside programs OutsideTable in the namespace at path, unless it is intact. created reports that the table's counts
// start at zero. If the namespace no longer exists, the error wraps fs.ErrNotExist.
func EnsureOutside(path string) (created bool, err error) {
	c, err := dialPod(path)
	if err == nil {
		created, err = ensureOutside(c)
	}
	if err != nil {
		return false, fmt.Errorf("count the outgoing connections in %s: %w", path, err)
	}
	return created, nil
}

// ensureOutside closes c.
func ensureOutside(c conn) (created bool, err error) {
	t := buildOutsideTable()
	state, err := t.readState(c)
	intact := false
	if state == stateReusable {
		intact, err = t.verifyRules(c)
	}
	if state == stateMissing || intact || err != nil {
		defer func() { _ = c.CloseLasting() }() // nothing is deleted, so closing does not wait
	} else {
		defer nft.CloseLate(c.Conn)
		err = t.remove(c)
	}
	if intact || err != nil {
		return false, err
	}
	if err := t.createWithSets(c, listOutsideSets(), collectInterval); err != nil {
		return false, err
	}
	return true, t.apply(c, stateMissing)
}

// RemoveOutside deletes OutsideTable from the namespace at path. It succeeds if the table or the namespace does not exist.
func RemoveOutside(path string) error {
	if err := removeTables(path, OutsideTable); err != nil {
		return fmt.Errorf("remove the counters of outgoing connections in %s: %w", path, err)
	}
	return nil
}

func buildOutsideSet(kind string, v4 bool) nftables.Set {
	name, address := kind+"6", nftables.TypeIP6Addr
	if v4 {
		name, address = kind+"4", nftables.TypeIPAddr
	}
	set := nftables.Set{
		Table: table{name: OutsideTable}.toTable(), Name: name, Timeout: DestinationTimeout,
		KeyType: nftables.MustConcatSetType(address, nftables.TypeInetProto, nftables.TypeInetService),
	}
	// The other sets only get keys of this set. Without a size they start small, and cannot be full first.
	if kind == setOpened {
		set.Size = MaxDestinations
	}
	return set
}

func listOutsideSets() (sets []nftables.Set) {
	for _, kind := range []string{setOpened, setKnown, setAnswered} {
		sets = append(sets, buildOutsideSet(kind, true), buildOutsideSet(kind, false))
	}
	return append(sets, buildRetransmittedSet())
}

func buildRetransmittedSet() nftables.Set {
	return nftables.Set{Table: table{name: OutsideTable}.toTable(), Name: setRetransmitted, Timeout: retransmitTimeout, KeyType: nftables.TypeInteger}
}

// buildOutsideTable returns the table without its sets. A packet of an established TCP connection leaves each base chain after
// a few comparisons.
func buildOutsideTable() table {
	tcp, udp := nft.MatchHandshake(nft.FlagSYN), nft.MatchL4Proto(unix.IPPROTO_UDP)
	start := []rule{
		newRule("loopback and captured connections", nft.MatchLoopback(expr.MetaKeyOIF), nft.Accept()),
		// The responses to forwarded packets would bypass the input chain.
		newRule("forwarded packets", nft.MatchInputInterface(), nft.Accept()),
		newRule("DNS", nft.MatchPort(nft.OffsetDestinationPort, portDNS), nft.Accept()),
		newRule("calls to mesh hostnames", tcp, nft.MatchPort(nft.OffsetDestinationPort, port.MeshInbound), nft.Accept()),
	}
	for _, mark := range capture.ListMeshMarks() {
		start = append(start, newRule("the mesh's own sockets", nft.MatchMark(mark), nft.Accept()))
	}
	loadSequence := []expr.Any{nft.LoadTransport(unix.NFT_REG_1, offsetSequence, nftables.TypeInteger.Bytes)}
	start = append(start,
		newRule("counted before", tcp, loadSequence, matchElement(buildRetransmittedSet()), updateElement(buildRetransmittedSet()), nft.Accept()),
		newRule("TCP", tcp, goTo(chainCount)), newRule("UDP", udp, goTo(chainCount)))
	return table{
		name: OutsideTable, counters: []string{counterOverflow},
		chains: []chain{
			// Conntrack confirms an entry right after this hook, so a retransmitted SYN does not match.
			{name: "postrouting", hook: nftables.ChainHookPostrouting, priority: nftables.ChainPriorityFilter, rules: []rule{
				newRule("first packets", nft.MatchConnectionStatus(statusConfirmed, 0), goTo(chainNew)),
				newRule("retransmitted SYNs", tcp, loadSequence, updateElement(buildRetransmittedSet())),
			}},
			{name: "input", hook: nftables.ChainHookInput, priority: nftables.ChainPriorityFilter, rules: []rule{
				// An entry is assured after the handshake, so a retransmitted SYN-ACK does not match.
				newRule("SYN-ACKs", nft.MatchHandshake(nft.FlagSYN|nft.FlagACK), nft.MatchConnectionStatus(statusAssured, 0), goTo(setAnswered)),
				buildUnsolicitedRule(nft.MatchOriginalDirection()), buildUnsolicitedRule(nft.MatchInvalid()),
			}},
			{name: chainNew, rules: start},
			// A full set aborts its rule.
			{name: chainCount, rules: []rule{buildOpenedRule(true), buildOpenedRule(false), newRule("the set is full", increment(counterOverflow))}},
			{name: setAnswered, rules: []rule{buildAnsweredRule(true), buildAnsweredRule(false)}},
		},
	}
}

func buildOpenedRule(v4 bool) rule {
	return newRule("by destination", loadDestinationKey(v4, nft.LoadDestination, nft.OffsetDestinationPort),
		updateElement(buildOutsideSet(setOpened, v4), &expr.Counter{}), updateElement(buildOutsideSet(setKnown, v4)), nft.Accept())
}

func buildAnsweredRule(v4 bool) rule {
	return newRule("by destination", loadDestinationKey(v4, nft.LoadSource, nft.OffsetSourcePort),
		matchElement(buildOutsideSet(setKnown, v4)), updateElement(buildOutsideSet(setAnswered, v4), &expr.Counter{}))
}

func matchElement(set nftables.Set) []expr.Any {
	return []expr.Any{&expr.Lookup{SourceRegister: unix.NFT_REG_1, SetName: set.Name}}
}

func updateElement(set nftables.Set, stateful ...expr.Any) []expr.Any {
	return []expr.Any{&expr.Dynset{SrcRegKey: unix.NFT_REG_1, SetName: set.Name, Operation: unix.NFT_DYNSET_OP_UPDATE, Exprs: stateful}}
}

// loadDestinationKey puts the key of a packet of one family into the registers from NFT_REG_1.
func loadDestinationKey(v4 bool, loadAddress func(v4 bool) []expr.Any, portOffset uint32) []expr.Any {
	next := uint32(unix.NFT_REG32_04)
	if v4 {
		next = unix.NFT_REG32_01
	}
	return slices.Concat(nft.MatchFamily(v4), loadAddress(v4),
		[]expr.Any{&expr.Meta{Key: expr.MetaKeyL4PROTO, Register: next}, nft.LoadTransport(next+1, portOffset, 2)})
}
