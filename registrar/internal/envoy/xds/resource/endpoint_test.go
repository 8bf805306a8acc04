package resource_test

import (
	"fmt"
	"strings"
	"testing"

	endpointv3 "github.com/envoyproxy/go-control-plane/envoy/config/endpoint/v3"

	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/resource"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/resourcetest"
)

// In a load assignment nearer localities come first, priorities have no gap, and each
// address occurs once. Weights are as given, and the list may be empty.
func TestEndpoints(t *testing.T) {
	t.Parallel()
	for _, tt := range resourcetest.LoadAssignmentCases() {
		t.Run(tt.Case, func(t *testing.T) {
			got := resource.Endpoints(tt.LoadAssignment)
			if got.GetClusterName() != tt.Name {
				t.Errorf("the name is %q", got.GetClusterName())
			}
			if text := describeAssignment(got); text != tt.Want {
				t.Errorf("got  %s\nwant %s", text, tt.Want)
			}
		})
	}
}

// describeAssignment returns a load assignment as one line.
func describeAssignment(a *endpointv3.ClusterLoadAssignment) string {
	var groups []string
	for _, g := range a.GetEndpoints() {
		group := fmt.Sprint(g.GetPriority())
		if l := g.GetLocality(); l != nil {
			group += " " + l.GetRegion() + "/" + l.GetZone()
		}
		var hosts []string
		for _, e := range g.GetLbEndpoints() {
			address := e.GetEndpoint().GetAddress().GetSocketAddress()
			host := address.GetAddress()
			if strings.Contains(host, ":") {
				host = "[" + host + "]"
			}
			if address.GetPortValue() != resource.InboundPort {
				host += fmt.Sprint(":", address.GetPortValue())
			}
			if w := e.GetLoadBalancingWeight().GetValue(); w != 1 {
				host += fmt.Sprint("*", w)
			}
			hosts = append(hosts, host)
		}
		groups = append(groups, group+": "+strings.Join(hosts, ", "))
	}
	return strings.Join(groups, "; ")
}
