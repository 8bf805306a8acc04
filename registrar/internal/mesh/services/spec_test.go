package services

import (
	"slices"
	"testing"

	"github.com/portolan-mesh/portolan/api/port"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// A routed port is captured as HTTP even without endpoints, and the Service's other ports are left alone. A pod that declares
// the port as raw TCP overrides the route.
func TestRoutedPort(t *testing.T) {
	t.Parallel()
	e, s := newEngine(), newService("pay", "10.96.0.1")
	s.HasSelector, s.Ports = false, append(s.Ports, model.ServicePort{Name: "db", Number: 5432})
	setServices(e, s)
	e.SetRouted(s.Key, []uint16{80})
	checkDestinations(t, e, destinations{"10.96.0.1:80": model.ToServiceHTTP})
	if got := e.LookupSpec(s.Key).Ports[0].Protocol; got != port.Unknown {
		t.Errorf("the Service declares %s", got)
	}
	e.SetRouted(s.Key, nil)
	checkDestinations(t, e, nil)

	e.SetRouted(s.Key, []uint16{80})
	record := newRecord("a", "10.1.0.1", "true")
	record.Ports = []model.PortStatus{{Number: 8080, Protocol: port.TCP}}
	e.SetRecord(record)
	setSlices(e, newSlice("pay-1", newEndpoint("a", "10.1.0.1")))
	checkDestinations(t, e, destinations{"10.96.0.1:80": model.ToServiceTCP, "10.96.0.1:5432": model.Refused, "10.1.0.1:0": model.ToPod})
}

// A route's backend is called in the preferred family if it has that family, and otherwise in its own.
func TestBackendFamily(t *testing.T) {
	t.Parallel()
	e := newEngine()
	setServices(e, newService("dual", "10.96.0.1 fd96::1"), newService("single", "10.96.0.2"))
	for _, tt := range []struct {
		name string
		ipv6 bool
		want string
	}{{"dual", false, "10.96.0.1:80"}, {"dual", true, "[fd96::1]:80"}, {"single", true, "10.96.0.2:80"}} {
		if b, ok := e.BackendsOf(serviceKey(tt.name), 80, tt.ipv6); !ok || b.At.String() != tt.want {
			t.Errorf("%+v: got %s, %t", tt, b.At, ok)
		}
	}
}

// A Spec changes with its Service and its namespace, but not with endpoints, which would compile routes for every pod.
func TestChangedSpecs(t *testing.T) {
	t.Parallel()
	e := newEngine()
	for i, tt := range []struct {
		change func()
		want   bool
	}{
		{func() { setServices(e, newService("pay", "10.96.0.1")) }, true},
		{func() { setSlices(e, newSlice("pay-1", newEndpoint("a", "10.1.0.1"))) }, false},
		{func() { e.SetRecord(newRecord("a", "10.1.0.1", "true")) }, false},
		{func() { e.SetHTTPPorts(map[string]string{"shop": "web"}) }, true},
		{func() { e.SetLabeled(nil) }, true},
		{func() { e.Apply(Batch{AllServices: true}) }, true},
	} {
		tt.change()
		if got := slices.Contains(e.TakeChangedSpecs(), serviceKey("pay")); got != tt.want {
			t.Errorf("change %d: got %t", i, got)
		}
	}
}
