package check

import (
	"fmt"
	"net/netip"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/portolan-mesh/portolan/registrar/internal/inspect/status"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
	"github.com/portolan-mesh/portolan/registrar/internal/setting"
)

func newCarriedService(name string, plaintext ...status.PlaintextEndpoint) status.KubeService {
	return status.KubeService{Service: name, ClusterIPs: []netip.Addr{netip.MustParseAddr("10.96.0.5")}, Carried: true, Plaintext: plaintext}
}

// Exceptions are listed once for the cluster, with the cause that only the pod's node knows, and fail no check.
func TestKubeServiceNotes(t *testing.T) {
	t.Parallel()
	checkNode := func(cause string) NodeReport {
		sticky := newCarriedService("shop/sticky")
		sticky.Carried, sticky.Reason = false, model.Problem{Cause: "it has session affinity"}
		results := NodeFacts{Status: status.Document{KubeServices: []status.KubeService{
			{Service: "shop/db", Reason: model.Problem{Cause: "it is headless"}},
			newCarriedService("shop/good"), sticky,
			newCarriedService("shop/web", status.PlaintextEndpoint{Name: "shop/web-3", Node: "node2", Cause: model.Problem{Cause: cause}}),
		}}}.Check()
		return NodeReport{Results: results[len(results)-1:]}
	}
	merged := ClusterFacts{Nodes: []NodeReport{{Results: []Result{{Name: "Kubernetes Services"}}}, checkNode(""), checkNode("it opted out"), checkNode("")}}.mergeResults()
	const want = `healthy: no check found a problem

Kubernetes Services  ok 2 of 4 carried by the mesh
Kubernetes Services  note: shop/sticky: not carried by the mesh: it has session affinity
Kubernetes Services  note: shop/web: shop/web-3 on node2 does not use the mesh for Services and gets plaintext calls: it opted out
Kubernetes Services  note: shop/db: not carried by the mesh: it is headless

1 passed, 3 notes
`
	if diff := cmp.Diff(want, printUnfolded(t, merged...)); diff != "" {
		t.Errorf("-want +got:\n%s", diff)
	}
}

// However many Services and pods have exceptions, the list is short and counts the rest.
func TestKubeServiceNotesAreLimited(t *testing.T) {
	t.Parallel()
	services := make([]status.KubeService, 1000)
	for i := range services {
		services[i] = newCarriedService(fmt.Sprint("shop/s", i), make([]status.PlaintextEndpoint, 100)...)
	}
	notes := checkKubeServices(NodeFacts{Status: status.Document{KubeServices: services}}).Notes
	if len(notes) != 49 || notes[5].Text != "shop/s0: 95 more endpoints get plaintext calls" || !strings.HasPrefix(notes[48].Text, "992 more Services") {
		t.Errorf("got %d notes: %v", len(notes), notes)
	}
}

// A sticky value is a warning only if something limits it.
func TestStickyLimits(t *testing.T) {
	t.Parallel()
	s := newCarriedService("shop/web")
	s.Ports = []status.KubeServicePort{
		{Port: 80, Settings: setting.DescribeService(setting.ServicePort{Number: 80, Sticky: model.Stickiness{Key: "header x-user"}})},
		{Port: 81, Settings: setting.DescribeService(setting.ServicePort{Number: 81, Sticky: model.Stickiness{Key: "cookie a", Limit: model.StickyOverridden}})},
	}
	got := checkKubeServices(NodeFacts{Status: status.Document{KubeServices: []status.KubeService{s}}})
	want := []Finding{{Cause: "shop/web port 81: stickiness by cookie a has no effect, because sessionAffinity: ClientIP selects the pod", Fix: "remove one of the two"}}
	if diff := cmp.Diff(want, got.Warnings); diff != "" || len(got.Problems) > 0 {
		t.Errorf("got the problems %v, and -want +got:\n%s", got.Problems, diff)
	}
}
