package collect

import (
	"net/netip"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/portolan-mesh/portolan/api/annotation"
	"github.com/portolan-mesh/portolan/api/port"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/reading"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/status"
	"github.com/portolan-mesh/portolan/registrar/internal/mesh/services"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// newServiceView returns a dual-stack Service with a ready pod in each of the states, which is also the pod's name.
func newServiceView(states ...services.EndpointState) services.View {
	p := services.PortView{Number: 80, Protocol: port.HTTP}
	for _, target := range []string{"10.1.0.1:8080", "[fd00::1]:8080"} {
		for _, state := range states {
			p.Endpoints = append(p.Endpoints, services.EndpointView{
				Pod: model.PodRef{Namespace: "shop", Name: string(state)}, Node: "node1", Target: netip.MustParseAddrPort(target), State: state, Ready: true, Selected: true,
			})
		}
	}
	return services.View{
		Key: model.ServiceKey{Namespace: "shop", Name: "web"}, HasSelector: true, Labeled: true, Ports: []services.PortView{p},
		ClusterIPs: []netip.Addr{netip.MustParseAddr("10.96.0.5"), netip.MustParseAddr("fd96::5")},
	}
}

// The status counts each pod once, and names the pods outside the mesh only if they are the cause of plaintext.
func TestStatusOfKubeService(t *testing.T) {
	t.Parallel()
	v := newServiceView(services.MutualTLS, services.Plaintext, services.PortClosed, services.RecordLost)
	causes := map[string]model.Problem{"shop/plaintext": {Cause: "it opted out"}}
	named := []status.PlaintextEndpoint{{Name: "shop/plaintext", Node: "node1", Cause: model.Problem{Cause: "it opted out"}}}
	if got, want := convertKubeService(v, causes).Ports[0], (status.KubeServicePort{Port: 80, Protocol: "http", Endpoints: 4, MutualTLS: 1, Plaintext: 1}); !cmp.Equal(got, want) {
		t.Errorf("got %+v, want %+v", got, want)
	}
	for reason, want := range map[services.Reason][]status.PlaintextEndpoint{"": named, services.NoMeshEndpoints: named, services.OptedOut: nil} {
		v.Reason = reason
		if diff := cmp.Diff(want, convertKubeService(v, causes).Plaintext); diff != "" {
			t.Errorf("%q (-want +got):\n%s", reason, diff)
		}
	}
}

// Least request and ejection apply to routed calls, so a backend needs no protocol for them.
func TestBackendNeedsNoProtocol(t *testing.T) {
	t.Parallel()
	key := model.ServiceKey{Namespace: "shop", Name: "web"}
	backend := model.RouteBackend{Target: model.RouteTarget{Kind: model.KubeTarget, Service: key}, Port: 80, Weight: 1}
	rule := status.DescribeRule(model.RoutedRule{Rule: &model.RouteRule{Backends: []model.RouteBackend{backend}}})
	byPort, _ := annotation.ParseBalancing(map[string]string{annotation.KeyLoadBalancing: "least-request"})
	v, s := services.View{Key: key}, status.KubeService{Ports: make([]status.KubeServicePort, 2)}
	for _, number := range []uint16{80, 81} {
		v.Ports = append(v.Ports, services.PortView{Number: number, Protocol: port.TCP, Unmarked: true, Balancing: byPort.Find(number)})
	}
	addSettings(&s, v, indexBackends([]status.RouteParent{{Rules: []status.RouteRule{rule}}}))
	if got := s.Ports[0].Settings.String() + ", " + s.Ports[1].Settings.String(); got != "least-request, least-request (ineffective)" {
		t.Errorf("got %q, want an effect only on port 80", got)
	}
	if s.Ports[0].NeedsHTTP || !s.Ports[1].NeedsHTTP {
		t.Errorf("got %+v, want a warning only for port 81", s.Ports)
	}
}

// A ready pod without its record is an exception that the status and check show.
func TestLostEndpointIsListed(t *testing.T) {
	t.Parallel()
	notes := convertKubeService(newServiceView(services.MutualTLS, services.RecordLost), nil).ListExceptions()
	if len(notes) != 1 || !strings.HasPrefix(notes[0].Text, "no calls go to shop/record-lost,") {
		t.Errorf("got %v, want a note about the pod without a record", notes)
	}
}

// explain does not claim that a pod listens on a port that merely counts as open.
func TestExplainAssumedPort(t *testing.T) {
	t.Parallel()
	if got := convertKubeEndpoint(services.EndpointView{State: services.MutualTLS, Selected: true, MayBeClosed: true}); got.Listening != nil || got.Withheld != "" {
		t.Errorf("got %+v", got)
	}
}

// explain says why an endpoint gets no calls.
func TestExplainWithheldEndpoints(t *testing.T) {
	t.Parallel()
	for want, e := range map[string]services.EndpointView{
		"not Ready":             {State: services.MutualTLS},
		"internalTrafficPolicy": {State: services.MutualTLS, Ready: true},
		"nothing listens":       {State: services.PortClosed, Selected: true},
		"is missing":            {State: services.RecordLost, Selected: true, Ready: true},
		"another pod":           {State: services.AddressTaken, Selected: true},
	} {
		got := convertKubeEndpoint(e)
		if !strings.Contains(got.Withheld, want) || got.IsClosed() != (e.State == services.PortClosed) || got.Lost != (e.State == services.RecordLost) {
			t.Errorf("got %+v, want %q", got, want)
		}
	}
}

// The console merges a carried Service into the mesh service with the same name, and omits other Services.
func TestConsoleKubeServices(t *testing.T) {
	t.Parallel()
	sticky := newServiceView()
	sticky.Key.Name, sticky.Reason, sticky.Affinity = "sticky", services.SessionAffinity, &services.Affinity{Obstacle: services.Dials15009}
	mesh := reading.Service{Key: "shop/web", Names: []string{"web.shop.aether.internal"}, Ports: []reading.Port{{Number: 8080}}, Pods: []reading.Pod{{Name: "shop/port-closed"}}}
	want := []reading.Service{{
		Key: "shop/web", Names: []string{"web.shop.aether.internal", "web.shop.svc"}, Addresses: []string{"10.96.0.5", "fd96::5"},
		Ports: []reading.Port{{Number: 8080}, {Number: 80, Protocol: "http", Pods: 2, Ready: 1}},
		Pods: []reading.Pod{
			{Name: "shop/port-closed", Ports: []reading.PodPort{{Number: 80, Health: "unhealthy", Target: 8080}}},
			{Name: "shop/plaintext", Node: "node1", Address: "10.1.0.1", Ports: []reading.PodPort{{Number: 80, Health: "healthy", Target: 8080}}, Plaintext: true},
		},
	}}
	got := appendKubeServices([]reading.Service{mesh}, []services.View{sticky, newServiceView(services.Plaintext, services.PortClosed)}, nil)
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("-want +got:\n%s", diff)
	}
}
