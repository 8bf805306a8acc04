package attach

import "errors"

// Kind says what an error means to the runtime.
type Kind uint8

// The kinds. Package cniserver maps each to a gRPC status code, which the plugin maps to a CNI code.
const (
	// Internal is a failure inside the registrar.
	Internal Kind = iota
	// BadInput is an annotation or argument that must be corrected (CNI 102).
	BadInput
	// NotReady means that something the pod needs is unavailable; the same request may
	// succeed later (CNI 11).
	NotReady
	// NotFound is an attachment that is not registered (CNI 101).
	NotFound
)

// Error is an error with a meaning to the runtime. Its text is shown to users.
type Error struct {
	// Kind classifies the error.
	Kind Kind
	// Err is the cause.
	Err error
}

// Error returns the cause's text.
func (e *Error) Error() string { return e.Err.Error() }

// Unwrap returns the cause.
func (e *Error) Unwrap() error { return e.Err }

// KindOf returns the kind of err, or Internal if it has none.
func KindOf(err error) Kind {
	if e, ok := errors.AsType[*Error](err); ok {
		return e.Kind
	}
	return Internal
}

// errorOf wraps err with a kind. It returns nil if err is nil.
func errorOf(kind Kind, err error) error {
	if err == nil {
		return nil
	}
	return &Error{Kind: kind, Err: err}
}
