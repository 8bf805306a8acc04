package check

import (
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/portolan-mesh/portolan/registrar/internal/inspect/kubectl"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/status"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// The worst result decides, notes do not count, and no results are not healthy.
func TestSummarize(t *testing.T) {
	t.Parallel()
	passed, warned, failed := Result{Notes: make([]status.Note, 1)}, NewWarning("a", "text"), NewResult(RegistrarID, "down")
	for want, results := range map[Health][]Result{Unknown: nil, Healthy: {passed}, Warning: {passed, warned}, Failing: {warned, failed, passed}} {
		if got := Summarize(results); got != want {
			t.Errorf("got %s, want %s", got, want)
		}
	}
}

// What breaks no call and no pod start is only a warning.
func TestNodeWarnings(t *testing.T) {
	t.Parallel()
	now := time.Unix(1000, 0)
	unknown := []status.Problem{{Reason: "UnknownAnnotation", Message: model.Problem{Severity: model.SeverityWarning, Cause: "nothing reads it"}}}
	for name, f := range map[string]NodeFacts{
		"pods":                {Status: status.Document{Attachments: []status.Attachment{{Problems: unknown}}}},
		"services":            {Status: status.Document{Services: []status.Service{{SharedIdentity: []model.Problem{{Cause: "shared"}}}}}},
		"Kubernetes Services": {Status: status.Document{KubeServices: []status.KubeService{{Lost: []string{"shop/a-1"}}}}},
		"clocks":              {Now: now, Records: []model.Endpoint{{Node: "node2", Since: now.Add(clockLimit - time.Second)}}},
	} {
		if r := runCheck(t, f, name); r.Health() != Warning || len(r.Warnings) != 1 {
			t.Errorf("got %+v", r)
		}
	}
}

// A warning is only in the field "warnings". A registrar of v0.6.0 repeats it in "found", and it is still printed once.
func TestWarningInJSON(t *testing.T) {
	t.Parallel()
	want := NewWarning("kernel", "too old")
	current, err := json.Marshal(want)
	if err != nil || string(current) != `{"name":"kernel","warnings":["too old"]}` {
		t.Errorf("got %s, %v", current, err)
	}
	for _, text := range []string{string(current), `{"name": "kernel", "found": "with a warning: too old", "warnings": ["too old"]}`} {
		var got Result
		if err := json.Unmarshal([]byte(text), &got); err != nil || !cmp.Equal(NewReport([]Result{want}), NewReport([]Result{got})) {
			t.Errorf("%s: got %+v, %v", text, got, err)
		}
	}
}

// In a large cluster, warnings come between failures and passed checks, and no line hides a node's warning.
func TestWarningsOfManyNodes(t *testing.T) {
	t.Parallel()
	results := []Result{{}, {}, {Warnings: wrapMessages("a")}, {Warnings: wrapMessages("a", "b")}, {Problems: wrapMessages("a"), Warnings: wrapMessages("b")}, {}}
	for i := range results {
		node := fmt.Sprint("node", i)
		results[i].Name, results[i].ID, results[i].Node = node+" pods", "pods", kubectl.Node{Name: node}
	}
	const want = `failing: the check "node4 pods" needs attention, and 2 more findings

node4 pods    FAILED: a
2 nodes pods  warning: a (node2 and node3)
2 nodes pods  warning: b (node3 and node4)
3 nodes pods  ok

3 passed
`
	if out := printUnfolded(t, results...); out != want {
		t.Errorf("got\n%s", out)
	}
}

// The kind of a finding reaches the plugin, which lists the count of omitted findings last, and once for all nodes.
func TestKindInJSON(t *testing.T) {
	t.Parallel()
	raw, err := json.Marshal(Result{Warnings: []Finding{{Cause: "and 2 more", Kind: kindOmitted}}})
	var current Result
	if err := errors.Join(err, json.Unmarshal(raw, &current)); err != nil {
		t.Fatal(err)
	}
	other := Result{Warnings: wrapMessages("shop/web fails")}
	got := listMessages(mergeFindings([]Result{current, other, current}, 3).Warnings)
	if !slices.Equal(got, []string{"shop/web fails", "and 2 more"}) {
		t.Errorf("got %q", got)
	}
}
