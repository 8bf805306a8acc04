package resource

import (
	"cmp"
	"math/bits"

	clusterv3 "github.com/envoyproxy/go-control-plane/envoy/config/cluster/v3"
	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	endpointv3 "github.com/envoyproxy/go-control-plane/envoy/config/endpoint/v3"
	routev3 "github.com/envoyproxy/go-control-plane/envoy/config/route/v3"
	"google.golang.org/protobuf/types/known/structpb"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/portolan-mesh/portolan/api/annotation"
)

// stickyTableSize is the size of the Maglev table, a prime. Nodes of different releases agree only while it stays the same.
//
// Rejected: ring hash. Envoy divides a fixed number of points among the hosts, so a new host also takes points from the
// others, and about as many keys again move between the old hosts. It also spreads keys less evenly, and needs more memory.
const stickyTableSize = 65537

// useSessionKey makes the cluster select a host by the hash of a request's key. A request without the key gets a random host.
func useSessionKey(key annotation.SessionKey, c *clusterv3.Cluster, options *clientOptions) {
	useMaglev(c, stickyTableSize)
	options.hash = []*routev3.RouteAction_HashPolicy{buildHashPolicy(key)}
	if key.SetsCookie {
		useNewCookie(key, options)
	}
	if options.retry != nil {
		// A retry's picks depend only on the key. With hostPicks, some keys would never get past a host that is gone.
		options.retry.HostSelectionRetryMaxAttempts = biasedPicks
	}
}

func useMaglev(c *clusterv3.Cluster, tableSize uint64) {
	c.LbPolicy = clusterv3.Cluster_MAGLEV
	c.LbConfig = &clusterv3.Cluster_MaglevLbConfig_{MaglevLbConfig: &clusterv3.Cluster_MaglevLbConfig{TableSize: wrapperspb.UInt64(tableSize)}}
}

func buildHashPolicy(key annotation.SessionKey) *routev3.RouteAction_HashPolicy {
	if key.Header != "" {
		return &routev3.RouteAction_HashPolicy{PolicySpecifier: &routev3.RouteAction_HashPolicy_Header_{
			Header: &routev3.RouteAction_HashPolicy_Header{HeaderName: key.Header},
		}}
	}
	return &routev3.RouteAction_HashPolicy{PolicySpecifier: &routev3.RouteAction_HashPolicy_Cookie_{
		Cookie: &routev3.RouteAction_HashPolicy_Cookie{Name: key.Cookie},
	}}
}

// hostNames holds the names that the hosts of one load assignment have in the table.
type hostNames map[string]bool

// placeHost gives a host the same entries in the table on all nodes. By default, Envoy hashes the address that it dials, which
// depends on the IP family, the port and the Dialing. The weight is fixed, because each node times a slow start by itself.
func (taken hostNames) placeHost(host *endpointv3.LbEndpoint, e KubeEndpoint) {
	name := cmp.Or(e.PodName, e.Target.Addr().Unmap().String())
	if taken[name] { // Envoy would order equal names by their addresses in memory
		name += " " + unmap(e.Target).String()
	}
	taken[name] = true
	if host.GetMetadata() == nil {
		host.Metadata = &corev3.Metadata{FilterMetadata: map[string]*structpb.Struct{}}
	}
	host.Metadata.FilterMetadata["envoy.lb"] = &structpb.Struct{Fields: map[string]*structpb.Value{"hash_key": structpb.NewStringValue(name)}}
	host.LoadBalancingWeight = wrapUint32(1)
}

// EstimateStickyTable returns the bytes of Envoy's heap that a sticky port takes in addition to EstimateKubeCluster. Each
// entry of the table has as many bits as the number of a host, and the measured heap is that of two tables.
func EstimateStickyTable(endpoints int) int {
	const balancerBytes, nameBytes = 16 << 10, 1280
	return balancerBytes + 2*bits.Len(uint(endpoints))*stickyTableSize/8 + endpoints*nameBytes
}
