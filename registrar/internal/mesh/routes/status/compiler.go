package status

import (
	"cmp"
	"maps"
	"slices"

	"github.com/portolan-mesh/portolan/registrar/internal/mesh/routes"
	"github.com/portolan-mesh/portolan/registrar/internal/mesh/services"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// compiler computes the conditions from the same inputs as a registrar, except pods. It is not safe for concurrent use.
type compiler struct {
	set         *routes.Set
	engine      *services.Engine
	hasServices bool
	// labeled holds the labeled namespaces, each with its value of annotation.KeyHTTPPorts.
	labeled       map[string]string
	labelsChanged bool

	// byParent holds the statuses that must be written, and byRoute holds them by route and position in its parentRefs.
	byParent map[model.RouteTarget][]routes.Status
	byRoute  map[routeKey]map[int]routes.Status
}

func newCompiler(shares model.ShareMode) *compiler {
	return &compiler{
		set: routes.NewSet(shares), engine: services.New("", ""), labeled: map[string]string{},
		byParent: map[model.RouteTarget][]routes.Status{}, byRoute: map[routeKey]map[int]routes.Status{},
	}
}

func (c *compiler) applyServices(b services.Batch) {
	c.hasServices = c.hasServices || b.AllServices
	c.engine.Apply(b)
}

func (c *compiler) setNamespace(name string, labeled bool, httpPorts string) {
	old, wasLabeled := c.labeled[name]
	switch {
	case labeled && (!wasLabeled || old != httpPorts):
		c.labeled[name], c.labelsChanged = httpPorts, true
	case !labeled && wasLabeled:
		delete(c.labeled, name)
		c.labelsChanged = true
	}
}

// compile compiles the parents that the changes since the last call affect, and returns their former and current routes.
func (c *compiler) compile() (affected []routeKey) {
	c.markChanges()
	parents := c.set.TakeChanged(c.engine.LookupSpec)
	// Remove all former statuses first, because a position in parentRefs can move from one parent to another.
	for _, parent := range parents {
		affected = append(affected, c.removeStatuses(parent)...)
	}
	for _, parent := range parents {
		if statuses := selectWritten(c.set.Compile(parent, c.engine.LookupSpec)); len(statuses) > 0 {
			affected = append(affected, c.addStatuses(parent, statuses)...)
		}
	}
	return affected
}

// selectWritten returns what the routes' status shows. Another mesh may own a Service without the label, and tools such
// as Flagger would wait for a false condition. Its routes therefore get only the warning about missing backends.
func selectWritten(r routes.Result) (out []routes.Status) {
	if !r.Unlabeled {
		return r.Statuses
	}
	for _, s := range r.Statuses {
		if s.MissingBackends != "" {
			s.Accepted, s.ResolvedRefs = routes.Condition{}, routes.Condition{}
			out = append(out, s)
		}
	}
	return out
}

// markChanges passes the changes of Services and namespaces to the set.
func (c *compiler) markChanges() {
	if c.labelsChanged {
		c.labelsChanged = false
		c.engine.SetLabeled(slices.Collect(maps.Keys(c.labeled)))
		c.engine.SetHTTPPorts(c.labeled)
		c.set.MarkAll() // the engine does not report the parents that do not exist
	}
	for _, key := range c.engine.TakeChangedSpecs() {
		c.set.MarkService(key)
	}
	// The engine keeps these changes for a registrar until they are taken.
	c.engine.TakeChanges()
	c.engine.TakeUnsaved()
}

func (c *compiler) removeStatuses(parent model.RouteTarget) (affected []routeKey) {
	for _, s := range c.byParent[parent] {
		key := convertKey(s.Route)
		if delete(c.byRoute[key], s.Parent); len(c.byRoute[key]) == 0 {
			delete(c.byRoute, key)
		}
		affected = append(affected, key)
	}
	delete(c.byParent, parent)
	return affected
}

func (c *compiler) addStatuses(parent model.RouteTarget, statuses []routes.Status) (affected []routeKey) {
	c.byParent[parent] = statuses
	for _, s := range statuses {
		key := convertKey(s.Route)
		if c.byRoute[key] == nil {
			c.byRoute[key] = map[int]routes.Status{}
		}
		c.byRoute[key][s.Parent], affected = s, append(affected, key)
	}
	return affected
}

// listStatuses returns a route's statuses as of the last compile, in the order of its parentRefs.
func (c *compiler) listStatuses(key routeKey) []routes.Status {
	return slices.SortedFunc(maps.Values(c.byRoute[key]), func(a, b routes.Status) int { return cmp.Compare(a.Parent, b.Parent) })
}
