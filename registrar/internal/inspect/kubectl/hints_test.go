package kubectl_test

import (
	"os"
	"strings"
	"testing"
)

// Each registrar rejects the hints at most once, and other failures are not repeated.
func TestHints(t *testing.T) {
	c := newCluster(t, `echo "$5" >> "$0.log"
case "$*" in
*" new "*--gzip) echo small | gzip ;;
*" cut "*--gzip) echo small | gzip | head -c 20 ;;
*" old "*--gzip) echo 'registrar: unknown flag: --gzip' >&2; exit 1 ;;
*" old "*) echo large ;;
*) echo 'registrar: not ready' >&2; exit 2 ;;
esac`)
	for _, tt := range []struct{ pod, out, err string }{
		{"old", "large\n", ""}, {"new", "small\n", ""}, {"old", "large\n", ""}, {"cut", "", "decompress the response: unexpected EOF"}, {"unready", "", "not ready"},
	} {
		if out, err := c.AskPodWithHints(t.Context(), tt.pod, []string{"console"}, "--gzip"); out != tt.out || (err == nil) != (tt.err == "") || err != nil && err.Error() != tt.err {
			t.Errorf("%s: got %q, %v", tt.pod, out, err)
		}
	}
	if log, _ := os.ReadFile(c.Program + ".log"); strings.Join(strings.Fields(string(log)), " ") != "old old new old cut unready" {
		t.Errorf("asked %q", log)
	}
}
