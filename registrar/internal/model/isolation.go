package model

import (
	"net/netip"
	"time"
)

const (
	// PolicyChangeTimeout is how long a change counts as recent. Network plugins usually apply a policy within a few seconds.
	PolicyChangeTimeout = 30 * time.Second
	// MaxPolicyLookupDelay limits the random delay before a node lists the pods of a changed policy. All nodes see the change at
	// the same moment.
	MaxPolicyLookupDelay = 4 * time.Second
	// MissedChangeTimeout is the age up to which a policy or a label may have been written while no registrar ran.
	MissedChangeTimeout = 10 * time.Minute
)

// Isolation says which NetworkPolicies restrict a pod. Calls to mesh hostnames come from nodes, so policies cannot
// decide them by their client.
type Isolation struct {
	// Pending is true until the NetworkPolicies have been listed. Error is set if that has failed.
	Pending bool
	Error   string
	// Ingress and Egress name the first policy that selects the pod in that direction. They are empty if there is none, or
	// if a rule allows all TCP connections.
	Ingress, Egress string
	// Plugin names one of the PluginPolicies that may select the pod, or is empty.
	Plugin string
}

// PluginPolicies describes a namespace's policies of the kinds that the mesh notices but does not interpret, such as Calico's.
type PluginPolicies struct {
	// Namespace is empty for the cluster-wide policies.
	Namespace string
	// Names holds the first few policies, each with its kind. It is empty if there are none.
	Names []string
	// IsChange is false if open connections are known to be newer than the policies.
	IsChange bool
}

// ServicePath is an address that a client dials, and an endpoint that the mesh dials instead.
type ServicePath struct {
	Service           ServiceKey
	ClusterIP, Target netip.AddrPort
}

// ServiceBlock is an egress rule whose ipBlock allows a Service's ClusterIP but not its endpoint, or the reverse if IsExcepted.
type ServiceBlock struct {
	// Rule is a text such as "egress rule 1 of NetworkPolicy db".
	Namespace, Rule string
	Range           netip.Prefix
	Service         ServiceKey
	IsExcepted      bool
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
