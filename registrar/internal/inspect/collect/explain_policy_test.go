package collect

import (
	"net/netip"
	"slices"
	"strings"
	"testing"

	"github.com/portolan-mesh/portolan/registrar/internal/inspect/explain"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// Another node's pod refuses its hostnames only if a policy isolates it, and its own node has the value target.
func TestPredictHostnameRefusal(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		isolation      model.Isolation
		mode           model.PortMode
		refuses, known bool
	}{
		{model.Isolation{}, model.PortModeTarget, false, true},
		{model.Isolation{Ingress: "closed"}, model.PortModeTarget, true, true},
		{model.Isolation{Ingress: "closed"}, model.PortMode15009, false, true},
		{model.Isolation{Ingress: "closed"}, model.PortModeOnly15009, false, true},
		{model.Isolation{Ingress: "closed"}, "both", false, true},
		{model.Isolation{Pending: true}, model.PortModeTarget, false, false},
	} {
		ep := newRecord(newPod("db", "10.2.0.1"))
		ep.PodName, ep.Metadata = "db", map[string]string{model.PortModeKey: string(tt.mode)}
		refusal, known := predictHostnameRefusal(model.Workload{Namespace: "default", Name: "db", Isolation: tt.isolation}, []model.Endpoint{ep})
		if strings.Contains(refusal, "NetworkPolicy closed") != tt.refuses || known != tt.known {
			t.Errorf("%+v: got %q, %t", tt, refusal, known)
		}
	}
}

// A call to a Service depends on every variant of its load assignment, and on the relays only if it uses them.
func TestKubeResources(t *testing.T) {
	t.Parallel()
	for mode, usesRelay := range map[model.PortMode]bool{model.PortMode15009: false, model.PortModeTarget: true} {
		names := listKubeResources(newPod("client", "10.1.0.1"), explain.Facts{Kube: &explain.Kube{
			PortMode: mode, Endpoints: []explain.KubeEndpoint{{Plaintext: true}}, Service: &explain.KubeService{ClusterIPs: []netip.Addr{netip.MustParseAddr("10.96.0.1")}},
		}})
		if !slices.Contains(names, "service|http|10.96.0.1:80|variant2") || slices.Contains(names, "relay|http") != usesRelay {
			t.Errorf("%s: got %v", mode, names)
		}
	}
}
