package resource

import (
	"slices"
	"strconv"
	"strings"

	commonfilterstatev3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/common/set_filter_state/v3"
	setfilterstatev3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/network/set_filter_state/v3"
)

const (
	// callerAttribute and portAttribute are CEL for the caller's SPIFFE ID, and for the port that a call to
	// ServiceListeners is for.
	callerAttribute = "connection.uri_san_peer_certificate"
	portAttribute   = "filter_state['" + portKey + "']"
	// callersPerExpression keeps an expression with the longest IDs below CEL's limit of 100,000 characters.
	callersPerExpression = 64
)

// buildPortSelector returns the filter for the raw TCP connections to one port. It selects the application's cluster
// for allowed callers. For all others, and if an expression fails, the proxy has no cluster and closes the connection.
//
// Rejected: Envoy's network RBAC filter. It decides at the client's first byte, so a denied caller would reach the
// application and read its greeting.
func buildPortSelector(callers allowedCallers, cluster string) *setfilterstatev3.Config {
	if callers.all {
		// This form also works in an Envoy whose bootstrap lacks delayedRouteKey.
		return &setfilterstatev3.Config{OnNewConnection: []*commonfilterstatev3.FilterStateValue{buildState(clusterKey, escapeFormat(cluster))}}
	}
	return &setfilterstatev3.Config{OnDownstreamTlsHandshake: selectCluster("true", callers, cluster)}
}

// buildAnyPortSelector is like buildPortSelector, for ServiceListeners.
func buildAnyPortSelector(rule allowedByPort) *setfilterstatev3.Config {
	if len(rule.ports) == 0 || rule.allowsAll() {
		return buildPortSelector(rule.others, tcpApplications)
	}
	var values []*commonfilterstatev3.FilterStateValue
	var listed []string
	for _, number := range rule.ports {
		literal := "b'" + portText(number) + "'"
		listed = append(listed, literal)
		values = append(values, selectCluster(portAttribute+" == "+literal, rule.callers[number], tcpApplications)...)
	}
	unlisted := "!(" + portAttribute + " in [" + strings.Join(listed, ", ") + "])"
	return &setfilterstatev3.Config{OnDownstreamTlsHandshake: append(values, selectCluster(unlisted, rule.others, tcpApplications)...)}
}

// selectCluster returns the values that select the cluster if the CEL condition holds and the caller is allowed.
func selectCluster(condition string, callers allowedCallers, cluster string) []*commonfilterstatev3.FilterStateValue {
	var out []*commonfilterstatev3.FilterStateValue
	for _, allowed := range formatCallerTests(callers) {
		value := buildState(clusterKey, "%CEL("+condition+" && ("+allowed+") ? "+strconv.Quote(cluster)+" : '')%")
		value.SkipIfEmpty = true
		out = append(out, value)
	}
	return out
}

// formatCallerTests returns CEL expressions, of which at least one is true for an allowed caller.
func formatCallerTests(callers allowedCallers) []string {
	if callers.all {
		return []string{"true"}
	}
	var out []string
	for ids := range slices.Chunk(callers.ids, callersPerExpression) {
		out = append(out, callerAttribute+" in ["+joinQuoted(ids, ", ")+"]")
	}
	const startsWith = callerAttribute + ".startsWith("
	for prefixes := range slices.Chunk(callers.prefixes, callersPerExpression) {
		out = append(out, startsWith+joinQuoted(prefixes, ") || "+startsWith)+")")
	}
	return out
}

func joinQuoted(values []string, separator string) string {
	quoted := make([]string, len(values))
	for i, v := range values {
		quoted[i] = strconv.Quote(v)
	}
	return strings.Join(quoted, separator)
}
