// Package explaintest lets end-to-end tests match the verdict and all steps of explain, and checks its first two lines.
package explaintest

import (
	"slices"
	"strings"
	"testing"
)

// AddVerbose adds --verbose to the arguments of explain, and returns those of other commands unchanged.
func AddVerbose(args []string) []string {
	if len(args) == 0 || args[0] != "explain" {
		return args
	}
	return append(slices.Clone(args), "--verbose")
}

// CutOpening returns the output of `explain --verbose` from the verdict on, and any other output unchanged. It fails the
// test unless the first line has at most 20 words, and the second has advice.
func CutOpening(t *testing.T, out string) string {
	t.Helper()
	opening, rest, _ := strings.Cut(out, "\n\n")
	summary, advice, ok := strings.Cut(opening, "\nnext: ")
	if !ok {
		return out
	}
	if words := len(strings.Fields(summary)); words == 0 || words > 20 || advice == "" {
		t.Errorf("want 1 to 20 words and advice, got %d words in:\n%s", words, out)
	}
	return rest
}
