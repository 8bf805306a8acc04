package routeaccess

import (
	"cmp"
	"fmt"
	"net/http"
	"regexp"
	"slices"
	"strings"

	"github.com/portolan-mesh/portolan/api/access"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// anySegment stands for a segment that no entry names.
const anySegment = "example"

// Gap is a request that the parent refuses, and that a route sends to a backend that admits it.
type Gap struct {
	Backend Backend
	// Refusing belongs to the parent. Admitting has no Service if it stands for the endpoints outside the mesh.
	Refusing, Admitting Member
	// Caller is as it is written in a rule.
	Caller, Method string
	// Path is what the caller sends, and Rewritten is what the backend gets.
	Path, Rewritten string
}

// String describes the request and the backend.
func (g Gap) String() string {
	caller, rewritten := g.Caller, ""
	if caller == "ns/*" {
		caller = "a caller in the mesh"
	}
	if g.Rewritten != g.Path {
		rewritten = " as " + g.Rewritten
	}
	return fmt.Sprintf("the access rule of %s refuses %s %s from %s, but a route sends that request to %s, which admits it%s",
		g.Refusing.Key(), g.Method, g.Path, caller, g.Backend, rewritten)
}

// ListGaps returns one gap for each service behind a backend that has any. It can miss the requests of a rule that
// matches by a regular expression.
func (p Port) ListGaps() (gaps []Gap) {
	parents := slices.DeleteFunc(p.ListMembers(""), func(m Member) bool { return m.Entry.Callers.AllowsEveryIdentity() })
	f := gapFinder{Port: p, expressions: map[string]*regexp.Regexp{}}
	for i, r := range p.Rules {
		for _, b := range r.Backends {
			for _, m := range p.listReceivers(b) {
				isKnown := func(g Gap) bool { return g.Backend.Name == b.Name && g.Admitting.Key() == m.Key() }
				for _, parent := range parents {
					if slices.ContainsFunc(gaps, isKnown) {
						break
					}
					if g, ok := f.findGap(i, Gap{Backend: b, Refusing: parent, Admitting: m}); ok {
						gaps = append(gaps, g)
					}
				}
			}
		}
	}
	return gaps
}

// listReceivers returns the members that get a backend's requests now.
func (p Port) listReceivers(b Backend) []Member {
	switch {
	case b.IsIdle:
		return nil
	case b.IsOutside:
		return append(p.ListMembers(b.Name), Member{Entry: access.Entry{Callers: access.Callers{Anyone: true}}})
	}
	return p.ListMembers(b.Name)
}

// gapFinder tries the requests that tell a port's entries and rules apart.
type gapFinder struct {
	Port
	// expressions holds the rules' compiled paths.
	expressions map[string]*regexp.Regexp
}

// findGap completes g with a request that takes the rule with this index. It tries the requests that each pair of entries shares.
func (f gapFinder) findGap(index int, g Gap) (Gap, bool) {
	rule, refusing, admitting := f.Rules[index], g.Refusing.Entry.ListRequests(), g.Admitting.Entry.ListRequests()
	if rule.Rewrite == "" && g.Refusing.Entry.HasSameCallers(g.Admitting.Entry) {
		return g, false
	}
	isDeciding := func(e access.RequestEntry, entries []access.RequestEntry, path string) bool {
		first, _ := FindEntry(entries, access.RequestEntry{Method: g.Method, Path: path})
		return first.Name() == e.Name()
	}
	for _, r := range refusing {
		for _, a := range admitting {
			for _, g.Path = range f.listPaths(rule, r, a) {
				g.Rewritten = rule.rewritePath(g.Path)
				for _, g.Method = range listMethods(rule.Method, r.Method, a.Method) {
					if !f.matches(rule, g) || !isDeciding(r, refusing, g.Path) || !isDeciding(a, admitting, g.Rewritten) {
						continue
					}
					if g.Caller = f.findCaller(index, g, r.Callers, a.Callers); g.Caller != "" {
						return g, true
					}
				}
			}
		}
	}
	return g, false
}

// listPaths returns paths that the parent's entry covers, and that the backend's entry covers after the rewrite.
func (f gapFinder) listPaths(rule Rule, parent, backend access.RequestEntry) []string {
	from, to := rule.splitPrefixes()
	var paths []string
	if rule.Match == model.MatchRegex {
		prefix, _ := f.compile(rule.Path).LiteralPrefix()
		paths = []string{prefix, prefix + anySegment, prefix + "1"}
	} else {
		paths = []string{rule.Path}
	}
	if rule.replacesPath() { // no rule of the backend could tell the paths below apart
		return paths
	}
	arriving, reaches := intersectPaths(splitPath(backend.Path), to)
	if !reaches {
		return nil
	}
	shared, overlaps := intersectPaths(slices.Concat(from, arriving[len(to):]), splitPath(parent.Path))
	if !overlaps {
		return nil
	}
	path := strings.ReplaceAll(joinPath(shared), wildcard, anySegment)
	return append(paths, path, strings.TrimSuffix(path, "/")+"/"+anySegment)
}

// listMethods returns the given methods, or common methods if all are empty.
func listMethods(methods ...string) []string {
	if cmp.Or(methods...) == "" {
		return []string{http.MethodGet, http.MethodPost, http.MethodPut, http.MethodDelete, http.MethodOptions}
	}
	return slices.DeleteFunc(methods, func(method string) bool { return method == "" })
}

// findCaller returns a caller of the backend's entry whose request the parent refuses, and the rule with this index routes.
func (f gapFinder) findCaller(index int, g Gap, parent, backend access.Callers) string {
	decide := func(m Member, id, path string) access.Result {
		call := access.Call{Port: m.Entry.Port, Caller: access.Caller{ID: id}, TrustDomain: f.TrustDomain, Method: g.Method, Path: path}
		return access.Rule{m.Entry}.Decide(call).Result
	}
	for _, id := range f.Rules[index].selectCallers(backend, f.TrustDomain) {
		if parent.Allows(access.Caller{ID: id}, f.TrustDomain) || f.isShadowed(index, id, g) {
			continue
		}
		if decide(g.Refusing, id, g.Path) == access.Refused && decide(g.Admitting, id, g.Rewritten) == access.Allowed {
			return strings.TrimPrefix(id, "spiffe://"+f.TrustDomain+"/")
		}
	}
	return ""
}

// isShadowed reports whether an earlier rule, or the routes of the caller's own namespace, get the request instead.
func (f gapFinder) isShadowed(index int, id string, g Gap) bool {
	return slices.ContainsFunc(f.Rules[:index], func(r Rule) bool {
		if r.Callers != f.Rules[index].Callers {
			return strings.HasPrefix(id, "spiffe://"+f.TrustDomain+"/ns/"+r.Callers+"/")
		}
		return !r.IsConditional && f.matches(r, g)
	})
}

func (f gapFinder) matches(r Rule, g Gap) bool {
	switch {
	case r.Method != "" && r.Method != g.Method, !strings.HasPrefix(g.Path, "/"):
		return false
	case r.Match == model.MatchExact:
		return g.Path == r.Path
	case r.Match == model.MatchRegex:
		return f.compile(r.Path).FindString(g.Path) == g.Path
	}
	return strings.HasPrefix(g.Path+"/", strings.TrimSuffix(r.Path, "/")+"/")
}

// compile returns an expression that prefers the longest match. An invalid expression matches no path.
func (f gapFinder) compile(expression string) *regexp.Regexp {
	if f.expressions[expression] == nil {
		re, err := regexp.Compile(expression)
		if err != nil {
			re = regexp.MustCompile("")
		}
		re.Longest()
		f.expressions[expression] = re
	}
	return f.expressions[expression]
}
