package publisher

import (
	"slices"
	"testing"

	resourcev3 "github.com/envoyproxy/go-control-plane/pkg/resource/v3"

	"github.com/portolan-mesh/portolan/api/annotation"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/cache"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/resource"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/xdstest"
	"github.com/portolan-mesh/portolan/registrar/internal/mesh/services"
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
	version := f.awaitOtherCluster(payHTTP, "")
	waitFor(t, f.ads, resourcev3.ListenerType, "the relays", func(st *xdstest.State) bool { return st.Versions()["relay|tcp"] != "" })
	must(t, f.ads.Subscribe(resourcev3.EndpointType, names[resource.DialMarked]))
	f.waitForHosts(names[resource.DialMarked], "10.1.0.1")

	received := f.ads.State(resourcev3.EndpointType).Received[names[resource.DialMarked]]
	pay := newKubeService("pay", "10.96.0.1")
	pay.Balancing = map[string]string{annotation.KeyLoadBalancing: "least-request"}
	f.deliver(services.Batch{Services: []model.KubeService{pay}})
	version = f.awaitOtherCluster(payHTTP, version)
	waitFor(t, f.ads, resourcev3.EndpointType, "the same endpoints again", func(st *xdstest.State) bool { return st.Received[names[resource.DialMarked]] > received })

	outside := changeSlice("pay", "10.1.0.9")
	outside.Slices[0].Endpoints[0].Pod = model.PodRef{} // a pod would first wait for its confirmation
	f.deliver(outside)
	f.awaitOtherCluster(payHTTP, version)
	must(t, f.ads.Subscribe(resourcev3.EndpointType, names[resource.DialRelayed]))
	f.waitForHosts(names[resource.DialRelayed], "10.1.0.9")
	if got := endpointHosts(f.ads.State(resourcev3.EndpointType), names[resource.DialMarked]); !slices.Equal(got, []string{"10.1.0.1"}) {
		t.Errorf("the previous version of the cluster has the endpoints %v", got)
	}
}

// Nodes replace their connections to a Service at different ages, and thus at different times.
func TestAgeDiffersByNode(t *testing.T) {
	t.Parallel()
	versions := map[string]bool{}
	for _, node := range []string{"node-1", "node-2"} {
		f := startShop(t, newKubeStore(t), func(cfg *Config) { cfg.Kube.Node = node })
		f.subscribe(payHTTP)
		versions[f.awaitOtherCluster(payHTTP, "")] = true
	}
	if len(versions) != 2 {
		t.Error("both nodes have the same cluster")
	}
}
