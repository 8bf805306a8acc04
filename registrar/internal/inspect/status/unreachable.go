package status

import (
	"fmt"
	"maps"
	"net/netip"
	"slices"

	"github.com/portolan-mesh/portolan/registrar/internal/inspect/text"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// Unreachable is a pod IP that does not respond to a pod. The kernel refuses that pod's new connections to the address, so
// Envoy does not count them.
type Unreachable struct {
	// Pod and ServerPod are namespace/name.
	Pod       string     `json:"pod"`
	ServerPod string     `json:"serverPod"`
	Address   netip.Addr `json:"address"`
	// Port is the refused port, or 0 if all ports are refused.
	Port uint16 `json:"port,omitempty"`
	// Caller and Service are as in Bypass.
	Caller  string `json:"caller"`
	Service string `json:"service"`
}

// DescribeUnreachable returns a finding with its fix for each server pod and port, sorted.
func DescribeUnreachable(all []Unreachable) (problems []model.Problem) {
	callers := map[string][]string{}
	for _, u := range all {
		server := "pod " + u.ServerPod
		if u.Port != 0 {
			server = fmt.Sprintf("port %d of %s", u.Port, server)
		}
		callers[server] = append(callers[server], u.Pod)
	}
	for _, server := range slices.Sorted(maps.Keys(callers)) {
		problems = append(problems, model.Problem{
			Cause: fmt.Sprintf("%s does not respond to %s, so the mesh refuses new connections to it by pod IP without counting them",
				server, text.JoinNames(slices.Compact(slices.Sorted(slices.Values(callers[server]))))),
			Fix: "check that pod's node, and the network policies and firewalls between the pods",
		})
	}
	return problems
}
