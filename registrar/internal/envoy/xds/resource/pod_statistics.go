package resource

import (
	accesslogv3 "github.com/envoyproxy/go-control-plane/envoy/config/accesslog/v3"
	statsv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/access_loggers/stats/v3"
	matcherv3 "github.com/envoyproxy/go-control-plane/envoy/type/matcher/v3"
	typev3 "github.com/envoyproxy/go-control-plane/envoy/type/v3"

	"github.com/portolan-mesh/portolan/api/port"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/stats"
)

const (
	// durationByPod is the histogram of ReceivedByPod. It gets its buckets from the bootstrap's setting for this prefix.
	durationByPod = "request_duration" + stats.ByPod
	sentByPod     = "sent" + stats.ByPod

	// byPodKey is the runtime key that turns on the statistics by pod.
	byPodKey = "portolan.count_by_pod"
	// maxPodCounters and maxPodHistograms limit each scope. Each port that gets requests has one histogram.
	maxPodCounters   = 256
	maxPodHistograms = 32
)

// countAtDeclaredPort counts the requests to a pod's port that its access rule has not denied.
func countAtDeclaredPort(pod string, number uint16) *accesslogv3.AccessLog {
	// Unlike undeniedRequest, this needs no expression, which Envoy would compile for every chain. A pod without a rule has no result.
	isAdmitted := ifAccessResult(enforcedResultKey, &matcherv3.StringMatcher{MatchPattern: &matcherv3.StringMatcher_Exact{Exact: "allowed"}})
	isAdmitted.GetMetadataFilter().MatchIfKeyNotFound = wrapBool(true)
	return countByPod("pod|"+pod, buildReceivedStatistics(pod, portText(number)), isAdmitted)
}

// countAtAnyPort is like countAtDeclaredPort, for ServiceListeners. Callers can invent ports, so the requests that reach no
// application have their own scope and no histogram.
func countAtAnyPort(pod string) []*accesslogv3.AccessLog {
	reached, unreached := buildReceivedStatistics(pod, selectedPort), buildReceivedStatistics(pod, selectedPort)
	unreached.Histograms = nil
	return []*accesslogv3.AccessLog{countByPod("pod|"+pod, reached, ifAny(stoppedByLimits(), ifConnected())), countByPod("pod_unreached|"+pod, unreached, unreachedRequest())}
}

// buildReceivedStatistics returns ReceivedByPod and its histogram. number is the format string for the port.
func buildReceivedStatistics(pod, number string) *statsv3.Config {
	call := stats.AtDestination + "||" + escapeFormat(port.HTTP.String()+"://"+pod) + ":" + number
	return &statsv3.Config{
		Counters:   []*statsv3.Config_Counter{buildCounter(stats.ReceivedByPod, buildCallTags(call, buildOutcomeTags(reasonOfResponse)...))},
		Histograms: []*statsv3.Config_Histogram{buildDurationHistogram(durationByPod, buildCallTags(call))},
	}
}

// countSentByPod counts a pod's outbound requests.
func countSentByPod(pod string) *accesslogv3.AccessLog {
	return countByPod("pod|"+pod, &statsv3.Config{
		Counters: []*statsv3.Config_Counter{buildCounter(sentByPod, buildCallTags(stats.AtSource+"|"+escapeFormat(pod)+"|"))},
	}, nil)
}

// countByPod returns a logger that byPodKey turns on. filter may be nil. Envoy deletes the scope with the pod's listeners, and
// it takes nothing from the namespace's tables.
func countByPod(scope string, config *statsv3.Config, filter *accesslogv3.AccessLogFilter) *accesslogv3.AccessLog {
	l := statsLogger(&typev3.Scope{
		Prefix: stats.Prefix, SharingName: escapeFormat(scope), EnableEviction: true,
		MaxCounters: wrapUint32(maxPodCounters), MaxHistograms: wrapUint32(maxPodHistograms),
	}, config)
	l.Filter = filter
	return restrictLog(l, ifShare(byPodKey))
}
