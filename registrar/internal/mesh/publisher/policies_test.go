package publisher

import (
	"slices"
	"testing"

	resourcev3 "github.com/envoyproxy/go-control-plane/pkg/resource/v3"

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
	f, names := startShop(t, newKubeStore(t)), cache.AssignmentNames(payHTTP)
	f.subscribe(payHTTP)
	version, policies := f.awaitOtherCluster(payHTTP, ""), NewPolicies(f.Publisher)
	policies.SetPortMode(t.Context(), model.PortModeBoth)
	if listeners := f.ads.State(resourcev3.ListenerType).Versions(); listeners["relay|tcp"] == "" {
		t.Errorf("the mode changed before Envoy had the relays: %v", listeners)
	}
	version = f.awaitOtherCluster(payHTTP, version)
	must(t, f.ads.Subscribe(resourcev3.EndpointType, names[resource.DialMarked]))
	f.waitForHosts(names[resource.DialMarked], "10.1.0.1")

	received := f.ads.State(resourcev3.EndpointType).Received[names[resource.DialMarked]]
	policies.SetChanges(model.PolicyChanges{Servers: []string{"shop"}})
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

// A policy change affects the HTTP clusters of its namespace, or all of them, until it is over.
func TestPolicyChangeRenewsClusters(t *testing.T) {
	t.Parallel()
	f := startShop(t, newKubeStore(t))
	f.subscribe(payHTTP)
	normal, policies := f.awaitOtherCluster(payHTTP, ""), NewPolicies(f.Publisher)
	for _, changes := range []model.PolicyChanges{{Servers: []string{"a", "shop"}}, {LocalClients: true}} {
		policies.SetChanges(changes)
		short := f.awaitOtherCluster(payHTTP, normal)
		policies.SetChanges(model.PolicyChanges{Servers: []string{"other"}})
		if got := f.awaitOtherCluster(payHTTP, short); got != normal {
			t.Errorf("after %v, the cluster is not as before", changes)
		}
	}
}
