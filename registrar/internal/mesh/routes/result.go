package routes

import (
	"fmt"
	"strings"

	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// OtherPorts is the key in Result.Ports for the HTTP ports of a mesh hostname that no route names. Only pods know them.
const OtherPorts = 0

// Result holds the rules and the conditions of one parent's routes. It must not be modified.
type Result struct {
	Parent model.RouteTarget
	// Ports holds the rules of each port that has any.
	Ports map[uint16]model.PortRoutes `json:",omitempty"`
	// Claimed are the sorted ports that an accepted route in the parent's namespace names. They count as HTTP ports even
	// if the Service does not mark them, or no pod serves them.
	Claimed []uint16 `json:",omitempty"`
	// Statuses has an entry for each parentRef that names the parent, from the oldest route to the newest.
	Statuses []Status `json:",omitempty"`
	// Unlabeled is set for a Service whose namespace lacks the label. Its routes have no effect, and their conditions must not
	// be written, because another mesh may own the Service.
	Unlabeled bool `json:",omitempty"`
	// Rejection is Envoy's reason if it has rejected Ports, and still uses earlier rules. Compile does not set it.
	Rejection string `json:",omitempty"`
}

// FindPort returns the rules of an HTTP port, or nil if it has none.
func (r Result) FindPort(number uint16) model.PortRoutes {
	if rules, ok := r.Ports[number]; ok {
		return rules
	}
	return r.Ports[OtherPorts]
}

// Status holds a route's conditions for one of its parentRefs.
type Status struct {
	Route      model.RouteKey
	Generation int64
	// Parent is the position in the route's parentRefs.
	Parent                 int
	Accepted, ResolvedRefs Condition
	// MissingBackends describes the rules whose requests all fail because they have no backend, and the fix. Gateway API
	// allows such rules, so neither condition reports them. It is also set if they will fail once the parent is labeled.
	MissingBackends string `json:",omitempty"`
}

// Reason is the reason of a condition, as Gateway API spells it.
type Reason string

// The reasons of the condition Accepted.
const (
	Accepted         Reason = "Accepted"
	NoMatchingParent Reason = "NoMatchingParent"
	UnsupportedValue Reason = "UnsupportedValue"
	Conflicted       Reason = "Conflicted"
)

// The reasons of the condition ResolvedRefs.
const (
	ResolvedRefs        Reason = "ResolvedRefs"
	BackendNotFound     Reason = "BackendNotFound"
	RefNotPermitted     Reason = "RefNotPermitted"
	InvalidKind         Reason = "InvalidKind"
	UnsupportedProtocol Reason = "UnsupportedProtocol"
)

// Condition is one condition of a route. The message of a false condition names the field, the value and the fix.
type Condition struct {
	Reason  Reason
	Message string
}

// IsTrue reports whether the condition is met.
func (c Condition) IsTrue() bool { return c.Reason == Accepted || c.Reason == ResolvedRefs }

func newCondition(reason Reason, format string, args ...any) Condition {
	return Condition{Reason: reason, Message: fmt.Sprintf(format, args...)}
}

// maxListedProblems keeps a message readable, and below the API server's limit.
const maxListedProblems = 5

func joinProblems(problems []string) string {
	if more := len(problems) - maxListedProblems; more > 0 {
		return fmt.Sprintf("%s. Further problems: %d", joinProblems(problems[:maxListedProblems]), more)
	}
	return strings.Join(problems, ". ")
}
