package resource

import (
	xdscorev3 "github.com/cncf/xds/go/xds/core/v3"
	xdsmatcherv3 "github.com/cncf/xds/go/xds/type/matcher/v3"
	rbacv3 "github.com/envoyproxy/go-control-plane/envoy/config/rbac/v3"
	matcherv3 "github.com/envoyproxy/go-control-plane/envoy/type/matcher/v3"

	"github.com/portolan-mesh/portolan/api/access"
)

type (
	predicate    = xdsmatcherv3.Matcher_MatcherList_Predicate
	fieldMatcher = xdsmatcherv3.Matcher_MatcherList_FieldMatcher
)

// requestRule builds the matcher for a port with request entries. It must agree with access.Rule.Decide.
type requestRule struct {
	entry access.Entry
	// own is this mesh's trust domain, and clients is the trust domain of the chain's clients.
	own, clients string
	// nameAction returns the name under which Envoy reports a decision. It gets nil for an ambiguous request.
	nameAction func(*access.RequestEntry) string
}

// nameEnforcedAction leaves all names but those of request entries to the default.
func nameEnforcedAction(r *access.RequestEntry) string {
	if r == nil {
		return ""
	}
	return r.Name()
}

// buildMatcher returns a matcher that always has a result.
func (r requestRule) buildMatcher() *xdsmatcherv3.Matcher {
	ambiguous := []*predicate{matchRegex(headerInput(":path"), access.AmbiguousTargets)}
	if r.entry.HasMethods() {
		ambiguous = append(ambiguous, listMethodOverrides()...)
	}
	decideBy := func(callers access.Callers, name string) *xdsmatcherv3.Matcher_OnMatch {
		return decideByCaller(selectCallers(callers, r.own, r.clients), name)
	}
	fields := []*fieldMatcher{{Predicate: anyOf(ambiguous...), OnMatch: decideBy(r.entry.Callers, r.nameAction(nil))}}
	last := len(r.entry.Requests) - 1
	for _, e := range r.entry.Requests[:last] {
		fields = append(fields, r.buildEntry(e))
	}
	out, plain := matchFirst(fields...), r.entry.Requests[last]
	out.OnNoMatch = decideBy(plain.Callers, r.nameAction(&plain))
	return out
}

// listMethodOverrides returns the predicates that agree with access.OverridesMethod.
func listMethodOverrides() []*predicate {
	hasHeader := func(name string) *predicate { return matchRegex(headerInput(name), "(?s).*") }
	out := []*predicate{allOf(hasHeader(access.UpgradeHeader), negatePredicate(matchRegex(headerInput(methodHeader), "GET")))}
	for _, name := range access.MethodOverrideHeaders() {
		out = append(out, hasHeader(name))
	}
	return out
}

// buildEntry costs one expression for a request that is not about the entry. If the nested matcher has no result, Envoy
// continues with the next entry.
func (r requestRule) buildEntry(e access.RequestEntry) *fieldMatcher {
	callers, name := selectCallers(e.Callers, r.own, r.clients), r.nameAction(&e)
	allow := &fieldMatcher{Predicate: matchPatterns(e.ExactPatterns()), OnMatch: decide(rbacv3.RBAC_ALLOW, name)}
	if callers.all {
		return allow
	}
	deny := &fieldMatcher{Predicate: matchPatterns(e.LoosePatterns()), OnMatch: decide(rbacv3.RBAC_DENY, name)}
	if len(callers.ids)+len(callers.prefixes) == 0 {
		return deny
	}
	unlisted := &fieldMatcher{Predicate: negatePredicate(matchListed(callers)), OnMatch: deny.GetOnMatch()}
	return &fieldMatcher{Predicate: deny.GetPredicate(), OnMatch: useMatcher(matchFirst(unlisted, allow))}
}

func matchPatterns(p access.Patterns) *predicate {
	target := matchRegex(headerInput(":path"), p.Target)
	if p.Method == "" {
		return target
	}
	return allOf(matchRegex(headerInput(methodHeader), p.Method), target)
}

// matchListed needs at least one ID or prefix.
func matchListed(callers allowedCallers) *predicate {
	var listed []*predicate
	for _, id := range callers.ids {
		listed = append(listed, valueMatches(uriInput(), &xdsmatcherv3.StringMatcher{MatchPattern: &xdsmatcherv3.StringMatcher_Exact{Exact: id}}))
	}
	for _, prefix := range callers.prefixes {
		listed = append(listed, valueMatches(uriInput(), &xdsmatcherv3.StringMatcher{MatchPattern: &xdsmatcherv3.StringMatcher_Prefix{Prefix: prefix}}))
	}
	return anyOf(listed...)
}

func headerInput(name string) *xdscorev3.TypedExtensionConfig {
	return matchExtension("header", &matcherv3.HttpRequestHeaderMatchInput{HeaderName: name})
}
