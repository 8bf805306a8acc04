package status

import (
	"fmt"
	"maps"
	"net/netip"
	"slices"
)

// Unreachable is a pod IP that does not respond to a pod. The kernel refuses that pod's new connections to the address, so
// Envoy does not count them.
type Unreachable struct {
	// Pod and ServerPod are namespace/name.
	Pod       string     `json:"pod"`
	ServerPod string     `json:"serverPod"`
	Address   netip.Addr `json:"address"`
	// Caller and Service are as in Bypass.
	Caller  string `json:"caller"`
	Service string `json:"service"`
}

// DescribeUnreachable returns a finding with its fix for each server pod, sorted.
func DescribeUnreachable(all []Unreachable) (texts []string) {
	callers := map[string][]string{}
	for _, u := range all {
		callers[u.ServerPod] = append(callers[u.ServerPod], u.Pod)
	}
	for _, server := range slices.Sorted(maps.Keys(callers)) {
		texts = append(texts, fmt.Sprintf("pod %s does not respond to %s, so the mesh refuses new connections to its pod IP without counting them: "+
			"check that pod's node, and the network policies and firewalls between the pods", server, JoinNames(slices.Compact(slices.Sorted(slices.Values(callers[server]))))))
	}
	return texts
}
