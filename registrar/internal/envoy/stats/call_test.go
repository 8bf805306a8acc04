package stats_test

import (
	"testing"

	"github.com/portolan-mesh/portolan/registrar/internal/envoy/stats"
)

// The call tag in Envoy's statistics yields the caller and port, for local and imported services.
func TestParseCall(t *testing.T) {
	t.Parallel()
	for tag, want := range map[string]stats.Call{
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
		if got, ok := stats.ParseCall(tag, "td.test"); !ok || got != want {
			t.Errorf("%s: got %+v, %t", tag, got, ok)
		}
	}
	for _, tag := range []string{"", "source|shop/checkout", "source|a|b", "a|b|c|d"} {
		if got, ok := stats.ParseCall(tag, "td.test"); ok {
			t.Errorf("%q: got %+v", tag, got)
		}
	}
}
