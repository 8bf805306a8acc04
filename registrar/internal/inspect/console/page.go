package console

import (
	"cmp"
	"math"
	"net/http"
	"net/url"
	"slices"
	"time"

	"github.com/portolan-mesh/portolan/registrar/internal/inspect/reading"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/status"
)

// These limits keep a page fast to render.
const (
	// shownRows limits a table unless the user asks for all rows, and maxTableRows limits tables that applications can
	// fill with invented names.
	shownRows, maxTableRows = 100, 1000
	// shownProblems limits the rows of each kind in "Needs attention".
	shownProblems     = 5
	shownNodeProblems = 3
	// shownIdleRows is the highest number of idle rows that a table lists instead of counting them.
	shownIdleRows = 5
	// maxFilters is the highest number of namespaces that the overview offers as filters.
	maxFilters = 10
)

// list is the visible part of a list. Idle counts the elements that are omitted because they are idle, and More counts the others.
type list[T any] struct {
	Rows       []T
	More, Idle int
}

func truncateList[T any](n int, rows []T) list[T] {
	n = min(n, len(rows))
	return list[T]{Rows: rows[:n], More: len(rows) - n}
}

// truncateTable is like truncateList, and omits the idle rows unless they are few or the user has asked for all rows.
func truncateTable[T interface{ IsIdle() bool }](p *page, n int, rows []T) list[T] {
	busy := slices.DeleteFunc(slices.Clone(rows), T.IsIdle)
	if p.rowLimit > shownRows || len(rows)-len(busy) <= shownIdleRows {
		return truncateList(n, rows)
	}
	out := truncateList(n, busy)
	out.Idle = len(rows) - len(busy)
	return out
}

// page is the data for the templates.
type page struct {
	// Body selects the template.
	Title, Body, Command    string
	Query, Order, Namespace string
	Caller                  string
	// AllURL leads to the same page with all rows.
	AllURL string
	Health *health
	// AllProblems is what needs attention in the whole mesh. Checks can pass while some calls fail.
	AllProblems []attention
	// Attention counts the rows for Problems that are not notes. The browser's tab shows it.
	Attention int
	// Problem is why no node could be read, and Troubled are the nodes with problems.
	Problem  string
	Troubled list[reading.Reading]
	// Measured is false while an empty list means "unknown" and not "none".
	Measured bool
	// StaleSince is the time of the last readings if they are old, and is zero otherwise.
	StaleSince time.Time

	Filters        []string
	Totals         *summary
	Map            *mapView
	Namespaces     list[namespaceView]
	Problems       list[attention]
	Ports          list[*portView]
	Callers, Calls list[*edge]
	Refused        list[refusalView]
	Requests       list[*routeView]
	Plaintext      list[status.PlaintextCount]
	Service        *serviceView
	Identities     []string
	Pods           list[podView]
	Found          list[foundPod]
	Nodes          list[reading.Reading]
	Explanation    *explanation

	Outside         *outsideView
	OutsideProblems list[string]
	Destinations    list[outsideRow]

	// rowLimit and problemLimit depend on whether the user asked for all rows.
	rowLimit, problemLimit int
}

// buildPage returns the page for a request, and its HTTP status.
func (s *Server) buildPage(r *http.Request) (p *page, code int) {
	query := r.URL.Query()
	p = &page{
		Body: r.URL.Path, Command: s.source.Command, Health: s.health.Load(), rowLimit: shownRows, problemLimit: shownProblems,
		Query: query.Get("q"), Order: query.Get("order"), Namespace: query.Get("namespace"),
	}
	v := s.view.Load()
	if v == nil {
		p.Title, p.Body = "Loading", ""
		return p, http.StatusServiceUnavailable
	}
	if query.Get("all") != "" {
		p.rowLimit, p.problemLimit = math.MaxInt, maxTableRows
	}
	query.Set("all", "1")
	p.AllURL = (&url.URL{Path: r.URL.Path, RawQuery: query.Encode()}).String()
	p.Problem, p.AllProblems, p.Measured = v.problem, v.selectAlarms(), v.measured
	p.StaleSince = v.findStaleTime()
	p.Troubled = truncateList(shownNodeProblems, slices.DeleteFunc(slices.Clone(v.nodes), func(n reading.Reading) bool { return len(n.Problems) == 0 }))
	code = http.StatusOK
	switch r.URL.Path {
	case "/":
		p.fillOverview(v)
		if p.Query != "" {
			p.Outside = s.requestOutside()
			p.fillDestinations(p.Outside.selectRows(p.Namespace, "", parseSearch(p.Query).String()))
		}
	case "/service":
		p.Title = query.Get("name")
		service := v.services[v.findPage(p.Title)]
		if service != nil {
			p.Title = cmp.Or(service.workload, service.Key)
		}
		rows := s.requestOutside().selectRows("", p.Title, "")
		if service == nil && (len(rows) == 0 || p.Title == "") {
			return p, http.StatusNotFound
		}
		// A workload that only calls outside hosts is in no reading.
		p.fillService(v, cmp.Or(service, &serviceView{Key: p.Title}), rows)
	case "/outside":
		p.Title, p.Caller = "Outside", query.Get("caller")
		p.fillOutside(s.requestOutside())
	case "/refused":
		p.Title, p.Refused = "Refused calls", truncateTable(p, maxTableRows, v.refused)
	case "/plaintext":
		p.Title, p.Plaintext = "Plaintext", truncateList(maxTableRows, v.plaintext)
		p.Calls = truncateTable(p, p.rowLimit, selectFlows(selectUnencrypted(v.sortedEdges)))
		p.Problems, p.Attention = v.selectAttention(p.problemLimit, func(a attention) bool { return a.State == plaintext })
	case "/checks":
		p.Title, p.Nodes = "Checks", truncateList(p.rowLimit, v.nodes)
	case "/explain":
		p.Title = "Explain"
		p.Explanation, code = s.explainEdge(r, v)
	}
	return p, code
}

// fillOverview shows the whole mesh or one namespace. A mesh that does not fit on a map starts from its namespaces.
func (p *page) fillOverview(v *view) {
	p.Title = cmp.Or(p.Namespace, "Overview")
	p.Order = cmp.Or(p.Order, "failed")
	found := v.search(p.Namespace, parseSearch(p.Query))
	ports := sortPorts(found.ports, p.Order)
	if p.Query != "" {
		p.Ports, p.Found, p.Calls = truncateList(p.rowLimit, ports), truncateList(p.rowLimit, found.pods), truncateList(p.rowLimit, found.calls)
		return
	}
	p.Ports = truncateTable(p, p.rowLimit, ports)
	namespaces, edges := v.listNamespaces(), v.selectEdges(p.Namespace)
	if len(namespaces) > 1 && len(namespaces) <= maxFilters {
		p.Filters = namespaces
	}
	p.Totals = v.summarize(edges)
	p.Problems, p.Attention = v.selectAttention(p.problemLimit, func(a attention) bool {
		return p.Namespace == "" || slices.Contains(extractNamespaces(a.services), p.Namespace)
	})
	if s := selectForMap(edges); s.full && p.Namespace == "" && len(namespaces) > 1 {
		p.Namespaces = truncateList(p.rowLimit, v.summarizeNamespaces())
	} else {
		p.Map = v.drawMap(s, "")
	}
}

func (p *page) fillService(v *view, s *serviceView, outside []outsideRow) {
	siblings := v.listSiblings(s.Key)
	selected := selectForMap(v.addRoutedEdges(slices.Concat(s.Callers, s.Calls), siblings))
	selected.addDestinations(s.Key, outside)
	p.Identities = v.listIdentities(s)
	p.Service, p.Map = s, v.drawMap(selected, s.Key)
	if len(s.Ports) > 0 {
		p.Totals = v.summarize(v.addRoutedEdges(s.Callers, v.listShares(s.Key)))
	}
	p.Problems, p.Attention = v.selectAttention(p.problemLimit, func(a attention) bool {
		return slices.Contains(a.services, s.Key) || slices.ContainsFunc(siblings, func(x split) bool { return slices.Contains(a.services, x.Service) })
	})
	p.Ports, p.Pods = truncateList(p.rowLimit, s.Ports), truncateTable(p, p.rowLimit, v.listPods(s))
	p.Requests = truncateTable(p, p.rowLimit, s.Requests)
	p.Callers, p.Calls = truncateTable(p, p.rowLimit, selectFlows(s.Callers)), truncateTable(p, p.rowLimit, selectFlows(s.Calls))
	p.Refused, p.Plaintext = truncateTable(p, maxTableRows, s.Refused), truncateList(p.rowLimit, s.Plaintext)
}

// selectFlows omits the edges that the tables of refusals and of plaintext connections cover. The most urgent edges are first.
func selectFlows(edges []*edge) []*edge {
	edges = slices.SortedStableFunc(slices.Values(edges), compareUrgency)
	return slices.DeleteFunc(edges, func(e *edge) bool { return !e.hasFlow })
}

// selectUnencrypted returns the edges that have had calls in plaintext, reduced to those calls.
func selectUnencrypted(edges []*edge) []*edge {
	var out []*edge
	for _, e := range edges {
		if len(e.Unencrypted.Nodes) > 0 {
			out = append(out, &edge{edgeKey: e.edgeKey, Calls: e.Unencrypted, Unencrypted: e.Unencrypted, hasFlow: true})
		}
	}
	return out
}
