package resource

import (
	"slices"
	"time"

	xdsmatcherv3 "github.com/cncf/xds/go/xds/type/matcher/v3"
	accesslogv3 "github.com/envoyproxy/go-control-plane/envoy/config/accesslog/v3"
	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	routev3 "github.com/envoyproxy/go-control-plane/envoy/config/route/v3"
	statsv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/access_loggers/stats/v3"
	ratelimitv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/common/ratelimit/v3"
	compositev3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/http/composite/v3"
	headertometadatav3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/http/header_to_metadata/v3"
	localratelimitv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/http/local_ratelimit/v3"
	hcmv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/network/http_connection_manager/v3"
	sslinputsv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/matching/common_inputs/ssl/v3"
	matcherv3 "github.com/envoyproxy/go-control-plane/envoy/type/matcher/v3"
	typev3 "github.com/envoyproxy/go-control-plane/envoy/type/v3"

	"github.com/portolan-mesh/portolan/api/access"
	"github.com/portolan-mesh/portolan/api/annotation"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/stats"
)

const (

	// MaxLimitedCallers is how many callers an entry for each caller tracks in one chain. Beyond that, Envoy forgets the least
	// recent caller, which then gets a full bucket.
	MaxLimitedCallers = 1024

	// overDryRunHeader marks the requests that a dry run would refuse, and overDryRunKey is the metadata that replaces it.
	// The limiter has no other way to tell a logger.
	overDryRunHeader = ownHeaderPrefix + "over-dry-run"
	overDryRunKey    = "over_dry_run"
	callerDescriptor = "caller"

	// These are Envoy's response flags for a limited, an aborted and a delayed request.
	flagLimited = "RL"
	flagAborted = "FI"
	flagDelayed = "DI"
)

// limitScope returns the scope of the filter that applies rate limits and faults to the same requests.
func (s accessScope) limitScope() accessScope {
	s.isLimit = true
	return s
}

// buildLimitConfig returns the content of the filter for rate limits and faults.
func (s accessScope) buildLimitConfig(p Pod) *compositev3.Composite {
	byPort := map[string]*xdsmatcherv3.Matcher_OnMatch{}
	for _, number := range s.listLimitedPorts(p) {
		if filters := s.buildPortFilters(p, number); len(filters) > 0 {
			byPort[portText(number)] = runFilters(&compositev3.ExecuteFilterAction{FilterChain: &compositev3.FilterChainConfiguration{TypedConfig: filters}})
		}
	}
	switch {
	case len(byPort) == 0:
		return &compositev3.Composite{}
	case s.port != anyPort:
		return &compositev3.Composite{Matcher: &xdsmatcherv3.Matcher{OnNoMatch: byPort[portText(s.port)]}}
	}
	return &compositev3.Composite{Matcher: matchExact(portInput(), byPort)}
}

// listLimitedPorts returns the scope's ports that have a rate limit, a dry run of one, or a fault.
func (s accessScope) listLimitedPorts(p Pod) (numbers []uint16) {
	for _, l := range p.Limits {
		numbers = append(numbers, l.Port)
	}
	for _, f := range p.Faults {
		numbers = append(numbers, f.Port)
	}
	slices.Sort(numbers)
	return slices.DeleteFunc(slices.Compact(numbers), func(number uint16) bool { return s.port != anyPort && s.port != number })
}

// buildPortFilters returns the filters for one port. The dry run comes first, so that it sees the requests that the
// enforced limit refuses too. The fault comes last, so that the limit also bounds the delayed requests.
func (s accessScope) buildPortFilters(p Pod, number uint16) (filters []*corev3.TypedExtensionConfig) {
	own := p.Identity.TrustDomain
	if tried := p.Limits.Tried(number); len(tried) > 0 {
		limiter := s.buildLimiter(tried, own)
		limiter.StatPrefix, limiter.FilterEnforced = "limit_dry_run", buildPercent(0)
		limiter.RequestHeadersToAddWhenNotEnforced = []*corev3.HeaderValueOption{setHeader(overDryRunHeader, "true")}
		filters = append(filters, packExtension("dry run", limiter), packExtension("dry run result", buildDryRunRecorder()))
	}
	if enforced := p.Limits.Enforced(number); len(enforced) > 0 {
		filters = append(filters, packExtension("limit", s.buildLimiter(enforced, own)))
	}
	if f := p.Faults.Find(number); f != nil {
		filters = append(filters, s.buildFault(*f, own)...)
	}
	return filters
}

// buildLimiter returns a limiter for one port's entries. Envoy takes a token from the caller's bucket first, so a caller
// that exceeds its own limit takes nothing from the total.
func (s accessScope) buildLimiter(entries annotation.RateLimits, own string) *localratelimitv3.LocalRateLimit {
	out := &localratelimitv3.LocalRateLimit{
		StatPrefix: "limit", FilterEnabled: buildPercent(100), FilterEnforced: buildPercent(100),
		// The default, Unavailable, would count toward an ejection, and tell clients to retry immediately.
		RateLimitedAsResourceExhausted: true,
	}
	var ids []string
	for _, l := range entries {
		id, _ := l.Caller.Expand(own)
		switch {
		case l.Caller == annotation.AllCallers:
			out.TokenBucket = buildBucket(l.Rate)
		case l.Caller == annotation.EachCaller: // a descriptor without a value has a bucket for each value
			out.Descriptors, out.MaxDynamicDescriptors = append(out.Descriptors, buildDescriptor("", l.Rate)), wrapUint32(MaxLimitedCallers)
		case s.canBeCalledBy(access.Callers{Identities: []access.Identity{l.Caller}}, own) && !slices.Contains(ids, id): // an ID has two spellings
			out.Descriptors, ids = append(out.Descriptors, buildDescriptor(id, l.Rate)), append(ids, id)
		}
	}
	if len(out.GetDescriptors()) > 0 {
		out.RateLimits = []*routev3.RateLimit{{Actions: []*routev3.RateLimit_Action{{
			ActionSpecifier: &routev3.RateLimit_Action_Extension{Extension: packExtension(callerDescriptor, &sslinputsv3.UriSanInput{})},
		}}}}
	}
	return out
}

// canBeCalledBy reports whether the scope's chains accept a certificate of one of the callers.
func (s accessScope) canBeCalledBy(c access.Callers, own string) bool {
	selected := selectCallers(c, own, s.clients)
	return selected.all || len(selected.ids)+len(selected.prefixes) > 0
}

func buildDescriptor(id string, rate uint32) *ratelimitv3.LocalRateLimitDescriptor {
	return &ratelimitv3.LocalRateLimitDescriptor{
		Entries: []*ratelimitv3.RateLimitDescriptor_Entry{{Key: callerDescriptor, Value: id}}, TokenBucket: buildBucket(rate),
	}
}

// buildBucket returns a bucket for one second's requests. Envoy refills it continuously.
func buildBucket(rate uint32) *typev3.TokenBucket {
	return &typev3.TokenBucket{MaxTokens: rate, TokensPerFill: wrapUint32(rate), FillInterval: wrapDuration(time.Second)}
}

func buildPercent(percent uint32) *corev3.RuntimeFractionalPercent {
	return &corev3.RuntimeFractionalPercent{DefaultValue: &typev3.FractionalPercent{Numerator: percent}}
}

func runFilters(action *compositev3.ExecuteFilterAction) *xdsmatcherv3.Matcher_OnMatch {
	return &xdsmatcherv3.Matcher_OnMatch{OnMatch: &xdsmatcherv3.Matcher_OnMatch_Action{Action: matchExtension("run", action)}}
}

// buildDryRunRecorder moves the dry run's header into the metadata, so that the application gets the request unchanged.
func buildDryRunRecorder() *headertometadatav3.Config {
	return &headertometadatav3.Config{RequestRules: []*headertometadatav3.Config_Rule{{
		Header: overDryRunHeader, Remove: true,
		OnHeaderPresent: &headertometadatav3.Config_KeyValuePair{MetadataNamespace: ownMetadata, Key: overDryRunKey},
	}}}
}

// buildLimitMappers returns the mappers for aborted and limited requests. The limiter sets its flag too late for a mapper, but
// after the aborts, no other response of Envoy has its status. Every bucket gets a token within a second.
func buildLimitMappers() []*hcmv3.ResponseMapper {
	limited := buildReasonMapper(ifStatusIs(429), rateLimited)
	limited.HeadersToAdd = append(limited.GetHeadersToAdd(), setHeader("retry-after", "1"))
	return []*hcmv3.ResponseMapper{buildReasonMapper(repliesFor(flagAborted), injectedFault), limited}
}

// stoppedByLimits selects the limited and aborted requests, and the delayed requests that ended without a response. They are
// counted like requests that reached the application, because a caller cannot invent their ports.
func stoppedByLimits() *accesslogv3.AccessLogFilter {
	return ifAny(repliesFor(flagLimited, flagAborted), ifAll(repliesFor(flagDelayed), ifStatusIs(0)))
}

// countLimited counts the LimitedRequests. call is the tag's format string.
func countLimited(call string) *accesslogv3.AccessLog {
	countIf := func(format, part, dryRun string) *statsv3.Config_Counter {
		return buildCounter(stats.LimitedRequests, []*statsv3.Config_Tag{
			buildConditionTag(format, tagContains(part)), buildTag(stats.CallTag, call), buildTag(stats.LimitedDryRunTag, dryRun),
		})
	}
	l := statsLogger(buildScope(stats.CallSeries, call), &statsv3.Config{Counters: []*statsv3.Config_Counter{
		countIf("%RESPONSE_FLAGS%", flagLimited, "false"),
		countIf("%DYNAMIC_METADATA("+ownMetadata+":"+overDryRunKey+")%", "true", "true"),
	}})
	l.Filter = ifAny(repliesFor(flagLimited), ifMetadata(ownMetadata, overDryRunKey, &matcherv3.StringMatcher{MatchPattern: &matcherv3.StringMatcher_Exact{Exact: "true"}}))
	return l
}

// countStoppedInTCP counts the StoppedInTCP of ServiceListeners. The SNI says whether the caller's Envoy has parsed HTTP.
func countStoppedInTCP(call string) *accesslogv3.AccessLog {
	isInTCP := buildConditionTag("%REQUESTED_SERVER_NAME%", negatePredicate(tagContains("."+httpLabel+".")))
	l := statsLogger(buildScope(stats.CallSeries, call), &statsv3.Config{Counters: []*statsv3.Config_Counter{
		buildCounter(stats.StoppedInTCP, append([]*statsv3.Config_Tag{isInTCP}, buildCallTags(call, buildOutcomeTags(reasonOfResponse)...)...)),
	}})
	l.Filter = repliesFor(flagLimited, flagAborted)
	return l
}
