// Package record defines the record of one completed request or raw TCP connection, which the live view and the exported
// logs and spans share. Envoy sends records only for the calls in the current Selection.
//
// The package does no I/O.
package record

import (
	"time"

	"github.com/portolan-mesh/portolan/registrar/internal/record/outcome"
)

// Direction says on which side of a call the recording pod is.
type Direction string

// The directions.
const (
	Inbound  Direction = "in"
	Outbound Direction = "out"
)

// Party is one side of a call. Fields that the recording node has not observed are empty.
type Party struct {
	Namespace string `json:"namespace,omitempty"`
	// Service is the party's name in the metrics. It is the ServiceAccount of a pod whose address is unknown, and the whole
	// identity of a caller in another mesh.
	Service string `json:"service,omitempty"`
	// Pod is set only for the recording pod.
	Pod string `json:"pod,omitempty"`
	// Identity is the SPIFFE ID in the other party's certificate.
	Identity string `json:"identity,omitempty"`
	// Address is the other party's IP address. A call from another mesh arrives from a node's address.
	Address string `json:"address,omitempty"`
}

// Record describes a completed call. All its text has passed through CleanText.
type Record struct {
	// Attachment is the string form of the recording pod's model.AttachmentKey.
	Attachment string        `json:"-"`
	Start      time.Time     `json:"start"`
	Duration   time.Duration `json:"durationNanos"`
	Direction  Direction     `json:"direction"`

	Source      Party `json:"source"`
	Destination Party `json:"destination"`
	// Port is the pod's port for an inbound call, and the service's port for an outbound call. It is zero if unknown.
	Port uint16 `json:"port,omitempty"`
	// Dialed is the authority of an outbound request, or the address of an outbound raw TCP connection.
	Dialed string `json:"dialed,omitempty"`

	// Request is nil for a raw TCP connection.
	Request *Request `json:"request,omitempty"`
	// Failure is the way in which the call failed, and Reason is why the mesh refused it or could not deliver it.
	Failure outcome.Failure `json:"failure,omitempty"`
	Reason  string          `json:"reason,omitempty"`
}

// Request is the part of a Record that only HTTP and gRPC have.
type Request struct {
	// Version is "1.0", "1.1" or "2".
	Version string `json:"version,omitempty"`
	Method  string `json:"method,omitempty"`
	// Path has no query.
	Path string `json:"path,omitempty"`
	// Route is the name of the route's rule for an outbound request, and the deciding request entry for an inbound one.
	Route string `json:"route,omitempty"`
	// Status is zero if no response started.
	Status int  `json:"status"`
	IsGRPC bool `json:"grpc,omitempty"`
	// GRPCStatus is nil unless the response had one.
	GRPCStatus *int `json:"grpcStatus,omitempty"`
	// InjectedDelay is set if the pod's fault has delayed an inbound request. The caller's node cannot know that.
	InjectedDelay bool `json:"injectedDelay,omitempty"`
	// Traceparent is the request's header, if it is valid.
	Traceparent string `json:"traceparent,omitempty"`
}

// Local returns the recording pod.
func (r Record) Local() Party {
	if r.Direction == Inbound {
		return r.Destination
	}
	return r.Source
}

// Failed reports whether the call failed, or the mesh refused it. An application's own 4xx is no failure.
func (r Record) Failed() bool { return r.Failure != "" || r.Reason != "" }
