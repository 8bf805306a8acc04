package services

import (
	"fmt"
	"net/netip"
	"slices"
	"testing"

	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// A Service with session affinity is captured only while every pod that kube-proxy can select accepts mutual TLS through the
// ClusterIP.
func TestAffinity(t *testing.T) {
	t.Parallel()
	e, s, at := newEngine(), newService("pay", clusterIP), netip.MustParseAddrPort(clusterIP+":80")
	want := func(when string, obstacle Obstacle, endpoint string) {
		t.Helper()
		e.TakeChanges()
		b, _ := e.Backends(at)
		isCaptured := e.FindDestination(at) == model.ToServiceTCP
		if a := b.Affinity; a.Obstacle != obstacle || a.Endpoint != endpoint || isCaptured != (obstacle == "") {
			t.Errorf("%s: got %+v and captured=%t, want the obstacle %q at %q", when, a, isCaptured, obstacle, endpoint)
		}
	}
	setUpgraded := func(pod, ip string) {
		r := newRecord(pod, ip, "true")
		r.Metadata[model.AffinityKey] = "true"
		e.SetRecord(r)
	}
	first, second := newEndpoint("a-0", "10.1.0.1"), newEndpoint("b-0", "10.1.0.2")
	s.ClientIPAffinity = true
	setServices(e, s)
	setSlices(e, newSlice("pay-1", first))
	setUpgraded("a-0", "10.1.0.1")
	e.SetPortMode(model.PortMode15009)
	want("port 15009", Dials15009, "")
	e.SetPortMode(model.PortModeTarget)
	e.touchService(s.Key)
	want("the target port", "", "")

	starting := second
	starting.Ready, starting.Serving = false, false
	setSlices(e, newSlice("pay-1", first, starting))
	want("an outsider that is not ready", "", "")
	if v, _ := e.View(s.Key); !slices.Contains(v.Affinity.Replicas, model.NameReplicas("shop/b-0")) {
		t.Errorf("%v lacks the pod that kube-proxy may select next", v.Affinity.Replicas)
	}
	setSlices(e, newSlice("pay-1", first, second))
	want("a ready outsider", OutsideEndpoint, "shop/b-0")
	e.SetRecord(newRecord("b-0", "10.1.0.2", "true"))
	want("a record without the key", NoAffinityKey, "shop/b-0")
	setUpgraded("b-0", "10.1.0.2")
	want("its upgrade", "", "")
	e.DeleteRecord("b-0")
	want("a lost record", "", "")

	var many []model.SliceEndpoint
	for i := range model.MaxAffinityWorkloads + 1 {
		pod, ip := fmt.Sprintf("w%d-0", i), fmt.Sprintf("10.1.1.%d", i)
		many = append(many, newEndpoint(pod, ip))
		setUpgraded(pod, ip)
	}
	setSlices(e, newSlice("pay-1", many[1:]...))
	want("the most workloads", "", "")
	setSlices(e, newSlice("pay-1", many...))
	want("one more", TooManyWorkloads, "")
}
