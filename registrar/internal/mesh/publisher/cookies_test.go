package publisher

import (
	"strings"
	"testing"

	resourcev3 "github.com/envoyproxy/go-control-plane/pkg/resource/v3"

	"github.com/portolan-mesh/portolan/api/annotation"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/resource"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/xdstest"
	"github.com/portolan-mesh/portolan/registrar/internal/mesh/services"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// Envoy draws a cookie's value only for a port that sets a cookie, so other ports pay nothing for it.
func TestOnlyCookiePortsDrawValues(t *testing.T) {
	t.Parallel()
	f := startShop(t, newKubeStore(t))
	must(t, f.ads.Subscribe(resourcev3.RouteType, resource.ServiceRoutesName))
	pay := newKubeService("pay", "10.96.0.1")
	balance := func(value string) services.Batch {
		pay.Balancing = map[string]string{annotation.KeyLoadBalancing: value}
		return services.Batch{Services: []model.KubeService{pay}}
	}
	for i, change := range []services.Batch{
		balance("cookie:route:8h"), balance("cookie:route"), balance("cookie:route:0s"), {DeletedServices: []model.ServiceKey{pay.Key}},
	} {
		f.deliver(change)
		waitFor(t, f.ads, resourcev3.RouteType, "the table that follows the annotation", func(st *xdstest.State) bool {
			r, ok := st.Resources[resource.ServiceRoutesName]
			if !ok {
				return false
			}
			table, want := string(r.Body.GetValue()), i%2 == 0
			return strings.Contains(table, "UNIQUE_ID") == want && strings.Contains(table, "10.96.0.1:80") == want && !strings.Contains(table, "10.96.0.2")
		})
	}
}
