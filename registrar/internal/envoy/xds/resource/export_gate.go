package resource

import (
	"slices"

	xdsmatcherv3 "github.com/cncf/xds/go/xds/type/matcher/v3"
	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	compositev3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/http/composite/v3"
	luav3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/http/lua/v3"
)

// drainScript makes Envoy send "Connection: close" or GOAWAY with the response. No other filter can do that for HTTP/2.
const drainScript = "function envoy_on_request(request) request:streamInfo():drainConnectionUponCompletion() end"

// gateScope returns the scope of the gate in the same chain.
func (s accessScope) gateScope() accessScope {
	s.isGate = true
	return s
}

// buildGateConfig returns the content of an export chain's gate. A pooled connection stays on the chain when its SNI no longer
// selects it, because the port is unhealthy, or the export has another target or class. The gate lets a request on such a
// connection pass, and asks the client to send the next one on a new connection. The connection's streams continue.
func (s accessScope) buildGateConfig(p Pod) *compositev3.Composite {
	drain := runFilters(&compositev3.ExecuteFilterAction{TypedConfig: packExtension(luaName, &luav3.Lua{
		DefaultSourceCode: &corev3.DataSource{Specifier: &corev3.DataSource_InlineString{InlineString: drainScript}},
	})})
	var open []*predicate
	for _, name := range s.listOpenServerNames(p) {
		open = append(open, valueMatches(serverNameInput(), &xdsmatcherv3.StringMatcher{MatchPattern: &xdsmatcherv3.StringMatcher_Exact{Exact: name}}))
	}
	if len(open) == 0 {
		return &compositev3.Composite{Matcher: &xdsmatcherv3.Matcher{OnNoMatch: drain}}
	}
	return &compositev3.Composite{Matcher: matchIf(negatePredicate(anyOf(open...)), drain)}
}

// listOpenServerNames returns the SNI values that select a chain with this gate, sorted.
func (s accessScope) listOpenServerNames(p Pod) (names []string) {
	for _, e := range p.listOpenExports() {
		if p.exportScope(e).gateScope().filterName() == s.filterName() {
			names = append(names, p.exportServerName(e))
		}
	}
	slices.Sort(names)
	return names
}
