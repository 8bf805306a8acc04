package capture

import (
	"encoding/binary"
	"slices"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"
	"golang.org/x/sys/unix"

	"github.com/portolan-mesh/portolan/api/port"
	"github.com/portolan-mesh/portolan/plugins/nft"
)

// Envoy passes the end of a raw TCP stream to an application by shutting its socket down. If the connection to the other
// pod breaks instead, or if Envoy exits, the socket is closed. Both send a FIN, so the application would mistake a truncated
// stream for a complete one. The rules here turn the second kind of FIN into a reset.
//
// Rejected: SO_LINGER, and Envoy's forwarding of resets. Both discard data that ordinary closes must deliver.

// AbortTable is the table, of the family inet, with those rules. It is separate from Table, because a pod works without it.
const AbortTable = "portolan_aborts"

// applicationTTL is the TTL of Envoy's raw TCP connections to an application. Envoy's HTTP connections do not have it,
// because Envoy closes them whenever they are idle.
const applicationTTL = 112

// buildAbortRuleset returns the rules that reset an application's connection if Envoy has aborted it. They must follow
// connection tracking, and precede the translation of addresses.
func buildAbortRuleset(program string) ruleset {
	rule := func(comment string, fromEnvoy ...expr.Any) ruleSpec {
		return ruleSpec{comment, slices.Concat(nft.MatchLoopback(expr.MetaKeyOIF), nft.MatchFlags(nft.FlagFIN|nft.FlagRST, nft.FlagFIN),
			fromEnvoy, matchProgram(program), nft.ReplaceFIN())}
	}
	encode := func(number uint16) []byte { return binary.BigEndian.AppendUint16(nil, number) }
	const toServer = "a server's stream was cut"
	return ruleset{chains: []chainSpec{{
		name: chainOutput, kind: nftables.ChainTypeFilter, hook: nftables.ChainHookOutput, priority: nftables.ChainPriorityMangle,
		rules: []ruleSpec{
			{"not a close", slices.Concat(nft.MatchFlags(nft.FlagFIN, 0), nft.Accept())},
			rule("a client's stream was cut", append(matchRedirected(),
				nft.LoadTransport(unix.NFT_REG_1, nft.OffsetSourcePort, 2),
				&expr.Range{Op: expr.CmpOpEq, Register: unix.NFT_REG_1, FromData: encode(port.MeshTCP), ToData: encode(port.ServicesPod)},
				&expr.Cmp{Op: expr.CmpOpNeq, Register: unix.NFT_REG_1, Data: encode(port.ServicesHTTP)})...),
			rule(toServer, nft.MatchTTL(true, applicationTTL)...),
			rule(toServer, nft.MatchTTL(false, applicationTTL)...),
		},
	}}}
}

// ProbeAborts is like Probe for the rules that use Config.AbortProgram.
func ProbeAborts(program string) error {
	return probeRules(buildAbortRuleset(program), "nft rules that rewrite packets (CONFIG_NFT_CT, outside a user namespace)")
}
