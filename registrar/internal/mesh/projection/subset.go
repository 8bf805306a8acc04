package projection

import (
	"slices"
	"strings"

	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// maxSubsetClusters limits the number of clusters for matched subsets and, separately, for empty subsets. It
// exceeds the limit at which the route table changes, because requests are already in flight then.
func maxSubsetClusters(limit int) int { return limit + (limit+3)/4 }

// rememberSubset stores a name that selects pods, and reports whether Envoy may have a cluster for
// it. A name without a cluster is stored too: Envoy stays subscribed to it and never requests it
// again, so the registrar must send the cluster when a pod matches.
func (a *askedNames) rememberSubset(name string, now askedName, matched bool) bool {
	if n, ok := a.byName[name]; ok {
		a.count(name, n, -1)
	} else {
		a.byBase[now.base] = append(a.byBase[now.base], name)
	}
	now.subset = emptySubset
	if matched {
		now.subset = matchedSubset
	}
	if !a.hasRoomForSubset(now) {
		now.subset = refusedSubset
	}
	a.count(name, &now, 1)
	a.byName[name] = &now
	return now.subset != refusedSubset
}

// resolveSubset is Resolve for a name that selects pods.
func (a *askedNames) resolveSubset(name string, f lookupResult, answer Answer) Answer {
	var c Cluster
	if f.match == alias {
		c = f.service.buildCluster(f.def)
	}
	now := askedName{base: f.base, owner: answer.Service, unserved: f.match != alias}
	switch {
	case !a.rememberSubset(name, now, len(c.Endpoints) > 0):
	case f.match != alias || f.service.lacksIdentities(f.def.port):
		answer.Kind = Tombstone
	default:
		answer.Kind, answer.Alias, answer.Cluster = Real, true, c
	}
	return answer
}

// recheckRefusedSubsets adds the refused subsets that a pod matches now to the change of its service.
func (a *askedNames) recheckRefusedSubsets(s *service, c *Change) {
	if a.counts[refusedSubset] == 0 {
		return
	}
	// Most refused subsets name a pod or a value that is gone. Looking up their terms first avoids
	// comparing each of them with each pod.
	present := map[string]bool{}
	for _, r := range s.records {
		for _, term := range selectorTerms(r) {
			present[term] = true
		}
	}
	for _, base := range a.index.basesOf(s.key) {
		for _, name := range a.byBase[base] {
			_, text, _ := strings.Cut(name, selectorMark)
			if a.byName[name].subset != refusedSubset || !containsTerms(present, text) {
				continue
			}
			if f := a.index.lookupName(name); f.match == alias && f.service == s && len(s.buildCluster(f.def).Endpoints) > 0 {
				insertSorted(&c.Resolvable, name)
			}
		}
	}
}

func containsTerms(terms map[string]bool, selectorText string) bool {
	for term := range strings.SplitSeq(selectorText, "&") {
		if !terms[term] {
			return false
		}
	}
	return true
}

// EmptySubsetsAtCap reports whether the limit of subsets that match no pod is reached. The route
// table should then refuse such selections itself; see SelectablePorts.
func (e *Engine) EmptySubsetsAtCap() bool {
	return e.asked.atCap(emptySubset) || e.asked.counts[refusedSubset] > 0
}

// Subsets returns the number of subsets that have a cluster, for metrics.
func (e *Engine) Subsets() int { return e.asked.counts[matchedSubset] + e.asked.counts[emptySubset] }

// SelectablePort is an HTTP port among whose pods a request can select.
type SelectablePort struct {
	// Names are all cluster names, in lower case, that lead to the port.
	Names []string
	// Listed reports whether Pods is filled in.
	Listed bool
	// Pods holds, for each endpoint of the port, the selector with all its keys and values.
	Pods []string
}

// SelectablePorts returns all HTTP ports of this mesh in a fixed order, and lists the pods of the
// given services.
func (e *Engine) SelectablePorts(listed map[model.ServiceKey]bool) []SelectablePort {
	var out []SelectablePort
	for key := range e.Services() {
		if key.Peer != "" {
			continue
		}
		s, first := e.index.services[key], len(out)
		var numbers []uint16 // of out[first:]
		for _, name := range e.index.candidateNames(s) {
			f := e.index.findSubset(name, name, podKey)
			if f.match != alias || f.service != s {
				continue
			}
			if !slices.Contains(numbers, f.def.port) {
				numbers = append(numbers, f.def.port)
				out = append(out, s.describeSelectable(f.def, listed[key]))
			}
			p := &out[first+slices.Index(numbers, f.def.port)]
			p.Names = append(p.Names, name)
		}
	}
	return out
}

// describeSelectable returns the port of a definition without its names.
func (s *service) describeSelectable(d definition, listed bool) SelectablePort {
	p := SelectablePort{Listed: listed}
	if !listed {
		return p
	}
	for _, r := range s.records {
		if _, ok := r.profile.endpointHealth(d.port, d.protocol.Class()); ok {
			p.Pods = append(p.Pods, strings.Join(selectorTerms(r), "&"))
		}
	}
	slices.Sort(p.Pods)
	return p
}
