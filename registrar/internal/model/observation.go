package model

// Observation counts the raw TCP connections to a Service port by how they began. A connection is HTTP only if the
// first bytes of both the client and the server are.
type Observation struct {
	HTTP1 uint64 `json:"http1,omitempty"`
	HTTP2 uint64 `json:"http2,omitempty"`
	Other uint64 `json:"other,omitempty"`
}

// Add adds the counts of another address or node.
func (o *Observation) Add(more Observation) {
	o.HTTP1 += more.HTTP1
	o.HTTP2 += more.HTTP2
	o.Other += more.Other
}
