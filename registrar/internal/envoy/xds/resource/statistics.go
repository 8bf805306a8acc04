package resource

import (
	"strings"

	metricsv3 "github.com/envoyproxy/go-control-plane/envoy/config/metrics/v3"
	matcherv3 "github.com/envoyproxy/go-control-plane/envoy/type/matcher/v3"

	"github.com/portolan-mesh/portolan/registrar/internal/envoy/stats"
)

// unusedOfClusters matches the full names of cluster statistics that stay zero, because the mesh does not use
// the feature that they count. Envoy keeps each of them for each cluster that was used, at about 250 bytes
// each, which adds up to a tenth of its memory on a large node. The cluster's part of the name has no dot
// (statName).
func unusedOfClusters() string {
	return `cluster\.[^.]*\.(` + strings.Join([]string{
		`lb_(subsets|zone)_.*|lb_local_cluster_not_ok|lb_recalculate_zone_structures|original_dst_host_invalid`,
		`circuit_breakers\.high\..*`,
		`outlier_detection\..*(5xx|gateway_failure|success_rate|failure_percentage|degradation)`,
		`ssl\.ocsp_.*|client_ssl_socket_factory\..*|upstream_cx_connect_with_0_rtt|upstream_rq_0rtt|upstream_(cx_)?http3_.*`,
		`upstream_internal_redirect_.*|upstream_rq_retry_backoff_ratelimited|assignment_.*`,
	}, "|") + `)`
}

// unusedOfListeners is the same for listeners and their filters. All pods share these statistics, but
// Envoy builds each name again for each pod, whose start waits for that.
func unusedOfListeners() string {
	return strings.Join([]string{
		`http\.[^.]*\.(tracing\..*|passthrough_internal_redirect_.*|rq_redirect|downstream_(cx|rq)_http3_.*)`,
		`http\.[^.]*\.downstream_rq_(redirected_with_normalized_path|rejected_via_ip_detection)`,
		// The mesh sets no timeout on requests or raw TCP connections.
		`http\.[^.]*\.downstream_rq_(timeout|header_timeout|idle_timeout|max_duration_reached)`,
		`tcp\.[^.]*\.(idle_timeout|max_downstream_connection_duration)`,
		`listener\.[^.]*\.(ssl\.ocsp_.*|(network_)?extension_config_missing)`,
	}, "|")
}

// constantOfApplications matches the statistics about the hosts and limits of an application's cluster, which
// always has one host and no limit.
const constantOfApplications = `cluster\.app\|[^.]*\.((update|membership|lb)_.*|version|warming_state|max_host_weight|default\..*|circuit_breakers\..*)`

// repeatedStatistics returns the prefixes of statistics that duplicate other statistics. Envoy counts responses
// by chain, and again by listener and chain. The chain for unserved ports has only one response, so the second,
// shorter set is enough for it.
func repeatedStatistics() []string {
	return []string{"listener.in.http.in_http.", "listener.out_http.http.", "http.in_unknown."}
}

// statisticTags returns the Envoy default tags that the mesh's statistics use. Envoy matches every tag against
// every statistic of a new listener, so the other tags would delay the start of every pod.
func statisticTags() []*metricsv3.TagSpecifier {
	var out []*metricsv3.TagSpecifier
	for _, name := range []string{
		"envoy.response_code", "envoy.response_code_class", "envoy.cluster_name", "envoy.http_conn_manager_prefix", "envoy.tcp_prefix",
		"envoy.listener_address", "envoy.worker_id", "envoy.rds_route_config", "envoy.rbac_prefix", "envoy.xds_resource_name",
		"envoy.tls_certificate", "envoy.ssl_version", "envoy.ssl_curve", "envoy.ssl_sigalg", "envoy.ssl_cipher", "cipher_suite",
		"envoy.connection_limit_prefix",
	} {
		out = append(out, &metricsv3.TagSpecifier{TagName: name})
	}
	return out
}

// ofAccessFilters is the prefix of the statistics that Envoy would keep for each AccessFilter.
const ofAccessFilters = "extension_config_discovery."

// requestBuckets returns the bounds of request durations, in milliseconds. Queries may name any of Envoy's default
// bounds, so all of them are included. Each bound is a series for every caller and port, so the bounds are close only
// from 2 ms to 10 s, where they differ by about half or less. Envoy records two significant digits.
func requestBuckets() []*metricsv3.HistogramBucketSettings {
	return []*metricsv3.HistogramBucketSettings{{
		Match: &matcherv3.StringMatcher{MatchPattern: &matcherv3.StringMatcher_Prefix{Prefix: stats.Prefix + ".request_duration"}},
		Buckets: []float64{
			0.5, 1, 2, 3, 5, 7,
			10, 15, 20, 25, 35, 50, 70, 85,
			100, 150, 200, 250, 350, 500, 700, 850,
			1000, 1500, 2000, 2500, 3500, 5000, 7000,
			10_000, 15_000, 30_000, 60_000, 300_000, 600_000, 1_800_000, 3_600_000,
		},
	}, {
		// A port can have many routes, so they get about half of these bounds.
		Match:   &matcherv3.StringMatcher{MatchPattern: &matcherv3.StringMatcher_Prefix{Prefix: stats.Prefix + "." + stats.RouteDuration}},
		Buckets: []float64{1, 2, 5, 10, 15, 25, 50, 100, 150, 250, 500, 1000, 1500, 2500, 5000, 10_000, 30_000, 60_000, 300_000},
	}}
}

func statsConfig() *metricsv3.StatsConfig {
	excluded := []*matcherv3.StringMatcher{buildRegexMatcher(unusedOfClusters() + "|" + unusedOfListeners() + "|" + constantOfApplications)}
	for _, prefix := range append(repeatedStatistics(), ofAccessFilters) {
		// Envoy tests a prefix that ends with a dot without building the name.
		excluded = append(excluded, &matcherv3.StringMatcher{MatchPattern: &matcherv3.StringMatcher_Prefix{Prefix: prefix}})
	}
	return &metricsv3.StatsConfig{
		UseAllDefaultTags:       wrapBool(false),
		StatsTags:               statisticTags(),
		HistogramBucketSettings: requestBuckets(),
		StatsMatcher: &metricsv3.StatsMatcher{StatsMatcher: &metricsv3.StatsMatcher_ExclusionList{
			ExclusionList: &matcherv3.ListStringMatcher{Patterns: excluded},
		}},
	}
}
