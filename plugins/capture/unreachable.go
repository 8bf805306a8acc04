package capture

import (
	"fmt"
	"net/netip"
	"slices"
	"time"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"
	"golang.org/x/sys/unix"

	"github.com/portolan-mesh/portolan/plugins/internal/netns"
	"github.com/portolan-mesh/portolan/plugins/internal/nft"
)

// unreachableTable exists only while a pod has unreachable peers. It is separate from Table, which plugins and
// registrars of all versions must agree on.
const unreachableTable = "portolan_unreachable"

// refusalTimeout is how long a refusal outlives the process that renews it.
const refusalTimeout = 5 * time.Second

// RefuseUnreachable refuses the new connections to these pod addresses that cfg would capture in the namespace at
// path. It replaces the effect of an earlier call, and expires after 5 seconds. Pass at most 1000 addresses.
func RefuseUnreachable(path string, cfg Config, addresses []netip.Addr) error {
	c, err := netns.Open(path, dialNftables)
	if err == nil {
		err = replaceUnreachable(c, cfg, addresses)
		nft.CloseLate(c)
	}
	if err != nil {
		return fmt.Errorf("program table inet %s in %s: %w", unreachableTable, path, err)
	}
	return nil
}

func replaceUnreachable(c *nftables.Conn, cfg Config, addresses []netip.Addr) error {
	table := c.AddTable(&nftables.Table{Name: unreachableTable, Family: nftables.TableFamilyINet})
	if len(addresses) == 0 {
		c.DelTable(table)
		return c.Flush()
	}
	rules := buildUnreachableRuleset(cfg)
	if err := rules.queueAll(c, table, true); err != nil {
		return err
	}
	for _, spec := range rules.sets {
		var elements []nftables.SetElement
		for _, a := range addresses {
			if key := a.AsSlice(); len(key) == int(spec.key.Bytes) {
				elements = append(elements, nftables.SetElement{Key: key})
			}
		}
		set := spec.toSet(table)
		c.FlushSet(set)
		if len(elements) == 0 {
			continue
		}
		if err := c.SetAddElements(set, elements); err != nil {
			return err
		}
	}
	return c.Flush()
}

// buildUnreachableRuleset returns a chain that precedes the capture. It also consults the destination map, so that a
// refusal stops the moment that its address no longer belongs to a mesh pod.
func buildUnreachableRuleset(cfg Config) ruleset {
	sets := []setSpec{
		{name: "pods4", key: nftables.TypeIPAddr, timeout: refusalTimeout},
		{name: "pods6", key: nftables.TypeIP6Addr, timeout: refusalTimeout},
	}
	chain := outputChain(buildBypassRules(cfg)...)
	chain.priority = new(*chain.priority - 1)
	for _, set := range sets {
		v4 := set.key == nftables.TypeIPAddr
		chain.rules = append(chain.rules, ruleSpec{"pod addresses that do not respond", slices.Concat(
			nft.MatchHandshake(nft.FlagSYN), nft.MatchFamily(v4), nft.LoadDestination(v4),
			[]expr.Any{&expr.Lookup{SourceRegister: unix.NFT_REG_1, SetName: set.name}},
			matchProgram(cfg.ServicePrograms+ProgramPod), refusePacket(),
		)})
	}
	return ruleset{sets: sets, chains: []chainSpec{chain}}
}

func isUnreachableTable(t *nftables.Table) bool {
	return t.Name == unreachableTable && t.Family == nftables.TableFamilyINet
}
