package manual

import (
	"fmt"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/portolan-mesh/portolan/scripts/harness/repo"
)

// targets caches the anchors of the files that links lead to.
type targets map[string][]string

// follow returns an error unless a link leads to a file, and to an anchor in that file.
func (known targets) follow(l link) error {
	if _, err := os.Stat(repo.Path(l.path)); err != nil || l.anchor == "" {
		return err
	}
	if known[l.path] == nil {
		text, err := os.ReadFile(repo.Path(l.path))
		if err != nil {
			return err
		}
		known[l.path] = page{l.path, string(text)}.listAnchors()
	}
	if !slices.Contains(known[l.path], l.anchor) {
		return fmt.Errorf("%s has no heading #%s", l.path, l.anchor)
	}
	return nil
}

// grepPaths returns the paths of pages that the files outside docs mention, by the file's name. It skips the recordings of
// earlier releases, whose messages refer to those releases' docs.
func grepPaths(t *testing.T) map[string][]link {
	t.Helper()
	out := runGit(t, "grep", "--untracked", "-IoE", "-e", `docs/[a-zA-Z0-9./-]+\.md(#[a-z0-9-]+)?`, "--",
		":!docs", ":!scripts/test/manual", ":!testdata/releases/*/*")
	found, pattern := map[string][]link{}, regexp.MustCompile(`(?m)^(.*):(docs/[^#\n]*)#?(.*)$`)
	for _, match := range pattern.FindAllStringSubmatch(out, -1) {
		found[match[1]] = append(found[match[1]], link{match[2], match[3]})
	}
	return found
}

// Every relative link in the manual leads to a file, and to a heading in that file.
func TestLinks(t *testing.T) {
	t.Parallel()
	known := targets{}
	for _, p := range readPages(t, "README.md", "docs/*.md", "docs/*/*.md", ".github/*.md", "scripts/lab/*.md", "testdata/*/*.md") {
		for _, l := range p.listLinks() {
			if err := known.follow(l); err != nil {
				t.Errorf("%s: %v", p.path, err)
			}
		}
	}
}

// The same holds for the paths in messages, comments and manifests.
func TestPathsInCode(t *testing.T) {
	t.Parallel()
	known := targets{}
	for file, links := range grepPaths(t) {
		for _, l := range links {
			if err := known.follow(l); err != nil {
				t.Errorf("%s: %v", file, err)
			}
		}
	}
}

// The docs directory has only the index, the directories of pages and the images.
func TestTopLevel(t *testing.T) {
	t.Parallel()
	entries, err := os.ReadDir(repo.Path("docs"))
	if err != nil {
		t.Fatal(err)
	}
	for _, entry := range entries {
		if !entry.IsDir() && entry.Name() != "README.md" {
			t.Errorf("move docs/%s into a directory", entry.Name())
		}
	}
}

// The index lists every page.
func TestIndex(t *testing.T) {
	t.Parallel()
	listed := readPages(t, "docs/README.md")[0].listLinks()
	for _, p := range readPages(t, "docs/*/*.md") {
		if !slices.ContainsFunc(listed, func(l link) bool { return l.path == p.path }) {
			t.Errorf("docs/README.md has no link to %s", p.path)
		}
	}
}

// Every test that the manual names exists, so that a page cannot cite a deleted test as evidence.
func TestNamedTests(t *testing.T) {
	t.Parallel()
	declared := strings.Split(runGit(t, "grep", "--untracked", "-hoE", `^func Test\w+`, "--", "*_test.go"), "\n")
	name := regexp.MustCompile("`(Test[A-Z]\\w*)[`/]")
	for _, p := range readPages(t, "docs/contributing/*.md", "docs/reference/*.md") {
		for _, match := range name.FindAllStringSubmatch(p.extractProse(), -1) {
			if !slices.Contains(declared, "func "+match[1]) {
				t.Errorf("%s names %s, which does not exist", p.path, match[1])
			}
		}
	}
}
