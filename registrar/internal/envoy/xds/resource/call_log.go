package resource

import (
	"fmt"
	"strconv"
	"time"

	accesslogv3 "github.com/envoyproxy/go-control-plane/envoy/config/accesslog/v3"
	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	routev3 "github.com/envoyproxy/go-control-plane/envoy/config/route/v3"
	datav3 "github.com/envoyproxy/go-control-plane/envoy/data/accesslog/v3"
	celv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/access_loggers/filters/cel/v3"
	streamv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/access_loggers/stream/v3"
	tcpproxyv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/network/tcp_proxy/v3"
	matcherv3 "github.com/envoyproxy/go-control-plane/envoy/type/matcher/v3"
	typev3 "github.com/envoyproxy/go-control-plane/envoy/type/v3"
	"google.golang.org/grpc/codes"
	"google.golang.org/protobuf/types/known/structpb"

	"github.com/portolan-mesh/portolan/registrar/internal/model"
	"github.com/portolan-mesh/portolan/registrar/internal/record"
)

// Runtime keys in Envoy's bootstrap that set the percentage of failed calls and of all calls to log. Using
// runtime values means that changing the setting changes no listener.
const (
	logFailuresKey = "portolan.log_failures"
	logAllKey      = "portolan.log_all"
)

const (
	// maxDialedLength is the length of the longest DNS name with a port. Clients can send a quarter of a MiB, and
	// `kubectl portolan explain` reads thousands of lines.
	maxDialedLength = "259"
	// maxReason limits the length of the reason header, which a pod in another mesh can set.
	maxReason = "50"
)

// caller is the local client whose calls a listener logs.
type caller struct {
	identity model.Identity
	// pod and podID are empty for a client in another mesh, whose calls only the server's pod records.
	pod, podID string
}

// callLog writes one JSON line per call to Envoy's standard output. The Envoy where a call enters the mesh logs it,
// because only that Envoy knows the dialed name. fields add to the common fields, or replace them.
func callLog(c caller, filter *accesslogv3.AccessLogFilter, fields map[string]string) *accesslogv3.AccessLog {
	values := map[string]*structpb.Value{
		"time":        structpb.NewStringValue("%START_TIME%"),
		"source":      structpb.NewStringValue(escapeFormat(c.identity.SPIFFE())),
		"called":      structpb.NewStringValue(calledPort),
		"upstream":    structpb.NewStringValue("%UPSTREAM_HOST%"),
		"flags":       structpb.NewStringValue("%RESPONSE_FLAGS%"),
		"tls_failure": structpb.NewStringValue("%UPSTREAM_TRANSPORT_FAILURE_REASON%"),
		"duration_ms": structpb.NewStringValue("%DURATION%"),
	}
	if c.pod != "" {
		values["source_pod"] = structpb.NewStringValue(escapeFormat(c.pod))
	}
	for name, format := range fields {
		values[name] = structpb.NewStringValue(format)
	}
	return &accesslogv3.AccessLog{
		Name:   "envoy.access_loggers.stdout",
		Filter: filter,
		ConfigType: &accesslogv3.AccessLog_TypedConfig{TypedConfig: packAny(&streamv3.StdoutAccessLog{
			AccessLogFormat: &streamv3.StdoutAccessLog_LogFormat{LogFormat: &corev3.SubstitutionFormatString{
				Format:          &corev3.SubstitutionFormatString_JsonFormat{JsonFormat: &structpb.Struct{Fields: values}},
				OmitEmptyValues: true,
			}},
		})},
	}
}

// ifLogged selects the calls that the accessLog setting asks for, given the filter of failed and refused calls.
func ifLogged(failed *accesslogv3.AccessLogFilter) *accesslogv3.AccessLogFilter {
	return ifAny(ifSampled(logAllKey, 0), unlessLogOff(failed))
}

func unlessLogOff(filter *accesslogv3.AccessLogFilter) *accesslogv3.AccessLogFilter {
	return ifAll(filter, ifSampled(logFailuresKey, 100))
}

func requestLog(c caller) *accesslogv3.AccessLog {
	return callLog(c, ifLogged(ifAny(failedRequest(), refusedRequest())), map[string]string{
		"dialled": "%REQ(:AUTHORITY):" + maxDialedLength + "%", "code": "%RESPONSE_CODE%", "grpc_status": "%GRPC_STATUS%",
		"address": dialedAddress, "reason": reasonAtSource, "detail": "%RESPONSE_CODE_DETAILS%",
		// The query often contains credentials.
		"method": "%REQ(:METHOD):" + strconv.Itoa(record.MaxMethod) + "%", "path": "%PATH(NQ:PATH):" + strconv.Itoa(record.MaxPath) + "%",
	})
}

func connectionLog(c caller) *accesslogv3.AccessLog {
	return callLog(c, ifLogged(failedConnection()), map[string]string{
		"dialled": dialedAddress, "reason": "%RESPONSE_FLAGS_LONG%", "detail": "%CONNECTION_TERMINATION_DETAILS%",
	})
}

// atEnd restricts a connection log to the close of the connection. By default Envoy also reports when it opens.
func atEnd(l *accesslogv3.AccessLog) *accesslogv3.AccessLog {
	return restrictLog(l, ifLogType(false, datav3.AccessLogType_TcpConnectionEnd))
}

// restrictLog adds a condition to the log. Envoy tests it before the log's other conditions.
func restrictLog(l *accesslogv3.AccessLog, filter *accesslogv3.AccessLogFilter) *accesslogv3.AccessLog {
	if l.GetFilter() != nil {
		filter = ifAll(filter, l.GetFilter())
	}
	l.Filter = filter
	return l
}

func ifLogType(exclude bool, types ...datav3.AccessLogType) *accesslogv3.AccessLogFilter {
	return &accesslogv3.AccessLogFilter{FilterSpecifier: &accesslogv3.AccessLogFilter_LogTypeFilter{
		LogTypeFilter: &accesslogv3.LogTypeFilter{Types: types, Exclude: exclude},
	}}
}

// refusedRequest selects the requests that the mesh itself refused. Most requests are excluded
// before the expression, which is slow.
func refusedRequest() *accesslogv3.AccessLogFilter {
	return ifAll(errorResponse(), ifExpression(hasReason))
}

func errorResponse() *accesslogv3.AccessLogFilter {
	return ifAny(ifStatusAtLeast(400), ifAll(isGRPC(), grpcStatus(true, codes.OK)))
}

func ifStatusIs(status uint32) *accesslogv3.AccessLogFilter {
	return ifStatus(accesslogv3.ComparisonFilter_EQ, status)
}

func ifStatusAtLeast(from uint32) *accesslogv3.AccessLogFilter {
	return ifStatus(accesslogv3.ComparisonFilter_GE, from)
}

// ifStatus compares the HTTP status, which is 0 if no response started.
func ifStatus(op accesslogv3.ComparisonFilter_Op, status uint32) *accesslogv3.AccessLogFilter {
	return &accesslogv3.AccessLogFilter{FilterSpecifier: &accesslogv3.AccessLogFilter_StatusCodeFilter{
		StatusCodeFilter: &accesslogv3.StatusCodeFilter{Comparison: &accesslogv3.ComparisonFilter{
			Op:    op,
			Value: &corev3.RuntimeUInt32{DefaultValue: status},
		}},
	}}
}

// ifLasted selects the entries that took at least this many milliseconds, which the runtime key can override.
func ifLasted(key string, milliseconds uint32) *accesslogv3.AccessLogFilter {
	return &accesslogv3.AccessLogFilter{FilterSpecifier: &accesslogv3.AccessLogFilter_DurationFilter{
		DurationFilter: &accesslogv3.DurationFilter{Comparison: &accesslogv3.ComparisonFilter{
			Op:    accesslogv3.ComparisonFilter_GE,
			Value: &corev3.RuntimeUInt32{DefaultValue: milliseconds, RuntimeKey: key},
		}},
	}}
}

// ifYounger selects the entries of calls that have lasted at most this long so far.
func ifYounger(age time.Duration) *accesslogv3.AccessLogFilter {
	out := ifLasted("", uint32(age.Milliseconds()))
	out.GetDurationFilter().GetComparison().Op = accesslogv3.ComparisonFilter_LE
	return out
}

const grpcContentType = "application/grpc"

func isGRPC() *accesslogv3.AccessLogFilter {
	return &accesslogv3.AccessLogFilter{FilterSpecifier: &accesslogv3.AccessLogFilter_HeaderFilter{HeaderFilter: &accesslogv3.HeaderFilter{
		Header: &routev3.HeaderMatcher{Name: contentTypeHeader, HeaderMatchSpecifier: &routev3.HeaderMatcher_StringMatch{
			StringMatch: &matcherv3.StringMatcher{MatchPattern: &matcherv3.StringMatcher_Prefix{Prefix: grpcContentType}},
		}},
	}}}
}

func grpcStatus(exclude bool, statuses ...codes.Code) *accesslogv3.AccessLogFilter {
	filter := &accesslogv3.GrpcStatusFilter{Exclude: exclude}
	for _, s := range statuses {
		filter.Statuses = append(filter.Statuses, accesslogv3.GrpcStatusFilter_Status(s)) // the numbers are equal
	}
	return &accesslogv3.AccessLogFilter{FilterSpecifier: &accesslogv3.AccessLogFilter_GrpcStatusFilter{GrpcStatusFilter: filter}}
}

// ifExpression selects the entries for which a CEL expression is true.
func ifExpression(text string) *accesslogv3.AccessLogFilter {
	return &accesslogv3.AccessLogFilter{FilterSpecifier: &accesslogv3.AccessLogFilter_ExtensionFilter{
		ExtensionFilter: &accesslogv3.ExtensionFilter{
			Name:       "envoy.access_loggers.extension_filters.cel",
			ConfigType: &accesslogv3.ExtensionFilter_TypedConfig{TypedConfig: packAny(&celv3.ExpressionFilter{Expression: text})},
		},
	}}
}

// ifSampled selects a percentage of entries, which the runtime key can override.
func ifSampled(key string, percent uint32) *accesslogv3.AccessLogFilter {
	return &accesslogv3.AccessLogFilter{FilterSpecifier: &accesslogv3.AccessLogFilter_RuntimeFilter{RuntimeFilter: &accesslogv3.RuntimeFilter{
		RuntimeKey: key, PercentSampled: &typev3.FractionalPercent{Numerator: percent}, UseIndependentRandomness: true,
	}}}
}

func ifAll(filters ...*accesslogv3.AccessLogFilter) *accesslogv3.AccessLogFilter {
	return &accesslogv3.AccessLogFilter{FilterSpecifier: &accesslogv3.AccessLogFilter_AndFilter{AndFilter: &accesslogv3.AndFilter{Filters: filters}}}
}

func ifAny(filters ...*accesslogv3.AccessLogFilter) *accesslogv3.AccessLogFilter {
	return &accesslogv3.AccessLogFilter{FilterSpecifier: &accesslogv3.AccessLogFilter_OrFilter{OrFilter: &accesslogv3.OrFilter{Filters: filters}}}
}

// requestsFrom returns the access logs for requests at the source. call is the tag's format string.
func requestsFrom(call string, c caller) []*accesslogv3.AccessLog {
	failed, refused := failedRequests(call, reasonAtSource), refusedRequests(call)
	// 403 is for an upgrade that is not listed, and 404 for a request that matches no rule. A fault can have any error status.
	failed.Filter = ifAny(failed.GetFilter(), ifStatusIs(403), ifAll(ifStatusIs(404), ifRouted()), ifAll(errorResponse(), ifExpression(isInjected)))
	refused.Filter = ifAll(errorResponse(), ifExpression(isRefused))
	logs := []*accesslogv3.AccessLog{restrictLog(requestStatistics(call), unlessUnrouted()), failed, refused, countUnrouted(call), requestLog(c)}
	if c.podID != "" {
		logs = append(logs, countRules(call), countForwarded(call), countSentByPod(c.pod), recordRequests(c.podID))
	}
	return logs
}

// logConnectionsFrom adds the logs of raw TCP connections at the source to the proxy.
func logConnectionsFrom(call string, c caller, proxy *tcpproxyv3.TcpProxy) {
	proxy.AccessLogOptions = &tcpproxyv3.TcpProxy_TcpAccessLogOptions{FlushAccessLogOnConnected: true}
	proxy.AccessLog = append([]*accesslogv3.AccessLog{openConnections(call, datav3.AccessLogType_TcpUpstreamConnected)}, logClosed(call, call, c)...)
}

// acceptedDelay is the age at which a connection to a pod's address has certainly reached an application. By then, Envoy has given up
// on the pod, or the pod's Envoy has reset a connection to a closed port.
const acceptedDelay = connectTimeout + time.Second

// logAddressCalls is like logConnectionsFrom, for calls to pod addresses. call lacks the port. A caller can dial any
// port, and its Envoy is not told whether an application accepted the connection. So that a port scan does not fill
// the statistics, a connection counts by port only if the server has sent something, or if it has lasted for acceptedDelay.
func logAddressCalls(call string, c caller, proxy *tcpproxyv3.TcpProxy) {
	proxy.AccessLogOptions = &tcpproxyv3.TcpProxy_TcpAccessLogOptions{AccessLogFlushInterval: wrapDuration(acceptedDelay)}
	// Each periodic entry would add to the gauge, so only the first passes. Envoy subtracts it when the connection is destroyed.
	open := restrictLog(openConnections(call+dialedPort, datav3.AccessLogType_TcpPeriodic),
		ifAll(ifLogType(false, datav3.AccessLogType_TcpPeriodic), ifYounger(2*acceptedDelay-acceptedDelay/20)))
	hasLasted := fmt.Sprintf("has(upstream.local_address) && request.duration > duration('%s')", acceptedDelay)
	proxy.AccessLog = append([]*accesslogv3.AccessLog{open}, logClosed(call, call+"%CEL("+hasResponse+" || "+hasLasted+" ? destination.port : '')%", c)...)
}

// logClosed returns the logs of closed connections. It tags their totals with closedCall, and their refusals with call.
func logClosed(call, closedCall string, c caller) []*accesslogv3.AccessLog {
	logs := []*accesslogv3.AccessLog{atEnd(connectionStatistics(closedCall)), atEnd(refusedConnections(call)), atEnd(connectionLog(c))}
	if c.podID != "" {
		logs = append(logs, atEnd(recordConnections(c.podID)))
	}
	return logs
}
