package model

import (
	"errors"
	"strings"

	"github.com/portolan-mesh/portolan/api/annotation"
)

// Severity says whether a problem fails a check.
type Severity uint8

// The severities.
const (
	// SeverityError means that calls fail, that a pod does not start, or that a rule is not in force. It is the zero value.
	SeverityError Severity = iota
	// SeverityWarning means that the workload works despite the problem, or that its owner may want it this way.
	SeverityWarning
)

// String returns "error" or "warning".
func (s Severity) String() string {
	if s == SeverityWarning {
		return "warning"
	}
	return "error"
}

// ObjectRef identifies a Kubernetes object.
type ObjectRef struct {
	Kind      string `json:"kind"`
	Namespace string `json:"namespace,omitempty"`
	Name      string `json:"name,omitempty"`
}

// String returns a text such as "Deployment shop/web".
func (r ObjectRef) String() string {
	return strings.TrimSpace(r.Kind + " " + strings.Trim(r.Namespace+"/"+r.Name, "/"))
}

// Problem is one thing that is wrong with a pod, a Namespace or a Service. Its producer sets every part, so that no tool
// has to parse the message.
type Problem struct {
	// Reason is one of the Reason constants.
	Reason   string
	Severity Severity
	// Object is the object to correct. It is zero if that is the object for which the problem is reported.
	Object ObjectRef
	// Key is the annotation or label to correct, or "".
	Key string
	// Cause is one clause that says what is wrong.
	Cause string
	// Detail is the evidence for the cause, or another program's error. It may be empty.
	Detail string
	// Fix says what to do. It may be empty.
	Fix string
	// ExcludesServices is set if Cause only says that the pod does not use the mesh for Kubernetes Services. Detail says why.
	ExcludesServices bool
}

// NewKeyProblem returns the problem of a key's value. Its message is the same as the error's.
func NewKeyProblem(reason string, severity Severity, err *annotation.Error) Problem {
	return Problem{Reason: reason, Severity: severity, Key: err.Key, Cause: err.FormatSetting(), Detail: err.Problem, Fix: err.Fix}
}

// ListProblems returns the problems that an error describes: one for each bad value, or else one. An error without parts
// becomes a cause. The text of the errors that wrap one with parts becomes its effect.
func ListProblems(err error) (found []Problem) {
	var inner error
	if p, ok := errors.AsType[Problem](err); ok {
		inner = p
		found = []Problem{p}
	} else if list, ok := errors.AsType[annotation.Errors](err); ok {
		inner = list
		for _, e := range list {
			found = append(found, NewKeyProblem(ReasonInvalid, SeverityError, e))
		}
	} else if e, ok := errors.AsType[*annotation.Error](err); ok {
		inner = e
		found = []Problem{NewKeyProblem(ReasonInvalid, SeverityError, e)}
	}
	if len(found) == 0 || !strings.HasSuffix(err.Error(), inner.Error()) {
		return []Problem{{Cause: err.Error()}}
	}
	if effect := strings.TrimSuffix(err.Error(), inner.Error()); effect != "" {
		for i, p := range found {
			found[i] = p.WithEffect(strings.TrimSuffix(effect, ": "))
		}
	}
	return found
}

// JoinProblems returns one problem with the messages of all, or the zero value if there are none. It has the parts of the last.
func JoinProblems(all []Problem) (joined Problem) {
	for _, p := range all {
		if !joined.IsZero() {
			p.Cause = joined.String() + "; " + p.Cause
			p.ExcludesServices = false
		}
		joined = p
	}
	return joined
}

// ListMessages returns the message of each problem.
func ListMessages(all []Problem) (texts []string) {
	for _, p := range all {
		texts = append(texts, p.String())
	}
	return texts
}

// IsZero reports whether there is no problem.
func (p Problem) IsZero() bool { return p.Cause == "" }

// WithEffect returns the problem with its effect, such as "the pod keeps its ports", as the cause. The former cause
// starts the detail.
func (p Problem) WithEffect(effect string) Problem {
	p.Detail = Problem{Cause: p.Cause, Detail: p.Detail}.String()
	p.Cause = effect
	p.ExcludesServices = false
	return p
}

// String returns the message of events and of JSON documents: "cause: detail; fix", or "cause: fix".
func (p Problem) String() string {
	switch {
	case p.Detail != "" && p.Fix != "":
		return p.Cause + ": " + p.Detail + "; " + p.Fix
	case p.Detail != "" || p.Fix != "":
		return p.Cause + ": " + p.Detail + p.Fix
	}
	return p.Cause
}

// Error returns the message, so that a function can fail with a problem. ListProblems recovers its parts.
func (p Problem) Error() string { return p.String() }

// MarshalText implements encoding.TextMarshaler. In JSON, a problem is only its message.
func (p Problem) MarshalText() ([]byte, error) { return []byte(p.String()), nil }

// UnmarshalText implements encoding.TextUnmarshaler. The whole message becomes the cause.
func (p *Problem) UnmarshalText(text []byte) error {
	*p = Problem{Cause: string(text)}
	return nil
}

// Fix says what to do about an error, which wraps it at the end of its message, as in
// fmt.Errorf("the file is empty: %w", Fix("remove it")). `check` prints it on its own line.
type Fix string

func (f Fix) Error() string { return string(f) }
