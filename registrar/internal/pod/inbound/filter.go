package inbound

import (
	"errors"
	"fmt"
	"slices"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"
	"golang.org/x/sys/unix"

	"github.com/portolan-mesh/portolan/api/access"
	"github.com/portolan-mesh/portolan/plugins/capture"
	"github.com/portolan-mesh/portolan/plugins/netns"
	"github.com/portolan-mesh/portolan/plugins/nft"
)

// probeMark is the conntrack mark of the connections that passed by their token.
const probeMark uint32 = 0x70

// The regular chains of PodTable.
const (
	chainDecide   = "decide"
	chainAdmitted = "admitted"
	chainRefused  = "refused"
)

// Filter is the packet filter of one pod. It applies to TCP on every interface and address, and to the port that a
// connection has after the pod's own DNAT rules. If the dialed port has an entry, the client must pass that too. The filter
// does not see packets that the pod forwards.
//
// If the network namespace no longer exists, the errors of Apply and Verify wrap fs.ErrNotExist.
type Filter struct {
	// Rule decides which plaintext clients are admitted.
	Rule access.Rule
	// Token admits probes. If it is 0, no connection counts as a probe.
	Token uint64
	// MeshPorts are the ports on which Envoy accepts mutual TLS in this pod. They are neither filtered nor counted.
	MeshPorts []uint16
}

// Apply programs the filter in the namespace at path, in one transaction. It keeps the counts of an earlier filter,
// and leaves open connections alone; see ResetRefused.
func (f Filter) Apply(path string) error {
	c, err := dialPod(path)
	if err == nil {
		err = applyAndClose(c, f.buildTable())
	}
	if err != nil {
		return fmt.Errorf("apply the plaintext filter in %s: %w", path, err)
	}
	return nil
}

func applyAndClose(c conn, t table) error {
	state, err := t.readState(c)
	if err == nil {
		err = t.apply(c, state)
	}
	if state == stateMissing { // nothing was deleted, so closing does not wait
		return errors.Join(err, c.CloseLasting())
	}
	nft.CloseLate(c.Conn)
	return err
}

// Verify reports whether the namespace at path has exactly this filter.
func (f Filter) Verify(path string) (intact bool, err error) {
	c, err := dialPod(path)
	if err == nil {
		intact, err = f.buildTable().verify(c)
		err = errors.Join(err, c.CloseLasting())
	}
	if err != nil {
		return false, fmt.Errorf("verify the plaintext filter in %s: %w", path, err)
	}
	return intact, nil
}

// Remove deletes the filter, BlockTable, CutTable and OutsideTable from the namespace at path. It succeeds if they or the
// namespace do not exist.
func Remove(path string) error {
	if err := removeTables(path, PodTable, BlockTable, CutTable, OutsideTable); err != nil {
		return fmt.Errorf("remove the plaintext filter in %s: %w", path, err)
	}
	return nil
}

func removeTables(path string, names ...string) error {
	c, err := dialPod(path)
	if errors.Is(err, netns.ErrGone) {
		return nil
	}
	if err != nil {
		return err
	}
	defer nft.CloseLate(c.Conn)
	for _, name := range names {
		err = errors.Join(err, table{name: name}.remove(c))
	}
	return err
}

// buildTable returns the filter's table. All decisions are in one chain, because a packet can see one chain before a
// transaction and the next chain after it.
//
// The conntrack expressions also make the kernel reassemble IPv6 fragments before the input hook. Otherwise a SYN
// whose TCP header is not in the first fragment would pass on older kernels.
func (f Filter) buildTable() table {
	admitted, refused := admittedTally(), refusedTally()
	reset := newRule("reset", []expr.Any{&expr.Reject{Type: unix.NFT_REJECT_TCP_RST}})
	return table{
		name:     PodTable,
		sets:     append(admitted.listSets(), refused.listSets()...),
		counters: []string{admitted.name, refused.name, nameCheckCounter(true), nameCheckCounter(false)},
		chains: []chain{
			{name: "input", hook: nftables.ChainHookInput, priority: nftables.ChainPriorityFilter, rules: []rule{
				newRule("new connections", nft.MatchHandshake(nft.FlagSYN), goTo(chainDecide)),
			}},
			// Admitted connections are counted by their SYN-ACK, so that a scan of closed ports cannot fill the sets.
			{name: "output", hook: nftables.ChainHookOutput, priority: nftables.ChainPriorityFilter, rules: []rule{
				newRule("accepted connections", nft.MatchHandshake(nft.FlagSYN|nft.FlagACK), goTo(chainAdmitted)),
			}},
			{name: chainDecide, rules: slices.Concat(f.buildExemptions(expr.MetaKeyIIF, nft.OffsetDestinationPort), f.buildProbeRules(),
				f.buildRedirectRules(), f.buildEntryRules())},
			{name: chainAdmitted, rules: slices.Concat(f.buildExemptions(expr.MetaKeyOIF, nft.OffsetSourcePort), []rule{
				newRule("probes", nft.MatchConnectionMark(probeMark), nft.Accept()),
				newRule("Envoy, from a caller's address", nft.MatchConnectionMark(capture.SourceMark), nft.Accept()),
			}, admitted.buildRules(nft.LoadDestination, nft.OffsetSourcePort))},
			{name: chainRefused, rules: append(refused.buildRules(nft.LoadSource, nft.OffsetDestinationPort), reset)},
		},
	}
}

// buildExemptions returns the rules that accept loopback and the mesh's ports, in one direction.
func (f Filter) buildExemptions(device expr.MetaKey, portOffset uint32) []rule {
	out := []rule{newRule("loopback", nft.MatchLoopback(device), nft.Accept())}
	for _, number := range slices.Sorted(slices.Values(f.MeshPorts)) {
		out = append(out, newRule("mutual TLS", matchTCPPort(portOffset, number), nft.Accept()))
	}
	return out
}

func (f Filter) buildProbeRules() []rule {
	// No socket can listen on checkPort. Package connection also redirects connections there to refuse them.
	closed := newRule("closed port", matchTCPPort(nft.OffsetDestinationPort, checkPort), nft.Accept())
	if f.Token&tokenMask == 0 { // every ordinary SYN would match
		return []rule{closed}
	}
	token := matchToken(f.Token)
	countCheck := func(v4 bool) rule {
		return newRule("check", nft.MatchFamily(v4), token, nft.MatchPort(nft.OffsetDestinationPort, checkPort), increment(nameCheckCounter(v4)))
	}
	return []rule{
		countCheck(true), countCheck(false), closed,
		// A mark from the pod's own rules is kept, because the pod may route by it.
		newRule("mark probes", token, nft.MatchConnectionMark(0), nft.SetConnectionMark(probeMark)),
		newRule(commentProbes, token, nft.Accept()),
	}
}

// buildEntryRules returns a rule for each range, and a verdict for each entry. Rejected: interval sets, whose elements
// do not change at the same instant as the rules on every kernel.
func (f Filter) buildEntryRules() []rule {
	var out []rule
	for _, e := range f.Rule {
		var port []expr.Any
		if e.Port != access.OtherPorts {
			port = matchTCPPort(nft.OffsetDestinationPort, e.Port)
		}
		if e.Callers.Anyone {
			out = append(out, newRule("anyone", port, nft.Accept()))
			continue
		}
		for _, r := range e.Callers.Ranges {
			out = append(out, newRule("listed", port, nft.MatchSource(r), nft.Accept()))
		}
		out = append(out, newRule("not listed", port, goTo(chainRefused)))
	}
	return out
}

// matchTCPPort repeats the protocol, so that nft lists the rule in a readable form.
func matchTCPPort(offset uint32, number uint16) []expr.Any {
	return append(nft.MatchL4Proto(unix.IPPROTO_TCP), nft.MatchPort(offset, number)...)
}
