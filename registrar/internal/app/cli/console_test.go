package cli

import (
	"strings"
	"testing"
)

// The error for an invalid command line says how to correct it.
func TestConsoleFlags(t *testing.T) {
	for _, tt := range []struct {
		args []string
		want string
	}{
		{nil, "--node is required"},
		{[]string{"--node", "--gzip"}, "add -o json"},
		{[]string{"--node", "-o", "json", "--namespaces=shop,a/b"}, `--namespaces "a/b": write the names of namespaces`},
		{[]string{"--node", "--admin-socket=/nonexistent/admin.sock"}, "no registrar responds at /nonexistent/admin.sock"},
	} {
		if code, _, errText := registrar.Run(append([]string{"console"}, tt.args...)...); code != 1 || !strings.Contains(errText, tt.want) {
			t.Errorf("%q: exit status %d, %s", tt.args, code, errText)
		}
	}
}
