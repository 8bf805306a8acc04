package consumer

import (
	"cmp"
	"fmt"
	"maps"
	"slices"

	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// Names decides which of a peer's services owns a name that several of them claim. A service's own name takes
// precedence over an instance name, and the lower resource ID breaks ties. The result therefore does not
// depend on the order in which services arrive.
//
// It is not safe for concurrent use.
type Names struct {
	services map[string][]model.Import // by resource ID, with the service's own name first
	claims   map[string][]claim        // by name, the owner first
}

// claim is one service's claim to a name.
type claim struct {
	id    string
	index int // in Result.Imports; 0 is the service's own name
}

// NewNames returns an empty Names.
func NewNames() *Names {
	return &Names{services: map[string][]model.Import{}, claims: map[string][]claim{}}
}

// Set replaces the imports of a resource, or removes the resource if imports is empty. It returns the imports
// to set and the names to remove, both sorted. The caller must publish them as one change.
func (n *Names) Set(id string, imports []model.Import) (set []model.Import, gone []model.ServiceKey) {
	touched := map[string]model.ServiceKey{}
	before := map[string]model.Import{}
	note := func(list []model.Import) {
		for _, one := range list {
			name := one.Service.Name
			if _, seen := touched[name]; seen {
				continue
			}
			touched[name] = one.Service
			if owner, ok := n.findOwner(name); ok {
				before[name] = owner
			}
		}
	}
	note(n.services[id])
	note(imports)
	for _, one := range n.services[id] {
		n.releaseClaim(id, one.Service.Name)
	}
	delete(n.services, id)
	if len(imports) > 0 {
		n.services[id] = imports
	}
	for i, one := range imports {
		list := append(n.claims[one.Service.Name], claim{id: id, index: i})
		slices.SortFunc(list, func(a, b claim) int {
			return cmp.Or(min(a.index, 1)-min(b.index, 1), cmp.Compare(a.id, b.id))
		})
		n.claims[one.Service.Name] = list
	}
	for _, name := range slices.Sorted(maps.Keys(touched)) {
		owner, ok := n.findOwner(name)
		old, was := before[name]
		switch {
		case ok && (!was || !equalImports(old, owner)):
			set = append(set, owner)
		case !ok && was:
			gone = append(gone, touched[name])
		}
	}
	return set, gone
}

func (n *Names) findOwner(name string) (model.Import, bool) {
	if len(n.claims[name]) == 0 {
		return model.Import{}, false
	}
	first := n.claims[name][0]
	return n.services[first.id][first.index], true
}

func (n *Names) releaseClaim(id, name string) {
	list := slices.DeleteFunc(n.claims[name], func(c claim) bool { return c.id == id })
	if len(list) == 0 {
		delete(n.claims, name)
		return
	}
	n.claims[name] = list
}

// Conflicts describes, for the status, the names of a resource that another resource owns.
func (n *Names) Conflicts(id string) []string {
	var out []string
	for _, one := range n.services[id] {
		if owner := n.claims[one.Service.Name][0].id; owner != id {
			out = append(out, fmt.Sprintf("%s belongs to %s", one.Service.Name, owner))
		}
	}
	return out
}

func equalImports(a, b model.Import) bool {
	return a.Service == b.Service && a.KubeService == b.KubeService && a.TrustDomain == b.TrustDomain && a.Default == b.Default && slices.Equal(a.SANs, b.SANs) &&
		slices.EqualFunc(a.Ports, b.Ports, func(p, o model.ImportPort) bool {
			return p.Port == o.Port && p.SNI == o.SNI && p.Host == o.Host && p.Ready == o.Ready && p.Frames == o.Frames && slices.Equal(p.Endpoints, o.Endpoints)
		})
}
