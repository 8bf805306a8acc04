package model

import (
	"cmp"
	"fmt"
	"time"
)

// TimeLayout formats the times in reports.
const TimeLayout = "15:04:05.000"

// Caller is a pod that makes calls.
type Caller struct{ Namespace, Pod, Account, Node string }

// Via is the kind of address that a caller dials.
type Via string

// The kinds of addresses.
const (
	ViaService  Via = "Service"
	ViaPodIP    Via = "pod IP"
	ViaHostname Via = "mesh hostname"
)

// Target is what a caller dials.
type Target struct {
	Namespace, Service string
	Via                Via
	// Host is the name or address. DialedPod is the pod of a pod IP.
	Host, DialedPod string
}

// Request is what a caller asks for.
type Request struct {
	Target

	// Port is the port of the pod that must respond. It also determines the protocol.
	Port uint16
	// Path, ForCanary and User apply to HTTPPort.
	Path      string
	ForCanary bool
	User      string
}

// Result is how a call ended.
type Result string

// The results. Those from Denied to Unreachable are the mesh's responses to HTTP and gRPC.
const (
	Served      Result = "served"
	Denied      Result = "denied"
	Limited     Result = "limited"
	Aborted     Result = "aborted by a fault"
	NoRoute     Result = "no route"
	NoPod       Result = "no pod"
	Unreachable Result = "pod not reached"
	// Refused means that the connection was refused, and Closed that it ended without a response.
	Refused Result = "connection refused"
	Closed  Result = "closed"
	// Broken means that a stream or session ended early, after a pod had responded.
	Broken   Result = "broken"
	TimedOut Result = "timed out"
	// Unresolved means that DNS has not returned an address.
	Unresolved Result = "not resolved"
	// Truncated and Other are never permitted. A session that ends early must get a reset instead of EOF.
	Truncated Result = "truncated"
	Other     Result = "other failure"
	// Unawaited is a POST whose client has closed without reading. Only JudgeOrder can judge it.
	Unawaited Result = "sent without waiting"
)

// Call is a finished request, gRPC stream or TCP session.
type Call struct {
	Request

	Caller Caller
	// Dialed and Connected are when the handshake of the call's connection began and ended, which can be long before Begin.
	// Connected is zero if it is unknown.
	Dialed, Connected time.Time
	// Sent is when an HTTP request first got a connection, and otherwise zero.
	Sent time.Time
	// Opened is when the first response arrived, or End if none did.
	Begin, Opened, End time.Time

	Result Result
	// Pod and PodPort identify the server that responded, if any.
	Pod     string
	PodPort uint16
	// Identity is the value of x-forwarded-client-cert that the server received.
	Identity string
	// Order identifies a POST in the servers' ledgers.
	Order string
	// Detail describes a failure.
	Detail string
}

// String describes the call in one line.
func (c Call) String() string {
	text := fmt.Sprintf("%s %s/%s to %s %s port %d%s (connection %v old, took %v): %s", c.Begin.Format(TimeLayout), c.Caller.Namespace, c.Caller.Pod,
		c.Via, cmp.Or(c.DialedPod, c.Host), c.Port, c.Path, c.Begin.Sub(c.Dialed).Round(time.Millisecond), c.End.Sub(c.Begin).Round(time.Millisecond), c.Result)
	if c.Pod != "" {
		text += fmt.Sprintf(" at %s:%d", c.Pod, c.PodPort)
	}
	if c.Detail != "" {
		text += ": " + c.Detail
	}
	return text
}
