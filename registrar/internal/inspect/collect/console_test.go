package collect

import (
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"

	"github.com/portolan-mesh/portolan/api/port"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/reading"
	"github.com/portolan-mesh/portolan/registrar/internal/mesh/services"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
	"github.com/portolan-mesh/portolan/registrar/internal/setting"
)

// A port names its peer only while it has failed over, even if a mesh hostname has the same port.
func TestConsoleFailover(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct {
		isActive, hasSelector bool
		want                  reading.Port
	}{
		"unused":      {false, true, reading.Port{}},
		"failed over": {true, true, reading.Port{Peer: "mesh-a"}},
		"imported":    {true, false, reading.Port{Peer: "mesh-a", Imported: true}},
	} {
		v := newServiceView()
		v.HasSelector, v.Ports[0].Failover = tt.hasSelector, &services.Failover{Peer: "mesh-a", Active: tt.isActive}
		tt.want.Number, tt.want.Protocol = 80, "http"
		for _, hostnames := range [][]reading.Service{nil, {{Key: "shop/web", Ports: []reading.Port{{Number: 80, Protocol: "http"}}}}} {
			if diff := cmp.Diff([]reading.Port{tt.want}, appendKubeServices(hostnames, []services.View{v}, nil)[0].Ports, cmpopts.IgnoreTypes(setting.Summary{})); diff != "" {
				t.Errorf("%s (-want +got):\n%s", name, diff)
			}
		}
	}
}

// Requests to a pod count under one of its headless Services, so the others cannot claim that they got none.
func TestSharedHeadlessPort(t *testing.T) {
	t.Parallel()
	first, second := model.ServiceKey{Namespace: "sw", Name: "filer"}, model.ServiceKey{Namespace: "sw", Name: "filer-client"}
	ports := []services.PortView{{Protocol: port.HTTP, Members: []services.Member{{Number: 8888, Protocol: port.HTTP, Service: first}}}}
	var views []services.View
	for _, key := range []model.ServiceKey{first, second} {
		v := services.View{Reason: services.Headless, Ports: ports}
		v.Key = key
		views = append(views, v)
	}
	got := map[string]bool{}
	for _, s := range appendKubeServices(nil, views, nil) {
		got[s.Key] = new(reading.Names).MissesCalls(s.Key, s.Ports[0])
	}
	if diff := cmp.Diff(map[string]bool{"sw/filer": false, "sw/filer-client": true}, got); diff != "" {
		t.Errorf("ports that miss calls (-want +got):\n%s", diff)
	}
}

// A workload has every name under which the metrics can report its pod.
func TestConsoleWorkload(t *testing.T) {
	t.Parallel()
	p := newPod("web-1", "10.2.0.1")
	p.Namespace, p.Name, p.Service.Name, p.Services.Name, p.Identity.Account = "shop", "web-1", "web", "web", "default"
	want := reading.Workload{Pod: "shop/web-1", Address: "10.2.0.1", Names: []string{"shop/web", "shop/default"}, ReportedName: "shop/web"}
	if diff := cmp.Diff(want, describeWorkload(p)); diff != "" {
		t.Error(diff)
	}
}
