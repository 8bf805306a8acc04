package publisher

import (
	"fmt"
	"slices"
	"testing"
	"time"

	clusterv3 "github.com/envoyproxy/go-control-plane/envoy/config/cluster/v3"
	upstreamhttpv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/upstreams/http/v3"
	resourcev3 "github.com/envoyproxy/go-control-plane/pkg/resource/v3"
	"google.golang.org/protobuf/proto"

	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/cache"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/resource"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/xdstest"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

const payHTTP = "service|http|10.96.0.1:80"

// awaitOtherCluster waits until a cluster's version is not former, and returns it.
func (f *kubeFixture) awaitOtherCluster(name, former string) (version string) {
	f.t.Helper()
	waitFor(f.t, f.odcds, resourcev3.ClusterType, "another version of "+name, func(st *xdstest.State) bool {
		version = st.Versions()[name]
		return version != "" && version != former
	})
	return version
}

// When a cluster changes how it dials, its previous version keeps endpoints that it can reach. A change that keeps the
// way of dialing resends the load assignment, without which the cluster would never finish warming.
func TestDialingChangesWithAssignment(t *testing.T) {
	t.Parallel()
	f := startShop(t, newKubeStore(t), func(cfg *Config) { cfg.PortMode = model.PortModeTarget })
	names := cache.AssignmentNames(payHTTP)
	f.subscribe(payHTTP)
	version, policies := f.awaitOtherCluster(payHTTP, ""), NewPolicies(f.Publisher)
	waitFor(t, f.ads, resourcev3.ListenerType, "the relays", func(st *xdstest.State) bool { return st.Versions()["relay|tcp"] != "" })
	must(t, f.ads.Subscribe(resourcev3.EndpointType, names[resource.DialMarked]))
	f.waitForHosts(names[resource.DialMarked], "10.1.0.1")

	received := f.ads.State(resourcev3.EndpointType).Received[names[resource.DialMarked]]
	policies.Recheck(func([]model.PooledCluster) map[string]bool { return map[string]bool{payHTTP: true} })
	version = f.awaitOtherCluster(payHTTP, version)
	waitFor(t, f.ads, resourcev3.EndpointType, "the same endpoints again", func(st *xdstest.State) bool { return st.Received[names[resource.DialMarked]] > received })

	f.deliver(changeSlice("pay", "10.1.0.9"))
	f.awaitOtherCluster(payHTTP, version)
	must(t, f.ads.Subscribe(resourcev3.EndpointType, names[resource.DialRelayed]))
	f.waitForHosts(names[resource.DialRelayed], "10.1.0.9")
	if got := endpointHosts(f.ads.State(resourcev3.EndpointType), names[resource.DialMarked]); !slices.Equal(got, []string{"10.1.0.1"}) {
		t.Errorf("the previous version of the cluster has the endpoints %v", got)
	}
}

// A cluster is described with its endpoints, and differs only while it is chosen.
func TestRecheckRenewsClusters(t *testing.T) {
	t.Parallel()
	f := startShop(t, newKubeStore(t))
	f.subscribe(payHTTP, "service|tcp|10.96.0.1:80")
	normal, policies := f.awaitOtherCluster(payHTTP, ""), NewPolicies(f.Publisher)
	policies.Recheck(func(clusters []model.PooledCluster) map[string]bool {
		if got, want := fmt.Sprint(clusters), "[{"+payHTTP+" shop [{shop 10.1.0.1 uid}] [10.1.0.1:8080]}]"; got != want {
			t.Errorf("got %s, want %s", got, want)
		}
		return map[string]bool{payHTTP: true}
	})
	short := f.awaitOtherCluster(payHTTP, normal)
	policies.Recheck(func([]model.PooledCluster) map[string]bool { return nil })
	if got := f.awaitOtherCluster(payHTTP, short); got != normal {
		t.Error("the cluster is not as before")
	}
}

// A failed-over port is described with the peer's ingress, to which its callers' egress policies apply. While it is chosen, its
// connections are replaced as often as any others, instead of once a minute.
func TestRecheckOfFailedOverPort(t *testing.T) {
	t.Parallel()
	f := startShop(t, newKubeStore(t))
	f.subscribe(payHTTP)
	awaitMaxAge := func(want time.Duration) {
		t.Helper()
		waitFor(t, f.odcds, resourcev3.ClusterType, fmt.Sprint("connections that last ", want), func(st *xdstest.State) bool {
			var cluster clusterv3.Cluster
			var options upstreamhttpv3.HttpProtocolOptions
			return st.Resources[payHTTP].Body.UnmarshalTo(&cluster) == nil &&
				cluster.GetTypedExtensionProtocolOptions()[string(proto.MessageName(&options))].UnmarshalTo(&options) == nil &&
				options.GetCommonHttpProtocolOptions().GetMaxConnectionDuration().AsDuration() == want
		})
	}
	f.failOver()
	awaitMaxAge(time.Minute)
	NewPolicies(f.Publisher).Recheck(func(clusters []model.PooledCluster) map[string]bool {
		if got, want := fmt.Sprint(clusters), "[{"+payHTTP+" shop [] [203.0.113.10:15443]}]"; got != want {
			t.Errorf("got %s, want %s", got, want)
		}
		return map[string]bool{payHTTP: true}
	})
	awaitMaxAge(5 * time.Second)
}
