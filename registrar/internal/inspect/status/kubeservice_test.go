package status

import (
	"net/netip"
	"strings"
	"testing"

	"github.com/portolan-mesh/portolan/registrar/internal/inspect/text"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
	"github.com/portolan-mesh/portolan/registrar/internal/setting"
)

// The status lists the Kubernetes Services with their exceptions, and shows no mesh service for a pod without one.
func TestPrintKubeServices(t *testing.T) {
	t.Parallel()
	address := []netip.Addr{netip.MustParseAddr("10.0.0.5")}
	ports := []KubeServicePort{{Port: 80, Protocol: "http", Endpoints: 4, MutualTLS: 2, Plaintext: 1}}
	doc := Document{
		KubeServicesProblem: "the watch fails",
		KubeServices: []KubeService{
			{Service: "shop/db", Reason: model.Problem{Cause: "it is headless"}, Ports: ports},
			{Service: "shop/web", ClusterIPs: address, Carried: true, Ports: ports, Plaintext: []PlaintextEndpoint{{Name: "shop/web-3"}}},
			{Service: "shop/pay", ClusterIPs: address, Carried: true, Ports: []KubeServicePort{
				{Port: 80, Protocol: "http", Failover: &Failover{Peer: "mesh-a", Active: true}},
				{Port: 81, Protocol: "tcp", Failover: &Failover{Peer: "mesh-x", Obstacle: UnknownPeer}},
			}},
		},
		Attachments: []Attachment{
			{Namespace: "shop", Pod: "web-1", Addresses: address, State: "attached", Unnamed: true, KubeServices: "on"},
			{Namespace: "ops", Pod: "a-1", Service: "ops/a", Addresses: address, State: "attached"},
		},
	}
	for i, p := range doc.KubeServices[2].Ports {
		doc.KubeServices[2].Ports[i].Settings = setting.DescribeService(setting.ServicePort{Number: p.Port, Failover: p.Failover.ToSetting(p.Port)})
	}
	var out strings.Builder
	if err := doc.Print(&out); err != nil {
		t.Fatal(err)
	}
	for _, want := range []string{
		"Kubernetes Services: the watch fails",
		"shop/db - no 80=http not carried by the mesh: it is headless",
		"shop/web 10.0.0.5 yes 80=http 2+1/4 shop/web-3 does not use the mesh",
		"81=tcp 0+0/0 port 80: failed over to mesh-a port 81: failover to mesh-x (ineffective) port 81 cannot fail over to mesh-x, because no peer has that name",
		"STATE KUBERNETES SERVICES LISTENING shop/web-1 - 10.0.0.5 attached on ops/a-1 ops/a 10.0.0.5 attached off",
	} {
		if !strings.Contains(text.OneLine(out.String()), want) {
			t.Errorf("%q is not in\n%s", want, out.String())
		}
	}
}
