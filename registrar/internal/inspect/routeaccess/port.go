package routeaccess

import (
	"maps"
	"slices"

	"github.com/portolan-mesh/portolan/api/access"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// Port is a port with routes. Each node describes only its own pods, because no other node knows their rules.
type Port struct {
	// Parent names the port, and Namespace is the parent's namespace.
	Parent      string `json:"parent"`
	Namespace   string `json:"namespace"`
	TrustDomain string `json:"trustDomain"`
	// Rules are in the order in which they are tried. Only the nodes with a pod of the parent report them.
	Rules   []Rule   `json:"rules,omitempty"`
	Members []Member `json:"members,omitempty"`
}

// Member stands for the pods of the parent or of a backend that have the same name, target port and entry.
type Member struct {
	// Backend is a Backend.Name, or empty for the parent.
	Backend string `json:"backend,omitempty"`
	// Namespace and Service select the pods' key, as in allow.inbound.aether.io/<service>.
	Namespace string       `json:"namespace"`
	Service   string       `json:"service"`
	Port      uint16       `json:"port"`
	Entry     access.Entry `json:"entry"`
}

// IsParent reports whether the pods belong to the parent.
func (m Member) IsParent() bool { return m.Backend == "" }

// Key returns the namespace and the service.
func (m Member) Key() model.ServiceKey {
	return model.ServiceKey{Namespace: m.Namespace, Name: m.Service}
}

// AddMember adds a member unless the port has an equal one.
func (p *Port) AddMember(m Member) {
	if !slices.ContainsFunc(p.Members, func(o Member) bool {
		return o.Backend == m.Backend && o.Key() == m.Key() && o.Port == m.Port && o.Entry.HasSameCallers(m.Entry)
	}) {
		p.Members = append(p.Members, m)
	}
}

// ListMembers returns the members of a backend, or of the parent if the name is empty.
func (p Port) ListMembers(backend string) []Member {
	return slices.DeleteFunc(slices.Clone(p.Members), func(m Member) bool { return m.Backend != backend })
}

// Merge combines what the nodes report about each port. The result is sorted by parent.
func Merge(parts []Port) (out []Port) {
	byParent := map[string]Port{}
	for _, part := range parts {
		p := byParent[part.Parent]
		p.Parent, p.Namespace, p.TrustDomain = part.Parent, part.Namespace, part.TrustDomain
		if len(part.Rules) > len(p.Rules) { // they differ only while a change spreads
			p.Rules = part.Rules
		}
		for _, m := range part.Members {
			p.AddMember(m)
		}
		byParent[part.Parent] = p
	}
	for _, parent := range slices.Sorted(maps.Keys(byParent)) {
		out = append(out, byParent[parent])
	}
	return out
}
