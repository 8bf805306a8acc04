package model

import "net/netip"

// Isolation says which NetworkPolicies restrict a pod.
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
