package capture

import (
	"os"
	"slices"

	"github.com/google/nftables/expr"
	"golang.org/x/sys/unix"

	"github.com/portolan-mesh/portolan/plugins/nft"
)

// ProgramObserve is the name of an optional BPF program, which is appended to Config.ServicePrograms. The program gets
// the packets of redirected TCP connections in both directions, before their addresses are translated. Its result is
// ignored. A changed program needs a new name, because a pod's rules keep the program that they were created with.
const ProgramObserve = "observe2"

// findObserver returns the path of ProgramObserve, or "" if the registrar does not provide it.
func (c Config) findObserver() string {
	if path := c.ServicePrograms + ProgramObserve; c.ServicePrograms != "" && isPinned(path) {
		return path
	}
	return ""
}

func isPinned(path string) bool {
	_, err := os.Stat(path)
	return err == nil
}

// buildObserverRule returns a rule without a verdict, which therefore cannot affect a connection.
func buildObserverRule(program string) ruleSpec {
	return ruleSpec{"Kubernetes Services: recognize HTTP on raw TCP ports", slices.Concat(
		matchRedirected(), nft.MatchL4Proto(unix.IPPROTO_TCP), matchProgram(program))}
}

// matchRedirected matches both directions of a connection whose destination was translated.
func matchRedirected() []expr.Any {
	const statusDestinationNAT = 1 << 5
	return append([]expr.Any{&expr.Ct{Key: expr.CtKeySTATUS, Register: unix.NFT_REG_1}}, nft.MatchBits(statusDestinationNAT, statusDestinationNAT)...)
}
