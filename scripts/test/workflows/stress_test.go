package workflows

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/portolan-mesh/portolan/scripts/harness/repo"
)

// runStress runs stress.sh in a repository whose packages a and b both have TestShared. Its gotest.sh records each
// call, and fails from call number failAt. The repository has no CPU to keep busy, so that other tests are not slowed.
func runStress(t *testing.T, failAt string, env ...string) (out string, calls []string, err error) {
	t.Helper()
	const script = `
		git init -q .
		mkdir -p a b scripts/tools path
		printf 'func TestShared(t *testing.T) {}\nfunc TestOwn(t *testing.T) {}\n' > a/a_test.go
		printf 'func TestShared(t *testing.T) {}\n' > b/b_test.go
		printf '#!/bin/sh\necho "$*" >> calls; [ "$(wc -l < calls)" -lt %s ]\n' "$1" > scripts/tools/gotest.sh
		printf '#!/bin/sh\necho 0\n' | tee path/go > path/nproc
		cp "$0" scripts/tools
		chmod +x scripts/tools/* path/*
		touch calls
		PATH=$PWD/path:$PATH exec scripts/tools/stress.sh run`
	source, err := filepath.Abs(repo.Path("scripts/tools/stress.sh"))
	if err != nil {
		t.Fatal(err)
	}
	cmd := exec.CommandContext(t.Context(), "sh", "-ec", script, source, failAt)
	cmd.Dir, cmd.Env = t.TempDir(), append(append(os.Environ(), "TEST=", "PACKAGE="), env...)
	output, err := cmd.CombinedOutput()
	return string(output), findAll(`(.+)`, readText(t, filepath.Join(cmd.Dir, "calls"))), err
}

// stress.sh runs exactly the named test ten times, and stops at the first failure. It refuses a name that is missing,
// unknown or ambiguous.
func TestStress(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		name, env, failAt string
		calls             int
		call, output      string
	}{
		{"passing", "TEST=TestOwn/sub", "11", 10, "stress ./a -run ^TestOwn$/^sub$", "TestOwn/sub passed 10 runs"},
		{"failing", "TEST=TestOwn", "3", 3, "stress ./a -run ^TestOwn$", "did not pass run 3 of 10"},
		{"with a package", "TEST=TestShared PACKAGE=./b", "11", 10, "stress ./b -run ^TestShared$", "passed 10 runs"},
		{"ambiguous", "TEST=TestShared", "11", 0, "", "PACKAGE=./a PACKAGE=./b"},
		{"unknown", "TEST=TestOwn PACKAGE=./b", "11", 0, "", "./b has no test TestOwn"},
		{"missing", "", "11", 0, "", "is not the name of a test"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			t.Parallel()
			out, calls, err := runStress(t, tt.failAt, strings.Fields(tt.env)...)
			if (err == nil) != (tt.calls == 10) || !strings.Contains(out, tt.output) {
				t.Errorf("got %v and this output, want %q:\n%s", err, tt.output, out)
			}
			if len(calls) != tt.calls || tt.calls > 0 && calls[0] != tt.call {
				t.Errorf("the calls of gotest.sh are %q, want %d times %q", calls, tt.calls, tt.call)
			}
		})
	}
}
