package reference

import (
	"go/ast"
	"strings"
	"testing"
)

// renderChecks returns the page of checks, from the table of checks and the comment above each entry.
func renderChecks(t *testing.T, page string) string {
	t.Helper()
	s := parseSource(t, "registrar/internal/inspect/check/table.go")
	if s.values["table"] == nil {
		t.Fatalf("%s has no variable named table", s.path)
	}
	checks := list{}
	for node := range ast.Preorder(s.values["table"]) {
		literal, ok := node.(*ast.CompositeLit)
		if !ok || indexFields(literal)["id"] == nil {
			continue
		}
		fields := indexFields(literal)
		id := s.evaluateString(t, fields["id"])
		fails, warns, ok := splitConditions(s.findCommentAbove(literal))
		if !ok {
			t.Errorf(`%s: the check %q needs a comment that starts with "Fails if", "Warns if" or "Only", for the reference`, s.path, id)
		}
		checks[id] = []string{"`" + id + "`", describeScope(fields), fails, warns}
	}
	return checks.fillPage(t, page, "Check", "Scope", "Fails if", "Warns if")
}

// splitConditions returns the text after "Fails if" and the text after "Warns if". The comment of a check that does neither starts
// with "Only".
func splitConditions(comment string) (fails, warns string, ok bool) {
	if strings.HasPrefix(comment, "Only ") {
		return "", "", true
	}
	first, warns, canWarn := strings.Cut(comment, "Warns if ")
	fails, canFail := strings.CutPrefix(first, "Fails if ")
	return capitalize(fails), capitalize(warns), canFail || (canWarn && first == "")
}

func describeScope(fields map[string]ast.Expr) string {
	switch {
	case fields["onCluster"] != nil:
		return "Cluster"
	case fields["merge"] != nil:
		return "Merged"
	default:
		return "Node"
	}
}
