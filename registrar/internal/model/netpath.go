package model

import "net/netip"

// DialResult is the outcome of a test connection. The string values are part of the admin API.
type DialResult string

// The results. Any other value means that the connection says nothing about the network.
const (
	DialConnected DialResult = "connected"
	DialTimedOut  DialResult = "timed out"
	DialRefused   DialResult = "refused"
	DialNoRoute   DialResult = "no route"
	// DialUnconfirmed means that the address responded without the TTL that marks mutual TLS on an application's port.
	// Either the pod lacks the mesh's rules, or the network changes TTLs.
	DialUnconfirmed DialResult = "unconfirmed"
	// DialUnknown means that the test could not start or finish.
	DialUnknown DialResult = "unknown"
)

// IsFailure reports whether the result proves that the address cannot be reached.
func (r DialResult) IsFailure() bool {
	return r == DialTimedOut || r == DialRefused || r == DialNoRoute || r == DialUnconfirmed
}

// Upstream is an address to which Envoy connects for a raw TCP call.
type Upstream struct {
	To netip.AddrPort
	// PodUID tells a pod from an earlier pod with the same address. It is empty if it is not known.
	PodUID string
	// IsPodIP is set if the caller has dialed To itself. Envoy then makes only one attempt.
	IsPodIP bool
	// IsMarked is set if the connection has the TTL that marks mutual TLS on an application's port.
	IsMarked bool
}

// PolicyEffect is what the NetworkPolicies that select a pod do with one connection. It is zero if they
// are known to allow it, or if there are none. Policies are named namespace/name.
type PolicyEffect struct {
	// Lacking are the policies without a rule for the port.
	Lacking []string `json:"lacking,omitempty"`
	// Limiting are the policies that allow the port only for other pods, or for address ranges.
	Limiting []string `json:"limiting,omitempty"`
}

// Restricts reports whether the policies block the port for some or all peers.
func (e PolicyEffect) Restricts() bool { return len(e.Lacking)+len(e.Limiting) > 0 }

// Blocks reports whether the policies block the port for all peers.
func (e PolicyEffect) Blocks() bool { return len(e.Lacking) > 0 && len(e.Limiting) == 0 }

// PodNetwork is what the Kubernetes API says about a connection to a pod.
type PodNetwork struct {
	// Gone is true if either pod is terminating, has finished or no longer exists. Ready is the server's condition.
	Gone            bool
	Ready           bool
	Ingress, Egress PolicyEffect
	// Plugins names some of the PluginPolicies that may select either pod.
	Plugins []string
}
