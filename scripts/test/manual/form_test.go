package manual

import (
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// budget limits the words of prose in a directory of docs, and on each of its pages.
type budget struct{ total, perPage int }

// The directories that people read from start to end stay within their budgets. README and the index count toward start.
func TestBudgets(t *testing.T) {
	t.Parallel()
	const fix = "move exceptions to the reference or remove repetition, but do not compress sentences"
	budgets := map[string]budget{
		"start": {2300, 900}, "concepts": {4000, 800}, "guides": {13000, 900}, "operate": {7000, 2500},
	}
	totals := map[string]int{}
	for _, p := range slices.DeleteFunc(readPages(t, "README.md", "docs/README.md", "docs/*/*.md"), page.isGenerated) {
		layer, words := filepath.Base(filepath.Dir(p.path)), countWords(p.extractProse())
		if layer == "." || layer == "docs" {
			layer = "start"
		}
		limit, isLimited := budgets[layer]
		if !isLimited {
			continue
		}
		if totals[layer] += words; words > limit.perPage {
			t.Errorf("%s has %d words, and may have %d: %s", p.path, words, limit.perPage, fix)
		}
	}
	for layer, words := range totals {
		if t.Logf("%s: %d words", layer, words); words > budgets[layer].total {
			t.Errorf("docs/%s has %d words, and may have %d: %s", layer, words, budgets[layer].total, fix)
		}
	}
}

// README is short even if its commands and tables count.
func TestLengthOfREADME(t *testing.T) {
	t.Parallel()
	if words := len(strings.Fields(readPages(t, "README.md")[0].text)); words >= 800 {
		t.Errorf("README.md has %d words by wc -w, and must have fewer than 800", words)
	}
}

// No table cell has more than 30 words.
func TestTableCells(t *testing.T) {
	t.Parallel()
	for _, p := range readPages(t, "README.md", "docs/README.md", "docs/*/*.md") {
		for _, row := range regexp.MustCompile(`(?m)^ *\|.*`).FindAllString(p.extractProse(), -1) {
			for cell := range strings.SplitSeq(strings.ReplaceAll(row, `\|`, " "), "|") {
				if words := countWords(cell); words > 30 {
					t.Errorf("%s: a cell has %d words, so use a heading or a list instead: %.60s", p.path, words, cell)
				}
			}
		}
	}
}

// A guide has prerequisites, commands, their output, a way to undo them, and at most three caveats.
func TestShapeOfGuides(t *testing.T) {
	t.Parallel()
	for _, p := range readPages(t, "docs/guides/*.md") {
		for _, part := range []string{"\n## Before you begin\n", "```sh\n", "```text\n", "\n## Undo\n"} {
			if !strings.Contains(p.text, part) {
				t.Errorf("%s lacks %q", p.path, strings.TrimSpace(part))
			}
		}
		_, caveats, _ := strings.Cut(p.extractProse(), "\n## Caveats\n")
		caveats, _, _ = strings.Cut(caveats, "\n## ")
		if count := strings.Count(caveats, "\n- "); count > 3 {
			t.Errorf("%s has %d caveats: keep three, and move the others to the reference", p.path, count)
		}
	}
}

// The notes of a release start with what an upgrade interrupts and what the user must do.
func TestShapeOfReleaseNotes(t *testing.T) {
	t.Parallel()
	want := []string{"## Disruptions", "## Required actions"}
	for _, p := range readPages(t, "docs/releases/*.md") {
		if got := regexp.MustCompile(`(?m)^## .*`).FindAllString(p.extractProse(), len(want)); !slices.Equal(got, want) {
			t.Errorf("%s starts with %q instead of %q", p.path, got, want)
		}
	}
}
