package check

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/portolan-mesh/portolan/registrar/internal/inspect/kubectl"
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

// The first column of the table in docs/cli.md names each check once, and nothing else.
func TestDocsListChecks(t *testing.T) {
	t.Parallel()
	page, err := os.ReadFile("../../../../docs/cli.md")
	if err != nil {
		t.Fatal(err)
	}
	_, rows, _ := strings.Cut(string(page), "| Check | Fails if | Warns if |\n")
	rows, _, _ = strings.Cut(rows, "\n\n")
	var ids, documented []string
	for _, d := range table {
		ids = append(ids, d.id)
	}
	for _, row := range regexp.MustCompile("(?m)^\\| `([^|]+)` \\|").FindAllStringSubmatch(rows, -1) {
		documented = append(documented, strings.Split(row[1], "`, `")...)
	}
	if diff := cmp.Diff(slices.Sorted(slices.Values(ids)), slices.Sorted(slices.Values(documented))); diff != "" {
		t.Errorf("-table.go +docs/cli.md:\n%s", diff)
	}
}

// Every field of Result is JSON that must be kept for good, so a new check sends its data in Data.
func TestResultHasNoNewField(t *testing.T) {
	t.Parallel()
	const want = "Name Found Problems Warnings Notes Data Accounts Keys Plaintext Uncounted Refusals Suspects RouteAccess Unmarked Skips HeadlessSelectors Node"
	var names []string
	for field := range reflect.TypeFor[Result]().Fields() {
		names = append(names, field.Name)
	}
	if got := strings.Join(names, " "); got != want {
		t.Errorf("Result has the fields %s: use defineListCheck instead of adding one", got)
	}
}

// One entry adds a check that judges the data of all nodes. Its line follows the released checks, and nodes that lack the
// check or send other data do not hide the findings. The test replaces the table, so it is not parallel.
func TestListCheck(t *testing.T) {
	released := table
	t.Cleanup(func() { table = released })
	table = slices.Insert(slices.Clone(table), 0, defineListCheck("late", func(f NodeFacts) []string { return f.Expiring }, func(ids []string) Result {
		return Result{Warnings: []string{strings.Join(ids, "+")}}
	}))
	report := func(ids ...string) NodeReport {
		n := NodeReport{Node: kubectl.Node{Name: "node"}}
		raw, err := json.Marshal(NodeFacts{Expiring: ids}.Check())
		if err := errors.Join(err, json.Unmarshal(raw, &n.Results)); err != nil {
			t.Fatal(err)
		}
		return n
	}
	changed := report("c")
	changed.Results[0].Data = json.RawMessage(`[{"id": "c"}]`)
	for _, tt := range []struct {
		nodes []NodeReport
		want  string
	}{
		{[]NodeReport{report()}, "plaintext []"},
		{[]NodeReport{report("a", "b"), report(), report("c")}, "late [a+b+c]"},
		{[]NodeReport{report("a", "b"), changed}, "late [a+b c not checked across nodes, because a node's data is invalid: use the kubectl plugin of the cluster's version]"},
	} {
		merged := ClusterFacts{Nodes: tt.nodes}.Merge()
		if last := merged[len(merged)-1]; fmt.Sprint(last.Name, " ", last.Warnings) != tt.want || last.Data != nil {
			t.Errorf("got %+v, want %s", last, tt.want)
		}
	}
}

// Data that JSON cannot hold costs only its own check, and not the node's whole response.
func TestListCheckWithInvalidData(t *testing.T) {
	t.Parallel()
	d := defineListCheck("ratio", func(NodeFacts) []complex64 { return []complex64{1} }, func([]complex64) Result { return Result{} })
	if got := d.onNode(NodeFacts{}); got.Health() != Warning || !strings.HasPrefix(got.Warnings[0], "not checked, because the node's data cannot be encoded") {
		t.Errorf("got %+v", got)
	}
}
