package capture

import (
	"errors"
	"fmt"

	"golang.org/x/sys/unix"
)

// ErrNoTable means that a namespace has no Portolan table: it was never applied, or another process flushed it.
// Apply adds the table.
var ErrNoTable = errors.New("table inet " + Table + " is missing")

// MissingError is returned by Verify when something that Apply programmed is missing or was changed. CHECK reports
// it as CNI code 100.
type MissingError struct {
	// NetNS is the namespace's path.
	NetNS string
	// Kind is "table", "chain", "rule", "set", "element", "route" or "ip rule".
	Kind string
	// Name identifies the object.
	Name string
}

// Error returns the kind, the name and the fix.
func (e *MissingError) Error() string {
	return fmt.Sprintf("%s %s is missing or changed in %s: delete the pod, or let the registrar repair it", e.Kind, e.Name, e.NetNS)
}

// Is makes a missing table equal to ErrNoTable.
func (e *MissingError) Is(target error) bool { return target == ErrNoTable && e.Kind == "table" }

// FeatureError means that the kernel lacks a feature that the capture needs (CNI code 104).
type FeatureError struct {
	// Feature is its name in nft's terms.
	Feature string
	// Err is the kernel's error.
	Err error
}

// Error returns the feature and the fix.
func (e *FeatureError) Error() string {
	return fmt.Sprintf("kernel lacks %s: load or build its module: %v", e.Feature, e.Err)
}

// Unwrap returns the kernel's error.
func (e *FeatureError) Unwrap() error { return e.Err }

// lacksFeature reports whether err is an error that nftables returns for an unsupported expression, type or hook.
func lacksFeature(err error) bool {
	for _, errno := range []error{unix.ENOENT, unix.EOPNOTSUPP, unix.EPROTONOSUPPORT, unix.EAFNOSUPPORT, unix.EINVAL} {
		if errors.Is(err, errno) {
			return true
		}
	}
	return false
}
