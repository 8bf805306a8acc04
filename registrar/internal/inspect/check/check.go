package check

import (
	"encoding/json"
	"fmt"
	"io"
	"slices"
	"strings"
	"text/tabwriter"

	"github.com/portolan-mesh/portolan/registrar/internal/inspect/kubectl"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/status"
)

// Result is the outcome of one check.
type Result struct {
	// Name is the check's ID, after the node's name if Node is set.
	Name string `json:"name"`
	// Found is additional information, such as a version.
	Found string `json:"found,omitempty"`
	// Problems lists what breaks calls, pod starts or access rules, each with its fix. It is empty if the check passed.
	Problems []string `json:"problems,omitempty"`
	// Warnings lists what needs attention but does not fail the check, each with its fix.
	Warnings []string `json:"warnings,omitempty"`
	// Notes list facts that need no action.
	Notes []status.Note `json:"notes,omitempty"`

	// The following ten fields hold what the merges of released checks need from a node. Add no others.
	Accounts  []AccountUse            `json:"accounts,omitempty"`
	Keys      []KeyUse                `json:"keys,omitempty"`
	Plaintext []status.PlaintextCount `json:"plaintext,omitempty"`
	Uncounted []string                `json:"uncounted,omitempty"`
	// Refusals names the pods' ports that refuse callers, and those callers. Suspects holds, for each port with failed calls,
	// the Refusals that could explain them. referToCallers compares them.
	Refusals    []string              `json:"refusals,omitempty"`
	Suspects    map[string][]string   `json:"suspects,omitempty"`
	RouteAccess []RouteAccess         `json:"routeAccess,omitempty"`
	Unmarked    []status.UnmarkedPort `json:"unmarked,omitempty"`
	Skips       []RouteSkip           `json:"skips,omitempty"`
	// HeadlessSelectors holds the selector of each headless Service, by namespace/name.
	HeadlessSelectors map[string]string `json:"headlessSelectors,omitempty"`

	// Node is the cluster node that was checked. It is empty for a cluster-wide check, and when the command runs on the
	// node itself.
	Node kubectl.Node `json:"-"`
}

// NewResult returns a result with the given problems. Empty problems are ignored.
func NewResult(name string, problems ...string) Result {
	c := Result{Name: name}
	for _, p := range problems {
		if p != "" {
			c.Problems = append(c.Problems, p)
		}
	}
	return c
}

// NewWarning returns a result that passes with a warning.
func NewWarning(name, text string) Result {
	return Result{Name: name, Warnings: []string{status.OneLine(text)}}
}

// foundWarning starts the field "found" of a result with a warning. Earlier releases have no field "warnings", so their
// registrars write a warning there, and their plugins look for it there.
const foundWarning = "with a warning: "

// foundUntested starts the field "found" of a check that had nothing to test.
const foundUntested = "not tested, because "

// IsUntested reports whether the check has neither passed nor found anything.
func (c Result) IsUntested() bool {
	return c.Health() == Healthy && strings.HasPrefix(c.Found, foundUntested)
}

// plainResult is a Result without its JSON methods.
type plainResult Result

// MarshalJSON implements json.Marshaler.
func (c Result) MarshalJSON() ([]byte, error) {
	if c.Found == "" && c.Health() == Warning {
		c.Found = foundWarning + strings.Join(c.Warnings, "; ")
	}
	return json.Marshal(plainResult(c))
}

// UnmarshalJSON implements json.Unmarshaler.
func (c *Result) UnmarshalJSON(data []byte) error {
	if err := json.Unmarshal(data, (*plainResult)(c)); err != nil {
		return err
	}
	if text, ok := strings.CutPrefix(c.Found, foundWarning); ok {
		c.Found = ""
		if len(c.Warnings) == 0 {
			c.Warnings = []string{text}
		}
	}
	return nil
}

// Print writes a line for each problem, warning and note and for each check that has neither problems nor warnings,
// followed by a summary.
func Print(w io.Writer, results []Result) error {
	t := tabwriter.NewWriter(w, 0, 4, 2, ' ', 0)
	for _, c := range GroupByNode(results) {
		printLine := func(label, text string) {
			fmt.Fprintf(t, "%s\t%s\n", status.OneLine(c.Name), status.OneLine(label+text))
		}
		if c.IsUntested() {
			printLine("", c.Found)
		} else if c.Health() == Healthy {
			printLine("ok ", c.Found)
		}
		for _, text := range c.Problems {
			printLine("FAILED: ", text)
		}
		for _, text := range c.Warnings {
			printLine("warning: ", text)
		}
		for _, n := range c.Notes {
			printLine("note: ", n.String())
		}
	}
	fmt.Fprintf(t, "\n%s\n", formatSummary(results))
	return t.Flush()
}

// formatSummary omits counts of zero, so that a search of the output for "failed" or "warning" finds only real ones.
func formatSummary(results []Result) string {
	untested := len(results) - len(slices.DeleteFunc(slices.Clone(results), Result.IsUntested))
	text := fmt.Sprintf("%s: %d passed", Summarize(results), Count(results, Healthy)-untested)
	if untested > 0 {
		text += fmt.Sprintf(", %d not tested", untested)
	}
	if n := Count(results, Warning); n > 0 {
		text += fmt.Sprintf(", %d with warnings", n)
	}
	if n := Count(results, Failing); n > 0 {
		text += fmt.Sprintf(", %d failed", n)
	}
	return text
}
