package resource_test

import (
	"fmt"
	"testing"
	"time"

	clusterv3 "github.com/envoyproxy/go-control-plane/envoy/config/cluster/v3"
	upstreamhttpv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/upstreams/http/v3"
	upstreamtcpv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/upstreams/tcp/v3"
	"google.golang.org/protobuf/proto"

	"github.com/portolan-mesh/portolan/api/port"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/resource"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/resourcetest"
)

// readReuseLimit returns how long a cluster can give a connection to new calls, or 0 if there is no limit.
func readReuseLimit(t *testing.T, c *clusterv3.Cluster) (limit time.Duration) {
	t.Helper()
	eachMessage(t, c, func(m proto.Message) {
		switch m := m.(type) {
		case *upstreamhttpv3.HttpProtocolOptions:
			limit = m.GetCommonHttpProtocolOptions().GetMaxConnectionDuration().AsDuration()
		case *upstreamtcpv3.TcpProtocolOptions:
			limit = m.GetIdleTimeout().AsDuration()
		}
	})
	return limit
}

// No cluster that leaves the node's pods gives a call a connection that was dialed more than 30 seconds ago. Only the
// clusters of applications, mirrors and tombstones have neither a load assignment from the registrar nor TLS.
func TestEveryPoolIsBounded(t *testing.T) {
	t.Parallel()
	clusters, _ := resource.Relays()
	for _, s := range resourcetest.BuildShapes(t) {
		for _, r := range s.Resources {
			if c, ok := r.(*clusterv3.Cluster); ok && (c.GetEdsClusterConfig() != nil || c.GetUpstreamBindConfig() != nil && c.GetTransportSocket().GetName() == "envoy.transport_sockets.tls") {
				clusters = append(clusters, c)
			}
		}
	}
	for _, c := range clusters {
		if limit := readReuseLimit(t, c); limit == 0 || limit+c.GetConnectTimeout().AsDuration() > 30*time.Second {
			t.Errorf("cluster %s reuses a connection for %v (0 is no limit)", c.GetName(), limit)
		}
	}
	if len(clusters) < 20 {
		t.Errorf("only %d clusters: the test is wrong", len(clusters))
	}
}

// The ages of one node's clusters, and of one cluster on many nodes, fill every second of their range about equally.
func TestAgesAreSpread(t *testing.T) {
	t.Parallel()
	for _, varied := range []string{"node", "cluster"} {
		const samples, first, last = 700, 21, 26
		bySecond := map[int]int{}
		for i := range samples {
			names := map[string]string{"node": "node", "cluster": "web"}
			names[varied] += fmt.Sprint(i)
			c, err := resource.Cluster(resource.ServiceCluster{
				Node: names["node"], Name: names["cluster"],
				SNI: "80", Protocol: port.HTTP, TrustDomain: "td", Identities: []string{"spiffe://td/web"},
			})
			if err != nil {
				t.Fatal(err)
			}
			bySecond[int(readReuseLimit(t, c).Seconds())]++
		}
		for second := first; second <= last; second++ {
			if n := bySecond[second]; n < samples/10 || n > samples/5 {
				t.Errorf("by %s: %d of %d ages are in second %d", varied, n, samples, second)
			}
		}
	}
}
