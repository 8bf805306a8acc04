package owner

import (
	"fmt"
	"testing"

	federationv1alpha1 "github.com/portolan-mesh/portolan/api/federation/v1alpha1"
	"github.com/portolan-mesh/portolan/api/port"
	"github.com/portolan-mesh/portolan/registrar/internal/federation/consumer"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// A Kubernetes Service is offered only through an entry with .svc. The consumer gets each exported port under its own number,
// with its readiness, although port 80 needs to be the default port for that.
func TestOfferKubeService(t *testing.T) {
	t.Parallel()
	s := payments
	s.Key.Kube, s.Default, s.Ready = true, 0, []uint16{80}
	s.Ports = []port.Port{{Number: 25, Protocol: port.TCP}, {Number: 80, Protocol: port.HTTP}, {Number: 5432, Protocol: port.TCP}}
	if got, err := Offer(mesh, newPeer(federationv1alpha1.Export{Service: "payments.shop"}), s); err == nil {
		t.Errorf("the export of the mesh hostname offers %v", got)
	}
	owner := federationv1alpha1.Peer{Name: "mesh-a", TrustDomain: "mesh-a.example", Addresses: []string{"203.0.113.10", "gw2.mesh-a.example", "2001:db8::1"}}
	for want, ports := range map[string][]uint16{"80: 25=false 80=true 5432=false": nil, "25: 25=false 5432=false": {5432, 25}} {
		offer, err := Offer(mesh, newPeer(federationv1alpha1.Export{Service: "payments.shop.svc", Ports: ports}), s)
		if err != nil {
			t.Fatal(err)
		}
		result, err := consumer.Import(consumer.Mesh{}, owner, offer, nil)
		if err != nil || len(result.Notes) > 0 {
			t.Fatalf("the consumer has the error %v and the notes %q", err, result.Notes)
		}
		parent := result.Imports[0]
		got := fmt.Sprint(parent.Default, ":")
		for _, p := range parent.Ports {
			if got += fmt.Sprint(" ", p.Number, "=", p.Ready); p.SNI != fmt.Sprint(p.Number, ".payments.shop.svc.mesh-b.mesh-a.example") {
				t.Errorf("port %d has the SNI %s", p.Number, p.SNI)
			}
		}
		if got != want || parent.Service.Name != "payments.shop.svc.mesh-a.example" || parent.KubeService != payments.Key {
			t.Errorf("imported %s as %s with the ports %s, want %s", parent.KubeService, parent.Service, got, want)
		}
		if instance := result.Imports[1]; instance.KubeService != (model.ServiceKey{}) {
			t.Errorf("%s stands for the whole Service too", instance.Service)
		}
	}
}
