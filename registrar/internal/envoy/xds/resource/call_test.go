package resource_test

import (
	"strings"
	"testing"

	statsv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/access_loggers/stats/v3"
	"google.golang.org/protobuf/proto"

	"github.com/portolan-mesh/portolan/api/authority"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/resource"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/resourcetest"
)

// The call tag in Envoy's statistics yields the caller and port, for local and imported services.
func TestParseCall(t *testing.T) {
	t.Parallel()
	for tag, want := range map[string]resource.Call{
		"source|shop/checkout|h2://default/payments:9090": {
			Reporter: "source", SourceNamespace: "shop", SourceService: "checkout",
			DestinationNamespace: "default", DestinationService: "payments", Port: "9090", Protocol: "h2",
		},
		"source|shop/checkout|": {Reporter: "source", SourceNamespace: "shop", SourceService: "checkout"},
		"source|shop/checkout|tcp://orders.shop.mesh-a.example@mesh-a:5432": {
			Reporter: "source", SourceNamespace: "shop", SourceService: "checkout",
			DestinationService: "orders.shop.mesh-a.example", Port: "5432", Protocol: "tcp",
		},
		"destination|spiffe://td.test/ns/shop/sa/checkout|http://default/payments:8080": {
			Reporter: "destination", SourceNamespace: "shop", SourceService: "checkout",
			DestinationNamespace: "default", DestinationService: "payments", Port: "8080", Protocol: "http",
		},
		"destination|spiffe://td.mesh-b/ns/shop/sa/checkout|http://default/payments:8080": {
			Reporter: "destination", SourceService: "spiffe://td.mesh-b/ns/shop/sa/checkout",
			DestinationNamespace: "default", DestinationService: "payments", Port: "8080", Protocol: "http",
		},
		"source|shop/checkout|tcp://shop/db:5432|peer=mesh-a": {
			Reporter: "source", SourceNamespace: "shop", SourceService: "checkout",
			DestinationNamespace: "shop", DestinationService: "db", Port: "5432", Protocol: "tcp", Peer: "mesh-a",
		},
		"source|shop/checkout|tcp://shop/db:5432|plaintext": {
			Reporter: "source", SourceNamespace: "shop", SourceService: "checkout",
			DestinationNamespace: "shop", DestinationService: "db", Port: "5432", Protocol: "tcp", Plaintext: true,
		},
		"source|shop/checkout|tcp://spiffe://td.test/ns/shop/sa/redis:6379": {
			Reporter: "source", SourceNamespace: "shop", SourceService: "checkout",
			DestinationNamespace: "shop", DestinationService: "redis", Port: "6379", Protocol: "tcp",
		},
		"source|shop/checkout|tcp://:":      {Reporter: "source", SourceNamespace: "shop", SourceService: "checkout", Protocol: "tcp"},
		"destination||://default/payments:": {Reporter: "destination", DestinationNamespace: "default", DestinationService: "payments"},
	} {
		if got, ok := resource.ParseCall(tag, trustDomain); !ok || got != want {
			t.Errorf("%s: got %+v, %t", tag, got, ok)
		}
	}
	for _, tag := range []string{"", "source|shop/checkout", "source|a|b", "a|b|c|d"} {
		if got, ok := resource.ParseCall(tag, trustDomain); ok {
			t.Errorf("%q: got %+v", tag, got)
		}
	}
}

// The registrar finds each statistic's scope from its name and tags, so that it can tell when a table is full. Every scope
// belongs to a namespace, except for the scopes of single pods.
func TestFindSeriesScope(t *testing.T) {
	t.Parallel()
	tables := map[resource.SeriesTable]bool{}
	for _, s := range resourcetest.BuildShapes(t) {
		for _, r := range s.Resources {
			eachMessage(t, r, func(m proto.Message) {
				config, ok := m.(*statsv3.Config)
				if !ok || config.GetStatsScope().GetPrefix() == "cluster."+resource.MirrorName { // one counter for each namespace, without a limit
					return
				}
				eachMessage(t, config, func(m proto.Message) {
					stat, ok := m.(*statsv3.Config_Stat)
					if !ok || strings.HasSuffix(stat.GetName(), resource.ByPod) {
						return
					}
					tags := map[string]string{}
					for _, tag := range stat.GetTags() {
						tags[tag.GetName()] = tag.GetValueFormat()
					}
					scope, _ := resource.FindSeriesScope(stat.GetName(), tags[resource.CallTag], tags[resource.ServiceTag] != "")
					if tables[scope.Table] = true; !proto.Equal(scope.Build(), config.GetStatsScope()) || !authority.ValidLabel(scope.Owner.Namespace) {
						t.Errorf("%s: %s is in %v, but is found in %v", s.Name, stat.GetName(), config.GetStatsScope(), scope)
					}
				})
			})
		}
	}
	if len(tables) != 8 {
		t.Errorf("the shapes have only the tables %v", tables)
	}
}
