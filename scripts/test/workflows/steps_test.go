package workflows

import (
	"errors"
	"io/fs"
	"os"
	"os/exec"
	"regexp"
	"strings"
	"testing"

	"github.com/portolan-mesh/portolan/scripts/harness/repo"
)

// wantFailedSteps runs steps.sh with a Makefile, checks that it fails and that its output matches the patterns, and returns the output.
func wantFailedSteps(t *testing.T, makefile string, stages []string, patterns ...string) string {
	t.Helper()
	// The script has its own /tmp, which can hide the repository, so it reads steps.sh from standard input.
	const script = `
		mount -t tmpfs -o mode=1777 tmpfs /tmp
		mkdir -p /tmp/repository/scripts/tools
		cd /tmp/repository
		cat > scripts/tools/steps.sh
		echo 'module example.org/steps' > go.mod
		printf %s "$0" > Makefile
		exec env -u TMPDIR bash scripts/tools/steps.sh "$@"`
	cmd := exec.CommandContext(t.Context(), "unshare", append([]string{"--mount", "--propagation=private", "sh", "-ec", script, makefile}, stages...)...)
	cmd.Stdin = strings.NewReader(readText(t, repo.Path("scripts/tools/steps.sh")))
	out, err := cmd.CombinedOutput()
	if err == nil {
		t.Error("steps.sh succeeded")
	}
	for _, pattern := range patterns {
		if !regexp.MustCompile(pattern).Match(out) {
			t.Errorf("the output does not match %q:\n%s", pattern, out)
		}
	}
	return string(out)
}

// steps.sh fails the steps that change the mode or the owner of /tmp, and only those.
func TestStepsWatchTmp(t *testing.T) {
	t.Parallel()
	wantFailedSteps(t, "chmod:; chmod 755 /tmp\nchown:; chown 1:2 /tmp\nwrite:; touch /tmp/file\n", []string{"chmod", "write; chown"},
		"FAILED: changed /tmp from mode 1777, owner 0:0 to mode 755, owner 0:0\n",
		"FAILED: changed /tmp from mode 755, owner 0:0 to mode 755, owner 1:2\n",
		"== failures\nmake chmod\nmake chown\n")
}

// The summary repeats what a failed test has logged, without the output of other tests or of its processes.
func TestStepsRepeatFailures(t *testing.T) {
	t.Parallel()
	const events = `
{"Action":"output","Package":"example.org/steps/a","Test":"TestA/b","Output":"    a_test.go:7: got \"503\"\n"}
{"Action":"output","Package":"example.org/steps/a","Test":"TestA/b","Output":"level=INFO\n"}
{"Action":"output","Package":"example.org/steps/a","Test":"TestA/c","Output":"    a_test.go:9: checked\n"}
{"Action":"fail","Package":"example.org/steps/a","Test":"TestA/b","Elapsed":1}
{"Action":"fail","Package":"example.org/steps/a","Test":"TestA","Elapsed":1}
`
	wantFailedSteps(t, "define EVENTS"+events+"endef\ntest:; $(file > bin/results/a.json,$(EVENTS)) false\n", []string{"test"},
		"== failures\nmake test\na TestA/b\n    a_test.go:7: got \"503\"\na TestA\n\ntests: 0 passed, 2 failed\n")
}

// The summary counts the repeats of each test, even if it has passed.
func TestStepsListRepeats(t *testing.T) {
	t.Parallel()
	const events = `
{"Action":"attr","Package":"example.org/steps/a","Test":"TestA/b","Key":"repeat","Value":"it timed out"}
{"Action":"attr","Package":"example.org/steps/a","Test":"TestA/b","Key":"repeat","Value":"it timed out"}
{"Action":"attr","Package":"example.org/steps/a","Test":"TestA/c","Key":"other","Value":"text"}
{"Action":"pass","Package":"example.org/steps/a","Test":"TestA/b","Elapsed":1}
`
	wantFailedSteps(t, "define EVENTS"+events+"endef\ntest:; $(file > bin/results/a.json,$(EVENTS)) false\n", []string{"test"},
		"== repeats\n +2 a TestA/b: it timed out\n\n")
}

// A step is not void just because a tool exits with 3, or because one of its recipes is.
func TestFailureIsNotVoid(t *testing.T) {
	t.Parallel()
	const makefile = `
lint:; @echo 'a.go:7: {void: true}'; exit 3
fail:; @false
void:; @timeout 60 sh -c 'until grep -q "Error 1" bin/results/both*.log; do sleep 0.1; done'; echo 'void: too slow'; exit 3
both: void fail
`
	wantFailedSteps(t, makefile, []string{"lint", "both -j2"}, `\nlint .* FAILED\n`, `\nboth -j2 .* FAILED\n`)
}

// The lists of a stage run concurrently, and continue after a failure. The next stage waits for all of them. A failed or
// void step in a list fails the run.
func TestConcurrentSteps(t *testing.T) {
	t.Parallel()
	const makefile = `
fifo:; @mkfifo pipe
send:; @timeout 60 sh -c 'echo $(TEXT) > pipe'
receive:; @timeout 60 cat pipe > received
show:; @cat received
priority:; @nice
fail:; @false
void:; @echo 'void: too slow'; exit 3
`
	wantFailedSteps(t, makefile, []string{"fifo", "fail; void; receive &\n send TEXT=hello & nice priority", "show"},
		"== show\nhello\n", "== priority\n19\n", "FAILED: void, so it needs its own stage\n", "== failures\nmake fail\nmake void\n\n")
}

// A run that starts in the root cgroup competes with the lab's pods as one cgroup, not thread by thread. In a container, which
// cannot reach the root cgroup, the run stays where it is.
func TestStepsLeaveRootCgroup(t *testing.T) {
	t.Parallel()
	const makefile = `
v2 := $(wildcard /sys/fs/cgroup/cgroup.controllers)
read := sed -En 's/$(if $(v2),^0::,.*[:,]cpu(,.*)?:)//p' /proc/self/cgroup
show:; @echo "to $$($(read))"
nested:; @echo $$$$ > /sys/fs/cgroup/$(if $(v2),,cpu/)cgroup.procs; echo "from $$($(read))"; bash scripts/tools/steps.sh show; false
`
	out := wantFailedSteps(t, makefile, []string{"nested"})
	move := regexp.MustCompile(`(?s)\nfrom (/\S*)\n.*\nto (/\S*)\n`).FindStringSubmatch(out)
	if move == nil {
		t.Fatalf("the output does not name both cgroups:\n%s", out)
	}
	from, to, want := move[1], move[2], move[1]
	if _, err := os.Stat("/sys/fs/cgroup/cgroup.type"); from == "/" && errors.Is(err, fs.ErrNotExist) {
		want = "/portolan-steps"
	}
	if to != want {
		t.Errorf("a run that starts in the cgroup %s runs its steps in %s, want %s", from, to, want)
	}
}
