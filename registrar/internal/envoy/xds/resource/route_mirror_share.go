package resource

import (
	"net/http"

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

// countLargeCopies counts the copies that the listener refuses for their size, but not a mirror's own responses.
func countLargeCopies() *accesslogv3.AccessLog {
	isRefused := buildConditionTag("%RESPONSE_CODE_DETAILS%", hasSuffix(tagInput(), "request_payload_too_large"))
	log := statsLogger(&typev3.Scope{Prefix: "cluster." + MirrorName, SharingName: mirrorStats}, &statsv3.Config{
		Counters: []*statsv3.Config_Counter{buildCounter("too_large", []*statsv3.Config_Tag{isRefused, buildTag("owner", "%REQ("+ownerHeader+")%")})},
	})
	return restrictLog(log, ifStatus(accesslogv3.ComparisonFilter_EQ, http.StatusRequestEntityTooLarge))
}
