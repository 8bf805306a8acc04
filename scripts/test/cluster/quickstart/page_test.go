package quickstart

import (
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/portolan-mesh/portolan/scripts/harness/page"
	"github.com/portolan-mesh/portolan/scripts/harness/repo"
)

// step is an sh block of a page.
type step struct {
	heading, script string
	// sample is the text block that follows the sh block, if there is one.
	sample string
}

func parseSteps(text string) (steps []step) {
	for _, block := range page.ParseBlocks(text) {
		switch {
		case block.Language == "sh":
			steps = append(steps, step{heading: block.Heading, script: block.Text})
		case block.Language == "text" && len(steps) > 0 && steps[len(steps)-1].heading == block.Heading:
			steps[len(steps)-1].sample += block.Text
		}
	}
	return steps
}

// document holds the steps of a page that have not run yet.
type document struct {
	path  string
	steps []step
}

func readDocument(t *testing.T, path string) *document {
	t.Helper()
	text, err := os.ReadFile(repo.Path(path))
	if err != nil {
		t.Fatal(err)
	}
	return &document{path, parseSteps(string(text))}
}

// take removes and returns the next step, which must be under this heading.
func (d *document) take(t *testing.T, heading string) step {
	t.Helper()
	if !d.isAt(heading) {
		t.Fatalf("%s: the next sh block is not under %q: %+v", d.path, heading, d.steps)
	}
	next := d.steps[0]
	d.steps = d.steps[1:]
	return next
}

func (d *document) isAt(heading string) bool {
	return len(d.steps) > 0 && d.steps[0].heading == heading
}

func (d *document) wantFinished(t *testing.T) {
	t.Helper()
	if len(d.steps) > 0 {
		t.Errorf("%s: the test omits these steps: %+v", d.path, d.steps)
	}
}

// varyingPattern matches what differs between runs: the suffix of a Deployment's pod, a UUID, a number such as 1.2k, or a time.
var varyingPattern = regexp.MustCompile(`-[b-df-hj-np-tv-z2-9]{6,10}-[b-df-hj-np-tv-z2-9]{5}\b|\b[0-9a-f]{8}-[0-9a-f-]{27}\b|<?\b\d(?:T?[\d.:])*(?:k\b)?`)

func normalizeLine(line string) string {
	return strings.Join(strings.Fields(varyingPattern.ReplaceAllString(line, "#")), " ")
}

// listMissingLines returns the lines of the sample that are not in the output. It ignores their order, because tables
// are sorted by measurements.
func (s step) listMissingLines(output string) (missing []string) {
	printed := []string{"..."}
	for line := range strings.Lines(output) {
		printed = append(printed, normalizeLine(line))
	}
	for line := range strings.Lines(s.sample) {
		if !slices.Contains(printed, normalizeLine(line)) {
			missing = append(missing, line)
		}
	}
	return missing
}

// A sample belongs to the preceding sh block of its section. It may differ from the output in numbers, pod names and
// spacing, but not in words.
func TestSamples(t *testing.T) {
	steps := parseSteps("## A\n```sh\nfirst\n```\n## B\n```text\ndiagram\n```\n```sh\n## comment\n```\nText\n```text\n" +
		"web-6b67d9d66c-2bsfp  <0.1  allowed\n...\npayments-v2 12:00:01.5\nweb refused\n```\n")
	if len(steps) != 2 || steps[0] != (step{heading: "## A", script: "first\n"}) || steps[1].heading != "## B" {
		t.Fatalf("the steps are %+v", steps)
	}
	missing := steps[1].listMissingLines("payments-v3 14:05:12.041\nweb-57ff9b888-4hnps 25.0 allowed\nweb allowed\n")
	if d := cmp.Diff([]string{"payments-v2 12:00:01.5\n", "web refused\n"}, missing); d != "" {
		t.Errorf("missing lines (-want +got):\n%s", d)
	}
}
