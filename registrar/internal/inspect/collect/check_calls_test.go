package collect

import (
	"testing"

	"github.com/portolan-mesh/portolan/registrar/internal/inspect/traffic"
	"github.com/portolan-mesh/portolan/registrar/internal/mesh/services"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// A failing flow has pods if a Kubernetes Service or a mesh service of its name has an endpoint for its port.
func TestFindFlowsWithPods(t *testing.T) {
	t.Parallel()
	lookup := func(key model.ServiceKey) (services.View, bool) {
		if key != (model.ServiceKey{Namespace: "shop", Name: "web"}) {
			return services.View{}, false
		}
		return services.View{Ports: []services.PortView{{Number: 80, Endpoints: []services.EndpointView{{}}}, {Number: 81}}}, true
	}
	records := []model.Endpoint{{Service: model.ServiceKey{Namespace: "shop", Name: "db"}, Ports: []model.PortStatus{{Number: 5432}}}}
	for name, tt := range map[string]struct {
		flow   traffic.Flow
		failed uint64
		want   bool
	}{
		"Kubernetes Service":     {traffic.Flow{Service: "shop/web", Port: "80"}, 1, true},
		"port without endpoints": {traffic.Flow{Service: "shop/web", Port: "81"}, 1, false},
		"mesh service":           {traffic.Flow{Service: "shop/db", Port: "5432"}, 1, true},
		"port of another":        {traffic.Flow{Service: "shop/db", Port: "80"}, 1, false},
		"other namespace":        {traffic.Flow{Service: "beta/db", Port: "5432"}, 1, false},
		"no port":                {traffic.Flow{Service: "shop/web"}, 1, false},
		"no failure":             {traffic.Flow{Service: "shop/web", Port: "80"}, 0, false},
		"other mesh":             {traffic.Flow{Service: "shop/web", Port: "80", Peer: "mesh-b"}, 1, false},
	} {
		recent := []traffic.Recent{{Flow: tt.flow, Calls: 1, Failed: tt.failed}}
		if got := findFlowsWithPods(recent, lookup, records)[tt.flow]; got != tt.want {
			t.Errorf("%s: got %t, want %t", name, got, tt.want)
		}
	}
}
