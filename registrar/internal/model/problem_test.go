package model

import (
	"errors"
	"fmt"
	"slices"
	"testing"

	"github.com/portolan-mesh/portolan/api/annotation"
)

// A problem's message joins the parts that it has, and a key's problem reads like its error.
func TestProblemString(t *testing.T) {
	t.Parallel()
	err := &annotation.Error{Key: "a\nb", Value: "v", Problem: "not a number", Fix: "write 1"}
	ofKey := NewKeyProblem(ReasonInvalid, SeverityError, err)
	for p, want := range map[Problem]string{
		{Cause: "c"}:                             "c",
		{Cause: "c", Fix: "f"}:                   "c: f",
		{Cause: "c", Detail: "d"}:                "c: d",
		{Cause: "c", Detail: "d", Fix: "f"}:      "c: d; f",
		ofKey:                                    err.Error(),
		ofKey.WithEffect("the pod is not ready"): "the pod is not ready: " + err.Error(),
	} {
		if got := p.String(); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}

// An error keeps its parts through the errors that wrap it, and each bad value is a separate problem.
func TestListProblems(t *testing.T) {
	t.Parallel()
	bad := &annotation.Error{Key: "k", Value: "v", Problem: "p", Fix: "r"}
	ofKey := Problem{Reason: ReasonInvalid, Key: "k", Cause: "refused", Detail: `k="v": p`, Fix: "r"}
	inner := Problem{Cause: "c", Fix: "f"}
	for _, tt := range []struct {
		err  error
		want []Problem
	}{
		{errors.New("a: b"), []Problem{{Cause: "a: b"}}},
		{inner, []Problem{inner}},
		{fmt.Errorf("a: %w", inner), []Problem{{Cause: "a", Detail: "c", Fix: "f"}}},
		{fmt.Errorf("%w (twice)", inner), []Problem{{Cause: "c: f (twice)"}}},
		{fmt.Errorf("refused: %w", bad), []Problem{ofKey}},
		{fmt.Errorf("refused: %w", annotation.Errors{bad, bad}), []Problem{ofKey, ofKey}},
	} {
		if got := ListProblems(tt.err); !slices.Equal(got, tt.want) {
			t.Errorf("%v: got %#v", tt.err, got)
		}
	}
}
