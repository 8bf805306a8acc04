package resource

import (
	"strings"
	"time"

	accesslogv3 "github.com/envoyproxy/go-control-plane/envoy/config/accesslog/v3"
	datav3 "github.com/envoyproxy/go-control-plane/envoy/data/accesslog/v3"
	statsv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/access_loggers/stats/v3"
	typev3 "github.com/envoyproxy/go-control-plane/envoy/type/v3"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/portolan-mesh/portolan/registrar/internal/envoy/stats"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

const (
	// callEvictionInterval is how often Envoy evicts call statistics that were unused since the previous
	// eviction.
	callEvictionInterval = time.Hour
)

// requestStatistics counts the requests of a chain. call is the tag's format string.
func requestStatistics(call string) *accesslogv3.AccessLog {
	return statsLogger(buildScope(stats.CallSeries, call), &statsv3.Config{
		Counters: []*statsv3.Config_Counter{
			buildCounter("requests", buildCallTags(call, buildTag("code", "%RESPONSE_CODE%"), buildTag("grpc_status", "%GRPC_STATUS_NUMBER%"))),
			buildSumCounter("request_bytes", requestBytes, buildCallTags(call)),
			buildSumCounter("response_bytes", responseBytes, buildCallTags(call)),
		},
		Histograms: []*statsv3.Config_Histogram{buildDurationHistogram("request_duration", buildCallTags(call))},
	})
}

// connectionStatistics counts the raw TCP connections of a chain when they close.
func connectionStatistics(call string) *accesslogv3.AccessLog {
	return statsLogger(buildScope(stats.CallSeries, call), &statsv3.Config{
		Counters: []*statsv3.Config_Counter{
			buildCounter("connections", buildCallTags(call, buildTag("code", "%RESPONSE_FLAGS%"))),
			buildSumCounter("connection_received_bytes", requestBytes, buildCallTags(call)),
			buildSumCounter("connection_sent_bytes", responseBytes, buildCallTags(call)),
		},
		Histograms: []*statsv3.Config_Histogram{buildDurationHistogram("connection_duration", buildCallTags(call))},
	})
}

// openConnections tracks the number of open raw TCP connections, many of which stay open for days. Only the
// source counts them, from their entry of the type from.
func openConnections(call string, from datav3.AccessLogType) *accesslogv3.AccessLog {
	l := statsLogger(buildScope(stats.OpenSeries, call), &statsv3.Config{Gauges: []*statsv3.Config_Gauge{{
		Stat: &statsv3.Config_Stat{Name: "open_connections", Tags: buildCallTags(call)}, ValueFixed: wrapperspb.UInt64(1),
		AddSubtract: &statsv3.Config_Gauge_PairedAddSubtract{
			AddLogType: from, SubLogType: datav3.AccessLogType_TcpConnectionEnd,
		},
	}}})
	// Envoy logs an error if a connection closes without having been counted.
	l.Filter = ifConnected()
	return l
}

// ifConnected selects the calls for which Envoy had a connection to the next hop.
func ifConnected() *accesslogv3.AccessLogFilter { return ifExpression("has(upstream.local_address)") }

// refusedRequests counts the requests that the mesh refused, by dialed name.
func refusedRequests(call string) *accesslogv3.AccessLog {
	l := statsLogger(buildScope(stats.SelectRefusalTable(call), call), &statsv3.Config{Counters: []*statsv3.Config_Counter{
		buildCounter("refused_requests", buildCallTags(call, buildTag("dialled", "%REQ(:AUTHORITY):100%"), buildTag("reason", reasonOfResponse))),
	}})
	l.Filter = refusedRequest()
	return l
}

// refusedConnections counts the raw TCP connections that reached no application.
func refusedConnections(call string) *accesslogv3.AccessLog {
	l := statsLogger(buildScope(stats.SelectRefusalTable(call), call), &statsv3.Config{Counters: []*statsv3.Config_Counter{
		buildCounter("refused_connections", buildCallTags(call, buildTag("dialled", dialedAddress), buildTag("reason", "%RESPONSE_FLAGS_LONG%"))),
	}})
	l.Filter = failedConnection()
	return l
}

// refusedClients counts the connections to a pod's inbound listener whose TLS handshake failed, for example
// because the client's certificate is from another mesh.
func refusedClients(service model.ServiceKey) *accesslogv3.AccessLog {
	l := statsLogger(buildScope(stats.UnreachedSeries, toService(service)), &statsv3.Config{Counters: []*statsv3.Config_Counter{
		buildCounter("refused_connections", buildCallTags(toService(service), buildTag("dialled", "%REQUESTED_SERVER_NAME%"), buildTag("reason", "%DOWNSTREAM_TRANSPORT_FAILURE_REASON%"))),
	}})
	// An established connection also has a failure reason if it times out.
	l.Filter = ifExpression("connection.transport_failure_reason != '' && !(has(connection.peer_certificate_valid) && connection.peer_certificate_valid)")
	return l
}

// countDenied counts the requests or connections that the scope's access filter denied, which isDenied selects.
func (s accessScope) countDenied(call string, isDenied *accesslogv3.AccessLogFilter) []*accesslogv3.AccessLog {
	count := func(table stats.SeriesTable, name string, tags []*statsv3.Config_Tag) *accesslogv3.AccessLog {
		return restrictLog(statsLogger(buildScope(table, call), &statsv3.Config{Counters: []*statsv3.Config_Counter{buildCounter(name, tags)}}), isDenied)
	}
	if !s.isKube() {
		return []*accesslogv3.AccessLog{count(stats.DeniedSeries, "access_refused", buildCallTags(call))}
	}
	return []*accesslogv3.AccessLog{
		count(stats.DeniedPortSeries, "access_refused", buildCallTags(call, buildTag(stats.ServiceTag, "true"))),
		count(stats.DeniedSeries, stats.ServiceRefusals, buildCallTags(strings.TrimSuffix(call, selectedPort))),
	}
}

func statsLogger(scope *typev3.Scope, config *statsv3.Config) *accesslogv3.AccessLog {
	config.StatsScope = scope
	return &accesslogv3.AccessLog{Name: "envoy.access_loggers.stats", ConfigType: &accesslogv3.AccessLog_TypedConfig{TypedConfig: packAny(config)}}
}

func buildCounter(name string, tags []*statsv3.Config_Tag) *statsv3.Config_Counter {
	return &statsv3.Config_Counter{Stat: &statsv3.Config_Stat{Name: name, Tags: tags}, ValueFixed: wrapperspb.UInt64(1)}
}

func buildSumCounter(name, format string, tags []*statsv3.Config_Tag) *statsv3.Config_Counter {
	return &statsv3.Config_Counter{Stat: &statsv3.Config_Stat{Name: name, Tags: tags}, ValueFormat: format}
}

func buildDurationHistogram(name string, tags []*statsv3.Config_Tag) *statsv3.Config_Histogram {
	return &statsv3.Config_Histogram{
		Stat: &statsv3.Config_Stat{Name: name, Tags: tags}, Unit: statsv3.Config_Histogram_Milliseconds, ValueFormat: "%DURATION%",
	}
}

// buildCallTags returns the call tag followed by more.
func buildCallTags(call string, more ...*statsv3.Config_Tag) []*statsv3.Config_Tag {
	return append([]*statsv3.Config_Tag{buildTag(stats.CallTag, call)}, more...)
}

func buildTag(name, format string) *statsv3.Config_Tag {
	return &statsv3.Config_Tag{Name: name, ValueFormat: format}
}
