package resource

import (
	"crypto/sha256"
	"encoding/hex"

	xdsmatcherv3 "github.com/cncf/xds/go/xds/type/matcher/v3"
	accesslogv3 "github.com/envoyproxy/go-control-plane/envoy/config/accesslog/v3"
	statsv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/access_loggers/stats/v3"

	"github.com/portolan-mesh/portolan/api/access"
)

// The registrar stores no paths, so Envoy itself tries a dry run with request entries, and counts the results.
const (
	// DryRunRequests is the counter of the requests that the enforced rule admitted to a port whose dry run has request
	// entries. Besides CallTag it has DryRunEntryTag and DryRunResultTag.
	DryRunRequests = "access_dry_run_requests"
	// DryRunEntryTag holds a result of NameDryRunEntry.
	DryRunEntryTag = "entry"
	// DryRunResultTag is DryRunAllowed if the dry run admits the request too.
	DryRunResultTag = "result"
	DryRunAllowed   = "allowed"
)

// NameDryRunEntry returns the name under which Envoy counts the requests that one of a port's request entries decides, or the
// ambiguous requests if r is nil. The name changes with any of the port's entries, so counting starts again.
func NameDryRunEntry(e access.Entry, r *access.RequestEntry) string {
	name := "ambiguous"
	if r != nil {
		name = r.Format(e.Port)
	}
	digest := sha256.Sum256([]byte(e.String() + "\n" + name))
	return hex.EncodeToString(digest[:8])
}

// buildDryRunMatcher returns nil if no port of the scope has request entries in the dry run.
func (s accessScope) buildDryRunMatcher(dryRun access.Rule, own string) *xdsmatcherv3.Matcher {
	byPort := map[string]*xdsmatcherv3.Matcher_OnMatch{}
	for _, e := range dryRun {
		if len(e.Requests) > 0 && (s.port == anyPort || s.port == e.Port) {
			nameAction := func(r *access.RequestEntry) string { return NameDryRunEntry(e, r) }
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
	l := statsLogger(DryRunSeries.buildScope(call), &statsv3.Config{Counters: []*statsv3.Config_Counter{buildCounter(DryRunRequests, buildCallTags(call,
		buildTag(DryRunEntryTag, formatAccessResult(dryRunActionKey)), buildTag(DryRunResultTag, formatAccessResult(dryRunResultKey))))}})
	l.Filter = ifAll(ifAccessResult(dryRunActionKey, buildRegexMatcher(presentRegex)), undeniedRequest())
	return l
}
