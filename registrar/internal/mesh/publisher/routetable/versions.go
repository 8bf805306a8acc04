package routetable

import (
	"maps"
	"reflect"
	"slices"

	"github.com/portolan-mesh/portolan/registrar/internal/mesh/routes"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// results holds the routes of each parent that has rules.
type results map[model.ServiceKey]*routes.Result

// put replaces a parent's routes, or deletes them if r is nil.
func (m results) put(key model.ServiceKey, r *routes.Result) {
	if m[key] = r; r == nil {
		delete(m, key)
	}
}

// versions keeps rules that Envoy rejects from blocking the other changes of a table. Envoy rejects a table as a whole, so
// after a rejection the unconfirmed changes are tried in halves. The parent at fault keeps its last accepted rules until
// they change again.
type versions struct {
	wanted, accepted results
	// pending are the parents whose wanted rules are neither accepted nor rejected.
	pending map[model.ServiceKey]struct{}
	// trial holds the pending rules that are in the current table. A deletion is nil.
	trial results
	// limit is the size of the next trial, or 0 for no limit.
	limit int
	// rejected holds Envoy's reason for each parent whose wanted rules it has rejected.
	rejected map[model.ServiceKey]string
	// hasHistory is set once Envoy has responded to a trial.
	hasHistory bool
}

func newVersions() versions {
	return versions{wanted: results{}, accepted: results{}, pending: map[model.ServiceKey]struct{}{}, rejected: map[model.ServiceKey]string{}}
}

// set sets a parent's wanted rules, and reports whether they changed.
func (v *versions) set(r routes.Result) bool {
	key, wanted := r.Parent.Service, &r
	old := v.wanted[key]
	if len(r.Ports) == 0 {
		wanted = nil
	}
	if old == wanted || old != nil && reflect.DeepEqual(old.Ports, r.Ports) {
		return false
	}
	v.wanted.put(key, wanted)
	v.pending[key] = struct{}{}
	delete(v.rejected, key)
	return true
}

// listRules returns each rule that Envoy has, is being sent, or will be sent.
func (v *versions) listRules() []*model.RouteRule {
	rules := map[*model.RouteRule]bool{}
	add := func(r *routes.Result) {
		for _, scopes := range r.Ports {
			for _, scope := range scopes {
				for _, routed := range scope.Rules {
					rules[routed.Rule] = true
				}
			}
		}
	}
	for _, version := range []results{v.accepted, v.trial, v.wanted} {
		for _, r := range version {
			if r != nil {
				add(r)
			}
		}
	}
	return slices.Collect(maps.Keys(rules))
}

// startTrial returns the rules for the next table.
func (v *versions) startTrial() results {
	out, keys := maps.Clone(v.accepted), slices.SortedFunc(maps.Keys(v.pending), model.ServiceKey.Compare)
	if v.limit > 0 {
		keys = keys[:min(v.limit, len(keys))]
	}
	v.trial = results{}
	for _, key := range keys {
		v.trial[key] = v.wanted[key]
		out.put(key, v.wanted[key])
	}
	return out
}

// accept records that Envoy has acknowledged the current table.
func (v *versions) accept() {
	v.hasHistory = true
	for key, r := range v.trial {
		if v.accepted.put(key, r); v.wanted[key] == r {
			delete(v.pending, key)
		}
	}
	if v.trial = nil; v.limit >= len(v.pending) {
		v.limit = 0
	}
}

// reject records that Envoy has rejected the current table. It returns the parent at fault once that is known.
func (v *versions) reject(reason string) (culprit model.ServiceKey, found bool) {
	trial := v.trial
	v.trial, v.limit = nil, len(trial)/2
	for key, r := range trial {
		if !v.hasHistory && r != nil { // Envoy may have rules from an earlier registrar, and must not fall back to the pods
			v.accepted[key] = buildFailing(r)
		}
	}
	v.hasHistory = true
	for key, r := range trial {
		if len(trial) == 1 && v.wanted[key] == r {
			delete(v.pending, key)
			v.rejected[key] = reason
			return key, true
		}
	}
	return model.ServiceKey{}, false
}

// buildFailing returns rules that fail all requests to which r applies.
func buildFailing(r *routes.Result) *routes.Result {
	rules := []model.RoutedRule{{Match: model.RouteMatch{Path: model.TextMatch{Type: model.MatchPrefix, Value: "/"}}, Rule: &model.RouteRule{}}}
	out := &routes.Result{Parent: r.Parent, Ports: map[uint16]model.PortRoutes{}}
	for number, scopes := range r.Ports {
		for _, scope := range scopes {
			out.Ports[number] = append(out.Ports[number], model.RouteScope{Namespace: scope.Namespace, Rules: rules})
		}
	}
	return out
}
