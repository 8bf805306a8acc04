package publisher

import (
	"net/netip"
	"slices"
	"testing"

	resourcev3 "github.com/envoyproxy/go-control-plane/pkg/resource/v3"

	"github.com/portolan-mesh/portolan/api/port"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/cache"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/resource"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/xdstest"
	"github.com/portolan-mesh/portolan/registrar/internal/mesh/services"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// failOver removes the pods of pay, so that its port fails over to a peer whose ingress is 203.0.113.10:15443.
func (f *kubeFixture) failOver() {
	f.t.Helper()
	f.SetPeers([]model.Peer{{Name: "mesh-a", TrustDomain: "mesh-a.example", Roots: []byte("roots")}})
	f.SetImports(nil, []model.Import{{
		Service: model.ServiceKey{Peer: "mesh-a", Name: "pay.shop.svc.mesh-a.example"}, KubeService: model.ServiceKey{Namespace: "shop", Name: "pay"},
		TrustDomain: "mesh-a.example", SANs: []string{"spiffe://mesh-a.example/ns/shop/sa/pay"}, Default: 80,
		Ports: []model.ImportPort{{
			Number: 80, Protocol: port.TCP, SNI: "sni", Ready: true, Endpoints: []netip.AddrPort{netip.MustParseAddrPort("203.0.113.10:15443")},
		}},
	}})
	pay := newKubeService("pay", "10.96.0.1")
	pay.Failover = new("mesh-a")
	f.deliver(services.Batch{Services: []model.KubeService{pay}})
	f.deliver(changeSlice("pay"))
}

// A port's cluster is the same while its failover is unused. During a switch in either direction, the load assignment of the
// cluster that Envoy still uses keeps its endpoints.
func TestFailoverKeepsFormerAssignment(t *testing.T) {
	t.Parallel()
	f := startShop(t, newKubeStore(t))
	f.subscribe(payCluster)
	normal := f.awaitOtherCluster(payCluster, "")
	f.waitForHosts(payCluster, "10.1.0.1")

	f.failOver()
	remote, toPeer := f.awaitOtherCluster(payCluster, normal), cache.AssignmentNames(payCluster)[resource.DialPeer]
	must(t, f.ads.Subscribe(resourcev3.EndpointType, toPeer))
	f.waitForHosts(toPeer, "203.0.113.10")
	f.waitForHosts(payCluster, "10.1.0.1")

	f.deliver(changeSlice("pay", "10.1.0.1"))
	if got := f.awaitOtherCluster(payCluster, remote); got != normal {
		t.Error("the cluster of an unused failover differs from the cluster without one")
	}
	f.waitForHosts(toPeer, "203.0.113.10")
}

// A registrar that has restarted does not empty the load assignment of a failed-over cluster that Envoy still has.
func TestRestartKeepsAssignmentOfPeer(t *testing.T) {
	t.Parallel()
	f, toPeer := startShop(t, newKubeStore(t)), cache.AssignmentNames(payCluster)[resource.DialPeer]
	must(t, f.ads.Subscribe(resourcev3.EndpointType, toPeer))
	f.subscribe(payCluster)
	f.waitForHosts(payCluster, "10.1.0.1")
	f.deliver(changeSlice("pay", "10.1.0.2"))
	waitFor(t, f.ads, resourcev3.EndpointType, "the next endpoint", func(st *xdstest.State) bool {
		if hasResource(toPeer)(st) {
			t.Error("Envoy got a load assignment without the peer's ingress")
		}
		return slices.Equal(endpointHosts(st, payCluster), []string{"10.1.0.2"})
	})
}
