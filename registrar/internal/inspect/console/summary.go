package console

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	"github.com/portolan-mesh/portolan/registrar/internal/inspect/traffic"
)

// summary holds the totals of some edges.
type summary struct {
	Calls, Unencrypted traffic.Stats
	RefusedRate        float64
	// Admitted sums edge.Admitted.
	Admitted uint64
	// Bypassing counts the open plaintext connections that Envoy does not see.
	Bypassing uint64
	// Refused counts edges.
	Refused int
	// Slowest is the called port with the highest p95, and Awaited is the port for which it waits. Both may be nil.
	Slowest, Awaited *portView
	// IsSlow is set if any of the edges is slow, and HasAlarm is set if the failures of any of them need attention.
	IsSlow, HasAlarm bool
	// HasImported is set if calls go to an imported service. The metrics do not say whether its port uses TLS.
	HasImported bool
}

// HasPlaintext reports whether any of the calls are in plaintext.
func (s *summary) HasPlaintext() bool {
	return s.Admitted+s.Bypassing > 0 || s.Unencrypted.Rate() > 0 || s.Unencrypted.Open > 0
}

// summarize returns the totals of edges. Without edges, they are known to be zero once the nodes are measured.
func (v *view) summarize(edges []*edge) *summary {
	s := &summary{}
	for _, e := range edges {
		s.Calls.Add(e.Calls)
		s.Unencrypted.Add(e.Unencrypted)
		s.RefusedRate += e.RefusedRate()
		s.Admitted += e.Admitted
		s.Bypassing += e.Bypassing
		s.IsSlow = s.IsSlow || e.IsSlow
		s.HasAlarm = s.HasAlarm || e.hasAlarm && e.State() == failing
		s.HasImported = s.HasImported || strings.Contains(e.Service, "@") && (e.Calls.Rate() > 0 || e.Calls.Open > 0)
		if e.RefusedRate() > 0 || e.Rejected > 0 {
			s.Refused++
		}
		if p := v.findPort(e); e.Calls.P95() > 0 && (s.Slowest == nil || p.P95() > s.Slowest.P95()) {
			s.Slowest = p
		}
	}
	s.Calls.DropForwarded()
	if s.Slowest != nil {
		s.Awaited = v.findDeepest(s.Slowest)
	}
	s.Calls.Measured = s.Calls.Measured || v.measured && !s.Calls.Incomplete
	s.Calls.Incomplete = s.Calls.Incomplete || v.incomplete
	return s
}

// namespaceView is a namespace with the calls from and to it.
type namespaceView struct {
	Name     string
	Services int
	Badges   []badgeCount
	Totals   *summary
}

// badgeCount counts the rows of one kind in "Needs attention".
type badgeCount struct {
	State state
	Badge string
	Count int
}

// countBadges returns the kinds of rows that each namespace has, the most urgent first.
func (v *view) countBadges() map[string][]badgeCount {
	out := map[string][]badgeCount{}
	for _, a := range v.selectAlarms() {
		for _, name := range extractNamespaces(a.services) {
			i := slices.IndexFunc(out[name], func(b badgeCount) bool { return b.Badge == a.Badge })
			if i < 0 {
				i, out[name] = len(out[name]), append(out[name], badgeCount{State: a.State, Badge: a.Badge})
			}
			out[name][i].Count++
		}
	}
	return out
}

// listNamespaces returns the names of the namespaces that have services or callers, sorted.
func (v *view) listNamespaces() []string {
	names := map[string]bool{}
	for key := range v.services {
		names[extractNamespace(key)] = true
	}
	delete(names, "")
	return slices.Sorted(maps.Keys(names))
}

// listServices returns the edge's caller, and its service if it has one.
func (e *edge) listServices() []string {
	if e.Stray {
		return []string{e.findCallerCard().name}
	}
	return []string{e.findCallerCard().name, e.Service}
}

// extractNamespaces returns the namespaces of services, without repetitions.
func extractNamespaces(keys []string) (out []string) {
	for _, key := range keys {
		out = traffic.AddNames(out, extractNamespace(key))
	}
	return out
}

// selectEdges returns the calls from and to a namespace, or all calls if it is empty.
func (v *view) selectEdges(namespace string) []*edge {
	return slices.DeleteFunc(slices.Clone(v.sortedEdges), func(e *edge) bool {
		return namespace != "" && !slices.Contains(extractNamespaces(e.listServices()), namespace)
	})
}

// summarizeNamespaces returns all namespaces. The namespaces that need attention are first.
func (v *view) summarizeNamespaces() []namespaceView {
	edges := map[string][]*edge{}
	for _, e := range v.sortedEdges {
		for _, name := range extractNamespaces(e.listServices()) {
			edges[name] = append(edges[name], e)
		}
	}
	services, badges := map[string]int{}, v.countBadges()
	for _, s := range v.sortedServices {
		services[extractNamespace(s.Key)]++
	}
	var out []namespaceView
	for _, name := range v.listNamespaces() {
		out = append(out, namespaceView{name, services[name], badges[name], v.summarize(edges[name])})
	}
	slices.SortStableFunc(out, func(a, b namespaceView) int { return min(1, len(b.Badges)) - min(1, len(a.Badges)) })
	return out
}

// compareUrgency puts failing, refused, slow and plaintext edges first. Within a state, names that belong to no service are
// last, because an application can invent any number of them.
func compareUrgency(a, b *edge) int {
	rank := func(e *edge) int {
		if e.Stray {
			return 2*int(min(e.State(), active)) + 1
		}
		return 2 * int(min(e.State(), active))
	}
	return cmp.Compare(rank(a), rank(b))
}
