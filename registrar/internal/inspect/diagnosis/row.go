package diagnosis

import (
	"cmp"
	"fmt"
	"time"

	"github.com/portolan-mesh/portolan/registrar/internal/inspect/traffic"
	"github.com/portolan-mesh/portolan/registrar/internal/record/outcome"
)

// Row is one cause at one port, for all nodes and callers.
type Row struct {
	Verdict

	Kind Kind
	// Port is the called port. For a Cause without calls, it is the first of the cause's ports, if any.
	Port Port
	// Cause is the most severe of the row's causes, with the Callers of all. It is nil if only the calls show the problem.
	Cause *Cause
	// Affected counts the calls that failed or were refused, out of Total calls to the port. Total is 0 if it is unknown.
	Affected, Total uint64
	// Callers counts the affected calls by caller, and Failures counts the failed ones by kind.
	Callers  map[string]uint64
	Failures map[outcome.Failure]uint64
	// IsListed is set if the console shows the row as needing attention. That includes some of check's notes.
	IsListed bool
	// Symptoms are the application errors that the row probably causes, the nearest first. Only timing links them, so each
	// also has its own row, whose Origin is the port of this row.
	Symptoms []Row
	Origin   Port

	// age is the Age of the newest affected flow.
	age time.Duration
}

// IsRefusal reports whether the mesh has stopped the calls on purpose, so that they do not count as failed.
func (r Row) IsRefusal() bool {
	return r.Kind == Denied || r.Kind == Limited || outcome.IsDenial(string(r.Kind))
}

// DescribeReason returns a short phrase that says why the calls failed or were refused.
func (r Row) DescribeReason() string {
	switch {
	case r.Kind == Denied:
		return outcome.DescribeReason(outcome.ReasonNotAllowed)
	case r.Kind == Limited:
		return outcome.DescribeReason(outcome.ReasonRateLimited)
	case r.Kind == Waiting:
		return "calls " + outcome.DelayDescription
	case r.IsRefusal():
		return outcome.DescribeReason(string(r.Kind))
	}
	return cmp.Or(cmp.Or(traffic.SortByCount(r.Failures)...), outcome.Failure(r.Kind)).Describe()
}

// FormatShare returns the affected calls, as in "3 of 90 calls".
func (r Row) FormatShare() string {
	noun := "calls"
	if max(r.Affected, r.Total) == 1 {
		noun = "call"
	}
	if r.Total == 0 {
		return fmt.Sprintf("%d %s", r.Affected, noun)
	}
	return fmt.Sprintf("%d of %d %s", r.Affected, r.Total, noun)
}

// compareRows puts the most severe rows first, and causes before an application's errors. It ignores the numbers, so that a
// list does not move between refreshes.
func compareRows(a, b Row) int {
	return cmp.Or(cmp.Compare(b.Severity, a.Severity), cmp.Compare(a.rank(), b.rank()), cmp.Compare(a.Port.Service, b.Port.Service),
		traffic.ComparePorts(a.Port.Number, b.Port.Number), cmp.Compare(a.Kind, b.Kind))
}

func (r Row) rank() int {
	switch {
	case r.Kind == Application && len(r.Symptoms) == 0:
		return 4
	case r.Kind == Application:
		return 3
	case len(r.Symptoms) > 0:
		return 0
	case r.Kind == Fault: // someone has asked for it
		return 2
	}
	return 1
}
