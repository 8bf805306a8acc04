package projection

import (
	"slices"
	"strings"

	"github.com/portolan-mesh/portolan/api/port"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// Step is the current step of a change that Envoy has to apply in order. A View shows the virtual hosts and
// clusters of one step. F is the bare name, d the port of cluster F (View.Committed), p any HTTP port.
//
// A change of the default port to n; if that is a tcp port, [F] is refused from Splitting on:
//
//	Settled   [F, F:d] -> F      [F:p] -> F:p            nothing awaited
//	Splitting [F] -> F:n         [F:p] -> F:p, also d    the route table
//	Moving    as Splitting, cluster F has port n         cluster F, its load assignment;
//	                                                     likewise for the other spelling
//	Joining   as Settled, with n as d                    the route table
//
// No route leads to cluster F while Splitting and Moving. The caller can therefore wait for the retries of requests
// for F:d, which still use that cluster, without delaying the new default port.
//
// If the default port changes again during the change, the service goes back to a step that splits, so F:p never
// leads to a cluster whose port is about to change.
//
// A change of the owner of a flat name, first at the old owner, then at the new one:
//
//	Releasing the old owner's long name gets its own     the route table
//	          clusters; the flat name is refused
//	Claiming  the new owner still has its long name;     the route table, and that the
//	          the flat name is refused                   flat-named clusters are tombstones
//	Renaming  both spellings -> the flat-named clusters  the route table
//
// A service that is being removed is Leaving, and has no virtual hosts or clusters. It awaits the route table and
// the removal of the clusters, so that a service that immediately gets endpoints again does not collide with its
// old clusters.
//
// The numbers are saved in Entries: append new steps, never renumber.
type Step uint8

// The steps of a service.
const (
	// Settled means that no change is in progress.
	Settled Step = iota
	// Splitting routes all requests to the clusters of explicit ports instead of cluster F.
	Splitting
	// Moving changes cluster F to its new port.
	Moving
	// Joining routes the explicit spelling of the new default port to cluster F.
	Joining
	// Releasing gives up the flat name.
	Releasing
	// Claiming waits until Envoy has no clusters of the flat name's former owner.
	Claiming
	// Renaming routes the owner's names to the flat-named clusters.
	Renaming
	// Leaving removes the service from the route table; then it is forgotten.
	Leaving
	lastStep = Leaving
)

// String returns the lower-case name, which status shows.
func (s Step) String() string {
	names := [...]string{"settled", "splitting", "moving", "joining", "releasing", "claiming", "renaming", "leaving"}
	if int(s) < len(names) {
		return names[s]
	}
	return "unknown"
}

// AwaitKind is the kind of an awaited acknowledgement.
type AwaitKind uint8

// The kinds of acknowledgement.
const (
	// AwaitRoutes is the acknowledgement of a route table that contains the
	// View's virtual hosts.
	AwaitRoutes AwaitKind = iota + 1
	// AwaitCluster is the acknowledgement of the named cluster.
	AwaitCluster
	// AwaitEndpoints is the acknowledgement of the named cluster's load assignment,
	// sent after the cluster's own acknowledgement.
	AwaitEndpoints
	// AwaitClusters is the acknowledgement of every cluster that Envoy has with this name
	// or with this name and a port.
	AwaitClusters
)

// Await is an acknowledgement that Advance requires. It refers to the name's current state: a cluster, a tombstone
// or a removal. It counts as received if Envoy never had the cluster or no Envoy is connected.
type Await struct {
	// Kind of resource.
	Kind AwaitKind
	// Name is the name of the cluster, or of the clusters without their ports; empty
	// for AwaitRoutes.
	Name string
}

// Advance tells the Engine that everything awaited by the View with this token has been acknowledged, and reports
// whether the service moved to its next step. The token of an earlier or superseded step has no effect. TakeDirty
// returns the resulting changes.
func (e *Engine) Advance(key model.ServiceKey, token uint64) bool {
	e.settleServices()
	s := e.index.services[key]
	if s == nil || !s.known || s.step == Settled || s.token != token {
		return false
	}
	switch s.step {
	case Splitting:
		e.steps.advanceSplit(s)
	case Moving:
		if want := s.desiredBarePort(); want.Number != s.bare.Number {
			e.steps.beginSplitting(s, want)
		} else {
			e.steps.beginStep(s, Joining)
		}
	case Joining:
		e.steps.finishChange(s)
	case Releasing:
		e.steps.finishReleasing(s)
	case Claiming:
		e.steps.finishClaiming(s)
	case Renaming:
		e.steps.finishRenaming(s)
	case Leaving:
		e.forgetService(s)
	case Settled:
	}
	if s.known {
		e.markUnsettled(s)
	}
	return true
}

// stepMachine moves services from one Step to the next. It gives each step a token and reports the step as a Change.
type stepMachine struct {
	index     *serviceIndex
	changes   changeSet
	lastToken uint64
}

// advanceSplit continues after Splitting, when no request is routed to the bare cluster.
func (m *stepMachine) advanceSplit(s *service) {
	want := s.desiredBarePort()
	switch want.Number {
	case s.bare.Number:
		m.beginStep(s, Joining) // the default port changed back meanwhile
	case 0:
		s.bare = port.Port{}
		m.finishChange(s)
	default:
		s.bare = want
		m.beginStep(s, Moving)
	}
}

// stepDefault starts or redirects a change of the default port. It skips a service that is in another kind of
// change, and is called again when that change completes.
func (m *stepMachine) stepDefault(s *service) {
	want := s.desiredBarePort()
	if s.isNew {
		s.bare = want
		return
	}
	same := want.Number == s.bare.Number
	switch s.step {
	case Settled:
		switch {
		case same:
		case s.bare.Number == 0:
			// No explicit port is routed to the bare cluster, so Splitting is not necessary.
			s.bare = want
			m.beginStep(s, Moving)
		default:
			m.beginSplitting(s, want)
		}
	case Splitting:
		if s.next != want {
			m.beginSplitting(s, want) // the virtual hosts differ: await them again
		}
	case Moving:
		// Removing the bare cluster must wait until it is acknowledged, because Splitting needs to know its port in
		// Envoy.
		if !same && want.Number != 0 {
			s.bare = want
			m.beginStep(s, Moving)
		}
	case Joining:
		if !same {
			m.beginSplitting(s, want)
		}
	case Releasing, Claiming, Renaming, Leaving:
	}
}

// beginSplitting starts Splitting toward want.
func (m *stepMachine) beginSplitting(s *service, want port.Port) {
	s.next = want
	// The default port's explicit spellings get separate clusters again.
	suffix := ":" + portText(s.bare.Number)
	s.retired = slices.DeleteFunc(s.retired, func(name string) bool { return strings.HasSuffix(name, suffix) })
	m.beginStep(s, Splitting)
}

// finishChange marks the service as Settled. It retires the clusters named with the explicit default port, because
// all routes now use the bare cluster. They may have been separate clusters or aliases of a previous port.
func (m *stepMachine) finishChange(s *service) {
	m.beginStep(s, Settled)
	if s.bare.Number == 0 {
		return
	}
	s.retireCluster(s.longName + ":" + portText(s.bare.Number))
	if s.flat {
		s.retireCluster(s.flatName + ":" + portText(s.bare.Number))
	}
}

// beginStep starts a step.
func (m *stepMachine) beginStep(s *service, step Step) {
	s.step = step
	s.token = m.nextToken()
	m.index.unretireClusters(s)
	if s.bare.Number != 0 {
		s.touched.add(s.bare.Number)
		s.touched.add(s.portlessPort().Number)
	}
	c := m.changes.ensure(s.key)
	c.Shape, c.Clusters, c.Entry = true, true, true
}

// nextToken returns a token that no earlier step had.
func (m *stepMachine) nextToken() uint64 {
	m.lastToken++
	return m.lastToken
}

// retireCluster marks a cluster that no route needs as one that Envoy must drop. If Envoy requested it as an alias
// in any spelling, that alias is forgotten at the next check of the service's names.
func (s *service) retireCluster(name string) { insertSorted(&s.retired, name) }

// unretireClusters removes the clusters that exist in the current step from the retired list.
func (x *serviceIndex) unretireClusters(s *service) {
	if len(s.retired) == 0 {
		return
	}
	for _, d := range x.clusterDefinitions(s) {
		if i, ok := slices.BinarySearch(s.retired, d.name); ok {
			s.retired = slices.Delete(s.retired, i, i+1)
		}
	}
}

// stepAwaits returns the resources that Envoy must acknowledge before the service's current step is complete, in
// sending order. The clusters of every step are sent before its route table.
func (s *service) stepAwaits() []Await {
	routes := Await{Kind: AwaitRoutes}
	switch s.step {
	case Splitting, Joining, Releasing, Renaming:
		return []Await{routes}
	case Claiming:
		return []Await{routes, {Kind: AwaitClusters, Name: s.flatName}}
	case Moving:
		var out []Await
		for _, name := range s.bareNames() {
			out = append(out, Await{Kind: AwaitCluster, Name: name}, Await{Kind: AwaitEndpoints, Name: name})
		}
		return out
	case Leaving:
		out := []Await{routes}
		for _, name := range s.bareNames() {
			out = append(out, Await{Kind: AwaitClusters, Name: name})
		}
		return out
	case Settled:
	}
	return nil
}

// bareNames returns the service's portless cluster names, which are the clusters whose port can change: the bare
// name and its other spelling. Envoy may have the other spelling as an alias or from before the service had the
// flat name, and routes use it again if the service loses the flat name.
func (s *service) bareNames() []string {
	if s.flat {
		return []string{s.flatName, s.longName}
	}
	return []string{s.longName}
}
