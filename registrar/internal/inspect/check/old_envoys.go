package check

import (
	"fmt"
	"time"

	"github.com/portolan-mesh/portolan/registrar/internal/inspect/status"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/text"
)

// oldEnvoyWarningAge is how long an old Envoy is only a note. A deadline is mentioned from that long before it.
const oldEnvoyWarningAge = 7 * 24 * time.Hour

// checkOldEnvoys names the node's old Envoys, and says what would close their connections.
func checkOldEnvoys(f NodeFacts) *Result {
	if len(f.Status.OldEnvoys) == 0 {
		return nil
	}
	out := &Result{}
	for _, e := range f.Status.OldEnvoys {
		where := e.FormatName() + " on " + f.Status.Node
		fix := "when these connections may close, reset them with `kubectl portolan reconnect --outdated --node " + f.Status.Node + "`"
		if len(e.Holders) == 0 && e.Problem == "" {
			fix = ""
		}
		found := Finding{Cause: "the old Envoy " + where + " was replaced at " + status.FormatMoment(e.Since), Detail: e.DescribeHolders(), Fix: fix}
		if e.Closing.Start.Sub(f.Now) < oldEnvoyWarningAge {
			found.Detail = text.JoinParts("; ", found.Detail, e.DescribeClosing())
		}
		switch age := f.Now.Sub(e.Since); {
		case age >= oldEnvoyWarningAge:
			found.Cause = fmt.Sprintf("an old Envoy has had no security fix for %d days: %s", age/(24*time.Hour), where)
			out.Warnings = append(out.Warnings, found)
		case e.Closing.Reason != "" && !e.Closing.IsDeadline:
			found.Cause = "an old Envoy must close its connections: " + where
			out.Warnings = append(out.Warnings, found)
		default:
			out.Notes = append(out.Notes, found.toNote())
		}
		if upgrade := describeUpgrade(e, f.Status.Node); upgrade != "" && fix != "" {
			out.Notes = append(out.Notes, Finding{Cause: upgrade}.toNote())
		}
	}
	return out
}

// describeUpgrade says which upgrade would close the Envoy's connections, or returns "".
func describeUpgrade(e status.OldEnvoy, node string) string {
	resets := " would reset the connections of " + e.Name + " on " + node
	switch {
	case e.IsLastAllowed:
		return "the next upgrade or replacement of the data plane" + resets + ", because a node keeps only two old Envoys"
	case e.IsFromPrevious:
		return "an upgrade to the next release" + resets + ", because only an Envoy of the previous release may stay"
	}
	return ""
}

// mergeOldEnvoys limits the lines, because after an upgrade every node can have some.
func mergeOldEnvoys(results []Result, nodes int) Result {
	out := mergeFindings(results, nodes)
	out.Warnings, out.Notes = limitLines(out.Warnings), limitNotes(out.Notes)
	return out
}
