package capture

import (
	"os"
	"slices"

	"github.com/google/nftables/expr"
	"golang.org/x/sys/unix"

	"github.com/portolan-mesh/portolan/plugins/internal/nft"
)

// ProgramObserve is the name of an optional BPF program, which is appended to Config.ServicePrograms. The program gets
// the packets of redirected TCP connections in both directions, before their addresses are translated. Its result is
// ignored.
const ProgramObserve = "observe"

// optionalPrograms holds the paths of ProgramObserve and ProgramAborted. A path is "" if the program is not available.
type optionalPrograms struct {
	observe, aborted string
}

// findOptionalPrograms returns the programs that the namespace at path can use.
func (c Config) findOptionalPrograms(path string) optionalPrograms {
	return optionalPrograms{observe: findProgram(c.ServicePrograms, ProgramObserve), aborted: c.findAbortProgram(path)}
}

// findProgram returns the path of a program, or "" if the registrar does not provide it.
func findProgram(prefix, name string) string {
	if prefix == "" {
		return ""
	}
	if _, err := os.Stat(prefix + name); err != nil {
		return ""
	}
	return prefix + name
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
