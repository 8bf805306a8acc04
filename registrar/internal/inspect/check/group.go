package check

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/portolan-mesh/portolan/registrar/internal/inspect/text"
)

// groupByNode condenses a cluster's results for display. If there are more than text.MaxNamed nodes, nodes with the
// same result share a line.
func groupByNode(checks []Result) []Result {
	all := map[string]bool{}
	for _, c := range checks {
		all[c.Node.Name] = true
	}
	delete(all, "") // cluster-wide checks
	if len(all) <= text.MaxNamed {
		return checks
	}
	var out []Result
	nodes := map[string][]string{} // by result
	for _, c := range checks {
		for _, line := range c.splitLines() {
			result := line.groupKey()
			if nodes[result] == nil {
				out = append(out, line)
			}
			nodes[result] = append(nodes[result], c.Node.Name)
		}
	}
	for i, c := range out {
		if on := slices.Compact(nodes[c.groupKey()]); len(on) > 1 { // a node may have the same problem twice
			out[i] = c.sharedBy(on)
		}
	}
	return out
}

// splitLines returns a result for each problem and each warning, or the result itself if it has none. The last result
// gets the notes.
func (c Result) splitLines() []Result {
	if c.Health() == Healthy {
		return []Result{c}
	}
	var lines []Result
	for _, f := range c.Problems {
		lines = append(lines, Result{Name: c.Name, ID: c.ID, Node: c.Node, Reason: c.Reason, Problems: []Finding{f}})
	}
	for _, f := range c.Warnings {
		lines = append(lines, Result{Name: c.Name, ID: c.ID, Node: c.Node, Warnings: []Finding{f}})
	}
	lines[len(lines)-1].Notes = c.Notes
	return lines
}

// groupKey returns a key that is equal for nodes with the same result.
func (c Result) groupKey() string {
	return fmt.Sprintf("%q %q %q %q %q", c.nameOnNode(), c.Found, cmp.Or(c.Reason, fmt.Sprint(c.Problems)), c.Warnings, c.Notes)
}

// nameOnNode returns the check's name without the node prefix.
func (c Result) nameOnNode() string { return cmp.Or(c.ID, c.Name) }

// sharedBy returns a result of splitLines as shared by several nodes. It lists the nodes unless the result is a plain ok.
func (c Result) sharedBy(nodes []string) Result {
	c.Name = fmt.Sprintf("%d nodes %s", len(nodes), c.nameOnNode())
	names := " (" + text.JoinNames(nodes) + ")"
	switch {
	case len(c.Problems) > 0:
		c.Problems[0].Cause += names
	case len(c.Warnings) > 0:
		c.Warnings[0].Cause += names
	case c.Found != "":
		c.Found += names
	}
	return c
}
