package status

import (
	"fmt"
	"maps"
	"net/netip"
	"slices"

	"github.com/portolan-mesh/portolan/registrar/internal/inspect/text"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// Unreachable is a pod IP or a service's port that does not respond to a pod. The kernel refuses that pod's new connections to the
// address, so Envoy does not count them.
type Unreachable struct {
	// Pod and ServerPod are namespace/name. If Address is a ClusterIP or a VIP, Target names its service instead of ServerPod.
	Pod       string     `json:"pod"`
	ServerPod string     `json:"serverPod"`
	Target    string     `json:"target,omitempty"`
	Address   netip.Addr `json:"address"`
	// Port is the refused port, or 0 if all ports are refused.
	Port uint16 `json:"port,omitempty"`
	// Caller and Service are as in Bypass.
	Caller  string `json:"caller"`
	Service string `json:"service"`
}

// DescribeUnreachable returns a finding with its fix for each server and port, sorted.
func DescribeUnreachable(all []Unreachable) (problems []model.Problem) {
	ofPods, ofServices := map[string][]string{}, map[string][]string{}
	for _, u := range all {
		callers, server := ofPods, "pod "+u.ServerPod
		switch {
		case u.Target != "":
			callers, server = ofServices, fmt.Sprintf("%s:%d", u.Target, u.Port)
		case u.Port != 0:
			server = fmt.Sprintf("port %d of %s", u.Port, server)
		}
		callers[server] = append(callers[server], u.Pod)
	}
	describe := func(callers map[string][]string, format, fix string) {
		for _, server := range slices.Sorted(maps.Keys(callers)) {
			names := text.JoinNames(slices.Compact(slices.Sorted(slices.Values(callers[server]))))
			problems = append(problems, model.Problem{Cause: fmt.Sprintf(format, server, names), Fix: fix})
		}
	}
	describe(ofServices, "no endpoint of %s responds to %s, so the mesh refuses new connections to it without counting them",
		"check the endpoints' nodes, and the network policies and firewalls on the way")
	describe(ofPods, "%s does not respond to %s, so the mesh refuses new connections to it by pod IP without counting them",
		"check that pod's node, and the network policies and firewalls between the pods")
	return problems
}
