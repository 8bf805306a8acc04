package publisher

import (
	"testing"

	"github.com/portolan-mesh/portolan/api/port"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/resource"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// A call by hostname needs its port with the same kind of protocol, and a peer's call needs an export of the same kind.
func TestServes(t *testing.T) {
	t.Parallel()
	const own, peer, other = "spiffe://own.example/ns/a/sa/a", "spiffe://peer.example/ns/a/sa/a", "spiffe://other.example/ns/a/sa/a"
	lp := localPod{
		pod: model.Pod{Ports: []port.Port{{Number: 8080, Protocol: port.H2}, {Number: 5432, Protocol: port.TCP}}},
		exports: []resource.Export{
			{Port: 8080, TrustDomain: "peer.example"},
			{Port: 6379, TrustDomain: "peer.example", Kube: resource.KubeExport{Port: 80, Protocol: port.HTTP}},
		},
	}
	for name, tt := range map[string]struct {
		call model.OpenCall
		want bool
	}{
		"a listed port":               {model.OpenCall{CallerID: own, Port: 5432, ByHostname: true, IsRawTCP: true}, true},
		"a removed port":              {model.OpenCall{CallerID: own, Port: 9090, ByHostname: true}, false},
		"raw TCP on an HTTP port":     {model.OpenCall{CallerID: own, Port: 8080, ByHostname: true, IsRawTCP: true}, false},
		"HTTP on a tcp port":          {model.OpenCall{CallerID: own, Port: 5432, ByHostname: true}, false},
		"any port of a Service":       {model.OpenCall{CallerID: own, Port: 9090}, true},
		"several identities":          {model.OpenCall{CallerID: "several identities", Port: 9090}, true},
		"an unhealthy export":         {model.OpenCall{CallerID: peer, Port: 8080, ByHostname: true}, true},
		"a withdrawn export":          {model.OpenCall{CallerID: peer, Port: 5432, ByHostname: true, IsRawTCP: true}, false},
		"a Service's export":          {model.OpenCall{CallerID: peer, Port: 6379, IsRawTCP: true}, true},
		"only a hostname's export":    {model.OpenCall{CallerID: peer, Port: 8080}, false},
		"a former peer or own domain": {model.OpenCall{CallerID: other, Port: 8080, ByHostname: true}, false},
	} {
		if got := lp.serves(tt.call, "own.example"); got != tt.want {
			t.Errorf("%s: got %v", name, got)
		}
	}
}
