package capture

import (
	"errors"
	"fmt"
	"reflect"

	"github.com/google/nftables"
	"github.com/vishvananda/netlink"

	"github.com/portolan-mesh/portolan/plugins/netns"
)

// Verify compares the namespace at path with what Apply would program for cfg. It returns a *MissingError for the
// first object that is missing or changed. Additional open TCP ports are allowed, because the registrar may know
// newer ones. Additional closed ports are not, and with PortPrograms the sets must be empty.
func Verify(path string, cfg Config) error { return verifyNetns(path, cfg, true) }

// VerifyRules is like Verify, but ignores the TCP ports in cfg and in the sets, so its cost does not depend on their
// number.
func VerifyRules(path string, cfg Config) error {
	cfg.TCPPorts = nil
	return verifyNetns(path, cfg, false)
}

func verifyNetns(path string, cfg Config, withPorts bool) error {
	cfg, err := cfg.toCanonical()
	if err != nil {
		return fmt.Errorf("verify capture in %s: %w", path, err)
	}
	s, err := netns.Open(path, openSockets)
	if err == nil {
		err = errors.Join(s.verifyCapture(cfg, withPorts), s.close())
	}
	if missing, ok := errors.AsType[*MissingError](err); ok {
		missing.NetNS = path
		return missing
	}
	if err != nil {
		return fmt.Errorf("verify capture in %s: %w", path, err)
	}
	return nil
}

func (s sockets) verifyCapture(cfg Config, withPorts bool) error {
	want := buildRuleset(cfg, cfg.findObserver())
	if err := verifyTable(s.nft, want); err != nil {
		return err
	}
	// The elements come after the rules, so that large sets are not read in a table that must be replaced anyway.
	for _, spec := range want.sets {
		if withPorts && spec.ports != nil {
			if err := verifyPorts(s.nft, spec, cfg.PortPrograms != ""); err != nil {
				return err
			}
		}
	}
	if cfg.ServiceReplies {
		if err := sourceZoneRule().verify(s.netfilter); err != nil {
			return err
		}
		if err := verifyReplyRouting(s.routes, cfg); err != nil {
			return err
		}
	}
	return verifyRoutes(s.routes, cfg)
}

func verifyTable(c *nftables.Conn, want ruleset) error {
	sets, err := listOurSets(c)
	if errors.Is(err, ErrNoTable) {
		return &MissingError{Kind: "table", Name: "inet " + Table}
	}
	if err != nil {
		return err
	}
	for _, spec := range want.sets {
		got, ok := sets[spec.name]
		if !ok || !spec.matches(got) {
			return &MissingError{Kind: "set", Name: spec.name}
		}
	}
	return verifyChains(c, ourTable(), want)
}

func verifyChains(c *nftables.Conn, table *nftables.Table, want ruleset) error {
	chains, err := listChains(c, table)
	if err != nil {
		return err
	}
	if len(chains) > 0 && isDormant(c, table) {
		return &MissingError{Kind: "table", Name: "inet " + table.Name}
	}
	for _, spec := range want.chains {
		got, ok := chains[spec.name]
		if !ok || !spec.matches(got) {
			return &MissingError{Kind: "chain", Name: spec.name}
		}
		if spec.name == chainZone {
			continue // see zoneRule.verify
		}
		if err := verifyRules(c, table, spec); err != nil {
			return err
		}
	}
	return nil
}

// isDormant reports whether another process has turned the table off. The mesh sets no flags.
func isDormant(c *nftables.Conn, table *nftables.Table) bool {
	got, err := c.ListTableOfFamily(table.Name, table.Family)
	return err == nil && got.Flags != 0
}

// verifyPorts compares the elements of a set with spec. Unless exact is true, additional open ports are allowed.
func verifyPorts(c *nftables.Conn, spec setSpec, exact bool) error {
	have, err := readPorts(c, spec.toSet(ourTable()))
	if err != nil {
		return err
	}
	differ, beyond := diffPorts(have, spec.ports)
	for _, p := range beyond {
		if p.Closed || exact {
			differ = append(differ, p)
		}
	}
	if len(differ) > 0 {
		return &MissingError{Kind: "element", Name: fmt.Sprintf("%v of set %s", differ[0].AddrPort, spec.name)}
	}
	return nil
}

func verifyRules(c *nftables.Conn, table *nftables.Table, spec chainSpec) error {
	rules, err := c.GetRules(table, &nftables.Chain{Name: spec.name})
	if err != nil {
		return fmt.Errorf("list rules of chain %s: %w", spec.name, err)
	}
	for i, want := range spec.rules {
		if i >= len(rules) || !reflect.DeepEqual(rules[i].Exprs, want.exprs) {
			return &MissingError{Kind: "rule", Name: fmt.Sprintf("%d of chain %s (%s)", i+1, spec.name, want.comment)}
		}
	}
	if len(rules) > len(spec.rules) {
		return &MissingError{Kind: "rule", Name: fmt.Sprintf("%d of chain %s (unexpected extra rule)", len(spec.rules)+1, spec.name)}
	}
	return nil
}

func verifyRoutes(h *netlink.Handle, cfg Config) error {
	missing, err := missingRoutes(h, cfg)
	if err == nil && len(missing) > 0 {
		return &MissingError{Kind: "route", Name: missing[0].Dst.String()}
	}
	return err
}
