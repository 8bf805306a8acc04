package capture

import (
	"errors"
	"fmt"
	"net/netip"
	"slices"

	"github.com/containernetworking/plugins/pkg/ns"
	"github.com/google/nftables"
	"github.com/google/nftables/expr"
	"golang.org/x/sys/unix"

	"github.com/portolan-mesh/portolan/api/port"
	"github.com/portolan-mesh/portolan/plugins/nft"
)

// Probe programs every kind of rule in a temporary network namespace. The registrar calls it once at startup. If
// the kernel lacks a feature, the error is a *FeatureError that names it. Nothing is left behind.
func Probe() error {
	return inTempNetns(func() error { return probeKernel(dialNftables) })
}

// ProbeServices is like Probe for the rules that Kubernetes Services need. programs is Config.ServicePrograms.
func ProbeServices(programs string) error {
	cfg, err := Config{ServiceReplies: true, ServicePrograms: programs}.toCanonical()
	if err == nil {
		err = cfg.checkPrograms()
	}
	if err != nil {
		return err
	}
	return inTempNetns(func() error {
		s, err := openSockets()
		if err != nil {
			return err
		}
		defer s.closeLate()
		requestBPFMatch(s.netfilter)
		return s.probeServices(dialNftables, cfg)
	})
}

func inTempNetns(fn func() error) error {
	netns, err := ns.TempNetNS()
	if err != nil {
		return fmt.Errorf("create a network namespace for the kernel probe: %w", err)
	}
	defer func() { _ = netns.Close() }()
	return netns.Do(func(ns.NetNS) error { return fn() })
}

func (s sockets) probeServices(dial dialer, cfg Config) error {
	if cause := withConn(dial, func(c *nftables.Conn) error { return replaceTable(c, cfg, false) }); cause != nil {
		return findMissingFeature(dial, append(listFeatures(), listServiceFeatures(cfg.ServicePrograms)...), cause)
	}
	if err := sourceZoneRule().replace(s.netfilter); err != nil {
		return &FeatureError{Feature: "conntrack zones (CONFIG_NF_CONNTRACK_ZONES)", Err: err}
	}
	if err := addReplyRouting(s.routes, cfg); err != nil {
		return &FeatureError{Feature: "policy routing (CONFIG_IP_MULTIPLE_TABLES)", Err: err}
	}
	// The rules above have needed all of the marker's other features.
	if err := s.programMarker(Marker{Accepted: []netip.Addr{netip.MustParseAddr("192.0.2.1")}}); err != nil {
		return &FeatureError{Feature: "nft reject (CONFIG_NFT_REJECT_INET)", Err: err}
	}
	return nil
}

// probeKernel tries the whole ruleset. If that fails, it adds the features one by one to find the missing one.
func probeKernel(dial dialer) error {
	whole := Config{
		VIPRanges:     []netip.Prefix{netip.MustParsePrefix("198.18.0.0/15"), netip.MustParsePrefix("fd70:6f72:746f::/64")},
		TCPPorts:      []TCPPort{{AddrPort: netip.MustParseAddrPort("198.18.0.1:1")}, {AddrPort: netip.MustParseAddrPort("[fd70:6f72:746f::1]:1")}},
		ExcludeRanges: []netip.Prefix{netip.MustParsePrefix("198.18.0.0/24")}, ExcludePorts: []uint16{1}, DNS: true,
	}
	cause := withConn(dial, func(c *nftables.Conn) error { return replaceTable(c, whole, true) })
	if cause == nil {
		return nil
	}
	return findMissingFeature(dial, listFeatures(), cause)
}

// findMissingFeature returns a *FeatureError for the first feature that the kernel rejects, or else for cause.
func findMissingFeature(dial dialer, features []feature, cause error) error {
	missing := &FeatureError{Feature: "the nft rules of the capture", Err: cause}
	for _, f := range features {
		if err := withConn(dial, f.rules.program); err != nil {
			missing = &FeatureError{Feature: f.name, Err: err}
			break
		}
	}
	return errors.Join(missing, withConn(dial, func(c *nftables.Conn) error { return removeTables(c, isRemovedWithCapture) }))
}

// program adds the ruleset to a new table in one transaction.
func (r ruleset) program(c *nftables.Conn) error {
	if err := r.queueAll(c, c.AddTable(ourTable()), false); err != nil {
		return err
	}
	return c.Flush()
}

// dialer opens a connection to the nftables of a namespace.
type dialer func() (*nftables.Conn, error)

// withConn runs fn with a new connection, and then closes the connection.
func withConn(dial dialer, fn func(*nftables.Conn) error) error {
	conn, err := dial()
	if err != nil {
		return err
	}
	return errors.Join(fn(conn), conn.CloseLasting())
}

// featureBPFMatch is the feature that lets a rule run a BPF program.
const featureBPFMatch = "the bpf match for nft (CONFIG_NFT_COMPAT, CONFIG_NETFILTER_XT_MATCH_BPF)"

// feature is one thing that the kernel must have.
type feature struct {
	name  string
	rules ruleset
}

func listFeatures() []feature {
	nat := outputChain()
	raw := rawChains(nil)[0]
	raw.rules = nil
	with := func(ch chainSpec, exprs ...expr.Any) ruleset {
		ch.rules = []ruleSpec{{"probe", exprs}}
		return ruleset{chains: []chainSpec{ch}}
	}
	alive := aliveSet()
	return []feature{
		{"nft inet tables", ruleset{}},
		{"nft NAT chains in inet tables", ruleset{chains: []chainSpec{nat}}},
		{"nft chains with raw priority", ruleset{chains: []chainSpec{raw}}},
		{"nft meta expressions", with(nat, slices.Concat(nft.MatchLoopback(expr.MetaKeyOIF), nft.MatchL4Proto(unix.IPPROTO_TCP), nft.Accept())...)},
		{"nft payload expressions", with(nat, nft.MatchDestination(netip.MustParsePrefix("198.18.0.0/15"))...)},
		{"nft redirect", with(nat, redirectToPort(port.MeshHTTP)...)},
		{"nft notrack", with(raw, &expr.Notrack{})},
		{"nft sets of (address . port)", ruleset{sets: []setSpec{portSet(true, nil), portSet(false, nil)}}},
		{"nft sets with a timeout", ruleset{sets: []setSpec{alive}}},
	}
}

func listServiceFeatures(programs string) []feature {
	only := func(ch chainSpec) ruleset { return ruleset{chains: []chainSpec{ch}} }
	return []feature{
		{featureBPFMatch, only(outputChain(buildServiceRules(programs)...))},
		{"conntrack marks for nft (CONFIG_NFT_CT, CONFIG_NF_CONNTRACK_MARK)", only(markChain())},
		{"nft snat (CONFIG_NFT_NAT)", only(sourcePortChain())},
	}
}
