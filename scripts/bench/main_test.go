package main

import (
	"os"
	"strings"
	"testing"

	"github.com/portolan-mesh/portolan/scripts/bench/internal/measure"
	"github.com/portolan-mesh/portolan/scripts/harness/repo"
)

// The benchmarks page lists exactly the rows of this program, with their purposes.
func TestPageListsRows(t *testing.T) {
	t.Parallel()
	page, err := os.ReadFile(repo.Path("docs/contributing/benchmarks.md"))
	if err != nil {
		t.Fatal(err)
	}
	if table := measure.FormatPurposes("bench", allRows()); !strings.Contains(string(page), "\n"+table+"\n") {
		t.Errorf("docs/contributing/benchmarks.md must have this table:\n%s", table)
	}
}
