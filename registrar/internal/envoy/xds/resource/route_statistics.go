package resource

import (
	"strconv"
	"strings"

	xdscorev3 "github.com/cncf/xds/go/xds/core/v3"
	xdsmatcherv3 "github.com/cncf/xds/go/xds/type/matcher/v3"
	accesslogv3 "github.com/envoyproxy/go-control-plane/envoy/config/accesslog/v3"
	statsv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/access_loggers/stats/v3"
	setmetadatav3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/http/set_metadata/v3"
	hcmv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/network/http_connection_manager/v3"
	transformv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/matching/actions/transform_stat/v3"
	statsinputsv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/matching/common_inputs/stats/v3"
	matcherv3 "github.com/envoyproxy/go-control-plane/envoy/type/matcher/v3"
	"google.golang.org/protobuf/types/known/anypb"
	"google.golang.org/protobuf/types/known/structpb"

	"github.com/portolan-mesh/portolan/api/port"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/stats"
)

const (

	// MaxGRPCMethod is the length at which the name of a gRPC method is cut.
	MaxGRPCMethod = 200

	// routeMark occurs in the names of all rules and request entries, and in none of the mesh's own routes and actions.
	routeMark = "/"
	// routedKey names buildRoutedMarker's filter, and the key in the dynamic metadata that holds the parent's portURL.
	routedKey = "routed"
)

// countRules counts the requests that a route's rule has matched, and those of them that were retried. All attempts go to
// the same cluster, so the call names the backend whose attempt failed. call is the tag's format string.
func countRules(call string) *accesslogv3.AccessLog {
	const name = "%ROUTE_NAME%"
	config := buildRouteStatistics(call, name, buildConditionTag(name, tagContains(routeMark)))
	isRetried := buildConditionTag("%UPSTREAM_REQUEST_ATTEMPT_COUNT%", matchRegex(tagInput(), `[2-9]|\d\d+`))
	tags := append([]*statsv3.Config_Tag{isRetried}, config.GetCounters()[0].GetStat().GetTags()...)
	config.Counters = append(config.GetCounters(), buildCounter(stats.RouteRetried, tags))
	return restrictLog(statsLogger(buildScope(stats.RouteSeries, call), config), ifRouted())
}

// countForwarded counts the ForwardedRequests. Without them, a parent would have only the responses of its routes, and a
// single 404 would be all of its requests.
func countForwarded(call string) *accesslogv3.AccessLog {
	caller, _, _ := strings.Cut(call, calledPort)
	toParent := caller + "%DYNAMIC_METADATA(" + ownMetadata + ":" + routedKey + ")%"
	return restrictLog(statsLogger(buildScope(stats.CallSeries, call), &statsv3.Config{Counters: []*statsv3.Config_Counter{
		buildCounter(stats.ForwardedRequests, buildCallTags(toParent, buildTag(stats.BackendTag, clusterValue(calledKey)))),
	}}), ifRouted())
}

// ifRouted selects the requests to a port with routes.
func ifRouted() *accesslogv3.AccessLogFilter {
	// Every portURL has a slash, and Envoy would compile a regular expression for each chain.
	return ifMetadata(ownMetadata, routedKey, &matcherv3.StringMatcher{MatchPattern: &matcherv3.StringMatcher_Contains{Contains: "/"}})
}

// buildRoutedMarker returns the filter that marks the requests to a port with routes, so that countRules can skip all other
// requests cheaply. It runs only for the virtual hosts with enableRoutedMarker.
func buildRoutedMarker() *hcmv3.HttpFilter {
	out := httpFilter(routedKey, packAny(&setmetadatav3.Config{}))
	out.Disabled = true
	return out
}

// enableRoutedMarker names the port as HTTP even if it is h2, so that a change of its protocol changes no route table.
func (p RoutedPort) enableRoutedMarker() map[string]*anypb.Any {
	parent := portURL(p.Service, port.Port{Number: p.Number, Protocol: port.HTTP})
	mark := &structpb.Struct{Fields: map[string]*structpb.Value{routedKey: structpb.NewStringValue(parent)}}
	return map[string]*anypb.Any{routedKey: packAny(&setmetadatav3.Config{
		Metadata: []*setmetadatav3.Metadata{{MetadataNamespace: ownMetadata, Value: mark, AllowOverwrite: true}},
	})}
}

// countMethods counts the gRPC calls to methods that the application knows.
func countMethods(call string) *accesslogv3.AccessLog {
	return restrictLog(countRoutes(call, formatGRPCMethod(), buildMethodCondition(true)), isGRPC())
}

// countEntries counts the other requests that a request entry has decided, including the denied ones.
func countEntries(call string) *accesslogv3.AccessLog {
	isEntry := ifAccessResult(enforcedActionKey, &matcherv3.StringMatcher{MatchPattern: &matcherv3.StringMatcher_Contains{Contains: routeMark}})
	return restrictLog(countRoutes(call, formatAccessResult(enforcedActionKey), buildMethodCondition(false)), isEntry)
}

func formatGRPCMethod() string { return "%REQ(:PATH):" + strconv.Itoa(MaxGRPCMethod) + "%" }

// buildMethodCondition selects the gRPC calls to methods that the application knows, or else all other requests. A caller can
// invent any path, so the application must have sent a status other than Unimplemented (12). Envoy derives a status for
// every gRPC request, so only the header or the trailer proves that. gRPC servers reject malformed requests with another
// HTTP status than 200, before they look at the method. They also send DeadlineExceeded (4) first if the call has already
// expired, so that status counts only without a timeout, or with one of at least 100 ms.
func buildMethodCondition(isKnown bool) *statsv3.Config_Tag {
	const (
		format = "%RESPONSE_CODE_DETAILS% %RESPONSE_CODE% %RESP(" + grpcStatusHeader + "):1%%TRAILER(" + grpcStatusHeader + "):1% " +
			"%GRPC_STATUS_NUMBER% %REQ(GRPC-TIMEOUT):10% "
		longTimeout = `[1-9]\d{5,7}u|[1-9]\d{2,7}m|[1-9]\d{0,7}[SMH]`
		pattern     = `via_upstream 200 \d+ (([0-35-9]|1[013-6]) \S*|4 (|` + longTimeout + `)) /[A-Za-z_][\w.]*/[A-Za-z_]\w*`
	)
	condition := matchRegex(tagInput(), pattern)
	if !isKnown {
		condition = negatePredicate(condition)
	}
	return buildConditionTag(format+formatGRPCMethod(), condition)
}

// countRoutes counts the requests that meet the condition. call and route are format strings.
func countRoutes(call, route string, condition *statsv3.Config_Tag) *accesslogv3.AccessLog {
	return statsLogger(buildScope(stats.RouteSeries, call), buildRouteStatistics(call, route, condition))
}

// buildRouteStatistics returns a histogram, and a counter with the tags from which the registrar classifies failures.
func buildRouteStatistics(call, route string, condition *statsv3.Config_Tag) *statsv3.Config {
	buildTags := func(more ...*statsv3.Config_Tag) []*statsv3.Config_Tag {
		return append([]*statsv3.Config_Tag{condition, buildTag(stats.CallTag, call), buildTag(stats.RouteTag, route)}, more...)
	}
	return &statsv3.Config{
		Counters:   []*statsv3.Config_Counter{buildCounter(stats.RouteRequests, buildTags(buildOutcomeTags(reasonOfResponse)...))},
		Histograms: []*statsv3.Config_Histogram{buildDurationHistogram(stats.RouteDuration, buildTags())},
	}
}

// buildConditionTag returns a tag that never appears. Envoy drops the statistic unless the tag's value meets the condition,
// so as the first tag it saves formatting the others. Of the log filters only CEL can read a route's name or a trailer,
// and CEL is slower for each request and for each pod's start.
func buildConditionTag(format string, condition *predicate) *statsv3.Config_Tag {
	transform := func(t *transformv3.TransformStat) *xdsmatcherv3.Matcher_OnMatch {
		return &xdsmatcherv3.Matcher_OnMatch{OnMatch: &xdsmatcherv3.Matcher_OnMatch_Action{Action: matchExtension("transform", t)}}
	}
	tag := buildTag("condition", format)
	tag.Rules = matchFirst(&fieldMatcher{Predicate: condition, OnMatch: transform(&transformv3.TransformStat{DropTag: &transformv3.TransformStat_DropTag{}})})
	tag.Rules.OnNoMatch = transform(&transformv3.TransformStat{DropStat: &transformv3.TransformStat_DropStat{}})
	return tag
}

func tagContains(text string) *predicate {
	return valueMatches(tagInput(), &xdsmatcherv3.StringMatcher{MatchPattern: &xdsmatcherv3.StringMatcher_Contains{Contains: text}})
}

func tagStartsWith(text string) *predicate {
	return valueMatches(tagInput(), &xdsmatcherv3.StringMatcher{MatchPattern: &xdsmatcherv3.StringMatcher_Prefix{Prefix: text}})
}

func tagInput() *xdscorev3.TypedExtensionConfig {
	return matchExtension("tag", &statsinputsv3.StatTagValueInput{})
}
