package workflows

import (
	"os"
	"os/exec"
	"strings"
	"testing"

	"github.com/portolan-mesh/portolan/scripts/harness/repo"
)

// make gives a commit the version that Go gives it, which a binary from `go install` reports.
func TestVersionOfCommit(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	runScript := func(script string) string {
		t.Helper()
		cmd := exec.CommandContext(t.Context(), "bash", "-euo", "pipefail", "-c", script)
		cmd.Dir = dir
		cmd.Env = append(os.Environ(), "SCRIPT="+repo.Path("scripts/release/version.sh"), "TZ=Asia/Tokyo", "GIT_CONFIG_GLOBAL=/dev/null",
			"GOBIN="+dir+"/bin", "GOMODCACHE="+t.TempDir(), "GOPROXY=off")
		out, err := cmd.CombinedOutput()
		if err != nil {
			t.Fatalf("%s: %v: %s", script, err, out)
		}
		return strings.TrimSpace(string(out))
	}
	runScript(`install -D "$SCRIPT" scripts/release/version.sh
		printf 'module example.org/app\ngo 1.26\n' > go.mod
		echo 'package main; func main() {}' > main.go
		echo bin > .gitignore`)
	if got := runScript("GIT_DIR=missing scripts/release/version.sh"); got != "v0.0.0-dev" {
		t.Errorf("without git's history: got %s", got)
	}
	runScript("git init -q; git config user.name test; git config user.email test@example.org; git add .")
	const commit = "git commit -q --allow-empty -m change --date=2020-01-02T03:04:05Z; "
	for _, change := range []string{
		commit,
		"git tag -m candidate v0.9.0-rc.1",
		commit,
		"git tag v0.10.9-rc.1; git tag v0.10.9",
		commit + "git tag v0.2.0; git tag v0.11.0x; git tag v2.0.0; " + commit,
		"echo >> main.go",
	} {
		runScript(change)
		want := runScript(`go install -buildvcs=true . && go version -m bin/app | awk '$1 == "mod" {print $3}'`)
		if got := runScript("scripts/release/version.sh"); got != want {
			t.Errorf("after %s: make has %s, and go install has %s", change, got, want)
		}
	}
}
