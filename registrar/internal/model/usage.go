package model

import "cmp"

// DefaultMaxConnections is how many connections each outbound listener of a pod keeps open, unless an annotation says
// otherwise. It leaves most of the node's limit to the other pods.
const DefaultMaxConnections = 16_384

// ConnectionLimit returns the limit of each of the pod's outbound listeners.
func (p Pod) ConnectionLimit() uint32 { return cmp.Or(p.MaxConnections, DefaultMaxConnections) }

// PodUsage is what a pod asks of its node's Envoy. Its JSON field names are stable.
type PodUsage struct {
	Namespace string `json:"namespace"`
	Pod       string `json:"pod"`
	// Requests is the rate of the pod's outbound requests, or nil if it is unknown. Envoy counts them by service, so it
	// is an estimate if the service has several pods on the node.
	Requests *float64 `json:"requestsPerSecond"`
	Outbound int      `json:"outboundConnections"`
	Inbound  int      `json:"inboundConnections"`
	// Stalled counts the connections of both directions on which one side has stopped reading.
	Stalled int `json:"stalledConnections"`
	// Exceeds lists the resources of which the pod uses too much.
	Exceeds []SharedResource `json:"exceeds,omitempty"`
}

// Compare orders pods by their requests and then by their connections, with the busiest first.
func (u PodUsage) Compare(o PodUsage) int {
	return cmp.Or(cmp.Compare(o.RequestsOrZero(), u.RequestsOrZero()), cmp.Compare(o.Outbound+o.Inbound, u.Outbound+u.Inbound),
		cmp.Compare(u.Namespace, o.Namespace), cmp.Compare(u.Pod, o.Pod))
}

// RequestsOrZero returns Requests, or 0 if it is unknown.
func (u PodUsage) RequestsOrZero() float64 {
	if u.Requests == nil {
		return 0
	}
	return *u.Requests
}

// Heap is the memory that an Envoy has allocated, and the size at which it closes all new connections, in bytes.
type Heap struct {
	Used, Limit uint64
}
