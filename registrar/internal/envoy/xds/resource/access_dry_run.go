package resource

import (
	xdsmatcherv3 "github.com/cncf/xds/go/xds/type/matcher/v3"
	accesslogv3 "github.com/envoyproxy/go-control-plane/envoy/config/accesslog/v3"
	statsv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/access_loggers/stats/v3"

	"github.com/portolan-mesh/portolan/api/access"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/stats"
)

// buildDryRunMatcher returns nil if no port of the scope has request entries in the dry run.
func (s accessScope) buildDryRunMatcher(dryRun access.Rule, own string) *xdsmatcherv3.Matcher {
	byPort := map[string]*xdsmatcherv3.Matcher_OnMatch{}
	for _, e := range dryRun {
		if len(e.Requests) > 0 && (s.port == anyPort || s.port == e.Port) {
			nameAction := func(r *access.RequestEntry) string { return stats.NameDryRunEntry(e, r) }
			byPort[portText(e.Port)] = useMatcher(requestRule{entry: e, own: own, clients: s.clients, nameAction: nameAction}.buildMatcher())
		}
	}
	if s.port != anyPort || len(byPort) == 0 {
		return byPort[portText(s.port)].GetMatcher()
	}
	return matchExact(portInput(), byPort)
}

// countDryRun counts the DryRunRequests. call is the tag's format string.
func countDryRun(call string) *accesslogv3.AccessLog {
	l := statsLogger(buildScope(stats.DryRunSeries, call), &statsv3.Config{Counters: []*statsv3.Config_Counter{buildCounter(stats.DryRunRequests, buildCallTags(call,
		buildTag(stats.DryRunEntryTag, formatAccessResult(dryRunActionKey)), buildTag(stats.DryRunResultTag, formatAccessResult(dryRunResultKey))))}})
	l.Filter = ifAll(ifAccessResult(dryRunActionKey, buildRegexMatcher(presentRegex)), undeniedRequest())
	return l
}
