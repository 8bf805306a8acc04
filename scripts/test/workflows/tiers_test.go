package workflows

import (
	"io/fs"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/portolan-mesh/portolan/scripts/harness/repo"
)

func listLongTargets() []string { return []string{"test-extended", "test-integrations", "test-random"} }

// parseSteps returns the steps of the first call of steps.sh in a script or recipe, without their priority.
func parseSteps(t *testing.T, script string) []string {
	t.Helper()
	arguments := findAll(`(?s)scripts/tools/steps\.sh (.*?)(?:\n\n|$)`, script)
	if len(arguments) == 0 {
		t.Fatalf("no call of scripts/tools/steps.sh in %.80q", script)
	}
	var steps []string
	for _, stage := range findAll(`('[^']*'|[^\s\\]+)`, arguments[0]) {
		for _, step := range findAll(`([^';&]+)`, stage) {
			steps = append(steps, strings.TrimPrefix(strings.Trim(step, " \t\n\\"), "nice "))
		}
	}
	return steps
}

// Pull requests run the same steps as .ci/run, in the same order.
func TestMatrixMatchesScript(t *testing.T) {
	t.Parallel()
	want := parseSteps(t, readText(t, repo.Path(".ci/run")))
	got := readYAML[workflow](t, repo.Path(".github/workflows/ci.yml")).Jobs["tiers"].Strategy.Matrix.Step
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("the steps differ (-.ci/run +ci.yml):\n%s", diff)
	}
}

// The long targets run on a schedule.
func TestLongTargetsAreScheduled(t *testing.T) {
	t.Parallel()
	nightly := readYAML[workflow](t, repo.Path(".github/workflows/nightly.yml"))
	if got := nightly.Jobs["long"].Strategy.Matrix.Step; !slices.Equal(got, listLongTargets()) {
		t.Errorf("nightly.yml runs %q, want %q", got, listLongTargets())
	}
}

// Every target that runs tests is a step of a long target, because only LONG=1 runs all tests of a tier.
func TestLongTargetsRunEveryTier(t *testing.T) {
	t.Parallel()
	makefile := readText(t, repo.Path("Makefile"))
	var covered []string
	for _, target := range listLongTargets() {
		_, recipe, _ := strings.Cut(makefile, "\n"+target+":")
		for _, step := range parseSteps(t, recipe) {
			covered = append(covered, strings.Fields(step)[0])
		}
	}
	// These targets run parts of e2e, e2e-policies and test-release.
	covered = slices.Concat(covered, []string{"e2e-features", "e2e-load", "e2e-outages", "test-chart"})
	tiers := findAll(`(?m)^([a-z0-9 -]+):.*\n(?:\t.*\n)*?\t.*\$\(GOTEST\)`, makefile)
	if len(tiers) == 0 {
		t.Fatal("the Makefile has no recipe with $(GOTEST)")
	}
	for tier := range strings.FieldsSeq(strings.Join(tiers, " ")) {
		if !slices.Contains(covered, tier) {
			t.Errorf("add %s to one of the targets %s", tier, listLongTargets())
		}
	}
}

// The tests that the Makefile selects by name exist, so that a renamed test cannot change its tier unnoticed.
func TestSelectedTestsExist(t *testing.T) {
	t.Parallel()
	makefile := readText(t, repo.Path("Makefile"))
	for variables, dir := range map[string]string{
		"NODE_SMOKE": "node", "UPGRADE_SHORT": "upgrade", "FEDERATION_SHORT": "federation", "APPLICATION_SHORT": "applications", `E2E_\w+`: "cluster",
	} {
		lists, tests := findAll(`(?m)^`+variables+` *:= (.*)`, makefile), listTests(t, "scripts/test/"+dir)
		if len(lists) == 0 {
			t.Errorf("the Makefile has no variable %s", variables)
		}
		for _, name := range findAll(`([^|]+)`, strings.Join(lists, "|")) {
			if !slices.ContainsFunc(tests, regexp.MustCompile("^Test"+name+"$").MatchString) {
				t.Errorf("the Makefile selects Test%s, but scripts/test/%s has no such test", name, dir)
			}
		}
	}
}

// The registrar's packages whose tests start an API server are in their own tier. In the first tier they would pass in
// .ci/run, which builds the API server earlier, but `make test` would fail in a fresh clone.
func TestAPIServerTestsAreListed(t *testing.T) {
	t.Parallel()
	listed := findAll(`([a-z/]+)`, strings.Join(findAll(`(?m)^KUBERNETES_TESTS *:=((?:.*\\\n)*.*)`, readText(t, repo.Path("Makefile"))), " "))
	root := repo.Path("registrar/internal")
	err := filepath.WalkDir(root, func(path string, _ fs.DirEntry, err error) error {
		if err != nil || !strings.HasSuffix(path, "_test.go") || !strings.Contains(readText(t, path), "apiservertest.Start") {
			return err
		}
		if dir := strings.TrimPrefix(filepath.Dir(path), root+"/"); !slices.Contains(listed, dir) {
			t.Errorf("add %s to KUBERNETES_TESTS in the Makefile", dir)
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
}

func listTests(t *testing.T, dir string) []string {
	t.Helper()
	files, err := filepath.Glob(repo.Path(dir + "/*_test.go"))
	if err != nil {
		t.Fatal(err)
	}
	var tests []string
	for _, file := range files {
		tests = append(tests, findAll(`(?m)^func (Test\w+)\(`, readText(t, file))...)
	}
	return tests
}
