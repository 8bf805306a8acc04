package top

import (
	"cmp"
	"encoding/json"
	"math"
	"time"

	"github.com/portolan-mesh/portolan/api/annotation"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/reading"
	"github.com/portolan-mesh/portolan/registrar/internal/setting"
)

// Report is the output of one refresh. Its JSON field names are stable.
type Report struct {
	Time time.Time `json:"time"`
	Rows []Row     `json:"rows"`
	// Outgoing holds the calls from the selected namespace to other namespaces. No call is also in Rows.
	Outgoing []Row `json:"outgoing,omitempty"`
	// Pods replaces Rows if the query is ByPod.
	Pods []PodRow `json:"pods,omitempty"`
	// Outside replaces Rows if the query is for the calls that leave the mesh.
	Outside []OutsideRow `json:"outside,omitzero"`
	// Overloads lists the pods of all namespaces that use too much of their node's Envoy, because they may delay the selected calls.
	Overloads []PodRow `json:"overloads,omitempty"`
	// Outliers lists the pods of the selected services that are much slower, or fail much more often, than their replicas.
	Outliers []reading.Outlier `json:"outliers,omitempty"`
	// Missing lists the nodes whose pods' calls the rows lack.
	Missing []MissingNode `json:"missingNodes"`

	query      Query
	encryption encryption
	// width limits the length of a line.
	width int
	// noOutside is the message for an empty Outside.
	noOutside string
}

// MissingNode is a node whose calls are unknown.
type MissingNode struct {
	Node    string `json:"node"`
	Problem string `json:"problem"`
}

// Row holds the calls to a service, to one of its ports, or from one caller to a port.
type Row struct {
	// Namespace is empty for a service of another mesh, and for a dialed name that belongs to no service.
	Namespace string `json:"namespace,omitempty"`
	Service   string `json:"service"`
	Port      string `json:"port,omitempty"`
	Protocol  string `json:"protocol,omitempty"`
	Caller    string `json:"caller,omitempty"`
	// Route is a rule, a gRPC method or a request entry. It is set if the query asks for routes.
	Route string `json:"route,omitempty"`
	// Pods is set for the rows of ports that a service declares.
	Pods *PodCount `json:"pods,omitempty"`
	// Plaintext is set if some calls go to endpoints outside the mesh.
	Plaintext bool `json:"plaintext,omitempty"`
	// Bypassing counts the plaintext connections that are older than the label. The other fields omit their calls.
	Bypassing int `json:"bypassingConnections,omitempty"`
	// Unreachable is set if a pod IP or a service does not respond to a caller. No metric counts the refused connections.
	Unreachable bool `json:"unreachable,omitempty"`
	// PartlyRawTCP is set if a row that also has an HTTP protocol includes raw TCP connections.
	PartlyRawTCP bool `json:"partlyRawTCP,omitempty"`
	// Down is set if a port has pods, but none is ready.
	Down bool `json:"down,omitempty"`
	// FailedOverTo lists the other meshes that get the new calls of the row's ports. CalledPeers lists those that have some
	// of the row's calls or open connections, which can outlast a failover.
	FailedOverTo []string `json:"failedOverTo,omitempty"`
	CalledPeers  []string `json:"calledPeers,omitempty"`

	Rate    Number `json:"callsPerSecond,omitzero"`
	Failed  Number `json:"failedPercent,omitzero"`
	Refused Number `json:"refusedPerSecond,omitzero"`
	P50     Number `json:"p50Milliseconds,omitzero"`
	P95     Number `json:"p95Milliseconds,omitzero"`
	P99     Number `json:"p99Milliseconds,omitzero"`
	Open    Number `json:"openConnections,omitzero"`
	// Bytes is the rate of raw TCP connections, in both directions.
	Bytes Number `json:"bytesPerSecond,omitzero"`

	// Retried is the percentage of a rule's requests that took more than one attempt, and Recovered is the percentage of those
	// that succeeded. HiddenFailures is set if retries keep many failures of this service from its callers.
	Retried        Number `json:"retriedPercent,omitzero"`
	Recovered      Number `json:"recoveredPercent,omitzero"`
	HiddenFailures bool   `json:"hiddenFailures,omitempty"`

	// Failures and Refusals start with the most frequent reason.
	Failures []Reason `json:"failures,omitempty"`
	Refusals []Reason `json:"refusals,omitempty"`

	// workloads names the pods of the service, and identities are the caller's if an access rule denies some of its calls.
	workloads, identities []string
	// hasOtherName is set if the service has one workload, with another name.
	hasOtherName bool
	// portText is Port with its other number, as in 80→8080.
	portText string
	// staysVisible is set if the row matters even without calls, because it lacks a ready pod or gets plaintext.
	staysVisible bool
	// Summary, outlier and fault are set only for the port of a pod.
	setting.Summary
	outlier reading.OutlierKind
	fault   *annotation.Fault
}

// PodCount counts the pods that advertise a port, and the pods that get its calls.
type PodCount struct {
	Ready int `json:"ready"`
	Total int `json:"total"`
}

// Reason is why calls failed or were refused.
type Reason struct {
	// Reason is the value of the metrics' failure or reason label.
	Reason      string  `json:"reason"`
	Description string  `json:"description"`
	PerSecond   float64 `json:"perSecond"`
	// Label replaces Description in a table, unless it is empty. It has the names of gRPC statuses instead of their numbers.
	Label string `json:"-"`
}

// String returns the description for a table.
func (r Reason) String() string { return cmp.Or(r.Label, r.Description) }

// Number is a measurement. The zero value means that there is nothing to measure, such as the latency of an idle port.
// JSON omits the zero value, and has null for an unknown number.
type Number struct {
	state numberState
	value float64
}

// numberState is ordered as rows are sorted.
type numberState int

const (
	stateNone numberState = iota
	stateUnknown
	stateKnown
)

func newNumber(value float64) Number { return Number{state: stateKnown, value: value} }

func (n Number) compare(o Number) int {
	return cmp.Or(cmp.Compare(n.value, o.value), cmp.Compare(n.state, o.state))
}

// MarshalJSON implements json.Marshaler.
func (n Number) MarshalJSON() ([]byte, error) {
	if n.state != stateKnown {
		return []byte("null"), nil
	}
	return json.Marshal(roundNumber(n.value))
}

// roundNumber removes the noise of floating-point sums, and keeps one failure in a million calls visible.
func roundNumber(value float64) float64 { return math.Round(value*1e6) / 1e6 }
