package check

import (
	"encoding/json"
	"errors"
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/portolan-mesh/portolan/registrar/internal/inspect/status"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/traffic"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
	"github.com/portolan-mesh/portolan/registrar/internal/record/outcome"
)

// One output names a failing service, a route without a final rule and a locked-out caller, each with its fix, and nothing else.
func TestAnswerFirst(t *testing.T) {
	t.Parallel()
	f := newFailingCalls(outcome.ServerError)
	unmatched := f.Calls.Recent[0]
	unmatched.Service, unmatched.Forwarded, unmatched.Failures = "shop/api", 60, map[outcome.Failure]uint64{outcome.NoMatchingRule: unmatched.Failed}
	f.Calls.Recent = []traffic.Recent{f.Calls.Recent[0], unmatched}
	f.Status.Routes = []status.RouteParent{{Service: "shop/api", Rules: []status.RouteRule{{Port: 80, Match: "GET"}}}}
	f.Callers = newRefusal(parseRule(t, "80=ns/shop/sa/b"), f.Now)
	f.Callers.Report.Services[0].Name = "db"
	f.Chain = fmt.Errorf("the plugin is not chained: %w", model.Fix("restart the registrar"))
	const want = `failing: the plugin is not chained (CNI chain), and 3 more findings

CNI chain  FAILED: the plugin is not chained
             fix: restart the registrar
calls      warning: shop/api port 80: the request matches no rule of the port's routes (20 of 80 calls failed, from shop/a)
             fix: unless the 404 is intended, add a final rule without matches to the route ('explain' lists the rules)
callers    warning: shop/db port 80 has an access rule that refuses ns/shop/sa/a
             detail: the rule is "80=ns/shop/sa/b" in inbound.aether.io/allow on the pod
             fix: unless that is intended, correct the rule
calls      warning: shop/web port 80: the application returned an error (20 of 20 calls failed, from shop/a)
             fix: read the logs of the called pods, or run 'explain' for this call

11 passed, 1 not tested (--verbose lists them)
`
	// The parts survive the way from a registrar to the kubectl plugin.
	var results []Result
	var out strings.Builder
	raw, err := json.Marshal(f.Check())
	if err := errors.Join(err, json.Unmarshal(raw, &results), NewReport(results).Print(&out, false)); err != nil {
		t.Fatal(err)
	}
	if diff := cmp.Diff(want, strings.ReplaceAll(out.String(), "`", "'")); diff != "" || !cmp.Equal(results[len(results)-1].Warnings, f.Check()[len(results)-1].Warnings) {
		t.Errorf("got the results %s, -want +got:\n%s", raw, diff)
	}
}

func TestHeadline(t *testing.T) {
	t.Parallel()
	for message, want := range map[string]string{
		"shop/web port 80: recently refused a, which the rule still refuses": "shop/web port 80: recently refused a, which the rule still refuses (pods)",
		"timeout": `the check "pods" needs attention`,
		strings.Repeat("word ", maxHeadlineWords-2) + "last": strings.Repeat("word ", maxHeadlineWords-2) + "last",
		strings.Repeat("word ", maxHeadlineWords):            strings.Repeat("word ", maxHeadlineWords-2) + "word...",
	} {
		if got := NewReport([]Result{NewResult("pods", message)}).Headline; got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}

// No line chains clauses if every check has a finding.
func TestChainsOfAllChecks(t *testing.T) {
	t.Parallel()
	printUnfolded(t, ClusterFacts{Nodes: []NodeReport{{Results: newCallingNode().Check()}, {Results: newServingNode(t).Check()}}}.mergeResults()...)
}

// A message without parts is printed whole, and a check that had nothing to test has not passed.
func TestMessageWithoutParts(t *testing.T) {
	t.Parallel()
	const message = "shop/web: it is in the way: delete it"
	var results []Result
	if err := json.Unmarshal([]byte(`[{"name": "pods", "problems": ["`+message+`"]}, {"name": "probes", "untested": true}]`), &results); err != nil {
		t.Fatal(err)
	}
	if r := NewReport(results); r.Attention[0].Finding != (Finding{Cause: message}) || r.Counts != "0 passed, 1 not tested" {
		t.Errorf("got %+v", r)
	}
}

// messageSources are the files whose messages reach `check`, relative to registrar/internal.
var messageSources = []string{
	"inspect/check/*.go", "inspect/collect/*.go", "inspect/status/*.go", "inspect/netpath/*.go", "inspect/gatewaycrd/*.go", "inspect/kubectl/*.go",
	"inspect/lint/misplaced.go", "inspect/lint/stray.go", "app/cli/check_pre.go", "app/kubectlplugin/nodes.go", "app/daemon/*.go", "app/settings/*.go",
	"installer/plan.go",
	"pod/admission/*.go", "pod/problems/*.go", "pod/podnet/*.go", "pod/attach/*.go", "pod/usage/*.go", "pod/unreachable/*.go", "identity/rotation/status.go",
	"mesh/routes/*.go", "mesh/routes/convert/*.go", "mesh/projection/*.go", "mesh/services/*.go", "mesh/publisher/*budget/*.go",
	"mesh/registry/kubernetes/*.go", "envoy/handover/*.go", "envoy/mirrorloss/*.go", "envoy/metrics/usage.go", "record/otlp/*.go",
}

// No part of a problem or a finding in the source chains clauses.
func TestChainsInSource(t *testing.T) {
	t.Parallel()
	for _, pattern := range messageSources {
		paths, err := filepath.Glob("../../" + pattern)
		if err != nil || len(paths) == 0 {
			t.Fatalf("%s matches no file: %v", pattern, err)
		}
		for _, path := range paths {
			if strings.HasSuffix(path, "_test.go") {
				continue
			}
			file, err := parser.ParseFile(token.NewFileSet(), path, nil, parser.SkipObjectResolution)
			if err != nil {
				t.Fatal(err)
			}
			ast.Inspect(file, func(n ast.Node) bool {
				if field, ok := n.(*ast.KeyValueExpr); ok && slices.Contains([]string{"Cause", "Detail", "Fix"}, fmt.Sprint(field.Key)) {
					if text := joinLiterals(field.Value); countSeparators(text) > 1 {
						t.Errorf("%s: this message chains several clauses: %s", path, text)
					}
				}
				return true
			})
		}
	}
}

// joinLiterals returns the text of a string literal or a concatenation, without its other operands.
func joinLiterals(n ast.Node) string {
	switch n := n.(type) {
	case *ast.BasicLit:
		text, _ := strconv.Unquote(n.Value) // a number has no text
		return text
	case *ast.BinaryExpr:
		if n.Op == token.ADD {
			return joinLiterals(n.X) + joinLiterals(n.Y)
		}
	}
	return ""
}

// Envoy's error is the detail of a rejected route, so that it is never mistaken for the fix.
func TestPartsOfRejectedRoute(t *testing.T) {
	t.Parallel()
	rejected := describeRejectedRoutes([]status.RouteParent{{Rejection: "a: b"}})[0]
	if rejected.Detail != "a: b" || rejected.Fix != "undo the last change to these routes" {
		t.Errorf("got %#v", rejected)
	}
}

// The count of omitted findings stays last when the nodes' findings are merged, so it is never the headline.
func TestHeadlineOfManyFindings(t *testing.T) {
	t.Parallel()
	node := Result{Name: "services"}
	for i := range maxNotes + 3 {
		node.Warnings = append(node.Warnings, Finding{Cause: fmt.Sprintf("shop/web-%02d: it refuses calls", i)})
	}
	node.Warnings = limitLines(node.Warnings)
	r := NewReport(ClusterFacts{Nodes: []NodeReport{{Results: []Result{node}}}}.mergeResults())
	if !strings.HasPrefix(r.Headline, "shop/web-00: it refuses calls (services)") || r.Attention[maxNotes].Cause != "and 3 more" {
		t.Errorf("the headline is %q, and the last line %v", r.Headline, r.Attention[maxNotes])
	}
}
