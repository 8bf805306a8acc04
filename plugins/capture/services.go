package capture

import (
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"slices"

	"github.com/google/nftables/expr"
	"github.com/google/nftables/xt"

	"github.com/portolan-mesh/portolan/api/port"
	"github.com/portolan-mesh/portolan/plugins/nft"
)

// The names of the pinned BPF programs, which are appended to Config.ServicePrograms. Each program is a socket filter
// that gets a SYN from its IP header on. They are tried in this order, and the first that accepts the packet decides.
const (
	// ProgramRefused selects the connections that are refused.
	ProgramRefused = "refused"
	// ProgramHTTP selects the connections to the HTTP ports of Kubernetes Services.
	ProgramHTTP = "http"
	// ProgramTCP selects the connections to the other ports of Kubernetes Services.
	ProgramTCP = "tcp"
	// ProgramPod selects the connections to pod addresses.
	ProgramPod = "pod"
)

// buildServiceRules returns the rules that capture new connections to Kubernetes Services and pod addresses. They
// match only a SYN: a nat chain also sees the next packet of a connection that is older than connection tracking in
// its namespace, and redirecting that packet would reset the connection.
func buildServiceRules(programs string) []ruleSpec {
	rule := func(comment, program string, decision []expr.Any) ruleSpec {
		return ruleSpec{comment, slices.Concat(nft.MatchHandshake(nft.FlagSYN), matchProgram(programs+program), decision)}
	}
	return []ruleSpec{
		rule("Kubernetes Services and pods: closed ports", ProgramRefused, refusePacket()),
		rule("Kubernetes Services: HTTP", ProgramHTTP, redirectToPort(port.ServicesHTTP)),
		rule("Kubernetes Services: raw TCP", ProgramTCP, redirectToPort(port.ServicesTCP)),
		rule("pod addresses", ProgramPod, redirectToPort(port.ServicesPod)),
	}
}

// matchBPF is the name of the match that runs a BPF program.
const matchBPF = "bpf"

// matchProgram matches the packets that a pinned BPF program accepts. The kernel resolves the path once, when the
// rule is added. Call requestBPFMatch before that.
func matchProgram(path string) []expr.Any {
	// The layout of struct xt_bpf_info_v1, and XT_BPF_MODE_PATH_PINNED.
	const size, offsetPath, modePinned = 528, 8, 1
	info := make(xt.Unknown, size)
	binary.NativeEndian.PutUint16(info, modePinned)
	copy(info[offsetPath:], path)
	return []expr.Any{&expr.Match{Name: matchBPF, Rev: 1, Info: &info}}
}

// checkPrograms returns an error if a program's pin is missing, for which the kernel would only report EINVAL. The
// error is not an fs.ErrNotExist, which callers take for a deleted pod.
func (c Config) checkPrograms() error {
	check := func(prefix, purpose, fix string, names ...string) error {
		if prefix == "" {
			return nil
		}
		for _, name := range names {
			if _, err := os.Stat(prefix + name); err != nil {
				return fmt.Errorf("cannot find a BPF program for %s (%s): %s", purpose, err.Error(), fix)
			}
		}
		return nil
	}
	const propagate = "the registrar's mounts in that directory must propagate to the node (mountPropagation: Bidirectional)"
	return errors.Join(
		check(c.ServicePrograms, "Kubernetes Services", propagate, ProgramRefused, ProgramHTTP, ProgramTCP, ProgramPod),
		check(c.PortPrograms, "the port map", "the registrar restores it, so try again", ProgramRefused, ProgramTCP),
	)
}
