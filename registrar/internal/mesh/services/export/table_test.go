package export

import (
	"fmt"
	"net/netip"
	"strings"
	"testing"

	"github.com/portolan-mesh/portolan/registrar/internal/mesh/services"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

var (
	local    = model.ServiceKey{Namespace: "shop", Name: "pay"}
	exported = model.ServiceKey{Namespace: "shop", Name: "pay", Kube: true}
	address  = netip.MustParseAddr("10.1.0.1")
	pod      = model.Pod{Namespace: "shop", Name: "a", Addresses: []netip.Addr{address}, Services: model.PodServices{State: model.ServicesOn}}
)

// fixture is a Table that exports all ports of the Service pay, whose pod has a record.
type fixture struct {
	*Table

	t *testing.T
}

func newFixture(t *testing.T, ports ...model.ServicePort) fixture {
	t.Helper()
	f := fixture{Table: NewTable(services.New("node1", "")), t: t}
	f.engine.SetLabeled([]string{"shop"})
	f.engine.Apply(services.Batch{Services: []model.KubeService{{Key: local, ClusterIPs: []netip.Addr{netip.MustParseAddr("10.96.0.1")}, Ports: ports}}})
	f.setRecord("shop")
	f.Set([]model.Export{{Service: exported}, {Service: local}})
	return f
}

func (f fixture) setRecord(namespace string) {
	f.engine.SetRecord(model.Endpoint{
		UID: "a", PodName: "a", Addresses: pod.Addresses, Metadata: map[string]string{model.ServicesKey: "true"},
		Identity: model.Identity{TrustDomain: "td", Namespace: namespace, Account: "pay"},
	})
}

// list sets the Service's only endpoint, and returns the Service's state.
func (f fixture) list(target uint16, ready bool) Service {
	f.t.Helper()
	f.engine.Apply(services.Batch{Slices: []model.EndpointSlice{{
		Key: model.SliceKey{Namespace: "shop", Name: "pay"}, Service: "pay", Ports: []model.ServicePort{{Number: target}},
		Endpoints: []model.SliceEndpoint{{Address: address, Ready: ready, Serving: ready}},
	}}})
	f.Mark(f.engine.TakeChangedSpecs(), f.engine.TakeChanges().Ports)
	changed := f.TakeChanged()
	if len(changed) != 1 {
		f.t.Fatalf("changed: %+v, want only the Kubernetes Service", changed)
	}
	return changed[0]
}

// A new pod is offered with its identity before it is ready. It gets and keeps connections only while it is ready.
func TestPodLife(t *testing.T) {
	t.Parallel()
	f := newFixture(t, model.ServicePort{Number: 80})
	for i, ready := range []bool{false, false, true, false, false, true} {
		s := f.list(8080, ready)
		ep, ok := s.FindEndpoint(pod, 80)
		if !ok || ep.Open != ready || ep.Target != 8080 || len(s.Served.Identities) != 1 {
			t.Errorf("step %d: got %+v with the identities %q, want Open to be %v", i, ep, s.Served.Identities, ready)
		}
		if (len(s.ListReady(80)) == 1) != ready || (len(s.Served.Ready) == 1) != ready {
			t.Errorf("step %d: the ingress has %v, and the ready ports are %v", i, s.ListReady(80), s.Served.Ready)
		}
	}
	f.Set(nil)
	if changed := f.TakeChanged(); len(changed) != 1 || changed[0].Served.Ports != nil || len(f.current) > 0 {
		t.Errorf("after the export's removal: %+v, with %v left", changed, f.current)
	}
}

// An EndpointSlice exposes neither a pod outside the mesh, nor a pod of another namespace, nor a port of the mesh.
func TestOnlyOwnMeshPods(t *testing.T) {
	t.Parallel()
	for name, list := range map[string]func(fixture) Service{
		"no record":       func(f fixture) Service { f.engine.DeleteRecord("a"); return f.list(8080, true) },
		"other namespace": func(f fixture) Service { f.setRecord("billing"); return f.list(8080, true) },
		"port 15009":      func(f fixture) Service { return f.list(15009, true) },
		"port 15007":      func(f fixture) Service { return f.list(15007, true) },
	} {
		s := list(newFixture(t, model.ServicePort{Number: 80}))
		if len(s.ListReady(80))+len(s.Served.Ready) > 0 || strings.Contains(fmt.Sprint(s.Served.Identities), "billing") {
			t.Errorf("%s: got %+v", name, s)
		}
	}
}

// A route makes an unmarked port HTTP on the nodes, but not in the export, which the federation process must agree on.
func TestRoutesDoNotApply(t *testing.T) {
	t.Parallel()
	f := newFixture(t, model.ServicePort{Number: 80})
	f.engine.SetRouted(local, []uint16{80})
	if got := f.list(8080, true).Served.Ports; len(got) != 1 || got[0].Protocol.String() != "tcp" {
		t.Errorf("got %v, want raw TCP", got)
	}
}

// A Service's owner cannot make every node build a chain for thousands of ports.
func TestPortLimit(t *testing.T) {
	t.Parallel()
	var ports []model.ServicePort
	for i := range MaxPorts + 1 {
		ports = append(ports, model.ServicePort{Number: uint16(1000 + i)})
	}
	f := newFixture(t, ports...)
	if s := f.list(8080, true).Served; len(s.Ports) > 0 || !strings.Contains(s.Problem.Cause, "65 ports of the Service are exported, at most 64") {
		t.Errorf("got %+v", s)
	}
	f.Set([]model.Export{{Service: exported, Ports: []uint16{1001}}})
	if s := f.list(8080, true).Served; len(s.Ports) != 1 || !s.Problem.IsZero() {
		t.Errorf("with one listed port: %+v", s)
	}
}
