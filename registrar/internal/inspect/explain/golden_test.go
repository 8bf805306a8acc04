package explain_test

import (
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/portolan-mesh/portolan/registrar/internal/inspect/explain"
	"github.com/portolan-mesh/portolan/registrar/internal/record/outcome"
)

var update = flag.Bool("update", false, "rewrite the golden files")

// golden records a test's answers, so that every change to the output shows up in a diff.
type golden struct {
	t    *testing.T
	text strings.Builder
}

// newGolden returns a recorder that is compared with the test's file in testdata when the test finishes.
func newGolden(t *testing.T) *golden {
	t.Helper()
	g, path := &golden{t: t}, filepath.Join("testdata", strings.TrimPrefix(t.Name(), "Test")+".golden")
	t.Cleanup(func() {
		if *update {
			if err := os.WriteFile(path, []byte(g.text.String()), 0o644); err != nil {
				t.Error(err)
			}
		}
		want, err := os.ReadFile(path)
		if err != nil {
			t.Error(err)
		} else if diff := cmp.Diff(string(want), g.text.String()); diff != "" {
			t.Errorf("%s differs; if that is intended, run the test with -update (-want +got):\n%s", path, diff)
		}
	})
	return g
}

// checkOpening asserts that an answer opens with a short observation and with advice, and that its steps agree with its result.
func checkOpening(t *testing.T, heading string, a explain.Answer) {
	t.Helper()
	if words := len(strings.Fields(a.Summary)); words == 0 || words > 20 || a.Advice == "" {
		t.Errorf("%s: want 1 to 20 words and advice, got %d in %q, and %q", heading, words, a.Summary, a.Advice)
	}
	if !a.Works && len(a.Steps.NotPassed()) == 0 {
		t.Errorf("%s: all steps have passed, but the verdict is %q", heading, a.Verdict)
	}
}

// explain returns the answer for the facts, and records it under a heading.
func (g *golden) explain(heading string, f explain.Facts) explain.Answer {
	a := explain.Explain(f)
	checkOpening(g.t, heading, a)
	// A count of failed calls must fit before every observation.
	f.Evidence = explain.Evidence{Time: f.Time, Calls: 42, Failed: 14, Failures: map[outcome.Failure]uint64{outcome.NotRetried: 14}}
	checkOpening(g.t, heading+", with failed calls", explain.Explain(f))
	fmt.Fprintf(&g.text, "=== %s\nworks=%t unknown=%t denied=%t dryRunDenied=%t callsFailed=%t transport=%q\nSUMMARY: %s\nNEXT: %s\n%s\n",
		heading, a.Works, a.Unknown, a.Denied, a.DryRunDenied, a.CallsFailed, a.Transport, a.Summary, a.Advice, a.Verdict)
	for _, s := range a.Steps {
		fmt.Fprintf(&g.text, "  [%s] %s\n", s.Result, strings.TrimSpace(s.Name+": "+s.Text))
		for _, note := range s.Notes {
			fmt.Fprintf(&g.text, "    %s\n", note)
		}
		if s.Fault != "" {
			fmt.Fprintf(&g.text, "    FAULT: %s\n", strings.Replace(s.Fault, a.Verdict, "see the verdict", 1))
		}
	}
	return a
}
