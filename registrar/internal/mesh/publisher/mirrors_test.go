package publisher

import (
	"fmt"
	"slices"
	"testing"

	clusterv3 "github.com/envoyproxy/go-control-plane/envoy/config/cluster/v3"
	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	resourcev3 "github.com/envoyproxy/go-control-plane/pkg/resource/v3"

	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/resource"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/xdstest"
	"github.com/portolan-mesh/portolan/registrar/internal/mesh/routes"
	"github.com/portolan-mesh/portolan/registrar/internal/mesh/routes/routestest"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// The namespaces with mirrors divide the total, and a namespace's cluster is removed with its last mirror.
func TestMirrorSharesFollowRoutes(t *testing.T) {
	t.Parallel()
	f := startFixture(t)
	envoy, err := f.conn.ADS(t.Context(), xdstest.Options{Node: &corev3.Node{Id: "node1", UserAgentName: "envoy"}})
	must(t, err)
	must(t, envoy.Subscribe(resourcev3.ClusterType))
	r := NewRoutes(f.Publisher)
	newRoute := func(name, rule string) model.Route {
		return routestest.New(t, model.HTTPRoute, name, "{MESH, name: pay}", rule)
	}
	const mirror = "{filters: [{type: RequestMirror, requestMirror: {backendRef: {MESH, name: v2, port: 8080}}}]}"
	awaitShare := func(want uint32, gone ...string) {
		t.Helper()
		waitFor(t, envoy, resourcev3.ClusterType, fmt.Sprint("a share of ", want), func(st *xdstest.State) bool {
			c := new(clusterv3.Cluster)
			ok := st.Resources[resource.MirrorClusterName("n0")].Body.UnmarshalTo(c) == nil
			return ok && c.GetCircuitBreakers().GetThresholds()[0].GetMaxRequests().GetValue() == want &&
				!slices.ContainsFunc(gone, func(namespace string) bool { return hasResource(resource.MirrorClusterName(namespace))(st) })
		})
	}
	var all []model.Route
	for _, step := range []struct {
		namespaces int
		share      uint32
	}{{4, 256}, {5, 128}, {16, 64}, {100, 32}} {
		for len(all) < step.namespaces {
			all = append(all, newRoute(fmt.Sprintf("n%d/r", len(all)), mirror))
		}
		r.Apply(routes.Batch{Routes: all})
		awaitShare(step.share)
	}
	b := routes.Batch{Routes: []model.Route{newRoute("n0/second", mirror), newRoute("n1/r", "{}")}}
	for _, route := range all[2:] {
		b.DeletedRoutes = append(b.DeletedRoutes, route.Key)
	}
	r.Apply(b)
	awaitShare(256, "n1", "n2")
	if got := r.Mirroring.List(); !slices.Equal(got, []string{"n0"}) {
		t.Errorf("got the namespaces %v, want only n0", got)
	}
}
