package reading

import (
	"maps"
	"slices"
	"strings"

	"github.com/portolan-mesh/portolan/registrar/internal/inspect/status"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/traffic"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// Scope lists the namespaces whose pods and calls a reading covers. An empty Scope covers all namespaces.
type Scope []string

// Includes reports whether the scope has the namespace of one of the names, which are namespace/name or only a namespace.
func (s Scope) Includes(names ...string) bool {
	return len(s) == 0 || slices.ContainsFunc(names, func(name string) bool {
		namespace, _, _ := strings.Cut(name, "/")
		return slices.Contains(s, namespace)
	})
}

// Filter returns the reading with only the pods of the scope, and the calls from and to them. It does not modify r.
//
// Services and Workloads stay complete, because they name the other end of those calls. Whether a counter stays depends only on
// its labels: one that appeared between two readings would pass its whole count off as new calls.
func (s Scope) Filter(r Reading) Reading {
	if len(s) == 0 {
		return r
	}
	r.PodProblems, r.Access = filterPods(s, r.PodProblems), filterPods(s, r.Access)
	r.Uncounted = filter(r.Uncounted, func(pod string) bool { return s.Includes(pod) })
	r.Plaintext = filter(r.Plaintext, func(c status.PlaintextCount) bool { return s.Includes(c.Service) })
	r.Bypasses = filter(r.Bypasses, func(b status.Bypass) bool { return s.Includes(b.Caller, b.Service) })
	r.Unreachable = filter(r.Unreachable, func(u status.Unreachable) bool { return s.Includes(u.Caller, u.Service) })
	r.Unmarked = filter(r.Unmarked, func(p status.UnmarkedPort) bool { return s.Includes(p.Service) })
	// A pod of any namespace that overloads its node can delay the calls.
	r.Usage = filter(r.Usage, func(u model.PodUsage) bool { return s.Includes(u.Namespace) || len(u.Exceeds) > 0 })
	r.Counters = s.filterCounters(r.Counters)
	return r
}

func (s Scope) filterCounters(c traffic.Counters) traffic.Counters {
	// The Route of a rule starts with the route's namespace.
	hasFlow := func(f traffic.Flow) bool { return s.Includes(f.Caller, f.Service, f.Route) }
	hasCall := func(c traffic.Call) bool { return hasFlow(c.Flow) }
	// Without a Service, the dialed name may be a hostname in any namespace.
	hasRefusal := func(r traffic.Refusal) bool { return r.Service == "" || hasFlow(r.FindFlow()) }
	c.Calls, c.Refusals = filter(c.Calls, hasCall), filter(c.Refusals, hasRefusal)
	c.Forwarded = filter(c.Forwarded, func(f traffic.Forward) bool { return hasFlow(f.Flow) })
	// The requests that a pod has sent stay, because it may overload its node at the next reading.
	c.ByPod = filter(c.ByPod, func(c traffic.Call) bool { return c.Service == "" || hasCall(c) })
	c.OpenByPod = filter(c.OpenByPod, hasCall)
	c.LimitedByPod = filter(c.LimitedByPod, hasRefusal)
	if c.Routes != nil {
		routes := *c.Routes
		routes.Calls, routes.Retried, routes.Refusals = filter(routes.Calls, hasCall), filter(routes.Retried, hasCall), filter(routes.Refusals, hasRefusal)
		c.Routes = &routes
	}
	return c
}

// filter returns nil only for nil, which in some fields means that Envoy did not respond.
func filter[T any](all []T, keep func(T) bool) []T {
	return slices.DeleteFunc(slices.Clone(all), func(item T) bool { return !keep(item) })
}

func filterPods[T any](s Scope, byPod map[string]T) map[string]T {
	byPod = maps.Clone(byPod)
	maps.DeleteFunc(byPod, func(pod string, _ T) bool { return !s.Includes(pod) })
	return byPod
}
