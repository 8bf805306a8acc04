package resource

import (
	"fmt"
	"time"

	accesslogv3 "github.com/envoyproxy/go-control-plane/envoy/config/accesslog/v3"
	listenerv3 "github.com/envoyproxy/go-control-plane/envoy/config/listener/v3"
	datav3 "github.com/envoyproxy/go-control-plane/envoy/data/accesslog/v3"
	statsv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/access_loggers/stats/v3"
)

const (
	// waitKey is the filter state with the milliseconds that passed before a connection got its filter chain. The
	// connection's duration would also include a slow connection to the server.
	waitKey = "portolan.wait"
	// minDelay allows for Envoy's timers, which can expire slightly early.
	minDelay = sniffTimeout - 500*time.Millisecond
)

// buildFallbackFilters returns the filters for the connections to a Service's HTTP port that do not begin with HTTP.
func buildFallbackFilters(p Pod) []*listenerv3.Filter {
	wait := buildState(waitKey, "%DURATION%")
	wait.FactoryKey = "envoy.string"
	return append([]*listenerv3.Filter{stateFilter(wait)}, buildServiceTCPFilters(p, countDelayed(fromServiceToEndpoint(p.servicesKey())))...)
}

// countDelayed counts the connections that Envoy held for the whole sniffTimeout. They count when they reach the server,
// because a database connection can stay open for days.
func countDelayed(call string) *accesslogv3.AccessLog {
	l := statsLogger(CallSeries.buildScope(call), &statsv3.Config{Counters: []*statsv3.Config_Counter{buildCounter("delayed_connections", buildCallTags(call))}})
	// Envoy's CEL has the state as bytes, and cannot convert them to a number.
	digits := fmt.Sprint(minDelay.Milliseconds())
	l.Filter = ifAll(ifLogType(false, datav3.AccessLogType_TcpUpstreamConnected),
		ifExpression(fmt.Sprintf("size(filter_state['%s']) >= %d && filter_state['%[1]s'] >= b'%[3]s'", waitKey, len(digits), digits)))
	return l
}
