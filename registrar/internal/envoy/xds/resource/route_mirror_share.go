package resource

import (
	"strings"

	clusterv3 "github.com/envoyproxy/go-control-plane/envoy/config/cluster/v3"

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

// LostCopyCounters matches the names of the counters that ParseLostCopies reads.
const LostCopyCounters = `^cluster\.mirror\|http\|[^.]*\.upstream_rq_(active_overflow|413)$`

// LostCopies counts the copies of a namespace that no mirror has received.
type LostCopies struct {
	// OverShare were beyond the MirrorShare.
	OverShare int
	// TooLarge got a 413. Envoy's counter does not tell the listener's response from a mirror's.
	TooLarge int
}

// ParseLostCopies converts the LostCopyCounters. The result's keys are namespaces.
func ParseLostCopies(counters map[string]int) map[string]LostCopies {
	out := map[string]LostCopies{}
	for name, count := range counters {
		namespace, counter, _ := strings.Cut(strings.TrimPrefix(name, "cluster."+mirrorClusterPrefix), ".")
		lost := out[namespace]
		if counter == "upstream_rq_413" {
			lost.TooLarge = count
		} else {
			lost.OverShare = count
		}
		out[namespace] = lost
	}
	return out
}
