package node

import (
	"fmt"
	"strings"
	"testing"

	"github.com/portolan-mesh/portolan/scripts/harness/node"
	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

// After one pod's port scan has reached the limit of unknown addresses, a reverse proxy still reaches the ports that
// it has not called before, including those of a new service.
func TestPortScanLeavesReverseProxyAlone(t *testing.T) {
	n := startNode(t, node.Options{RegistrarFlags: []string{"--unknown-names=5"}})
	addPod(t, n, multiPort("payments-1"))
	scanner := addClient(t, n, "scanner")
	proxy := addPod(t, n, node.PodSpec{Name: "proxy", Annotations: map[string]string{
		"endpoint.aether.io/ports": "none", "config.aether.io/host-routing": "destination",
	}})
	waitHealthy(t, n, 8080, 1)
	waitHealthy(t, n, 9090, 1)
	for port := 7000; port < 7010; port++ {
		_, err := scanner.Curl(t.Context(), "--http1.0", "-H", "Host:", fmt.Sprintf("http://payments.aether.internal:%d/", port))
		must(t, err)
	}
	wait.For(t, func() string {
		routes, err := n.EnvoyAdmin(t.Context(), "/config_dump?resource=dynamic_route_configs")
		if must(t, err); !strings.Contains(routes, "|served") {
			return "Envoy's route table does not list the served ports"
		}
		return ""
	})
	call := func(address, want string) string {
		if got, err := proxy.Curl(t.Context(), "-H", "Host: shop.example.com", "http://"+address+"/"); err != nil || got.String() != want {
			return fmt.Sprintf("%s: got %s, %v, want %s", address, got, err, want)
		}
		return ""
	}
	for address, want := range map[string]string{
		"payments.aether.internal": "200 payments-1:8080", "payments.aether.internal:8080": "200 payments-1:8080",
		"payments.aether.internal:9090": "200 payments-1:9090", "payments.aether.internal:7777": "503",
	} {
		if problem := call(address, want); problem != "" {
			t.Error(problem)
		}
	}
	orders := servingPod("orders", "http:8080")
	orders.Annotations = map[string]string{"endpoint.aether.io/ports": "8080"}
	addPod(t, n, orders)
	wait.For(t, func() string { return call("orders.aether.internal", "200 orders:8080") })
}
