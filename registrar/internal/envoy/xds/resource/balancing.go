package resource

import (
	"net/http"
	"time"

	clusterv3 "github.com/envoyproxy/go-control-plane/envoy/config/cluster/v3"
	commonmatcherv3 "github.com/envoyproxy/go-control-plane/envoy/config/common/matcher/v3"
	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	routev3 "github.com/envoyproxy/go-control-plane/envoy/config/route/v3"
	upstreamhttpv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/upstreams/http/v3"
	matcherv3 "github.com/envoyproxy/go-control-plane/envoy/type/matcher/v3"
	typev3 "github.com/envoyproxy/go-control-plane/envoy/type/v3"

	"github.com/portolan-mesh/portolan/api/annotation"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/stats"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

const (
	// leastRequestChoices is the number of random hosts that least request compares. Envoy draws them with replacement, so
	// with its default of 2, the slowest of four pods would still get more than 1 in 16 requests.
	leastRequestChoices = 5
	// biasedPicks replaces hostPicks for least request and sticky ports. With least request, a host that refuses connections
	// has no active requests, and wins 31 of 32 picks against one other host.
	biasedPicks = 200
	// backendChoices replaces leastRequestChoices for a route's backend, whose retries get only the route's hostPicks.
	backendChoices = 2

	// Each return of a pod that still fails costs a series of failed requests, so ejections last longer than those for
	// connection failures.
	firstEjectionTime = 30 * time.Second
	maxEjectionTime   = 5 * time.Minute
)

// balancer applies the balancing annotations of an HTTP port to its cluster.
type balancer struct {
	annotation.Balancing
	service   model.ServiceKey
	port      uint16
	isBackend bool
}

// apply changes the cluster and its HTTP options, which must not be packed yet.
func (b balancer) apply(c *clusterv3.Cluster, options *clientOptions) {
	if b.Algorithm() == annotation.LeastRequest {
		b.useLeastRequest(c, options)
	}
	if key, ok := b.Algorithm().SessionKey(); ok {
		useSessionKey(key, c, options)
	}
	if b.EjectAfter() > 0 {
		b.ejectFailingHosts(c, options)
	}
}

func (b balancer) useLeastRequest(c *clusterv3.Cluster, options *clientOptions) {
	config := &clusterv3.Cluster_LeastRequestLbConfig{ChoiceCount: wrapUint32(leastRequestChoices)}
	if b.isBackend {
		// By default, Envoy divides unequal weights by the open requests, so a pod that is gone would win all of a retry's picks.
		config.ActiveRequestBias = &corev3.RuntimeDouble{DefaultValue: 0, RuntimeKey: "portolan.active_request_bias"}
		config.ChoiceCount = wrapUint32(backendChoices)
	} else {
		options.retry.HostSelectionRetryMaxAttempts = biasedPicks
	}
	c.LbPolicy = clusterv3.Cluster_LEAST_REQUEST
	c.LbConfig = &clusterv3.Cluster_LeastRequestLbConfig_{LeastRequestLbConfig: config}
}

// ejectFailingHosts counts only the responses of a host. It replaces the ejection of unreachable hosts, which would get the
// same long times, although a failed handshake, a reset or a route's timeout may concern one caller alone.
func (b balancer) ejectFailingHosts(c *clusterv3.Cluster, options *clientOptions) {
	detection := outlierDetection()
	detection.EnforcingConsecutiveLocalOriginFailure = wrapUint32(0)
	detection.Consecutive_5Xx, detection.EnforcingConsecutive_5Xx = wrapUint32(b.EjectAfter()), wrapUint32(100)
	detection.BaseEjectionTime, detection.MaxEjectionTime = wrapDuration(firstEjectionTime), wrapDuration(maxEjectionTime)
	c.OutlierDetection, options.failures = detection, matchFailures()
	c.CommonLbConfig.UpdateMergeWindow = wrapDuration(0) // by default, an ejection can take a second to reach the workers
	service := b.service.Whole()
	c.AltStatName = stats.EjectionPrefix + statName(service.Namespace+"|"+service.Name) + "|" + portText(b.port)
}

// matchFailures selects every 5xx status except those that say more about the request than about the pod: 501, and the 502
// for a caller with the wrong HTTP version. Envoy does not apply it to the status of a gRPC call.
func matchFailures() *upstreamhttpv3.HttpProtocolOptions_OutlierDetection {
	inRange := func(first, end int64, invert bool) *routev3.HeaderMatcher {
		return &routev3.HeaderMatcher{
			Name: ":status", InvertMatch: invert,
			HeaderMatchSpecifier: &routev3.HeaderMatcher_RangeMatch{RangeMatch: &typev3.Int64Range{Start: first, End: end}},
		}
	}
	rightProtocol := &routev3.HeaderMatcher{
		Name: ReasonHeader, InvertMatch: true, TreatMissingHeaderAsEmpty: true,
		HeaderMatchSpecifier: &routev3.HeaderMatcher_StringMatch{StringMatch: &matcherv3.StringMatcher{
			MatchPattern: &matcherv3.StringMatcher_Exact{Exact: string(invalidResponse)},
		}},
	}
	return &upstreamhttpv3.HttpProtocolOptions_OutlierDetection{ErrorMatcher: &commonmatcherv3.MatchPredicate{
		Rule: &commonmatcherv3.MatchPredicate_HttpResponseHeadersMatch{HttpResponseHeadersMatch: &commonmatcherv3.HttpHeadersMatch{
			Headers: []*routev3.HeaderMatcher{
				inRange(http.StatusInternalServerError, 600, false), inRange(http.StatusNotImplemented, http.StatusBadGateway, true), rightProtocol,
			},
		}},
	}}
}
