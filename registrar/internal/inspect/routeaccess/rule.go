package routeaccess

import (
	"cmp"
	"slices"
	"strings"

	"github.com/portolan-mesh/portolan/api/access"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// Rule is one match of a route's rule.
type Rule struct {
	// Callers is as model.RouteScope.Namespace.
	Callers string          `json:"callers,omitempty"`
	Match   model.MatchType `json:"match"`
	Path    string          `json:"path"`
	Method  string          `json:"method,omitempty"`
	// IsConditional is set if the match also depends on headers or the query, which a caller can choose freely.
	IsConditional bool `json:"isConditional,omitempty"`
	// Rewrite replaces the whole path, or only Path if RewritesPrefix is set. It is empty if the path stays the same.
	Rewrite        string    `json:"rewrite,omitempty"`
	RewritesPrefix bool      `json:"rewritesPrefix,omitempty"`
	Backends       []Backend `json:"backends,omitempty"`
}

// Backend is a port that gets a rule's requests or their copies.
type Backend struct {
	Name      string `json:"name"`
	Namespace string `json:"namespace"`
	IsMirror  bool   `json:"isMirror,omitempty"`
	// IsIdle is set if its weight or percentage is 0.
	IsIdle bool `json:"isIdle,omitempty"`
	// IsOutside is set if it has an endpoint outside the mesh, which no rule protects.
	IsOutside bool `json:"isOutside,omitempty"`
}

// String returns a text such as "the mirror Service shop/shadow:80".
func (b Backend) String() string {
	if b.IsMirror {
		return "the mirror " + b.Name
	}
	return "the backend " + b.Name
}

// splitPrefixes returns the segments with which the rule's requests start before and after the rewrite.
func (r Rule) splitPrefixes() (from, to []string) {
	if r.Match != model.MatchRegex {
		from = splitPath(r.Path)
	}
	if r.Rewrite == "" {
		return from, from
	}
	return from, splitPath(r.Rewrite)
}

func (r Rule) replacesPath() bool { return r.Rewrite != "" && !r.RewritesPrefix }

// rewritePath returns the path that the backends get for a path that the rule matches.
func (r Rule) rewritePath(path string) string {
	if !r.RewritesPrefix {
		return cmp.Or(r.Rewrite, path)
	}
	return cmp.Or(strings.TrimSuffix(r.Rewrite, "/")+strings.TrimPrefix(path, strings.TrimSuffix(r.Path, "/")), "/")
}

// selectCallers returns the IDs and patterns, as whole SPIFFE IDs, that the list admits and whose requests can take the rule. Routes apply
// neither to plaintext nor to other meshes.
func (r Rule) selectCallers(c access.Callers, trustDomain string) (ids []string) {
	prefix := "spiffe://" + trustDomain + "/ns/"
	if r.Callers != "" {
		prefix += r.Callers + "/sa/"
	}
	if c.Allows(access.Caller{ID: prefix + wildcard}, trustDomain) {
		return []string{prefix + wildcard}
	}
	for _, identity := range c.Identities {
		id, isPrefix := identity.Expand(trustDomain)
		if isPrefix {
			id += wildcard
		}
		if strings.HasPrefix(id, prefix) {
			ids = append(ids, id)
		}
	}
	return ids
}

// Translate returns the entries with which a backend admits what the parent's entry admits among the rule's requests. They are in
// the backend's paths, and have no plain entry if the rule leads only to a part of them.
func (p Port) Translate(r Rule, parent Member) (out []access.RequestEntry) {
	from, to := r.splitPrefixes()
	if r.Rewrite == "" && p.leadsToParent(r, parent) { // the backends are versions of one application, with the same paths
		from, to = nil, nil
	}
	for _, e := range parent.Entry.ListRequests() {
		shared, ok := intersectPaths(splitPath(e.Path), from)
		if !ok || r.replacesPath() && len(shared) > len(from) {
			continue
		}
		translated := access.RequestEntry{Method: e.Method, Path: joinPath(slices.Concat(to, shared[len(from):]))}
		if translated.Name() == "/" {
			translated.Path = ""
		}
		deciding, _ := FindEntry(parent.Entry.ListRequests(), access.RequestEntry{Method: e.Method, Path: joinPath(shared)})
		for _, id := range r.selectCallers(deciding.Callers, p.TrustDomain) {
			translated.Callers.Identities = append(translated.Callers.Identities, access.Identity(id))
		}
		if !slices.ContainsFunc(out, func(o access.RequestEntry) bool { return o.Name() == translated.Name() }) {
			out = append(out, translated)
		}
	}
	if len(out) == 1 { // no path makes a difference, and an entry with a path would refuse raw TCP and plaintext
		out[0].Path = ""
		return out
	}
	return access.Entry{}.WithRequests(out).Requests
}

func (p Port) leadsToParent(r Rule, parent Member) bool {
	return slices.ContainsFunc(r.Backends, func(b Backend) bool {
		return slices.ContainsFunc(p.ListMembers(b.Name), func(m Member) bool { return m.Key() == parent.Key() && m.Port == parent.Port })
	})
}
