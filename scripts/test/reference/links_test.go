package reference

import (
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/portolan-mesh/portolan/scripts/harness/repo"
)

// Every relative link in the manual leads to a file, and to a heading in that file.
func TestLinks(t *testing.T) {
	t.Parallel()
	link := regexp.MustCompile(`\]\(([^):#]*)(?:#([^)]*))?\)`)
	for _, pattern := range []string{"README.md", "docs/*/*.md", ".github/*.md", "scripts/lab/*.md", "testdata/releases/*.md"} {
		pages, err := filepath.Glob(repo.Path(pattern))
		if err != nil || len(pages) == 0 {
			t.Fatalf("no page matches %s: %v", pattern, err)
		}
		for _, page := range pages {
			for _, match := range link.FindAllStringSubmatch(readProse(t, page), -1) {
				target, anchor := page, match[2]
				if match[1] != "" {
					target = filepath.Join(filepath.Dir(page), match[1])
				}
				if _, err := os.Stat(target); err != nil {
					t.Errorf("%s: %v", page, err)
				} else if anchor != "" && !slices.Contains(listAnchors(t, target), anchor) {
					t.Errorf("%s: %s has no heading #%s", page, filepath.Base(target), anchor)
				}
			}
		}
	}
}

// readProse returns a page without its code blocks.
func readProse(t *testing.T, page string) string {
	t.Helper()
	var prose strings.Builder
	for i, part := range strings.Split(readText(t, page), "```") {
		if i%2 == 0 {
			prose.WriteString(part)
		}
	}
	return prose.String()
}

// listAnchors returns the anchors that GitHub gives to the headings of a page.
func listAnchors(t *testing.T, page string) []string {
	t.Helper()
	punctuation := regexp.MustCompile(`[^\w -]`)
	var anchors []string
	for line := range strings.Lines(readProse(t, page)) {
		if strings.HasPrefix(line, "#") {
			title := punctuation.ReplaceAllString(strings.TrimLeft(line, "# "), "")
			anchors = append(anchors, strings.ReplaceAll(strings.ToLower(title), " ", "-"))
		}
	}
	return anchors
}
