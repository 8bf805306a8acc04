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

// followCurrent is like follow, but does not accept a forwarding page.
func (known targets) followCurrent(l link) error {
	if isForwarding(l.path) && strings.HasSuffix(l.path, ".md") {
		return fmt.Errorf("%s only forwards old links: use the current page", l.path)
	}
	return known.follow(l)
}

// grepPaths returns the paths of pages that the files outside docs mention, by the file's name. It searches a commit, or the
// working tree if tree is --untracked.
func grepPaths(t *testing.T, tree string, excluded ...string) map[string][]link {
	t.Helper()
	args := []string{"grep", "-IoE", "-e", `docs/[a-zA-Z0-9./-]+\.md(#[a-z0-9-]+)?`, tree, "--", ":!docs", ":!scripts/test/manual"}
	found, pattern := map[string][]link{}, regexp.MustCompile(`(?m)^(.*):(docs/[^#\n]*)#?(.*)$`)
	for _, match := range pattern.FindAllStringSubmatch(runGit(t, append(args, excluded...)...), -1) {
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
			if err := known.followCurrent(l); err != nil {
				t.Errorf("%s: %v", p.path, err)
			}
		}
	}
}

// The same holds for the paths in messages, comments and manifests. Recordings of earlier releases keep their paths.
func TestPathsInCode(t *testing.T) {
	t.Parallel()
	known := targets{}
	for file, links := range grepPaths(t, "--untracked", ":!testdata/releases/*/*", ":!*/testdata/v0.*", ":!*release_test.go") {
		for _, l := range links {
			if err := known.followCurrent(l); err != nil {
				t.Errorf("%s: %v", file, err)
			}
		}
	}
}

// keepsHeadings reports whether links to the file's headings must outlast a release.
func (p page) keepsHeadings() bool {
	return strings.HasSuffix(p.path, ".md") && !p.isGenerated() && p.path != "docs/releases/unreleased.md"
}

// The pages of every release still exist, and so do the anchors that its programs print. The latest release also keeps all
// its headings. If you move one, leave an <a id="..."> with a link to the new place.
func TestPublishedLinks(t *testing.T) {
	t.Parallel()
	known, commits := targets{}, readPages(t, "testdata/releases/*/commit")
	for i, file := range commits {
		commit := strings.TrimSpace(file.text)
		var links []link
		for path := range strings.FieldsSeq(runGit(t, "ls-tree", "-r", "--name-only", commit, "docs")) {
			links = append(links, link{path: path})
			if p := (page{path: path}); i == len(commits)-1 && p.keepsHeadings() {
				p.text = runGit(t, "show", commit+":"+path)
				for _, anchor := range p.listAnchors() {
					links = append(links, link{path, anchor})
				}
			}
		}
		if len(links) > 0 { // v0.1.0 has no manual
			for _, printed := range grepPaths(t, commit, ":!*.md", ":!*_test.go") {
				links = append(links, printed...)
			}
		}
		for _, l := range links {
			if err := known.follow(l); err != nil {
				t.Errorf("published by %.8s: %v", commit, err)
			}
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
