package workflows

import (
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"go.yaml.in/yaml/v3"

	"github.com/portolan-mesh/portolan/scripts/harness/repo"
)

type workflow struct {
	Jobs map[string]job
}

type job struct {
	Strategy struct{ Matrix struct{ Step []string } }
	With     struct{ Step string } // the input of make.yml
	Steps    []struct{ Run string }
}

// listTargets returns the make targets that the job runs, directly or through make.yml.
func (j job) listTargets() []string {
	steps := slices.Clone(j.Strategy.Matrix.Step)
	if j.With.Step != "${{ matrix.step }}" {
		steps = append(steps, j.With.Step)
	}
	for _, step := range j.Steps {
		steps = append(steps, findAll(`(?m)(?:^|[\s;&|])make (.*)`, step.Run)...)
	}
	// Flags, make variables and shell variables are not targets.
	return slices.DeleteFunc(strings.Fields(strings.Join(steps, " ")), func(word string) bool {
		return strings.HasPrefix(word, "-") || strings.ContainsAny(word, "=$")
	})
}

// update is an entry of dependabot.yml.
type update struct {
	Ecosystem   string `yaml:"package-ecosystem"`
	Directories []string
	Allow       []allowRule
}

type allowRule struct {
	Name string `yaml:"dependency-name"`
}

func (u update) coversModule(dir string) bool {
	return u.Ecosystem == "gomod" && slices.ContainsFunc(u.Directories, func(pattern string) bool {
		matched, err := path.Match(pattern, dir)
		return err == nil && matched
	})
}

func (u update) allowsTool(tool string) bool {
	return slices.ContainsFunc(u.Allow, func(r allowRule) bool { return strings.HasPrefix(tool+"/", r.Name+"/") })
}

// Every target that a workflow runs is in the Makefile.
func TestTargetsExist(t *testing.T) {
	t.Parallel()
	defined := findAll(`(?m)^([a-z0-9-]+):(?:[^=]|$)`, readText(t, repo.Path("Makefile")))
	files, err := filepath.Glob(repo.Path(".github/workflows/*.y*ml"))
	if err != nil {
		t.Fatal(err)
	}
	found := 0
	for _, file := range files {
		for name, j := range readYAML[workflow](t, file).Jobs {
			for _, target := range j.listTargets() {
				found++
				if !slices.Contains(defined, target) {
					t.Errorf("%s: job %s runs make %s, but the Makefile has no such target", filepath.Base(file), name, target)
				}
			}
		}
	}
	if found == 0 {
		t.Error("the test found no target in the workflows")
	}
}

// Dependabot sees every Go module. It also sees the tools of each tool module, which it skips unless they are allowed by name.
func TestDependabotCoversModules(t *testing.T) {
	t.Parallel()
	updates := readYAML[struct{ Updates []update }](t, repo.Path(".github/dependabot.yml")).Updates
	for _, dir := range listModules(t) {
		i := slices.IndexFunc(updates, func(u update) bool { return u.coversModule(dir) })
		if i < 0 {
			t.Errorf("add %s to the directories of a gomod entry in dependabot.yml", dir)
			continue
		}
		if dir == "/" {
			continue // the main module is not a tool module
		}
		directives := findAll(`(?m)^tool (\([^)]*|.*)`, readText(t, repo.Path(path.Join(dir, "go.mod"))))
		for _, tool := range findAll(`([^\s(]+)`, strings.Join(directives, " ")) {
			if !updates[i].allowsTool(tool) {
				t.Errorf("add the module of %s to the allow list for %s in dependabot.yml", tool, dir)
			}
		}
	}
}

// listModules returns the directory of each go.mod as Dependabot writes it, with "/" for the repository's root.
func listModules(t *testing.T) []string {
	t.Helper()
	var dirs []string
	err := fs.WalkDir(os.DirFS(repo.Path(".")), ".", func(name string, entry fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case entry.IsDir() && (name == "bin" || name == ".git"):
			return fs.SkipDir
		case entry.Name() == "go.mod":
			dirs = append(dirs, path.Dir("/"+name))
		}
		return nil
	})
	if err != nil || len(dirs) == 0 {
		t.Fatalf("found %d modules: %v", len(dirs), err)
	}
	return dirs
}

// findAll returns the first group of every match.
func findAll(pattern, text string) []string {
	var groups []string
	for _, match := range regexp.MustCompile(pattern).FindAllStringSubmatch(text, -1) {
		groups = append(groups, match[1])
	}
	return groups
}

func readText(t *testing.T, file string) string {
	t.Helper()
	data, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	return string(data)
}

func readYAML[T any](t *testing.T, file string) T {
	t.Helper()
	var value T
	if err := yaml.Unmarshal([]byte(readText(t, file)), &value); err != nil {
		t.Fatalf("%s: %v", file, err)
	}
	return value
}
