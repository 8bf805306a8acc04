package model

import "net/netip"

// Isolation says which NetworkPolicies restrict a pod. Calls to mesh hostnames come from nodes, so policies cannot
// decide them by their client.
type Isolation struct {
	// Pending is true until the NetworkPolicies have been listed. Error is set if that has failed.
	Pending bool
	Error   string
	// Ingress and Egress name the first policy that selects the pod in that direction. They are empty if there is none, or
	// if a rule allows all TCP connections.
	Ingress, Egress string
}

// PolicyChanges says which calls the NetworkPolicies may have begun to deny a moment ago. Network plugins apply a policy
// only to new connections, so Envoy must not keep sending requests over its pooled ones.
type PolicyChanges struct {
	// Servers are the namespaces in which some pods may have begun to deny callers.
	Servers []string
	// Clients are the pods of this node that may have lost access to any server. They have no UID.
	Clients []PodRef
}

// IsEmpty reports whether no call is affected.
func (c PolicyChanges) IsEmpty() bool { return len(c.Servers)+len(c.Clients) == 0 }

// PooledCluster describes a cluster whose HTTP connections Envoy reuses.
type PooledCluster struct {
	Name string
	// Namespace is the service's.
	Namespace string
	// Pods are the endpoints. A pod's name is empty if it is unknown.
	Pods []PodRef
	// Targets are the endpoints' addresses with their target ports, if Envoy dials them from the client pods.
	Targets []netip.AddrPort
}
