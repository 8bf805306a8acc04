package capture

import (
	"os"
	"slices"

	"github.com/google/nftables/binaryutil"
	"github.com/google/nftables/expr"
	"golang.org/x/sys/unix"

	"github.com/portolan-mesh/portolan/plugins/internal/nft"
)

// ProgramObserve is the name of an optional BPF program, which is appended to Config.ServicePrograms. The program gets
// the packets of redirected TCP connections in both directions, before their addresses are translated. Its result is
// ignored.
const ProgramObserve = "observe"

// findObserver returns the path of ProgramObserve, or "" if the registrar does not provide it.
func (c Config) findObserver() string {
	if c.ServicePrograms == "" {
		return ""
	}
	path := c.ServicePrograms + ProgramObserve
	if _, err := os.Stat(path); err != nil {
		return ""
	}
	return path
}

// buildObserverRule returns a rule without a verdict, which therefore cannot affect a connection.
func buildObserverRule(program string) ruleSpec {
	const statusDestinationNAT = 1 << 5
	redirected := binaryutil.NativeEndian.PutUint32(statusDestinationNAT)
	return ruleSpec{"Kubernetes Services: recognize HTTP on raw TCP ports", slices.Concat(
		[]expr.Any{
			&expr.Ct{Key: expr.CtKeySTATUS, Register: unix.NFT_REG_1},
			&expr.Bitwise{SourceRegister: unix.NFT_REG_1, DestRegister: unix.NFT_REG_1, Len: 4, Mask: redirected, Xor: make([]byte, 4)},
			nft.Equal(redirected),
		},
		nft.MatchL4Proto(unix.IPPROTO_TCP), matchProgram(program),
	)}
}
