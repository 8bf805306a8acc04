package manual

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"unicode"

	markdown "github.com/portolan-mesh/portolan/scripts/harness/page"
	"github.com/portolan-mesh/portolan/scripts/harness/repo"
)

// page is a Markdown file.
type page struct {
	// path is relative to the repository's root.
	path, text string
}

// readPages returns the pages that match any of the patterns. Each pattern must match.
func readPages(t *testing.T, patterns ...string) (pages []page) {
	t.Helper()
	for _, pattern := range patterns {
		files, err := filepath.Glob(repo.Path(pattern))
		if err != nil || len(files) == 0 {
			t.Fatalf("no page matches %s: %v", pattern, err)
		}
		for _, file := range files {
			text, err := os.ReadFile(file)
			if err != nil {
				t.Fatal(err)
			}
			pages = append(pages, page{strings.TrimPrefix(file, repo.Path(".")+"/"), string(text)})
		}
	}
	return pages
}

// runGit returns the output of a git command in the repository.
func runGit(t *testing.T, args ...string) string {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), "git", args...)
	var errText strings.Builder
	cmd.Dir, cmd.Stderr = repo.Path("."), &errText
	out, err := cmd.Output()
	if err != nil {
		t.Fatalf("git %q: %v: %s", args, err, &errText)
	}
	return string(out)
}

// isGenerated reports whether `make generate` writes the page.
func (p page) isGenerated() bool {
	return slices.Contains([]string{"docs/reference/commands.md", "docs/reference/crds.md", "docs/reference/values.md"}, p.path)
}

// extractProse returns the page without its code blocks.
func (p page) extractProse() string {
	var prose strings.Builder
	isCode := false
	for line := range strings.Lines(p.text) {
		if strings.HasPrefix(strings.TrimSpace(line), "```") {
			isCode = !isCode
		} else if !isCode {
			prose.WriteString(line)
		}
	}
	return prose.String()
}

// listAnchors returns the anchors that GitHub gives to the page's headings.
func (p page) listAnchors() (anchors []string) {
	for line := range strings.Lines(p.extractProse()) {
		if strings.HasPrefix(line, "#") {
			anchors = append(anchors, markdown.FormatAnchor(strings.TrimLeft(line, "# ")))
		}
	}
	return anchors
}

// link is the target of a link.
type link struct{ path, anchor string }

// listLinks returns the page's relative links, with paths from the repository's root.
func (p page) listLinks() (links []link) {
	for _, match := range regexp.MustCompile(`\]\(([^):#]*)(?:#([^)]*))?\)`).FindAllStringSubmatch(p.extractProse(), -1) {
		path := p.path
		if match[1] != "" {
			path = filepath.Join(filepath.Dir(p.path), match[1])
		}
		links = append(links, link{path, match[2]})
	}
	return links
}

// countWords counts the words that a reader sees in prose, without link targets and markup.
func countWords(prose string) (count int) {
	visible := regexp.MustCompile(`\]\([^)]*\)`).ReplaceAllString(prose, "]")
	for word := range strings.FieldsSeq(strings.ReplaceAll(visible, "|", " ")) {
		if strings.ContainsFunc(word, func(r rune) bool { return unicode.IsLetter(r) || unicode.IsDigit(r) }) {
			count++
		}
	}
	return count
}

// Code, link targets and the rules of tables are not words.
func TestCountWords(t *testing.T) {
	t.Parallel()
	p := page{text: "# One\n\n- [Two three](a b.md)\n\n  ```sh\n  # no\n  ```\n\n|`four`|5|\n|---|---|\n"}
	if words, anchors := countWords(p.extractProse()), p.listAnchors(); words != 5 || !slices.Equal(anchors, []string{"one"}) {
		t.Errorf("got %d words and the anchors %q", words, anchors)
	}
}
