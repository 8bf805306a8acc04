package resource

import (
	"net/netip"
	"slices"
	"testing"

	"github.com/portolan-mesh/portolan/api/annotation"
	"github.com/portolan-mesh/portolan/api/port"
)

// The hosts of a sticky port have distinct names and equal weights, however they are dialed. Raw TCP keeps its weights.
func TestStickyHostNames(t *testing.T) {
	t.Parallel()
	byPort, _ := annotation.ParseBalancing(map[string]string{annotation.KeyLoadBalancing: "header:x-user"})
	p := KubePort{Class: port.ClassHTTP, At: netip.MustParseAddrPort("10.96.0.1:80"), Balancing: byPort.Find(80), Endpoints: []KubeEndpoint{
		{Target: netip.MustParseAddrPort("10.1.0.3:8080")},
		{Target: netip.MustParseAddrPort("10.1.0.2:8080"), PodName: "web-0"},
		{Target: netip.MustParseAddrPort("10.1.0.1:8080"), PodName: "web-0", Weight: 4},
	}}
	for _, d := range []Dialing{Dial15009, DialMarked, DialRelayed} {
		var got []string
		for _, host := range KubeEndpoints(p, d).GetEndpoints()[0].GetLbEndpoints() {
			if host.GetLoadBalancingWeight().GetValue() == 1 {
				got = append(got, host.GetMetadata().GetFilterMetadata()["envoy.lb"].GetFields()["hash_key"].GetStringValue())
			}
		}
		if want := []string{"web-0", "web-0 10.1.0.2:8080", "10.1.0.3"}; !slices.Equal(got, want) {
			t.Errorf("dialing %d: got %q, want %q", d, got, want)
		}
	}
	p.Class = port.ClassTCP
	if host := KubeEndpoints(p, DialMarked).GetEndpoints()[0].GetLbEndpoints()[0]; host.GetLoadBalancingWeight().GetValue() != 4 || host.GetMetadata() != nil {
		t.Errorf("raw TCP has the host %v", host)
	}
}
