package publisher

import (
	"testing"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	resourcev3 "github.com/envoyproxy/go-control-plane/pkg/resource/v3"
	"google.golang.org/protobuf/types/known/structpb"

	"github.com/portolan-mesh/portolan/api/annotation"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/resource"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/xdstest"
	"github.com/portolan-mesh/portolan/registrar/internal/mesh/services"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

// A port whose cluster does not fit is refused by Envoy and by the kernel, until there is room or no Envoy needs the cluster.
func TestClusterShare(t *testing.T) {
	t.Parallel()
	f := startShop(t, newKubeStore(t))
	heap := structpb.NewNumberValue(float64(2 * resource.EstimateKubeCluster(2))) // one cluster fits
	var err error
	f.odcds, err = f.conn.Clusters(t.Context(), xdstest.Options{Node: &corev3.Node{
		Id: "node1", UserAgentName: "envoy", Metadata: &structpb.Struct{Fields: map[string]*structpb.Value{"portolan.max_heap": heap}},
	}})
	must(t, err)
	awaitState := func(cluster, address string, isRefused bool) {
		t.Helper()
		f.waitForCluster(cluster, isRefused)
		f.waitForDestination(address, map[bool]model.Destination{true: model.Refused, false: model.ToServiceTCP}[isRefused])
	}
	f.subscribe(payCluster)
	awaitState(payCluster, "10.96.0.1:80", false)
	f.subscribe(stockCluster)
	awaitState(stockCluster, "10.96.0.2:80", true)
	if got := f.kube.ListExcesses(); len(got) != 1 || got[0].Namespace != "shop" || got[0].Effect != model.ShareRefused {
		t.Errorf("the excesses are %v", got)
	}

	f.publishPod("10.1.0.3")
	f.deliver(changeSlice("pay", "10.1.0.1", "10.1.0.3")) // pay is now the larger Service
	awaitState(payCluster, "10.96.0.1:80", true)
	awaitState(stockCluster, "10.96.0.2:80", false)
	f.waitForHosts(stockCluster, "10.1.0.2")

	f.deliver(services.Batch{DeletedServices: []model.ServiceKey{{Namespace: "shop", Name: "stock"}}})
	awaitState(payCluster, "10.96.0.1:80", false)
	f.waitForHosts(payCluster, "10.1.0.1", "10.1.0.3")

	f.deliver(services.Batch{Services: []model.KubeService{newKubeService("stock", "10.96.0.2")}})
	awaitState(payCluster, "10.96.0.1:80", true)
	must(t, f.odcds.Unsubscribe(resourcev3.ClusterType, payCluster))
	f.waitForDestination("10.96.0.1:80", model.ToServiceTCP)
	wait.Until(t, "the end of the excess", func() bool { return len(f.kube.ListExcesses()) == 0 })
}

// A sticky port's table counts toward the share.
func TestClusterShareOfStickyPort(t *testing.T) {
	t.Parallel()
	f := startShop(t, newKubeStore(t))
	heap := structpb.NewNumberValue(float64(2 * resource.EstimateKubeCluster(2))) // the cluster fits without a table
	var err error
	f.odcds, err = f.conn.Clusters(t.Context(), xdstest.Options{Node: &corev3.Node{
		Id: "node1", UserAgentName: "envoy", Metadata: &structpb.Struct{Fields: map[string]*structpb.Value{"portolan.max_heap": heap}},
	}})
	must(t, err)
	f.subscribe(payCluster)
	s := newKubeService("pay", "10.96.0.1")
	for _, value := range []string{"round-robin", "header:x-user", "least-request"} {
		s.Balancing = map[string]string{annotation.KeyLoadBalancing: value}
		f.deliver(services.Batch{Services: []model.KubeService{s}})
		f.waitForCluster(payCluster, value == "header:x-user")
	}
}
