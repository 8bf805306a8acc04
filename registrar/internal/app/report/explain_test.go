package report

import (
	"strings"
	"testing"

	"github.com/portolan-mesh/portolan/registrar/internal/inspect/explain"
)

// An explanation starts with the observation and the advice, folds the steps that passed, and indents those of a backend.
func TestPrintExplanation(t *testing.T) {
	t.Parallel()
	a := explain.Answer{Summary: "web has\n\tno pod", Advice: "start one", Verdict: "the verdict", Steps: explain.Steps{
		{Name: "caller", Result: explain.StepPassed, Text: "client"},
		{Name: "backend", Result: explain.StepFailed, Text: "web"},
		{Name: "pods", Result: explain.StepFailed, Backend: "web", Text: "0 of 0", Cause: "they were deleted", Advice: "start one"},
		{Name: "route errors", Result: explain.StepWarning, Text: "3", Advice: "add a rule"},
	}}
	const (
		opening  = "web has no pod\nnext: start one\n\n"
		problems = "failed   backend       web\nfailed     pods        0 of 0\n  they were deleted\nwarning  route errors  3\n  add a rule\n"
	)
	for verbose, want := range map[bool]string{
		false: opening + problems + "passed: caller (--verbose shows them)\n",
		true:  opening + "the verdict\n\npassed   caller        client\n" + problems,
	} {
		var out strings.Builder
		if err := printExplanation(&out, a, verbose); err != nil || out.String() != want {
			t.Errorf("got %v and\n%swant\n%s", err, out.String(), want)
		}
	}
}
