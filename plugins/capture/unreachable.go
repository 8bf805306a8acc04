package capture

import (
	"fmt"
	"net/netip"
	"slices"
	"time"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"
	"golang.org/x/sys/unix"

	"github.com/portolan-mesh/portolan/plugins/netns"
	"github.com/portolan-mesh/portolan/plugins/nft"
)

// unreachableTable exists only while a pod has unreachable peers. It is separate from Table, which plugins and
// registrars of all versions must agree on.
const unreachableTable = "portolan_unreachable"

// refusalTimeout is how long a refusal outlives the process that renews it.
const refusalTimeout = 5 * time.Second

// RefuseUnreachable refuses the new connections to these ports of pods, Services and VIPs that cfg would capture in the
// namespace at path. Port 0 stands for all ports of a pod. It replaces the effect of an earlier call, and expires after 5
// seconds. Pass at most 1000 targets.
func RefuseUnreachable(path string, cfg Config, targets []netip.AddrPort) error {
	c, err := netns.Open(path, dialNftables)
	if err == nil {
		err = replaceUnreachable(c, cfg, targets)
		nft.CloseLate(c)
	}
	if err != nil {
		return fmt.Errorf("program table inet %s in %s: %w", unreachableTable, path, err)
	}
	return nil
}

func replaceUnreachable(c *nftables.Conn, cfg Config, targets []netip.AddrPort) error {
	table := c.AddTable(&nftables.Table{Name: unreachableTable, Family: nftables.TableFamilyINet})
	if len(targets) == 0 {
		c.DelTable(table)
		return c.Flush()
	}
	rules := buildUnreachableRuleset(cfg)
	if err := rules.queueAll(c, table, true); err != nil {
		return err
	}
	for _, spec := range rules.sets {
		var elements []nftables.SetElement
		for _, t := range targets {
			key := t.Addr().AsSlice()
			if t.Port() != 0 {
				key = portKey(TCPPort{AddrPort: t})
			}
			if len(key) == int(spec.key.Bytes) { // each set has another key length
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
// refusal stops the moment that the mesh no longer captures its address.
func buildUnreachableRuleset(cfg Config) (out ruleset) {
	chain := outputChain(buildBypassRules(cfg)...)
	chain.priority = new(*chain.priority - 1)
	refuseIf := func(isCaptured []expr.Any) []expr.Any {
		return slices.Concat(nft.MatchHandshake(nft.FlagSYN), isCaptured, refusePacket())
	}
	for _, vip := range cfg.VIPRanges {
		chain.rules = append(chain.rules, tcpPortsRule("service addresses whose pods do not respond", vip.Addr().Is4(), false, refuseIf(nft.MatchDestination(vip))))
	}
	for _, v4 := range []bool{true, false} {
		pods := setSpec{name: "pods6", key: nftables.TypeIP6Addr, timeout: refusalTimeout}
		if v4 {
			pods.name, pods.key = "pods4", nftables.TypeIPAddr
		}
		ports := portSet(v4, nil)
		ports.ports, ports.timeout = nil, refusalTimeout
		out.sets = append(out.sets, pods, ports)
		if cfg.ServicePrograms == "" {
			continue
		}
		refuse := func(program string) []expr.Any { return refuseIf(matchProgram(cfg.ServicePrograms + program)) }
		chain.rules = append(chain.rules,
			ruleSpec{"pods that do not respond", slices.Concat(
				nft.MatchFamily(v4), nft.LoadDestination(v4), []expr.Any{&expr.Lookup{SourceRegister: unix.NFT_REG_1, SetName: pods.name}}, refuse(ProgramPod))},
			tcpPortsRule("ports that do not respond", v4, false, refuse(ProgramPod)),
			tcpPortsRule("Kubernetes Services whose endpoints do not respond: raw TCP", v4, false, refuse(ProgramTCP)),
			tcpPortsRule("Kubernetes Services whose endpoints do not respond: HTTP", v4, false, refuse(ProgramHTTP)))
	}
	out.chains = []chainSpec{chain}
	return out
}
