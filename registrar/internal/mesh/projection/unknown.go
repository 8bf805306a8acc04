package projection

import (
	"maps"
	"net/netip"
	"slices"
	"strings"

	"github.com/portolan-mesh/portolan/registrar/internal/fairshare"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// AnswerKind is the kind of answer to a request for a cluster by name.
type AnswerKind uint8

// The kinds of answers.
const (
	// Refused means that the name is reported as removed. It is not a mesh name, is retired, or exceeds the limit
	// of remembered names.
	Refused AnswerKind = iota
	// Tombstone is a cluster without endpoints, so every request fails immediately.
	Tombstone
	// Real means that Answer.Cluster is the cluster to send.
	Real
)

// String returns the lower-case name.
func (k AnswerKind) String() string {
	switch k {
	case Tombstone:
		return "tombstone"
	case Real:
		return "real"
	case Refused:
	}
	return "refused"
}

// Answer is what to send for a cluster name.
type Answer struct {
	// Kind of answer.
	Kind AnswerKind
	// Service is the service to which the name belongs; the zero key if there is none. A
	// later Change of this service can change the answer.
	Service model.ServiceKey
	// Alias is set if Kind is Real and the name is an alternative spelling of a port's cluster. Only Envoys that
	// request this spelling need the cluster.
	Alias bool
	// Cluster is set if Kind is Real. Its name matches Envoy's request byte for byte.
	Cluster Cluster
}

// askedNames remembers the names that Envoy asked for and that are not a cluster's own name: unknown services,
// unserved ports, aliases, subsets and dialed addresses. Envoy keeps them forever, so their number is limited.
type askedNames struct {
	// index resolves the names. askedNames only reads it.
	index *serviceIndex
	// limit is Config.UnknownCap.
	limit  int
	byName map[string]*askedName
	byBase map[string][]string
	// counts are the numbers of names of each kind.
	counts [numAskedKinds]int
	// matched counts the matchedSubset names by their owner's namespace.
	matched fairshare.Usage
	// closedSubsets is the result of MatchedSubsets.ListClosed, or nil if it must be computed again.
	closedSubsets []string
}

// askedKind is a category of remembered names. Each category has a separate limit, so that an application that
// generates arbitrary names in one category cannot exhaust the others.
type askedKind uint8

const (
	// plainName names come from authorities, or from raw TCP.
	plainName askedKind = iota
	// matchedSubset names select some pods of a port, and emptySubset names match no pod.
	matchedSubset
	emptySubset
	// refusedSubset names select pods and have no cluster, because their kind was at its limit. They
	// have no limit here: the route table keeps Envoy from requesting invented ones.
	refusedSubset
	// wrongDestination is a dialed address that has no HTTP port, in a request that is routed by destination.
	wrongDestination
	// destination is the address of an HTTP port, or a route's backend. This kind has no limit: applications
	// cannot invent them, and a reverse proxy can need all of them. The publisher forgets unused backends.
	destination
	// formerDestination is an address of a removed service. These accumulate for as long as a reverse proxy runs,
	// and must not stop it from reaching new services. All of them are remembered because the service may return,
	// but Envoy gets no clusters for those beyond the limit.
	formerDestination
	numAskedKinds
)

// askedName is one name that Envoy asked for.
type askedName struct {
	// base is the name in lower case without the port.
	base string
	// owner is the service to which it belonged at the last answer; the zero key
	// if there was none.
	owner model.ServiceKey
	// unserved is set if the last answer was a tombstone, and former if the name is a removed service's address.
	unserved, former bool
	// subset is the kind of a name that selects pods. Only rememberSubset changes it.
	subset askedKind
}

// kind returns the kind of the name.
func (n *askedName) kind(name string) askedKind {
	switch {
	case IsBackend(name):
		return destination
	case hasSelector(name):
		return n.subset
	case !strings.HasPrefix(name, model.HTTPDestination):
		return plainName
	case n.unserved && n.former:
		return formerDestination
	case n.unserved:
		return wrongDestination
	}
	return destination
}

func newAskedNames(index *serviceIndex, limit int) askedNames {
	return askedNames{index: index, limit: limit, byName: map[string]*askedName{}, byBase: map[string][]string{}}
}

// maxFormer is how many names per former address are not counted as wrongDestination: 64 ports, plus port 80 for
// the default port. Applications can generate more.
const maxFormer = 65

// remember stores the name and its answer. It returns false if that would exceed the limit.
func (a *askedNames) remember(name string, now askedName) bool {
	if n, ok := a.byName[name]; ok {
		a.update(name, n, now)
		return n.kind(name) != formerDestination || a.counts[formerDestination] <= a.limit
	}
	now.former = now.former && len(a.byBase[now.base]) < maxFormer
	kind := now.kind(name)
	if kind != destination && kind != formerDestination && a.counts[kind] >= a.limit {
		return false
	}
	a.count(name, &now, 1)
	a.byName[name] = &now
	a.byBase[now.base] = append(a.byBase[now.base], name)
	return kind != formerDestination || a.counts[kind] <= a.limit
}

// hasFormer reports whether a remembered name is this address of a removed service. Without the address's
// reservation, the name would count as a wrongDestination.
func (a *askedNames) hasFormer(address netip.Addr) bool {
	return slices.ContainsFunc(a.byBase[address.String()], func(name string) bool { return a.byName[name].former })
}

// update stores another answer for a remembered name.
func (a *askedNames) update(name string, n *askedName, now askedName) {
	now.former = now.former && (n.former || !n.unserved) // a wrong one stays wrong
	now.subset = n.subset
	a.count(name, n, -1)
	*n = now
	a.count(name, n, 1)
}

// forget drops a name, if it is remembered.
func (a *askedNames) forget(name string) {
	n, ok := a.byName[name]
	if !ok {
		return
	}
	delete(a.byName, name)
	a.count(name, n, -1)
	rest := slices.DeleteFunc(a.byBase[n.base], func(s string) bool { return s == name })
	if len(rest) == 0 {
		delete(a.byBase, n.base)
		return
	}
	a.byBase[n.base] = rest
}

// Resolve returns the answer to Envoy's request for a cluster by name. Non-canonical names are remembered up to the
// limit, so that they can be reported in the Change of a service that later owns them.
//
//	a cluster's own name                 Real
//	another spelling of a served port    Real: a cluster of exactly that name with its
//	                                     own EDS name, also in later Views
//	a subset of a served port's pods     the same, even while no pod matches: then only
//	                                     endpoints change when one does. Subsets with
//	                                     and without a pod have separate limits
//	an unserved port, an unknown service Tombstone, or Refused beyond the limit
//	a retired name, a non-mesh name      Refused
//	a port of a withdrawn import         Tombstone
//	a service that only routes name      Tombstone
func (e *Engine) Resolve(name string) Answer {
	e.settleServices()
	return e.asked.resolve(name)
}

// resolve implements Engine.Resolve.
func (a *askedNames) resolve(name string) Answer {
	f := a.index.lookupName(name)
	answer := Answer{}
	if f.service != nil {
		answer.Service = f.service.key
	}
	if hasSelector(name) && !IsBackend(name) && f.match != foreign {
		return a.resolveSubset(name, f, answer)
	}
	switch f.match {
	case canonical:
		a.forget(name)
		answer.Kind, answer.Cluster = Real, f.service.buildCluster(f.def)
	case alias:
		if a.remember(name, askedName{base: f.base, owner: answer.Service}) {
			answer.Kind, answer.Alias, answer.Cluster = Real, true, f.service.buildCluster(f.def)
		}
	case notServed:
		if a.remember(name, askedName{base: f.base, owner: answer.Service, unserved: true, former: f.former}) {
			answer.Kind = Tombstone
		}
	case foreign, retiredName:
	}
	if answer.Kind == Real && f.service.lacksIdentities(f.def.port) {
		answer = Answer{Kind: Tombstone, Service: answer.Service}
	}
	return answer
}

// Forget tells the Engine that no Envoy holds this name any longer, so it stops counting toward the limit. Retired
// names stay retired, because an Envoy that only lost its stream asks for them again; a new Envoy gets the route
// table before it has a listener.
func (e *Engine) Forget(name string) { e.asked.forget(name) }

// AtCap reports whether the limit of remembered names is reached. The route table should then refuse unknown names
// itself.
func (e *Engine) AtCap() bool { return e.asked.atCap(plainName) }

// DestinationsAtCap is AtCap for requests that are routed by the dialed address.
func (e *Engine) DestinationsAtCap() bool { return e.asked.atCap(wrongDestination) }

func (a *askedNames) atCap(kind askedKind) bool { return a.counts[kind] >= a.limit }

// Asked returns the number of remembered names that are neither subsets nor the addresses of HTTP
// ports, for metrics.
func (e *Engine) Asked() int {
	return e.asked.counts[plainName] + e.asked.counts[wrongDestination] + e.asked.counts[formerDestination]
}

// recheck rechecks the remembered names of every changed service, because they may have gained or lost a
// cluster.
func (a *askedNames) recheck(changes changeSet) {
	if len(a.byName) == 0 {
		return
	}
	for _, key := range slices.Collect(maps.Keys(changes)) {
		if !changes[key].Shape {
			continue
		}
		for _, base := range a.index.basesOf(key) {
			// recheckName may forget a name, so iterate over a copy.
			for _, name := range slices.Clone(a.byBase[base]) {
				a.recheckName(name, changes)
			}
		}
	}
}

// recheckName checks one remembered name.
func (a *askedNames) recheckName(name string, changes changeSet) {
	n := a.byName[name]
	f := a.index.lookupName(name)
	owner := model.ServiceKey{}
	if f.service != nil {
		owner = f.service.key
	}
	leads := f.match == canonical || f.match == alias
	if f.service != nil && (owner != n.owner || leads && n.unserved) {
		insertSorted(&changes.ensure(f.service.key).Resolvable, name)
	}
	a.update(name, n, askedName{base: n.base, owner: owner, unserved: !leads, former: f.former})
	if f.match == canonical || f.match == retiredName || f.match == foreign {
		a.forget(name)
	}
}

// aliasDefinitions returns the definitions of other spellings that Envoy asked for,
// ordered by name.
func (a *askedNames) aliasDefinitions(s *service) []definition {
	if len(a.byName) == 0 {
		return nil
	}
	var names []string
	for _, base := range a.index.basesOf(s.key) {
		names = append(names, a.byBase[base]...)
	}
	slices.Sort(names)
	var out []definition
	for _, name := range names {
		if f := a.index.lookupName(name); f.match == alias && f.service == s {
			out = append(out, f.def)
		}
	}
	return out
}
