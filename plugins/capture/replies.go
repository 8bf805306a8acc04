package capture

import (
	"encoding/binary"
	"errors"
	"fmt"
	"net/netip"
	"slices"

	"github.com/google/nftables"
	"github.com/google/nftables/binaryutil"
	"github.com/google/nftables/expr"
	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/portolan-mesh/portolan/plugins/netns"
	"github.com/portolan-mesh/portolan/plugins/nft"
)

// Envoy connects to an application from the caller's address, with SourceMark. The application's replies would leave
// the pod, so markChain marks them too, and an ip rule routes marked packets to loopback.
//
// The same caller can also have a plain connection to the same port, with the source port that Envoy's socket happens
// to get. zoneChain keeps the two apart in conntrack, and sourcePortChain keeps them apart for the application.
const (
	chainMark       = "source_mark"
	chainSourcePort = "source_port"

	// replyTable is the routing table that treats every address as local.
	replyTable = 0x706f
	// replyPriority puts the ip rule after the lookup of local addresses, and before the rules that get a default
	// priority.
	replyPriority = 0x70

	// Applications see source ports below Linux's default ephemeral range, because conntrack does not know plain
	// connections that have been idle since before the rules.
	minSourcePort = 1024
	maxSourcePort = 32767
)

// markChain returns the chain that copies SourceMark to the connection, and from there to its replies. The kernel
// routes a packet again if a chain of this type changes its mark.
func markChain() chainSpec {
	mark := binaryutil.NativeEndian.PutUint32(SourceMark)
	return chainSpec{
		name: chainMark, kind: nftables.ChainTypeRoute,
		hook: nftables.ChainHookOutput, priority: nftables.ChainPriorityMangle,
		rules: []ruleSpec{
			{"connections from a caller's address", append(nft.MatchMark(SourceMark),
				&expr.Ct{Key: expr.CtKeyMARK, Register: unix.NFT_REG_1, SourceRegister: true},
			)},
			{"their replies return to Envoy", []expr.Any{
				&expr.Ct{Key: expr.CtKeyMARK, Register: unix.NFT_REG_1},
				&expr.Cmp{Op: expr.CmpOpEq, Register: unix.NFT_REG_1, Data: mark},
				&expr.Meta{Key: expr.MetaKeyMARK, Register: unix.NFT_REG_1, SourceRegister: true},
			}},
		},
	}
}

// sourcePortChain returns the chain that gives a connection with SourceMark an unused source port. Each family has a
// rule, because older kernels cannot translate both in one.
func sourcePortChain() chainSpec {
	rule := func(family uint32) ruleSpec {
		return ruleSpec{"a source port that the caller does not use", slices.Concat(
			nft.MatchMark(SourceMark), nft.MatchFamily(family == unix.NFPROTO_IPV4), nft.MatchL4Proto(unix.IPPROTO_TCP),
			[]expr.Any{
				&expr.Immediate{Register: unix.NFT_REG_1, Data: binary.BigEndian.AppendUint16(nil, minSourcePort)},
				&expr.Immediate{Register: unix.NFT_REG_2, Data: binary.BigEndian.AppendUint16(nil, maxSourcePort)},
				&expr.NAT{Type: expr.NATTypeSourceNAT, Family: family, RegProtoMin: unix.NFT_REG_1, RegProtoMax: unix.NFT_REG_2, Specified: true},
			},
		)}
	}
	return chainSpec{
		name: chainSourcePort, kind: nftables.ChainTypeNAT,
		hook: nftables.ChainHookPostrouting, priority: nftables.ChainPriorityNATSource,
		rules: []ruleSpec{rule(unix.NFPROTO_IPV4), rule(unix.NFPROTO_IPV6)},
	}
}

// listReplyFamilies returns the IP families in which the pod can have callers.
func listReplyFamilies(cfg Config) []int {
	if cfg.IPv6 {
		return []int{netlink.FAMILY_V4, netlink.FAMILY_V6}
	}
	return []int{netlink.FAMILY_V4}
}

func replyRule(family int) *netlink.Rule {
	rule := netlink.NewRule()
	rule.Family, rule.Priority, rule.Mark, rule.Table = family, replyPriority, SourceMark, replyTable
	return rule
}

// replyRoute returns the only route in replyTable. removeRoutes finds it by its protocol.
func replyRoute(family int) *netlink.Route {
	all := netip.IPv4Unspecified()
	if family == netlink.FAMILY_V6 {
		all = netip.IPv6Unspecified()
	}
	return localRoute(netip.PrefixFrom(all, 0), replyTable)
}

// addReplyRouting routes packets with SourceMark to loopback.
func addReplyRouting(h *netlink.Handle, cfg Config) error {
	for _, family := range listReplyFamilies(cfg) {
		route := replyRoute(family)
		if err := h.RouteReplace(route); err != nil {
			return fmt.Errorf("add local route to %v in table %d: %w", route.Dst, replyTable, err)
		}
		if err := h.RuleAdd(replyRule(family)); err != nil && !errors.Is(err, unix.EEXIST) {
			return fmt.Errorf("add ip rule for %v and mark %#x: %w", route.Dst, SourceMark, err)
		}
	}
	return nil
}

func verifyReplyRouting(h *netlink.Handle, cfg Config) error {
	for _, family := range listReplyFamilies(cfg) {
		want := replyRoute(family)
		routes, err := netns.Dump(func() ([]netlink.Route, error) {
			return h.RouteListFiltered(family, want, netlink.RT_FILTER_TABLE|netlink.RT_FILTER_TYPE|netlink.RT_FILTER_DST)
		})
		if err != nil {
			return fmt.Errorf("list routes: %w", err)
		}
		if len(routes) == 0 {
			return &MissingError{Kind: "route", Name: fmt.Sprintf("%v of table %d", want.Dst, replyTable)}
		}
		found, err := hasReplyRule(h, family)
		if err != nil {
			return err
		}
		if !found {
			return &MissingError{Kind: "ip rule", Name: fmt.Sprintf("%d for %v", replyPriority, want.Dst)}
		}
	}
	return nil
}

func hasReplyRule(h *netlink.Handle, family int) (bool, error) {
	rules, err := netns.Dump(func() ([]netlink.Rule, error) { return h.RuleList(family) })
	if errors.Is(err, unix.EAFNOSUPPORT) || errors.Is(err, unix.EOPNOTSUPP) {
		return false, nil // the kernel has no policy routing for this family
	}
	if err != nil {
		return false, fmt.Errorf("list ip rules: %w", err)
	}
	return slices.ContainsFunc(rules, func(r netlink.Rule) bool {
		return r.Priority == replyPriority && r.Mark == SourceMark && r.Table == replyTable
	}), nil
}

// removeReplyRules deletes the ip rules. It lists them first, because most pods have none, and a deletion can wait
// while the kernel changes interfaces of other pods.
func removeReplyRules(h *netlink.Handle) error {
	var errs []error
	for _, family := range []int{netlink.FAMILY_V4, netlink.FAMILY_V6} {
		found, err := hasReplyRule(h, family)
		if found {
			err = h.RuleDel(replyRule(family))
		}
		if err != nil && !errors.Is(err, unix.ENOENT) {
			errs = append(errs, fmt.Errorf("delete ip rule %d: %w", replyPriority, err))
		}
	}
	return errors.Join(errs...)
}
