// Package usage accounts for what each pod asks of the node's Envoy, and sets the pods' connection limits.
//
// Envoy counts no connections by pod. The kernel does, because Envoy accepts a pod's connections inside the pod's network
// namespace. Every 10 seconds, a survey counts these sockets and divides the requests of each service among its pods.
// It also checks whether stalled connections fill the kernel's TCP memory.
// While Envoy's heap is almost full, the guard counts them more often, and restricts the pods that hold the most.
//
// An old Envoy has a guard for its own heap, and its connections are deducted from their pods' limits in the newest Envoy.
//
// Nothing is stored. Envoy keeps the last limits while the registrar is down, and the next registrar decides again.
package usage
