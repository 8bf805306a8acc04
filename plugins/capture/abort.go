package capture

import (
	"cmp"
	"encoding/binary"
	"os"
	"slices"

	"github.com/google/nftables/expr"
	"golang.org/x/sys/unix"

	"github.com/portolan-mesh/portolan/api/port"
	"github.com/portolan-mesh/portolan/plugins/internal/nft"
)

// Envoy passes the end of a raw TCP stream to an application by shutting its socket down. If the connection to the other
// pod breaks instead, or if Envoy exits, the socket is closed. Both send a FIN, so the application would take a part of a
// stream for all of it. The rules here turn the second kind of FIN into a reset.
//
// Rejected: SO_LINGER, and Envoy's forwarding of resets. Both discard data that ordinary closes must deliver.

// ProgramAborted is the name of an optional BPF program, which is appended to Config.ServicePrograms or
// Config.PortPrograms. It accepts the packets of a socket that was closed before its peer had closed.
const ProgramAborted = "aborted"

// applicationTTL is the TTL of Envoy's raw TCP connections to an application. Envoy's HTTP connections do not have it,
// because Envoy closes them whenever they are idle.
const applicationTTL = 112

// findAbortProgram returns the path of ProgramAborted, or "" if the namespace at path cannot use it.
func (c Config) findAbortProgram(path string) string {
	if program := findProgram(cmp.Or(c.ServicePrograms, c.PortPrograms), ProgramAborted); program != "" && mayRewritePackets(path) {
		return program
	}
	return ""
}

// mayRewritePackets reports whether the network namespace at path belongs to the initial user namespace. Newer kernels
// refuse the whole table elsewhere.
func mayRewritePackets(path string) bool {
	const initialUserNamespace = 0xeffffffd // its inode, PROC_USER_INIT_INO
	netns, err := os.Open(path)
	if err != nil {
		return false
	}
	defer func() { _ = netns.Close() }()
	owner, err := unix.IoctlRetInt(int(netns.Fd()), unix.NS_GET_USERNS)
	if err != nil {
		return false
	}
	defer func() { _ = unix.Close(owner) }()
	var stat unix.Stat_t
	return unix.Fstat(owner, &stat) == nil && stat.Ino == initialUserNamespace
}

// buildAbortRules returns the rules that reset an application's connection if Envoy has aborted it. They must follow
// connection tracking, and precede the translation of addresses.
func buildAbortRules(program string) []ruleSpec {
	rule := func(comment string, fromEnvoy ...expr.Any) ruleSpec {
		return ruleSpec{comment, slices.Concat(
			nft.MatchFlags(nft.FlagFIN|nft.FlagRST, nft.FlagFIN), nft.MatchLoopback(expr.MetaKeyOIF), fromEnvoy, matchProgram(program), nft.ReplaceFIN())}
	}
	encode := func(number uint16) []byte { return binary.BigEndian.AppendUint16(nil, number) }
	const toServer = "a server's stream was cut"
	return []ruleSpec{
		rule("a client's stream was cut", append(matchRedirected(),
			nft.LoadTransport(unix.NFT_REG_1, nft.OffsetSourcePort, 2),
			&expr.Range{Op: expr.CmpOpEq, Register: unix.NFT_REG_1, FromData: encode(port.MeshTCP), ToData: encode(port.ServicesPod)},
			&expr.Cmp{Op: expr.CmpOpNeq, Register: unix.NFT_REG_1, Data: encode(port.ServicesHTTP)})...),
		rule(toServer, nft.MatchTTL(true, applicationTTL)...),
		rule(toServer, nft.MatchTTL(false, applicationTTL)...),
	}
}

// ProbeAborts is like Probe for the rules that use ProgramAborted. program is its path.
func ProbeAborts(program string) error {
	chain := markChain()
	chain.rules = buildAbortRules(program)
	return probeRules(ruleset{chains: []chainSpec{chain}}, "nft rules that rewrite packets (CONFIG_NFT_CT, outside a user namespace)")
}
