package check

import (
	"os"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
)

// Each check has a unique ID and one evaluation, and no function that would never run.
func TestTable(t *testing.T) {
	t.Parallel()
	seen := map[string]bool{}
	for _, d := range table {
		switch {
		case d.id == "" || seen[d.id]:
			t.Errorf("the ID %q is empty or repeated", d.id)
		case (d.onNode == nil) == (d.onCluster == nil) && d.id != RegistrarID:
			t.Errorf("%s needs either onNode or onCluster", d.id)
		case d.merge != nil && d.onNode == nil:
			t.Errorf("%s has merge without onNode", d.id)
		case d.merge == nil && (d.verify != nil || d.position != 0):
			t.Errorf("%s has verify or position without merge", d.id)
		}
		seen[d.id] = true
	}
}

// The third-level headings of docs/reference/checks.md name each check once, and nothing else.
func TestDocsListChecks(t *testing.T) {
	t.Parallel()
	page, err := os.ReadFile("../../../../docs/reference/checks.md")
	if err != nil {
		t.Fatal(err)
	}
	var ids, documented []string
	for _, d := range table {
		ids = append(ids, d.id)
	}
	for _, heading := range regexp.MustCompile(`(?m)^### (.*)$`).FindAllStringSubmatch(string(page), -1) {
		documented = append(documented, strings.Trim(heading[1], "`"))
	}
	if diff := cmp.Diff(slices.Sorted(slices.Values(ids)), slices.Sorted(slices.Values(documented))); diff != "" {
		t.Errorf("-table.go +docs/reference/checks.md:\n%s", diff)
	}
}

// Every field of Result is JSON that must be kept for good, so a new check adds none.
func TestResultHasNoNewField(t *testing.T) {
	t.Parallel()
	const want = "Name Found Untested Problems Warnings Notes Evidence Accounts Keys Plaintext Uncounted Refusals Suspects RouteAccess Unmarked Skips HeadlessSelectors Node"
	var names []string
	for field := range reflect.TypeFor[Result]().Fields() {
		names = append(names, field.Name)
	}
	if got := strings.Join(names, " "); got != want {
		t.Errorf("Result has the fields %s: merge with mergeFindings instead of adding one", got)
	}
}
