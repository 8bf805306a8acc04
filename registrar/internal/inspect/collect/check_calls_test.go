package collect

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/portolan-mesh/portolan/registrar/internal/inspect/traffic"
	"github.com/portolan-mesh/portolan/registrar/internal/mesh/services"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
	"github.com/portolan-mesh/portolan/registrar/internal/record/outcome"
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

// A headless port that fails a share of its calls has pods even if its latest calls have succeeded. Once those pods are replaced,
// further successes do not bring the finding back.
func TestHeadlessFlowPods(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		flow, pod := traffic.Flow{Caller: "shop/web", Service: "shop/db", Port: "8080", Protocol: "http"}, model.PodRef{Namespace: "shop", Name: "db-0"}
		view := services.View{Reason: services.Headless, Ports: []services.PortView{{Number: 80, Members: []services.Member{{Number: 8080, Pod: pod}}}}}
		lookup := func(model.ServiceKey) (services.View, bool) { return view, true }
		records := []model.Endpoint{{PodName: pod.Name, Identity: model.Identity{Namespace: pod.Namespace}, Service: model.ServiceKey{Namespace: "shop", Name: "fs"}}}
		var passed, failed uint64
		recorder := traffic.NewRecorder(func(context.Context) (traffic.Counters, error) {
			return traffic.Counters{Calls: []traffic.Call{{
				Flow: flow, Results: map[string]uint64{"200": passed, "500": failed}, Failures: map[outcome.Failure]uint64{outcome.ServerError: failed},
			}}}, nil
		})
		check := func(step string, successes, failures uint64, wantPods, wantReplaced bool) {
			time.Sleep(30 * time.Second)
			passed, failed = passed+successes, failed+failures
			recent, err := recorder.List(t.Context())
			hasPods, isReplaced := findFlowsWithPods(recent, lookup, records)[flow], findReplacedFlows(recent, lookup, records)[flow]
			if err != nil || hasPods != wantPods || isReplaced != wantReplaced {
				t.Errorf("%s: has pods %t, replaced %t (%v) for %+v", step, hasPods, isReplaced, err, recent)
			}
		}
		check("before any call", 0, 0, false, false)
		check("failures", 6, 4, true, false)
		for range 5 {
			check("successes by chance", 1, 0, true, false)
		}
		records[0].Since = time.Now()
		check("a success after the replacement", 1, 0, true, true)
		check("a new failure", 1, 1, true, false)
		view.Ports[0].Members = nil
		check("no pods", 0, 0, false, false)
	})
}
