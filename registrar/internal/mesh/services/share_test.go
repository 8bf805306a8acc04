package services

import (
	"testing"

	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// A namespace is reported while its Services and pods together exceed its share.
func TestDestinationShare(t *testing.T) {
	t.Parallel()
	e, wide := newEngine(), newService("wide", clusterIP+" fd00:96::1")
	wide.Ports = nil
	for number := uint16(maxNamespaceDestinations / 2); number > 0; number-- {
		wide.Ports = append(wide.Ports, model.ServicePort{Number: number})
	}
	check := func(changes, excesses int) {
		t.Helper()
		if got := len(e.TakeChanges().Destinations); got != changes || len(e.ListExcesses()) != excesses {
			t.Errorf("got %d changes and %+v, want %d and %d excesses", got, e.ListExcesses(), changes, excesses)
		}
	}
	setServices(e, wide)
	check(maxNamespaceDestinations, 0)
	e.SetRecord(newRecord("a", "10.1.0.1", "true"))
	check(1, 1)
	wide.Ports = wide.Ports[1:]
	setServices(e, wide)
	check(2, 0)
}
