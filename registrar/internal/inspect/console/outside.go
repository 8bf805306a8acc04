package console

import (
	"context"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/portolan-mesh/portolan/registrar/internal/inspect/outside"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

const (
	// outsideInterval is the least time between readings of the outside calls, which search the sockets of every pod.
	outsideInterval = 10 * time.Second
	// outsideWindow is how long an outside call counts as recent.
	outsideWindow = 10 * time.Minute
)

// outsideView is an immutable snapshot of the calls that leave the mesh.
type outsideView struct {
	// rows are sorted by their key.
	rows []outsideRow
	// Problems say which nodes and pods are missing, and why.
	Problems []string
	// Time is zero before the first reading.
	Time time.Time
}

// outsideRow holds the calls of one workload to one outside port, over all nodes.
type outsideRow struct{ model.OutsideCalls }

// watchOutside reads the outside calls until ctx is canceled, but only while pages ask for them.
func (s *Server) watchOutside(ctx context.Context) {
	var pace pacer
	for {
		select {
		case <-s.outsideWanted:
		case <-ctx.Done():
			return
		}
		pace.runTask(ctx, outsideInterval, func() bool {
			s.readOutside(ctx)
			return true // a large mesh always has some node with a problem
		})
	}
}

func (s *Server) readOutside(ctx context.Context) {
	reports, err := s.source.Outside(ctx)
	all := outside.Merge(reports)
	v := &outsideView{Problems: all.Problems, Time: time.Now()}
	if err != nil {
		v.Problems = []string{err.Error()}
	}
	for _, c := range all.Calls {
		v.rows = append(v.rows, outsideRow{c})
	}
	s.outside.Store(v)
}

// requestOutside returns the latest outside calls, and asks for newer ones.
func (s *Server) requestOutside() *outsideView {
	select {
	case s.outsideWanted <- struct{}{}:
	default:
	}
	return s.outside.Load()
}

// selectRows returns the rows of a namespace and a caller whose caller or hostnames contain a text. Empty arguments select all.
func (v *outsideView) selectRows(namespace, caller, contain string) []outsideRow {
	contain = strings.ToLower(strings.TrimSpace(contain))
	return slices.DeleteFunc(slices.Clone(v.rows), func(r outsideRow) bool {
		return namespace != "" && r.Namespace != namespace || caller != "" && r.CallerKey() != caller ||
			!strings.Contains(r.CallerKey()+" "+r.ExternalName+" "+r.Destination+":"+r.PortName()+" "+strings.Join(r.OtherHosts, " "), contain)
	})
}

// IsStale reports whether the snapshot is old, as it is after a time without pages.
func (v *outsideView) IsStale() bool { return !v.Time.IsZero() && time.Since(v.Time) >= staleAfter }

func (p *page) fillOutside(v *outsideView) {
	p.Outside, p.OutsideProblems = v, truncateList(p.problemLimit, v.Problems)
	p.fillDestinations(v.selectRows(p.Namespace, p.Caller, ""))
	var namespaces []string
	for _, row := range v.rows {
		namespaces = append(namespaces, row.Namespace)
	}
	if namespaces = slices.Compact(namespaces); len(namespaces) > 1 && len(namespaces) <= maxFilters {
		p.Filters = namespaces
	}
}

// fillDestinations lists the rows with unanswered calls first, so that the limit of the table does not hide them.
func (p *page) fillDestinations(rows []outsideRow) {
	slices.SortStableFunc(rows, func(a, b outsideRow) int { return min(a.rankUrgency(), 2) - min(b.rankUrgency(), 2) })
	p.Destinations = truncateList(p.rowLimit, rows)
}

// CallerKey returns the name of the caller's page.
func (r outsideRow) CallerKey() string { return r.Namespace + "/" + r.Caller }

// Name returns the destination as the outside command prints it.
func (r outsideRow) Name() string { return outside.FormatDestination(r.OutsideKey) }

// PortName returns the port as the outside command prints it.
func (r outsideRow) PortName() string { return outside.FormatPort(r.OutsideKey) }

// State returns failing if calls were unanswered recently, and otherwise whether the destination is in use.
func (r outsideRow) State() state {
	switch {
	case r.Unanswered > 0 && time.Since(r.LastUnanswered) < outsideWindow:
		return failing
	case r.Open > 0 || time.Since(r.LastSeen) < outsideWindow:
		return active
	}
	return idle
}

// rankUrgency returns 0 for recently unanswered calls, 1 for other unanswered calls, and more for the rest.
func (r outsideRow) rankUrgency() int {
	if r.Unanswered > 0 {
		return min(int(r.State()), 1)
	}
	return int(r.State())
}

func formatOutsideURL(caller string) string { return "/outside?caller=" + url.QueryEscape(caller) }
