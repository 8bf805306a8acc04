package capture

import (
	"os"
	"path/filepath"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/portolan-mesh/portolan/api/port"
	"github.com/portolan-mesh/portolan/plugins/nft"
)

// PortMapPin is the file name of the node's port map, which holds the raw TCP ports of all mesh hostnames.
const PortMapPin = "destinations-ports-v1"

// BPFDir returns the directory of the BPF pins, which is next to the directory of the pinned network namespaces.
func BPFDir(netnsDir string) string {
	return filepath.Join(filepath.Dir(filepath.Clean(netnsDir)), "bpf")
}

// IsPortMapVisible reports whether this process sees the pin of the port map. It does not if the kernel lacks BPF, or
// if the registrar's mounts do not propagate to this mount namespace.
func IsPortMapVisible(netnsDir string) bool {
	_, err := os.Stat(filepath.Join(BPFDir(netnsDir), PortMapPin))
	return err == nil
}

// ProbePortMap is like Probe for the rules that use the port map. programs is Config.PortPrograms.
func ProbePortMap(programs string) error {
	rules := ruleset{chains: []chainSpec{outputChain(buildPortMapRules(programs)...)}}
	return inTempNetns(func() error {
		conn, netfilter, err := nft.Dial()
		if err != nil {
			return err
		}
		defer nft.CloseLate(conn)
		requestBPFMatch(netfilter)
		if err := rules.program(conn); err != nil {
			return &FeatureError{Feature: featureBPFMatch, Err: err}
		}
		return nil
	})
}

// buildPortMapRules returns the rules that look up a connection in the port map.
func buildPortMapRules(programs string) []ruleSpec {
	tcp := nft.MatchL4Proto(unix.IPPROTO_TCP)
	return []ruleSpec{
		{"port map: raw TCP without a ready pod is refused", slices.Concat(tcp, matchProgram(programs+ProgramRefused), refusePacket())},
		{"port map: raw TCP", slices.Concat(tcp, matchProgram(programs+ProgramTCP), redirectToPort(port.MeshTCP))},
	}
}
