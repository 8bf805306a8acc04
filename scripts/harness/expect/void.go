package expect

import (
	"errors"
	"slices"
	"strings"
	"testing"
)

// ErrVoid marks a run as inconclusive, because the callers missed their rate. Test for it with IsVoid.
var ErrVoid = errors.New("void")

// IsVoid reports whether err is ErrVoid and nothing else. errors.Is would also accept a void run that has been joined
// with a failure.
func IsVoid(err error) bool {
	switch err := err.(type) { //nolint:errorlint // walks the tree itself
	case interface{ Unwrap() []error }:
		return !slices.ContainsFunc(err.Unwrap(), func(part error) bool { return !IsVoid(part) })
	case interface{ Unwrap() error }:
		return IsVoid(err.Unwrap())
	}
	return errors.Is(err, ErrVoid)
}

// Record makes a run's error the test's result. For a void run it sets the attribute "void", which
// scripts/tools/gotest.sh does not count as a pass. Any other error fails the test.
func Record(tb testing.TB, err error) {
	tb.Helper()
	switch {
	case IsVoid(err):
		tb.Attr("void", strings.ReplaceAll(err.Error(), "\n", "; "))
	case err != nil:
		tb.Error(err)
	}
}
