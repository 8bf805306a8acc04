package status

import (
	"fmt"
	"net/netip"
	"slices"
	"testing"

	"github.com/portolan-mesh/portolan/registrar/internal/mesh/routes"
	"github.com/portolan-mesh/portolan/registrar/internal/mesh/services"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

func buildService(i int) model.KubeService {
	return model.KubeService{
		Key:        model.ServiceKey{Namespace: "shop", Name: fmt.Sprint("api", i)},
		ClusterIPs: []netip.Addr{netip.AddrFrom4([4]byte{10, 96, byte(i >> 8), byte(i)})},
		Ports:      []model.ServicePort{{Name: "http", Number: 80}},
	}
}

// buildRoute returns a route whose parents are the results of buildService.
func buildRoute(name string, generation int64, parents ...int) model.Route {
	r := model.Route{Key: model.RouteKey{Kind: model.HTTPRoute, Namespace: "shop", Name: name}, Generation: generation}
	for index, i := range parents {
		r.Parents = append(r.Parents, model.RouteParent{Index: index, Target: model.RouteTarget{Kind: model.KubeTarget, Service: buildService(i).Key}})
	}
	return r
}

// Among a thousand routes, a change affects only the routes of its parent, and deleted routes leave nothing behind.
func TestCompileOnlyChanges(t *testing.T) {
	t.Parallel()
	c := newCompiler(model.SharesEnforce)
	c.setNamespace("shop", true, "")
	var all []model.RouteKey
	for i := range 1000 {
		r := buildRoute(fmt.Sprint("route", i), 1, i)
		c.applyServices(services.Batch{Services: []model.KubeService{buildService(i)}})
		c.set.Apply(routes.Batch{Routes: []model.Route{r}})
		all = append(all, r.Key)
	}
	c.compile()
	checkAffected := func(change string, want ...routeKey) {
		t.Helper()
		if got := slices.Compact(c.compile()); !slices.Equal(got, want) {
			t.Errorf("%s affects %d routes, want only %v", change, len(got), want)
		}
	}
	c.set.Apply(routes.Batch{Routes: []model.Route{buildRoute("route7", 2, 7)}})
	checkAffected("a new generation", convertKey(all[7]))
	c.applyServices(services.Batch{DeletedServices: []model.ServiceKey{buildService(8).Key}})
	checkAffected("a deleted parent", convertKey(all[8]))
	c.applyServices(services.Batch{Services: []model.KubeService{buildService(1000)}})
	checkAffected("another Service")
	c.setNamespace("shop", true, "")
	c.setNamespace("ops", false, "api:80")
	checkAffected("a namespace that keeps its label")
	c.set.Apply(routes.Batch{DeletedRoutes: all})
	if c.compile(); len(c.byRoute)+len(c.byParent) > 0 {
		t.Errorf("%d routes and %d parents are left", len(c.byRoute), len(c.byParent))
	}
}

// Parents that swap their positions both get the new generation.
func TestCompileSwappedParents(t *testing.T) {
	t.Parallel()
	c := newCompiler(model.SharesEnforce)
	c.setNamespace("shop", true, "")
	c.applyServices(services.Batch{Services: []model.KubeService{buildService(0)}})
	c.set.Apply(routes.Batch{Routes: []model.Route{buildRoute("canary", 1, 0, 1)}})
	c.compile()
	swapped := buildRoute("canary", 2, 1, 0)
	c.set.Apply(routes.Batch{Routes: []model.Route{swapped}})
	c.compile()
	got := c.listStatuses(convertKey(swapped.Key))
	if len(got) != 2 || got[0].Accepted.IsTrue() || !got[1].Accepted.IsTrue() || got[0].Generation != 2 || got[1].Generation != 2 {
		t.Errorf("the statuses are %+v", got)
	}
}
