package app

import (
	"io"
	"regexp"
	"strings"
	"testing"

	"github.com/spf13/cobra"

	"github.com/portolan-mesh/portolan/registrar/internal/app/kubectlplugin"
	"github.com/portolan-mesh/portolan/registrar/internal/app/process"
)

// The help lists the commands by task, and starts with check. Only the commands that every program has are in no group.
func TestHelpGroups(t *testing.T) {
	t.Parallel()
	want := regexp.MustCompile(`(?s)\n\nTroubleshooting Commands:\n  check .*\n\nAdditional Commands:\n  completion [^\n]*\n  help [^\n]*\n  version [^\n]*\n\nFlags:`)
	for _, root := range []*cobra.Command{kubectlplugin.NewCommand(process.Streams{}, ""), newCommand(process.Streams{})} {
		var out strings.Builder
		if code := process.Execute(root, []string{"--help"}, &out, io.Discard); code != 0 || !want.MatchString(out.String()) {
			t.Errorf("exit status %d:\n%s", code, &out)
		}
	}
}
