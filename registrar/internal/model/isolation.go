package model

import "slices"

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
	// Servers are the sorted namespaces whose ingress policies have changed.
	Servers []string
	// LocalClients is set if a pod of this node may have lost access to any server.
	LocalClients bool
}

// AffectsHostnames reports whether the calls to the mesh hostnames of a namespace are affected.
func (c PolicyChanges) AffectsHostnames(namespace string) bool {
	_, found := slices.BinarySearch(c.Servers, namespace)
	return found
}

// AffectsServices reports whether the calls to the Kubernetes Services of a namespace are affected.
func (c PolicyChanges) AffectsServices(namespace string) bool {
	return c.LocalClients || c.AffectsHostnames(namespace)
}
