package diagnosis

import (
	"time"

	"github.com/portolan-mesh/portolan/registrar/internal/inspect/traffic"
)

// Evidence is what one or more nodes know about recent calls. Nodes send it to the kubectl plugin, so its JSON is stable.
type Evidence struct {
	Flows    []Flow    `json:"flows,omitempty"`
	Backends []Backend `json:"backends,omitempty"`
	Causes   []Cause   `json:"causes,omitempty"`
	// IsUntimed is set if the flows have no Age, so that errors may be newer than the end of their probable cause.
	IsUntimed bool `json:"-"`
}

// Add adds the evidence of another node.
func (e *Evidence) Add(other Evidence) {
	e.Flows = append(e.Flows, other.Flows...)
	e.Backends = append(e.Backends, other.Backends...)
	e.Causes = append(e.Causes, other.Causes...)
}

// Port is a port as callers dial it, with the values of traffic.Flow.
type Port struct {
	Service string `json:"service"`
	Number  string `json:"port"`
}

// String returns the port as in "shop/web port 80".
func (p Port) String() string { return p.Service + " port " + p.Number }

// Flow holds a caller's recent calls to a port. Only Recent is required.
type Flow struct {
	traffic.Recent

	// Age is the time since the end of the sample, by the clock of the flow's node.
	Age time.Duration `json:"age,omitempty"`
	// Identity is the caller as in Cause.Callers.
	Identity string `json:"identity,omitempty"`
	// Verdicts replace the default judgment where the flow's node knows more than the numbers.
	Verdicts map[Kind]Verdict `json:"verdicts,omitempty"`
}

// Verdict is a severity with its reason and its fix.
type Verdict struct {
	// Severity is zero if the numbers decide it.
	Severity Severity `json:"severity,omitempty"`
	Detail   string   `json:"detail,omitempty"`
	Fix      string   `json:"fix,omitempty"`
}

// Severity says whether a row needs attention.
type Severity int

// The severities, in ascending order.
const (
	// Ended is a note about calls whose cause no longer exists, or that are too old to show that it does.
	Ended Severity = iota + 1
	Note
	Warning
	// Outage means that the mesh, the network or the configuration fails all calls of a caller now.
	Outage
)

// Kind is a cause of failed or refused calls. Besides the constants, it can be any outcome.Failure that is not from the
// application, and any reason for which outcome.IsDenial is true.
type Kind string

// The kinds that are not a single failure or reason.
const (
	// Denied is an access rule, and Limited is a rate limit.
	Denied  Kind = "access rule"
	Limited Kind = "rate limit"
	// Fault is an injected fault.
	Fault Kind = "fault"
	// Waiting is for the connections in traffic.Recent.Delayed.
	Waiting Kind = "waiting"
	// Application is for all failures for which outcome.Failure.IsFromApplication is true.
	Application Kind = "application"
)

// Backend is a workload that serves a port. If a port has backends, Evidence must have all their Causes: the calls that
// an access rule, a rate limit or a fault has stopped count as Ended unless a Cause or MayStop explains them.
type Backend struct {
	Port
	// Workload is the Caller of the workload's own flows.
	Workload string `json:"workload"`
	// MayStop lists what may stop calls without being a Cause, such as Limited if the port has a rate limit.
	MayStop []Kind `json:"mayStop,omitempty"`
}

// InPlaintext ends the elements of Cause.Callers that have no identity.
const InPlaintext = " in plaintext"

// Cause is something in the configuration or the state of a port that affects its calls now. It has a row even without calls.
type Cause struct {
	Verdict

	Kind Kind `json:"kind"`
	// Subject names the workload and its port. Causes with the same Kind and Subject share a row.
	Subject string `json:"subject"`
	// Ports are the names under which callers reach the subject. The preferred name is first.
	Ports []Port `json:"ports,omitempty"`
	// Callers are those whom an access rule refuses. A refused raw TCP or plaintext call looks like any other closed
	// connection, so only these callers' connections count as refused.
	Callers []string `json:"callers,omitempty"`
	// RefusesPlaintext is set if one of Callers has no identity.
	RefusesPlaintext bool `json:"refusesPlaintext,omitempty"`
	// Delays is set for a fault with a delay, which also explains timeouts.
	Delays bool `json:"delays,omitempty"`
	// Text follows Subject in the row's sentence. Diagnose does not read it.
	Text string `json:"text,omitempty"`
}
