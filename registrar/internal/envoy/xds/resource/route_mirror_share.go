package resource

import (
	"net/http"
	"strings"

	accesslogv3 "github.com/envoyproxy/go-control-plane/envoy/config/accesslog/v3"
	clusterv3 "github.com/envoyproxy/go-control-plane/envoy/config/cluster/v3"
	statsv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/access_loggers/stats/v3"
	typev3 "github.com/envoyproxy/go-control-plane/envoy/type/v3"

	"github.com/portolan-mesh/portolan/api/port"
)

const (
	// totalCopies is the number of copies in progress on a node that the namespaces with mirrors divide.
	totalCopies = 1024
	// maxMirrorShare keeps one namespace's bodies at 64 MiB. minMirrorShare keeps mirrors usable in a cluster with many
	// namespaces, few of which call from the same node.
	maxMirrorShare, minMirrorShare = 256, 32

	mirrorClusterPrefix = MirrorName + "|"
)

// MirrorShare returns how many copies each namespace may have in progress on a node, if this many namespaces have mirrors.
// It changes only by halves, because a change replaces every MirrorCluster.
func MirrorShare(namespaces int) uint32 {
	share := uint32(maxMirrorShare)
	for share > minMirrorShare && namespaces*int(share) > totalCopies {
		share /= 2
	}
	return share
}

// MirrorClusterName names the MirrorCluster of a namespace.
func MirrorClusterName(namespace string) string { return mirrorClusterPrefix + namespace }

// MirrorCluster builds the cluster that leads the copies of a namespace's routes to the listener of Mirror. It drops the
// copies beyond the share.
func MirrorCluster(namespace string, share uint32) *clusterv3.Cluster {
	out := buildMirrorCluster(MirrorClusterName(namespace), port.HTTP)
	out.CircuitBreakers.Thresholds[0].MaxRequests = wrapUint32(share)
	return out
}

// largeCopies is the name of countLargeCopies's counter, which a tag with the namespace follows. It is among the statistics of
// clusters, which the node's metrics omit.
const largeCopies = "cluster." + MirrorName + ".too_large.owner."

// countLargeCopies counts the copies that the listener refuses for their size, but not a mirror's own responses.
func countLargeCopies() *accesslogv3.AccessLog {
	isRefused := buildConditionTag("%RESPONSE_CODE_DETAILS%", hasSuffix(tagInput(), "request_payload_too_large"))
	log := statsLogger(&typev3.Scope{Prefix: "cluster." + MirrorName, SharingName: mirrorStats}, &statsv3.Config{
		Counters: []*statsv3.Config_Counter{buildCounter("too_large", []*statsv3.Config_Tag{isRefused, buildTag("owner", "%REQ("+ownerHeader+")%")})},
	})
	return restrictLog(log, ifStatus(accesslogv3.ComparisonFilter_EQ, http.StatusRequestEntityTooLarge))
}

// LostCopyCounters matches the names of the counters that ParseLostCopies reads.
const LostCopyCounters = `^cluster\.mirror\|http(\|[^.]*\.upstream_rq_active_overflow$|\.too_large\.)`

// LostCopies counts the copies of a namespace that no mirror has received.
type LostCopies struct {
	// OverShare were beyond the MirrorShare.
	OverShare int
	// TooLarge had a body above the limit.
	TooLarge int
}

// ParseLostCopies converts the LostCopyCounters. The result's keys are namespaces.
func ParseLostCopies(counters map[string]int) map[string]LostCopies {
	out := map[string]LostCopies{}
	for name, count := range counters {
		namespace, isTooLarge := strings.CutPrefix(name, largeCopies)
		if !isTooLarge {
			namespace, _, _ = strings.Cut(strings.TrimPrefix(name, "cluster."+mirrorClusterPrefix), ".")
		}
		lost := out[namespace]
		if isTooLarge {
			lost.TooLarge = count
		} else {
			lost.OverShare = count
		}
		out[namespace] = lost
	}
	return out
}
