package reference

import (
	"maps"
	"path"
	"regexp"
	"slices"
	"strings"
	"testing"

	markdown "github.com/portolan-mesh/portolan/scripts/harness/page"
	"github.com/portolan-mesh/portolan/scripts/harness/repo"
)

// generatedTable matches a generated table in a page that is otherwise edited directly. The groups are the first marker,
// its arguments, and the last marker.
var generatedTable = regexp.MustCompile(`(?s)(<!-- make generate:([^>]*)-->\n).*?(<!-- end of generated table -->\n)`)

// fillTables returns a page with the result of render between each pair of markers. render gets the marker's arguments.
func fillTables(t *testing.T, page string, render func(args []string) string) string {
	t.Helper()
	text := readText(t, repo.Path(page))
	if count := strings.Count(text, "<!-- make generate:"); count == 0 || count != len(generatedTable.FindAllString(text, -1)) {
		t.Fatalf("%s has no generated table, or a table lacks its last marker", page)
	}
	return generatedTable.ReplaceAllStringFunc(text, func(old string) string {
		groups := generatedTable.FindStringSubmatch(old)
		return groups[1] + "\n" + render(strings.Fields(groups[2])) + "\n" + groups[3]
	})
}

// list holds the cells of each item that the code defines, by the item's name.
type list map[string][]string

// fillPage distributes the items over the generated tables of a page. The arguments of a table's marker are patterns for
// path.Match, in the order of the rows. Each item goes to the first pattern that matches its name.
func (l list) fillPage(t *testing.T, page string, columns ...string) string {
	t.Helper()
	unlisted := maps.Clone(l)
	text := fillTables(t, page, func(patterns []string) string {
		var rows table
		for _, pattern := range patterns {
			count := len(unlisted)
			for _, name := range slices.Sorted(maps.Keys(unlisted)) {
				// A malformed pattern matches nothing, which is reported below.
				if isMatch, _ := path.Match(pattern, name); isMatch {
					rows.addRow(unlisted[name]...)
					delete(unlisted, name)
				}
			}
			if len(unlisted) == count {
				t.Errorf("%s: %s matches nothing in the code; remove it from its marker", page, pattern)
			}
		}
		return renderHeader(columns...) + linkPages(t, rows.String())
	})
	for _, name := range slices.Sorted(maps.Keys(unlisted)) {
		t.Errorf("%s: add %s to the marker of a table, and run make generate", page, name)
	}
	return text
}

func renderHeader(columns ...string) string {
	return "| " + strings.Join(columns, " | ") + " |\n" + strings.Repeat("|---", len(columns)) + "|\n"
}

// linkPages replaces the paths of pages, as comments spell them, with links from a reference page. The text of a link is the
// heading to which it leads.
func linkPages(t *testing.T, text string) string {
	t.Helper()
	return regexp.MustCompile(`docs/[\w/-]+\.md(#[\w-]+)?`).ReplaceAllStringFunc(text, func(target string) string {
		page, anchor, _ := strings.Cut(target, "#")
		for _, heading := range regexp.MustCompile(`(?m)^#+ (.*)`).FindAllStringSubmatch(readText(t, repo.Path(page)), -1) {
			if anchor == "" || anchor == markdown.FormatAnchor(heading[1]) {
				return "[" + heading[1] + "](" + strings.NewReplacer("docs/reference/", "", "docs/", "../").Replace(target) + ")"
			}
		}
		t.Errorf("a comment refers to %s, but the page has no such heading", target)
		return target
	})
}

func capitalize(text string) string {
	if text == "" {
		return ""
	}
	return strings.ToUpper(text[:1]) + text[1:]
}
