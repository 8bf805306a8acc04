package resource

import (
	accesslogv3 "github.com/envoyproxy/go-control-plane/envoy/config/accesslog/v3"
	statsv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/access_loggers/stats/v3"
	matcherv3 "github.com/envoyproxy/go-control-plane/envoy/type/matcher/v3"
	typev3 "github.com/envoyproxy/go-control-plane/envoy/type/v3"

	"github.com/portolan-mesh/portolan/api/port"
)

// The CallTag of these statistics has a pod's name in place of its service, and omits the other side.
const (
	// ByPod is the suffix of their names.
	ByPod = "_by_pod"
	// ReceivedByPod counts the requests to a pod's port, with the tags from which the registrar classifies failures.
	ReceivedByPod = "received" + ByPod
	// durationByPod is their histogram. It gets its buckets from the bootstrap's setting for this prefix.
	durationByPod = "request_duration" + ByPod
	sentByPod     = "sent" + ByPod

	// byPodKey is the runtime key that turns them on.
	byPodKey = "portolan.count_by_pod"
	// maxPodCounters and maxPodHistograms limit one pod's statistics. Each port that gets requests has one histogram.
	maxPodCounters   = 256
	maxPodHistograms = 32
)

// countReceivedByPod counts the requests to a pod that its access rule has not denied. number is the format string for the port.
func countReceivedByPod(pod, number string) *accesslogv3.AccessLog {
	call := atDestination + "||" + escapeFormat(port.HTTP.String()+"://"+pod) + ":" + number
	// Unlike undeniedRequest, this needs no expression, which Envoy would compile for every chain. A pod without a rule has no result.
	isAdmitted := ifAccessResult(enforcedResultKey, &matcherv3.StringMatcher{MatchPattern: &matcherv3.StringMatcher_Exact{Exact: "allowed"}})
	isAdmitted.GetMetadataFilter().MatchIfKeyNotFound = wrapBool(true)
	return restrictLog(statsLogger(buildPodScope(pod), &statsv3.Config{
		Counters:   []*statsv3.Config_Counter{buildCounter(ReceivedByPod, buildCallTags(call, buildOutcomeTags(reasonOfResponse)...))},
		Histograms: []*statsv3.Config_Histogram{buildDurationHistogram(durationByPod, buildCallTags(call))},
	}), ifAll(ifShare(byPodKey), isAdmitted))
}

// countSentByPod counts a pod's outbound requests.
func countSentByPod(pod string) *accesslogv3.AccessLog {
	return restrictLog(statsLogger(buildPodScope(pod), &statsv3.Config{
		Counters: []*statsv3.Config_Counter{buildCounter(sentByPod, buildCallTags(atSource+"|"+escapeFormat(pod)+"|"))},
	}), ifShare(byPodKey))
}

// buildPodScope returns a scope that Envoy deletes with the pod's listeners, and that takes nothing from its namespace's tables.
func buildPodScope(pod string) *typev3.Scope {
	return &typev3.Scope{
		Prefix: CallStatistics, SharingName: "pod|" + escapeFormat(pod), EnableEviction: true,
		MaxCounters: wrapUint32(maxPodCounters), MaxHistograms: wrapUint32(maxPodHistograms),
	}
}
