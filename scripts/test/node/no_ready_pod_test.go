package node

import (
	"fmt"
	"net"
	"regexp"
	"testing"

	"github.com/portolan-mesh/portolan/scripts/harness/controlplane"
	"github.com/portolan-mesh/portolan/scripts/harness/load"
	"github.com/portolan-mesh/portolan/scripts/harness/node"
	"github.com/portolan-mesh/portolan/scripts/harness/nodetest"
	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

// The kernel refuses the connections to a Service without a ready pod. Each counts as one failed call, in both IP families,
// and top and the console show the failures.
func TestNoReadyPodIsCounted(t *testing.T) {
	c := startServicesCluster(t)
	client, server := c.addBuyer(t), c.addServer(t, "web-1")
	web, unready := c.addService(t, "web"), c.addService(t, "unready")
	unready.ListEndpoints(t, controlplane.Endpoint{Spec: server.Spec, IPs: server.IPs(), Unready: true})
	for _, s := range []*controlplane.Service{web, unready} {
		for port, kind := range map[uint16]string{80: "requests", 81: "connections"} {
			for _, address := range s.Addresses(port) {
				awaitRefused(t, client, address)
			}
			awaitNoReadyPod(t, kind, len(s.Addresses(port)), `source_service="buyer"`, `destination_service="`+s.Object.Name+`"`, fmt.Sprintf(`port="%d"`, port))
		}
	}

	web.SetEndpoints(t, server)
	awaitService(t, client, web, server)
	nodetest.AwaitMetric(t, 2, "portolan_failed_requests_total", `destination_service="web"`) // the count outlives the outage

	load.Get(t, client, "-rate", "10", "http://"+unready.Address(80)+"/")
	url := startConsole(t, c.node)
	awaitTop(t, c.node, shop, `\nunready .* 0/1 +[0-9.]+ +100\.0 [^?\n]*\n +failed: no ready pod`)
	awaitPage(t, url+"service?name=shop/unready", `shop/buyer .* [0-9.]+/s 100%`)
}

// The same holds for a tcp port of a mesh hostname.
func TestNoReadyPodOfHostnameIsCounted(t *testing.T) {
	n := startNode(t, node.Options{RegistrarFlags: []string{nodetest.MetricsFlag}})
	client := addClient(t, n, "client")
	addPod(t, n, paymentsPod("payments-1", "8080,5432=tcp", "http:8080"))
	waitHealthy(t, n, 8080, 1)
	resolved, err := client.Lookup(t.Context(), "payments.aether.internal")
	if err != nil || len(resolved.Addresses) == 0 {
		t.Fatalf("look up payments: %+v, %v", resolved, err)
	}
	for _, address := range resolved.Addresses {
		awaitRefused(t, client, net.JoinHostPort(address, "5432"))
	}
	awaitNoReadyPod(t, "connections", len(resolved.Addresses), `source_service="client"`, `destination_service="payments"`, `port="5432"`)
}

// awaitNoReadyPod waits until the selected requests or connections are exactly count, and have all failed.
func awaitNoReadyPod(t *testing.T, kind string, count int, labels ...string) {
	t.Helper()
	wait.Within(t, readyTimeout, func() string {
		all := nodetest.SumMetric(t, "portolan_"+kind+"_total", labels...)
		failed := nodetest.SumMetric(t, "portolan_failed_"+kind+"_total", append([]string{`reporter="source"`, `failure="no ready pod"`}, labels...)...)
		if int(all) != count || int(failed) != count {
			return fmt.Sprintf("%v of %v %s with %v have failed, want %d of %[5]d", failed, all, kind, labels, count)
		}
		return ""
	})
}

// awaitTop waits until the output of top for a namespace matches a pattern.
func awaitTop(t *testing.T, n *node.Node, namespace, pattern string) {
	t.Helper()
	runPlugin := installPlugin(t, n)
	wait.Within(t, readyTimeout, func() string {
		out := runPlugin("top", "-n", namespace, "--interval=1s")
		if !regexp.MustCompile(pattern).Match(out) {
			return fmt.Sprintf("no %s in the output of top:\n%s", pattern, out)
		}
		return ""
	})
}
